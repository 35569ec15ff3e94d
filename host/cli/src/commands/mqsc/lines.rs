//! Lines of a script become commands: comments go, continued lines are joined.
//!
//! `*` begins a comment, at the start of a line or after `;`.
//!
//! A line that ends in `+` goes on at the first character of the next
//! line that is no blank; one that ends in `-` goes on at the next line's first column. `;` ends a
//! command, and so does a line that is not continued. Comments and blank lines may stand between
//! the lines of one command.

/// Columns of a record of z/OS.
const RECORD: usize = 80;

/// Columns at the end of such a record in which an editor numbers it.
const SEQUENCE: usize = 8;

/// One command as text, and the line where it begins, from 1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Whole {
    pub(super) line: usize,
    pub(super) text: String,
    /// The script ends where the command should go on.
    pub(super) is_cut_off: bool,
}

/// Takes a script apart; `None` when it has more than `limit` commands.
pub(super) fn commands(script: &str, limit: usize) -> Option<Vec<Whole>> {
    let mut commands = Vec::new();
    let mut end = |open: &mut Whole| {
        let mut whole = std::mem::take(open);
        whole.text.truncate(whole.text.trim_end().len());
        if !whole.text.is_empty() {
            commands.push(whole);
        }
        (commands.len() <= limit).then_some(())
    };
    let mut open = Whole::default();
    let (mut quoted, mut keeps_blanks) = (false, false);
    for (index, line) in lines(script).enumerate() {
        // Within quotes an indented star is text.
        let start = if quoted { line } else { line.trim_start() };
        if start.is_empty() || start.starts_with('*') {
            continue;
        }
        let line = if keeps_blanks {
            line
        } else {
            line.trim_start()
        };
        keeps_blanks = line.ends_with('-');
        let mut continued = line.strip_suffix(['+', '-']);
        for character in continued.unwrap_or(line).chars() {
            quoted ^= character == '\'';
            if character == ';' && !quoted {
                end(&mut open)?;
            } else if !open.text.is_empty() {
                open.text.push(character);
            } else if character == '*' {
                continued = None;
                break;
            } else if !character.is_whitespace() {
                open.line = index + 1;
                open.text.push(character);
            }
        }
        if continued.is_none() {
            quoted = false;
            end(&mut open)?;
        }
    }
    open.is_cut_off = true;
    end(&mut open)?;
    Some(commands)
}

/// The lines without what file transfers leave: any line end, padding, a closing Ctrl-Z, and the
/// byte order marks of files that were joined.
fn lines(script: &str) -> impl Iterator<Item = &str> {
    let lines = script.trim_end_matches('\u{1a}').lines();
    lines
        .flat_map(|line| line.split(['\r', '\u{85}']))
        .map(|line| without_sequence_number(line.trim_start_matches('\u{feff}')).trim_end())
}

/// No line of a command ends in digits, so digits up to column 80 are a record's number.
fn without_sequence_number(line: &str) -> &str {
    let Some((at, _)) = line.char_indices().nth(RECORD - SEQUENCE) else {
        return line;
    };
    let (text, field) = line.split_at(at);
    let number = field.trim_start_matches(|c: char| c.is_ascii_uppercase());
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    if field.len() == SEQUENCE && is_number {
        text
    } else {
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(script: &str, wanted: &[(usize, &str)]) {
        let found = commands(script, 10).expect("a few commands");
        assert!(found.iter().all(|whole| !whole.is_cut_off), "{script:?}");
        let found: Vec<_> = found
            .iter()
            .map(|whole| (whole.line, whole.text.as_str()))
            .collect();
        assert_eq!(found, wanted, "{script:?}");
    }

    #[test]
    fn lines_are_joined_as_they_say() {
        check(
            "DEF QL(A)\n\n* no\n  * no\nDEL QL(B)",
            &[(1, "DEF QL(A)"), (5, "DEL QL(B)")],
        );
        check("DEF QL(A) +\n   TRIG+\n  GER", &[(1, "DEF QL(A) TRIGGER")]);
        check(
            "DEF QL(A) DESCR('one -\n  two')",
            &[(1, "DEF QL(A) DESCR('one   two')")],
        );
        check(
            "DEF QL(A) +\n* a comment between\n GET(ENABLED)",
            &[(1, "DEF QL(A) GET(ENABLED)")],
        );
        check("A; B ;;C", &[(1, "A"), (1, "B"), (1, "C")]);
        check("A DESCR('x;y')", &[(1, "A DESCR('x;y')")]);
        check("", &[]);
    }

    #[test]
    fn a_script_that_breaks_off_says_where() {
        let found = commands("A\nB; C +\n\n", 10).expect("a few commands");
        let found: Vec<_> = found.iter().map(|it| (it.line, it.is_cut_off)).collect();
        assert_eq!(found, [(1, false), (2, false), (2, true)]);
    }

    #[test]
    fn what_editors_and_transfers_add_is_no_part_of_a_command() {
        check("A +\n\n  \n B", &[(1, "A B")]);
        check("A +\n;\nB", &[(1, "A"), (3, "B")]);
        check("* note\rA\u{85}B\r\n\u{1a}", &[(2, "A"), (3, "B")]);
        check("A('x +\n  * y')", &[(1, "A('x * y')")]);
        check(
            &format!("{:72}00010000\n{:72}CSQ00020", "A +", "B"),
            &[(1, "A B")],
        );
        let full = format!("A{:>79}", "HARDENBO");
        check(&full, &[(1, &full)]);
    }

    #[test]
    fn commands_are_counted_while_they_are_read() {
        assert!(commands("A;B", 2).is_some());
        assert_eq!(commands("A;B;C", 2), None);
    }
}
