//! Rewrites a statement so that the server infers a type for each use of a parameter. The result is
//! only described, never run, so it need not have the same meaning.
//!
//! Only a use whose type comes from a column or a cast gets a placeholder of its own. Any other
//! use, such as `$1 + interval '1 day'`, may be ambiguous by itself.

use std::collections::HashSet;

use super::placeholder::{Position, Use, is_any, tokens, uses};

const COMPARISONS: [&str; 4] = ["=", "<", ">", "!"];

/// The tokens that make a parameter part of a larger expression.
const OPERATORS: [&str; 11] = ["+", "-", "*", "/", "|", "@", "&", "#", "[", ":", "at"];

/// A statement with added placeholders, which follow the existing ones.
pub(super) struct Separated {
    pub(super) text: String,
    /// The index of the original parameter for each added placeholder.
    pub(super) added: Vec<usize>,
    /// The index of the parameter for each use that may expect a type but has no new placeholder.
    pub(super) unchecked: Vec<usize>,
    /// Whether those uses are all sums or differences, in a statement that names no time zone.
    pub(super) only_shifts: bool,
}

/// Returns the `AND` of a `BETWEEN`, given the tokens that follow that keyword.
fn and_of<'a>(rest: &[&'a str]) -> Option<&'a str> {
    let mut depth = 0_isize;
    rest.iter().copied().find(|token| {
        depth += isize::from(is_any(token, &["(", "case"]));
        depth -= isize::from(is_any(token, &[")", "end"]));
        depth == 0 && is_any(token, &["and"])
    })
}

/// Returns whether the token at `at` is a whole operand of a comparison or a bound of a `BETWEEN`.
/// `ands` holds the address of the `AND` of each `BETWEEN`.
fn is_compared(tokens: &[&str], at: usize, ands: &HashSet<*const u8>) -> bool {
    let back = |count: usize| at.checked_sub(count).map_or("", |it| tokens[it]);
    let (last, next) = (back(1), tokens.get(at + 1).copied().unwrap_or_default());
    let is_arrow = last == ">" && (back(2) == "-" || [back(3), back(2)] == ["-", ">"]);
    // The other operand of `@>` or `<@` can be a range, an array or an element.
    let is_containment = [back(2), last] == ["@", ">"]
        || (next == "<" && tokens.get(at + 2).is_some_and(|it| *it == "@"));
    !(is_arrow || is_containment || is_any(last, &OPERATORS) || is_any(next, &OPERATORS))
        && (is_any(last, &COMPARISONS)
            || is_any(next, &COMPARISONS)
            || is_any(last, &["between"])
            || ands.contains(&last.as_ptr()))
}

/// Returns for each token whether it may be part of a grouped or distinct expression. The server
/// requires the copies of such an expression to be identical.
fn may_be_grouped(tokens: &[&str]) -> Vec<bool> {
    let groups =
        |it: &[&str]| is_any(it[1], &["group", "distinct"]) && !is_any(it[0], &["is", "not"]);
    let has_groups = tokens.windows(2).any(groups);
    let (mut is_inside, mut outer, mut last) = (false, Vec::new(), "");
    let flags = tokens.iter().map(|&token| {
        match token {
            "(" => outer.push(is_inside),
            ")" => is_inside = outer.pop().unwrap_or_default(),
            _ if is_any(token, &["select", "group", "having", "order"]) => is_inside = has_groups,
            _ if is_any(token, &["where", "on", "set"]) && !is_any(last, &["distinct"]) => {
                is_inside = false;
            }
            _ => {}
        }
        last = token;
        is_inside
    });
    flags.collect()
}

/// Returns whether the tokens `after` a parameter test it for NULL, which suits any type.
fn is_null_test(after: &[&str]) -> bool {
    match after {
        [is, not, null, ..] if is_any(not, &["not"]) => {
            is_any(is, &["is"]) && is_any(null, &["null"])
        }
        [is, null, ..] => is_any(is, &["is"]) && is_any(null, &["null"]),
        _ => false,
    }
}

/// Separates the uses of each `chosen` parameter of `sql`.
pub(super) fn separate(sql: &str, chosen: &[bool]) -> Separated {
    let tokens = tokens(sql);
    let betweens = (0..tokens.len()).filter(|at| is_any(tokens[*at], &["between"]));
    let ands = betweens.filter_map(|at| Some(and_of(&tokens[at + 1..])?.as_ptr()));
    let ands = HashSet::from_iter(ands);
    let (is_grouped, mut edits, mut added) = (may_be_grouped(&tokens), Vec::new(), Vec::new());
    let mut unchecked: Vec<Use<'_>> = Vec::new();
    for it in uses(&tokens, chosen.len()) {
        let after = &tokens[it.at + 1..];
        if !chosen[it.index] || is_null_test(after) {
            continue;
        }
        if is_grouped[it.at] {
            unchecked.push(it);
            continue;
        }
        let mut placeholder = || {
            added.push(it.index);
            format!("${}", chosen.len() + added.len())
        };
        let keywords = after
            .iter()
            .take_while(|it| is_any(it, &["not", "between", "symmetric"]));
        let (keywords, bounds) = after.split_at(keywords.count());
        let is_whole = it.at > 0 && !is_any(tokens[it.at - 1], &OPERATORS);
        if it.cast.is_some() || it.position == Position::Assigned || it.is_in_row {
            edits.push((tokens[it.at], placeholder()));
        } else if is_whole
            && keywords.iter().any(|it| is_any(it, &["between"]))
            && let Some(and) = and_of(bounds)
        {
            // The server expands `$1 BETWEEN a AND b` to two uses.
            edits.push((tokens[it.at], placeholder() + " >="));
            edits.extend(keywords.iter().map(|it| (*it, String::new())));
            edits.push((and, format!("AND {} <=", placeholder())));
        } else if is_compared(&tokens, it.at, &ands) {
            edits.push((tokens[it.at], placeholder()));
        } else {
            unchecked.push(it);
        }
    }
    let text = replaced(sql, edits);
    Separated {
        text,
        added,
        only_shifts: unchecked
            .iter()
            .all(|it| it.position == Position::Arithmetic)
            && !tokens.iter().any(|it| is_any(it, &["zone", "timezone"])),
        unchecked: unchecked.iter().map(|it| it.index).collect(),
    }
}

/// Replaces each of the given slices of `sql`.
fn replaced(sql: &str, mut edits: Vec<(&str, String)>) -> String {
    edits.sort_by_key(|(token, _)| token.as_ptr());
    edits.dedup_by_key(|(token, _)| token.as_ptr());
    let (mut text, mut copied) = (String::new(), 0);
    for (token, replacement) in edits {
        let start = token.as_ptr().addr() - sql.as_ptr().addr();
        text.extend([&sql[copied..start], " ", &replacement, " "]);
        copied = start + token.len();
    }
    text + &sql[copied..]
}

#[cfg(test)]
mod tests {
    use super::separate;

    #[test]
    fn a_use_gets_its_own_placeholder_if_a_column_or_a_cast_gives_its_type() {
        for (sql, expected) in [
            (
                "SET a = $1 WHERE $1 <= b OR c = $2",
                "SET a = $3 WHERE $4 <= b OR c = $2",
            ),
            (
                "a >= $1 AND a < $1 + b OR f($1)",
                "a >= $3 AND a < $1 + b OR f($1)",
            ),
            (
                "SELECT '$1', $1::date, $1 IS NULL",
                "SELECT '$1', $3 ::date, $1 IS NULL",
            ),
            ("a BETWEEN $1 AND $1 AND $1", "a BETWEEN $3 AND $4 AND $1"),
            (
                "OR $1 NOT BETWEEN (a AND b) AND c",
                "OR $3 >= (a AND b) AND $4 <= c",
            ),
            (
                "SELECT a > $1 WHERE b > $1 GROUP BY a > $1",
                "SELECT a > $1 WHERE b > $3 GROUP BY a > $1",
            ),
            (
                "WHERE a IN (SELECT DISTINCT a WHERE b < $1) OR b < $1",
                "WHERE a IN (SELECT DISTINCT a WHERE b < $3 ) OR b < $4",
            ),
            (
                "(a, b) < ($1, 0) OR a IN (b, $1)",
                "(a, b) < ( $3 , 0) OR a IN (b, $4 )",
            ),
            (
                "WITH a AS (b) INSERT INTO t SELECT $1, f($1), $1",
                "WITH a AS (b) INSERT INTO t SELECT $3 , f($1), $4",
            ),
        ] {
            let separated = separate(sql, &[true, false]);
            let words = Vec::from_iter(separated.text.split_whitespace());
            assert_eq!(words.join(" "), expected);
        }
    }
}
