//! Describes how a statement uses its parameters.
//!
//! This module only looks at the tokens around each `$N`. It does not parse SQL, so
//! the result is only good for deciding whether an inferred type needs a cast.

use crate::guard::Pieces;

/// The functions for which PostgreSQL prefers a float to a `numeric` if the argument has no type.
const FLOAT_FUNCTIONS: [&str; 15] = [
    "abs",
    "ceil",
    "ceiling",
    "exp",
    "floor",
    "ln",
    "log",
    "log10",
    "pow",
    "power",
    "round",
    "sign",
    "sqrt",
    "trunc",
    "width_bucket",
];

/// The keywords after which a parenthesis groups an expression.
const BEFORE_EXPRESSION: [&str; 12] = [
    "select", "where", "having", "on", "and", "or", "not", "between", "case", "when", "then",
    "else",
];

/// The keywords that can end a `VALUES` or `SET` clause.
const CLAUSE_ENDS: [&str; 4] = ["where", "from", "on", "returning"];

/// The tokens after which a plus sign is a prefix operator.
const OPERAND_STARTS: [&str; 12] = [
    "(", ",", "=", "<", ">", "+", "-", "*", "/", "select", "then", "else",
];

/// The position of a parameter's first use in the text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Position {
    /// The whole value for a column, in `VALUES` or `SET`.
    Assigned,
    /// The operand of `abs`, `@` or the prefix `+`. PostgreSQL has these for integers and for
    /// `numeric`, but prefers the float variants.
    IntegerFunction,
    /// The operand of another function that PostgreSQL has for `numeric`, but computes with floats.
    NumericFunction,
    /// The left operand of `AT TIME ZONE`, or the last argument of `timezone`.
    Zoned,
    /// An operand of a sum, a difference, a product or a quotient.
    Arithmetic,
    /// The left operand of `BETWEEN`, `NOT BETWEEN` or another negated test.
    Ranged,
    #[default]
    Other,
}

/// The first word of a cast's type, and whether `WITH` follows, as in `timestamp with time zone`.
type Cast<'a> = (&'a str, bool);

/// How a statement uses one parameter.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Placeholder<'a> {
    pub(super) position: Position,
    /// The cast that every use has, if there is one.
    cast: Option<Cast<'a>>,
    /// Whether at least one use has a cast.
    pub(super) has_cast: bool,
    uses: usize,
}

impl Placeholder<'_> {
    pub(super) fn is_reused(&self) -> bool {
        self.uses > 1
    }

    /// Returns whether the author has chosen the same type at every use.
    pub(super) fn is_cast(&self) -> bool {
        self.cast.is_some()
    }
}

/// The clause that a token is in, at its own level of parentheses.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Clause {
    Values,
    Row,
    Set,
    #[default]
    Other,
}

/// What precedes a token.
#[derive(Default)]
struct Context<'a> {
    /// The last three tokens, the latest first.
    last: [&'a str; 3],
    clause: Clause,
    /// For each open parenthesis, the clause around it and the token before it.
    outer: Vec<(Clause, &'a str)>,
}

pub(super) fn is_any(token: &str, words: &[&str]) -> bool {
    words.iter().any(|it| token.eq_ignore_ascii_case(it))
}

fn ends_value(token: &str) -> bool {
    is_any(token, &["", ",", ")", ";"]) || is_any(token, &CLAUSE_ENDS)
}

impl<'a> Context<'a> {
    fn advance(&mut self, token: &'a str) {
        self.clause = match token {
            "(" => {
                self.outer.push((self.clause, self.last[0]));
                match self.clause {
                    Clause::Values => Clause::Row,
                    _ => Clause::Other,
                }
            }
            ")" => self.outer.pop().unwrap_or_default().0,
            // In a subquery or a union, `VALUES` has no columns to take its types from.
            _ if is_any(token, &["values"]) && !is_any(self.last[0], &["(", "all", "union"]) => {
                Clause::Values
            }
            _ if is_any(token, &["set"]) => Clause::Set,
            _ if is_any(token, &CLAUSE_ENDS) => Clause::Other,
            _ => self.clause,
        };
        self.last = [token, self.last[0], self.last[1]];
    }

    /// Returns whether the next token starts an argument of one of `functions`.
    fn starts_argument_of(&self, functions: &[&str]) -> bool {
        is_any(self.last[0], &["(", ","])
            && (self.outer.last()).is_some_and(|(_, name)| is_any(name, functions))
    }

    /// Returns the position of a parameter that is followed by the token `next`.
    fn position(&self, next: &str) -> Position {
        let [last, second, third] = self.last;
        let ends_value = ends_value(next);
        let starts_value = match self.clause {
            Clause::Row => is_any(last, &["(", ","]),
            Clause::Set => last == "=" && is_any(third, &["set", ","]),
            // A later row with one column has lost its parentheses.
            Clause::Values => last == ",",
            Clause::Other => false,
        };
        let is_argument_of = |functions: &[&str]| ends_value && self.starts_argument_of(functions);
        if starts_value && ends_value {
            Position::Assigned
        } else if (last == "+" && is_any(second, &OPERAND_STARTS))
            || (last == "@" && second != "<")
            || is_argument_of(&["abs"])
        {
            Position::IntegerFunction
        } else if is_argument_of(&FLOAT_FUNCTIONS) || next == "^" || last == "^" {
            Position::NumericFunction
        } else if is_any(next, &["at"]) || is_argument_of(&["timezone"]) {
            Position::Zoned
        } else if [last, next]
            .iter()
            .any(|it| is_any(it, &["+", "-", "*", "/"]))
        {
            Position::Arithmetic
        } else if is_any(next, &["between", "not"]) {
            Position::Ranged
        } else {
            Position::Other
        }
    }

    /// Returns the cast of a parameter that is followed by the tokens `rest`.
    fn cast(&self, rest: &[&'a str]) -> Option<Cast<'a>> {
        let name = match rest {
            [":", ":", name @ ..] => name,
            [next, name @ ..] if is_any(next, &["as"]) && self.starts_argument_of(&["cast"]) => {
                name
            }
            _ => return None,
        };
        let (name, rest) = match name {
            [_, ".", unqualified @ ..] => unqualified.split_first()?,
            _ => name.split_first()?,
        };
        let precision = |it: &&&str| matches!(it.as_bytes(), [b'(' | b')' | b'0'..=b'9']);
        let after = rest.iter().take(4).find(|it| !precision(it));
        Some((name, after.is_some_and(|it| is_any(it, &["with"]))))
    }
}

/// Returns the tokens of `sql`, without the parentheses that only enclose a parameter.
pub(super) fn tokens(sql: &str) -> Vec<&str> {
    let groups = |before: &str| {
        let is_name = before.starts_with(|it: char| it.is_alphabetic() || matches!(it, '_' | '\''));
        !is_name || is_any(before, &BEFORE_EXPRESSION)
    };
    let mut tokens: Vec<&str> = Vec::new();
    for token in Pieces::new(sql) {
        match *tokens.as_slice() {
            [.., before, "(", inner]
                if token == ")" && inner.starts_with('$') && groups(before) =>
            {
                tokens.swap_remove(tokens.len() - 2);
            }
            _ => tokens.push(token),
        }
    }
    tokens
}

/// One occurrence of a parameter.
pub(super) struct Use<'a> {
    pub(super) index: usize,
    /// The position of the placeholder among the statement's tokens.
    pub(super) at: usize,
    pub(super) position: Position,
    pub(super) cast: Option<Cast<'a>>,
    /// Whether the parameter is a whole item of a list that is compared, assigned or inserted.
    pub(super) is_in_row: bool,
}

/// Returns the uses of the first `count` parameters among `tokens`.
pub(super) fn uses<'a>(tokens: &[&'a str], count: usize) -> Vec<Use<'a>> {
    let (mut found, mut context, mut is_insert) = (Vec::new(), Context::default(), false);
    for (at, &token) in tokens.iter().enumerate() {
        is_insert |= context.outer.is_empty() && is_any(token, &["insert"]);
        let number = token.strip_prefix('$').and_then(|it| it.parse().ok());
        let index = number.and_then(|it: usize| it.checked_sub(1));
        if let Some(index) = index.filter(|it| *it < count) {
            let rest = &tokens[at + 1..];
            let next = rest.first().copied().unwrap_or_default();
            let is_inserted =
                is_insert && context.outer.is_empty() && is_any(context.last[0], &["select", ","]);
            let is_listed = is_inserted || context.starts_argument_of(&["=", "<", ">", "in"]);
            found.push(Use {
                index,
                at,
                position: context.position(next),
                cast: context.cast(rest),
                is_in_row: is_listed && ends_value(next),
            });
        }
        context.advance(token);
    }
    found
}

/// Returns how `sql` uses each of its `count` parameters, and whether it contains a division.
pub(super) fn scan(sql: &str, count: usize) -> (Vec<Placeholder<'_>>, bool) {
    let (mut found, tokens) = (vec![Placeholder::default(); count], tokens(sql));
    for Use {
        index,
        position,
        cast,
        ..
    } in uses(&tokens, count)
    {
        let it = &mut found[index];
        let is_same = |a: &Cast<'_>| cast.is_some_and(|b| is_any(a.0, &[b.0]) && a.1 == b.1);
        if it.uses == 0 {
            (it.position, it.cast) = (position, cast);
        }
        it.has_cast |= cast.is_some();
        (it.cast, it.uses) = (it.cast.filter(is_same), it.uses + 1);
    }
    (found, tokens.contains(&"/"))
}

#[cfg(test)]
mod tests {
    use super::Position::{Arithmetic, Assigned, IntegerFunction, NumericFunction, Other, Zoned};
    use super::scan;

    #[test]
    fn the_first_use_determines_the_position() {
        for (sql, position) in [
            ("INSERT INTO t (a, b) VALUES (f($10), $1)", Assigned),
            ("INSERT INTO t VALUES (1), ($1) -- $1 is a day", Assigned),
            ("UPDATE t SET \"a b\" = $1 WHERE b = $2", Assigned),
            ("UPDATE t SET b = '$1', a = $1", Assigned),
            ("UPDATE t SET a = $2 WHERE b = $1", Other),
            ("UPDATE t SET a = b = $1", Other),
            ("UPDATE t SET a = $1 / b", Arithmetic),
            ("INSERT INTO t VALUES (1000 / $1)", Arithmetic),
            ("INSERT INTO t VALUES (coalesce($1, now()))", Other),
            ("SELECT * FROM (VALUES (1), ($1)) v", Other),
            ("SELECT 1 + $1, abs($1)", Arithmetic),
            ("INSERT INTO t VALUES (ABS(($1)))", IntegerFunction),
            ("SELECT CASE WHEN a THEN +$1 END", IntegerFunction),
            ("SELECT round($1 /* fee */)", NumericFunction),
            ("SELECT $1 ^ 2", NumericFunction),
            ("SELECT power(2, ($1))", NumericFunction),
            ("SELECT power(f($1), 2)", Other),
            ("SELECT pg_catalog.\"abs\"($1)", IntegerFunction),
            ("SELECT a * (($1))", Arithmetic),
            ("SELECT ($1) AT TIME ZONE 'UTC'", Zoned),
            ("SELECT timezone(f('UTC'), $1)", Zoned),
            ("SELECT $1 AT TIME ZONE 'UTC'", Zoned),
        ] {
            assert_eq!(scan(sql, 2).0[0].position, position, "{sql}");
        }
    }

    #[test]
    fn a_cast_counts_only_if_every_use_has_it() {
        for (sql, is_cast) in [
            ("SELECT $1::date, CAST($1 AS DATE)", true),
            ("SELECT ($1)::date, CAST(($1) AS date)", true),
            ("SELECT f($1)::date", false),
            ("SELECT $1::pg_catalog.date, $1::pg_catalog.time", false),
            ("SELECT $1::time(3), $1::time(3) with time zone", false),
            ("SELECT $1::date, $1", false),
            ("SELECT $1, $1::date", false),
            ("SELECT $1::timestamp, $1::timestamp with time zone", false),
            ("SELECT (a * $1)::numeric", false),
            ("SELECT a * $1 AS fee", false),
        ] {
            assert_eq!(scan(sql, 1).0[0].is_cast(), is_cast, "{sql}");
        }
    }
}
