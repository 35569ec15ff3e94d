//! Rewrites a statement so that the server infers a type for each use of a parameter. The result is
//! only described, never run, so it need not have the same meaning.
//!
//! Only a use whose type comes from a column or a cast gets a placeholder of its own. Any other
//! use, such as `$1 + interval '1 day'`, may be ambiguous by itself.

use std::collections::{HashMap, HashSet};

use super::placeholder::{Position, Use, is_any, tokens, uses};

const COMPARISONS: [&str; 4] = ["=", "<", ">", "!"];

/// The tokens that make a parameter part of a larger expression.
const OPERATORS: [&str; 11] = ["+", "-", "*", "/", "|", "@", "&", "#", "[", ":", "at"];

/// A statement with added placeholders, which follow the existing ones.
pub(super) struct Separated {
    pub(super) text: String,
    /// The index of the original parameter for each added placeholder.
    pub(super) added: Vec<usize>,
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

/// Returns the token with which `it` is compared, if it is a whole operand of a comparison or a
/// bound of a `BETWEEN`. `ands` holds the address of the `AND` of each `BETWEEN`.
fn compared_with<'a>(
    tokens: &[&'a str],
    it: &Use<'_>,
    ands: &HashSet<*const u8>,
) -> Option<&'a str> {
    let (before, after) = (&tokens[..it.at], &tokens[it.at + 1..]);
    let (last, next) = (*before.last()?, after.first().copied().unwrap_or_default());
    let is_operand = |token: &&&str| !is_any(token, &COMPARISONS);
    if is_any(last, &OPERATORS) || is_any(next, &OPERATORS) {
        None
    } else if is_any(last, &COMPARISONS) {
        // A minus sign belongs to the operator `->` or `->>`.
        before
            .iter()
            .rev()
            .find(is_operand)
            .copied()
            .filter(|it| *it != "-")
    } else if is_any(next, &COMPARISONS) {
        after.iter().find(is_operand).copied()
    } else {
        (is_any(last, &["between"]) || ands.contains(&last.as_ptr())).then_some(last)
    }
}

/// Separates the uses of each `chosen` parameter of `sql`.
pub(super) fn separate(sql: &str, chosen: &[bool]) -> Separated {
    let tokens = tokens(sql);
    let betweens = (0..tokens.len()).filter(|at| is_any(tokens[*at], &["between"]));
    let ands = betweens.filter_map(|at| Some(and_of(&tokens[at + 1..])?.as_ptr()));
    let ands = HashSet::from_iter(ands);
    // The server requires the copies of a grouped expression to be identical.
    let is_grouped = tokens.iter().any(|it| is_any(it, &["group", "distinct"]));
    let (mut edits, mut added, mut shared) = (Vec::new(), Vec::new(), HashMap::new());
    for it in uses(&tokens, chosen.len()) {
        if !chosen[it.index] {
            continue;
        }
        let mut placeholder = |key: &str| {
            let key = (
                it.index,
                key.to_ascii_lowercase(),
                if is_grouped { 0 } else { it.at },
            );
            let number = shared.entry(key).or_insert_with(|| {
                added.push(it.index);
                chosen.len() + added.len()
            });
            format!("${number}")
        };
        let after = &tokens[it.at + 1..];
        let keywords = after
            .iter()
            .take_while(|it| is_any(it, &["not", "between", "symmetric"]));
        let (keywords, bounds) = after.split_at(keywords.count());
        let is_whole = it.at > 0 && !is_any(tokens[it.at - 1], &OPERATORS);
        if let Some((cast, has_zone)) = it.cast {
            edits.push((tokens[it.at], placeholder(&format!("::{cast} {has_zone}"))));
        } else if it.position == Position::Assigned {
            edits.push((tokens[it.at], placeholder(&it.at.to_string())));
        } else if is_whole
            && keywords.iter().any(|it| is_any(it, &["between"]))
            && let Some(and) = and_of(bounds)
        {
            // The server expands `$1 BETWEEN a AND b` to two uses.
            edits.push((tokens[it.at], placeholder("lower bound") + " >="));
            edits.extend(keywords.iter().map(|it| (*it, String::new())));
            edits.push((and, format!("AND {} <=", placeholder("upper bound"))));
        } else if let Some(other) = compared_with(&tokens, &it, &ands) {
            edits.push((tokens[it.at], placeholder(other)));
        }
    }
    let text = replaced(sql, edits);
    Separated { text, added }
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
                "SELECT a > $1 GROUP BY a > $1",
                "SELECT a > $3 GROUP BY a > $3",
            ),
        ] {
            let separated = separate(sql, &[true, false]);
            let words = Vec::from_iter(separated.text.split_whitespace());
            assert_eq!(words.join(" "), expected);
        }
    }
}
