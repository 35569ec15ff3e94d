//! Describes how a statement uses one of its parameters.
//!
//! This module only looks at the text around each `$N`. It does not parse SQL, so the result is
//! only good for deciding whether an inferred type needs a cast.

/// The functions for which PostgreSQL prefers a float to a `numeric` if the argument has no type.
const FLOAT_FUNCTIONS: [&str; 14] = [
    "abs", "ceil", "ceiling", "exp", "floor", "ln", "log", "log10", "pow", "power", "round",
    "sign", "sqrt", "trunc",
];

/// The keywords that start a clause or a condition. Only the first two introduce assignments.
const CLAUSES: [&str; 10] = [
    "values",
    "set",
    "where",
    "select",
    "on",
    "when",
    "from",
    "returning",
    "having",
    "in",
];

/// The first use of a parameter, which determines its type.
pub(super) struct Placeholder<'a> {
    /// The text before the placeholder, in lower case and without trailing white space.
    before: String,
    /// The text after the placeholder, without leading white space.
    after: &'a str,
    pub(super) is_reused: bool,
}

fn is_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn last_word(text: &str) -> &str {
    &text[text.trim_end_matches(is_name).len()..]
}

impl<'a> Placeholder<'a> {
    /// Finds the parameter `number` in `sql`.
    pub(super) fn find(sql: &'a str, number: usize) -> Self {
        let name = format!("${number}");
        let mut uses = sql.match_indices(&name).filter_map(|(at, _)| {
            let (before, after) = (&sql[..at], &sql[at + name.len()..]);
            (!after.starts_with(|it: char| it.is_ascii_digit())).then_some((before, after))
        });
        let (before, after) = uses.next().unwrap_or_default();
        Self {
            before: before.trim_end().to_ascii_lowercase(),
            after: after.trim_start(),
            is_reused: uses.next().is_some(),
        }
    }

    /// Returns the text before the placeholder's opening parentheses.
    fn operator(&self) -> &str {
        let is_opening = |it: char| it.is_whitespace() || it == '(';
        self.before.trim_end_matches(is_opening)
    }

    /// Returns whether the author has chosen the type with a cast.
    pub(super) fn is_cast(&self) -> bool {
        let start = self.after.get(..2);
        let is_followed_by_as = start.is_some_and(|it| it.eq_ignore_ascii_case("as"));
        start == Some("::") || (is_followed_by_as && last_word(self.operator()) == "cast")
    }

    /// Returns whether the parameter is the whole value for a column, in `VALUES` or `SET`.
    pub(super) fn is_assigned(&self) -> bool {
        let mut words = self.before.rsplit(|it| !is_name(it));
        let is_whole = (self.after.chars().next())
            .is_none_or(|it| matches!(it, ',' | ')' | ';') || it.is_alphabetic());
        is_whole
            && match words.find(|it| CLAUSES.contains(it)) {
                Some("values") => self.before.ends_with(['(', ',']),
                Some("set") => (self.before.strip_suffix('='))
                    .is_some_and(|left| !left.ends_with(['<', '>', '!'])),
                _ => false,
            }
    }

    /// Returns whether the parameter is the operand of `abs`, `@` or the prefix `+`. PostgreSQL has
    /// these for integers, but prefers the float variants.
    pub(super) fn is_in_integer_function(&self) -> bool {
        let operator = self.operator();
        let is_prefix_plus = operator.strip_suffix('+').is_some_and(|left| {
            let left = left.trim_end();
            left.ends_with(['(', ',', '=', '<', '>', '+', '-', '*', '/'])
                || ["select", "then", "else"].contains(&last_word(left))
        });
        is_prefix_plus
            || (operator.ends_with('@') && !operator.ends_with("<@"))
            || (last_word(operator) == "abs" && self.after.starts_with(')'))
    }

    /// Returns whether the parameter is the argument of a function that PostgreSQL has for
    /// `numeric`, but would compute with floats.
    pub(super) fn is_in_numeric_function(&self) -> bool {
        self.is_in_integer_function()
            || (FLOAT_FUNCTIONS.contains(&last_word(self.operator()))
                && self.after.starts_with([')', ',']))
    }
}

#[cfg(test)]
mod tests {
    use super::Placeholder;

    #[test]
    fn only_a_whole_value_for_a_column_is_assigned() {
        for (sql, is_assigned) in [
            ("INSERT INTO t (a, b) VALUES ($10, $1)", true),
            ("UPDATE t SET a = $1 WHERE b = $2", true),
            ("UPDATE t SET a = $1", true),
            ("UPDATE t SET a = $2 WHERE b = $1", false),
            ("UPDATE t SET a = b <= $1", false),
            ("UPDATE t SET a = $1 / b", false),
            ("INSERT INTO t VALUES (1000 / $1)", false),
            ("SELECT 1 FROM t WHERE a IN ($1)", false),
        ] {
            assert_eq!(
                Placeholder::find(sql, 1).is_assigned(),
                is_assigned,
                "{sql}"
            );
        }
    }
}
