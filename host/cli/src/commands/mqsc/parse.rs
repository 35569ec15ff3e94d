//! Parses the text of an MQSC command into a verb, an object and parameters, without interpreting
//! the parameters.
//!
//! Keywords are case-insensitive. Unquoted values are converted to upper case, as in MQ. Values in
//! single quotes are kept as written, with `''` standing for one quote.

use std::collections::HashMap;

use super::{channels, foreign};

/// The maximum length of an MQSC command, in bytes. This is enough for any attribute value that a
/// host accepts.
pub(super) const MAX_COMMAND: usize = 32 << 10;

/// The maximum number of keywords in an MQSC command. This is more than twice the number of
/// attributes of any IBM MQ object.
const MAX_KEYWORDS: usize = 400;

/// A supported MQSC verb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Define,
    Alter,
    Display,
    Delete,
    Start,
    Stop,
    Ping,
}

impl Verb {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Define => "DEFINE",
            Self::Alter => "ALTER",
            Self::Display => "DISPLAY",
            Self::Delete => "DELETE",
            Self::Start => "START",
            Self::Stop => "STOP",
            Self::Ping => "PING",
        }
    }
}

/// A supported MQSC object type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Object {
    Queue,
    QueueStatus,
    Process,
    Channel,
}

impl Object {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Queue => "QLOCAL",
            Self::QueueStatus => "QSTATUS",
            Self::Process => "PROCESS",
            Self::Channel => "CHANNEL",
        }
    }
}

/// The value in parentheses after an MQSC keyword.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    /// The value without its quotes. Unquoted text is converted to upper case.
    pub(super) text: String,
    pub(super) quoted: bool,
}

/// An MQSC keyword and its optional value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Parameter {
    pub(super) keyword: String,
    pub(super) value: Option<Value>,
}

impl Parameter {
    /// Returns the parameter's value, or an empty string if it has none.
    pub(super) fn text(&self) -> &str {
        self.value.as_ref().map_or("", |value| &value.text)
    }

    /// Returns whether this parameter is `TYPE(QLOCAL)` or `QTYPE(QLOCAL)`, as printed by
    /// `DISPLAY`.
    pub(super) fn says_local(&self) -> bool {
        matches!(self.keyword.as_str(), "TYPE" | "QTYPE")
            && self.value.as_ref().is_some_and(|it| it.text == "QLOCAL")
    }

    /// Formats the parameter in MQSC syntax.
    pub(super) fn shown(&self) -> String {
        match &self.value {
            None => self.keyword.clone(),
            Some(value) if value.quoted => {
                format!("{}('{}')", self.keyword, value.text.replace('\'', "''"))
            }
            Some(value) => format!("{}({})", self.keyword, value.text),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MqscCommand {
    pub(super) verb: Verb,
    pub(super) object: Object,
    pub(super) name: String,
    /// The part `FROM` of a channel's name `FROM.TO.NAME`, which `name` omits.
    pub(super) sender: Option<String>,
    pub(super) parameters: Vec<Parameter>,
    /// The `WHERE(KEYWORD OPERATOR VALUE)` clause of a `DISPLAY` command.
    pub(super) filter: Option<Filter>,
}

/// The condition in the `WHERE` clause of a `DISPLAY` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) keyword: String,
    pub(super) operator: String,
    pub(super) value: String,
}

/// The result of parsing one MQSC command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    Command(MqscCommand),
    /// Valid MQSC for an object type that oncue does not support.
    Foreign {
        kind: String,
        why: String,
    },
    /// `END`, `EXIT` or `QUIT`, after which the rest of the script is ignored.
    End,
}

/// Parses one MQSC command.
///
/// # Errors
/// Returns a message that describes the syntax error and how to fix it.
pub(super) fn command(text: &str) -> Result<Parsed, String> {
    if text.len() > MAX_COMMAND {
        let length = text.len();
        return Err(format!(
            "the command has {length} bytes, more than the limit of {MAX_COMMAND}; check that the \
             file is an MQSC script"
        ));
    }
    let mut words = parameters(text)?.into_iter();
    let verb_word = words.next().ok_or("the command is empty")?;
    if ["END", "EXIT", "QUIT"].contains(&verb_word.keyword.as_str()) {
        return Ok(Parsed::End);
    }
    let mut rest: Vec<Parameter> = words.collect();
    // On z/OS the object need not come second: MAKEDEF writes DEFINE NOREPLACE QLOCAL(NAME).
    let place = rest.iter().position(is_object).unwrap_or_default();
    if let Some(kind) = rest.get(place).map(|word| word.keyword.clone())
        && let Some(why) = foreign::why_not(&kind)
    {
        let why = format!("{kind}: {why}");
        return Ok(Parsed::Foreign { kind, why });
    }
    let verb = verb(&verb_word.keyword).ok_or_else(|| unknown_verb(&verb_word.keyword))?;
    if rest.is_empty() {
        return Err(format!(
            "{} names no object; write QLOCAL(NAME)",
            verb.word()
        ));
    }
    let object_word = rest.remove(place);
    let object = match object_word.keyword.as_str() {
        "QUEUE" if rest.iter().any(Parameter::says_local) => Object::Queue,
        word => object(verb, word)?,
    };
    let name = object_word.text().to_owned();
    if name.is_empty() {
        return Err(format!("{} has no name; write {0}(NAME)", object.word()));
    }
    if object == Object::Channel
        && let Some(why) = channels::why_not(verb, &name, &rest)
    {
        let (kind, why) = (object.word().to_owned(), why.to_owned());
        return Ok(Parsed::Foreign { kind, why });
    }
    let (sender, name) = match object {
        Object::Channel => channels::split_name(&name),
        _ => (None, name),
    };
    let filter = match rest.iter().position(|one| one.keyword == "WHERE") {
        Some(_) if verb != Verb::Display => {
            return Err("WHERE is valid with DISPLAY only; remove it".to_owned());
        }
        Some(at) => Some(filter(&rest.remove(at))?),
        None => None,
    };
    check_repeats(&rest)?;
    Ok(Parsed::Command(MqscCommand {
        sender,
        verb,
        object,
        name,
        parameters: rest,
        filter,
    }))
}

fn is_object(word: &Parameter) -> bool {
    foreign::why_not(&word.keyword).is_some() || object(Verb::Display, &word.keyword).is_ok()
}

/// Rejects a keyword that is repeated or combined with its opposite, such as PURGE and NOPURGE.
fn check_repeats(parameters: &[Parameter]) -> Result<(), String> {
    let mut seen = HashMap::new();
    for Parameter { keyword, .. } in parameters {
        match seen.insert(keyword.strip_prefix("NO").unwrap_or(keyword), keyword) {
            Some(other) if other == keyword => {
                return Err(format!("{keyword} is given twice; remove one"));
            }
            Some(other) => return Err(format!("{keyword} contradicts {other}; remove one")),
            None => {}
        }
    }
    Ok(())
}

fn verb(word: &str) -> Option<Verb> {
    match word {
        "DEFINE" | "DEF" => Some(Verb::Define),
        "ALTER" | "ALT" => Some(Verb::Alter),
        "DISPLAY" | "DIS" => Some(Verb::Display),
        "DELETE" => Some(Verb::Delete),
        "START" | "STA" => Some(Verb::Start),
        "STOP" => Some(Verb::Stop),
        "PING" => Some(Verb::Ping),
        _ => None,
    }
}

fn unknown_verb(word: &str) -> String {
    match word {
        "CLEAR" => "CLEAR is not supported in scripts; use \"oncue queue clear\"".to_owned(),
        "RESET" | "RESOLVE" => {
            format!(
                "{word} is not supported in scripts; for a channel, see \"oncue channel reset\""
            )
        }
        _ => format!("{word} is not a supported command; use DEFINE, ALTER, DISPLAY or DELETE"),
    }
}

fn object(verb: Verb, word: &str) -> Result<Object, String> {
    match word {
        "CHANNEL" | "CHL" => Ok(Object::Channel),
        "CHSTATUS" | "CHS" if verb == Verb::Display => Ok(Object::Channel),
        _ if matches!(verb, Verb::Start | Verb::Stop | Verb::Ping) => {
            Err(format!("{} is valid with CHANNEL only", verb.word()))
        }
        "QLOCAL" | "QL" => Ok(Object::Queue),
        "QUEUE" | "Q" if verb == Verb::Display => Ok(Object::Queue),
        "QSTATUS" | "QS" if verb == Verb::Display => Ok(Object::QueueStatus),
        "PROCESS" | "PRO" => Ok(Object::Process),
        _ => Err(format!(
            "{word} is not a supported object type; use QLOCAL, PROCESS or CHANNEL"
        )),
    }
}

fn filter(parameter: &Parameter) -> Result<Filter, String> {
    const FORM: &str = "write WHERE(KEYWORD OPERATOR VALUE), such as WHERE(CURDEPTH GT 0)";
    let text = parameter.text().trim_start();
    let (keyword, rest) = text.split_once(char::is_whitespace).ok_or(FORM)?;
    let rest = rest.trim_start();
    let (operator, value) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    // A quoted blank has already been trimmed, so only its quotes show that a value was given.
    if value.is_empty() && !parameter.value.as_ref().is_some_and(|it| it.quoted) {
        return Err(FORM.to_owned());
    }
    if !["EQ", "NE", "LT", "LE", "GT", "GE", "LK", "NL"].contains(&operator) {
        return Err(format!("operator {operator} is not supported; {FORM}"));
    }
    let value = value.trim();
    Ok(Filter {
        keyword: keyword.to_owned(),
        operator: operator.to_owned(),
        value: value.to_owned(),
    })
}

/// Splits a command into keywords and their parenthesized values.
fn parameters(text: &str) -> Result<Vec<Parameter>, String> {
    let mut found = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if found.len() == MAX_KEYWORDS {
            return Err(format!(
                "the command has more than {MAX_KEYWORDS} keywords; check that the file is an MQSC \
                 script"
            ));
        }
        let end = rest
            .find(|c: char| c.is_whitespace() || matches!(c, '(' | ')' | ',' | '\''))
            .unwrap_or(rest.len());
        if end == 0 {
            let character: String = rest.chars().take(1).collect();
            return Err(format!(
                "found the character {character:?} where a keyword is expected; \
                 check the command's syntax"
            ));
        }
        let keyword = rest[..end].to_ascii_uppercase();
        rest = rest[end..].trim_start();
        let value = match rest.strip_prefix('(') {
            Some(inner) => {
                let (value, after) = bracketed(inner.trim_start(), &keyword)?;
                rest = after.trim_start();
                Some(value)
            }
            None => None,
        };
        // Commas may also separate keywords.
        rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
        found.push(Parameter { keyword, value });
    }
    Ok(found)
}

/// Parses a value up to its closing parenthesis, and returns it with the remaining text.
fn bracketed<'a>(text: &'a str, keyword: &str) -> Result<(Value, &'a str), String> {
    let mut written = String::new();
    let mut in_quotes = false;
    let mut quoted = false;
    let mut depth = 0_usize;
    let mut characters = text.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        match character {
            '\'' if in_quotes && characters.peek().is_some_and(|(_, next)| *next == '\'') => {
                characters.next();
                written.push('\'');
            }
            '\'' => {
                in_quotes = !in_quotes;
                quoted = true;
            }
            _ if in_quotes => written.push(character),
            ')' if depth == 0 => {
                let text_of = if quoted {
                    written.trim_end().to_owned()
                } else {
                    written.trim().to_owned()
                };
                let value = Value {
                    text: text_of,
                    quoted,
                };
                return Ok((value, &text[at + 1..]));
            }
            '"' | '‘' | '’' | '“' | '”' => {
                return Err(format!(
                    "the value of {keyword} contains a double or curly quotation mark, which is \
                     not a valid quote character in MQSC; use straight single quotes, as in \
                     {keyword}('text')"
                ));
            }
            '(' => {
                depth += 1;
                written.push(character);
            }
            ')' => {
                depth -= 1;
                written.push(character);
            }
            _ => written.push(character.to_ascii_uppercase()),
        }
    }
    let what = if in_quotes { "quote" } else { "bracket" };
    Err(format!(
        "the value of {keyword} is incomplete, because a {what} is not closed"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> MqscCommand {
        match command(text) {
            Ok(Parsed::Command(command)) => command,
            other => panic!("{text}: {other:?}"),
        }
    }

    fn shown(text: &str) -> String {
        let command = parsed(text);
        let parameters: Vec<_> = command.parameters.iter().map(Parameter::shown).collect();
        format!(
            "{} {}({}) {}",
            command.verb.word(),
            command.object.word(),
            command.name,
            parameters.join(" ")
        )
    }

    #[test]
    fn commands_are_taken_apart() {
        let check = |text: &str, wanted: &str| assert_eq!(shown(text), wanted, "{text}");
        check(
            "def ql(orders) trigger trigtype ( first )",
            "DEFINE QLOCAL(ORDERS) TRIGGER TRIGTYPE(FIRST)",
        );
        check(
            "ALTER QLOCAL('orders.in') DESCR('it''s (a) test')",
            "ALTER QLOCAL(orders.in) DESCR('it''s (a) test')",
        );
        check(
            "DEFINE PROCESS(P) USERDATA(' ') REPLACE",
            "DEFINE PROCESS(P) USERDATA('') REPLACE",
        );
        check(
            "DIS Q(*) CURDEPTH, MAXDEPTH",
            "DISPLAY QLOCAL(*) CURDEPTH MAXDEPTH",
        );
        check(
            "DEFINE REPLACE QLOCAL( 'a' ), , PROCESS(P)",
            "DEFINE QLOCAL(a) REPLACE PROCESS(P)",
        );
        let command = parsed("DISPLAY QLOCAL(A*) WHERE(CURDEPTH GT 0) ALL");
        let filter = command.filter.expect("a filter");
        assert_eq!(
            (filter.keyword.as_str(), filter.value.as_str()),
            ("CURDEPTH", "0")
        );
        assert_eq!(command.parameters.len(), 1);
        assert_eq!(self::command("end"), Ok(Parsed::End));
    }

    #[test]
    fn what_is_wrong_is_said() {
        let check = |text: &str, part: &str| {
            let (Err(error) | Ok(Parsed::Foreign { why: error, .. })) = command(text) else {
                panic!("{text} is accepted");
            };
            assert!(error.contains(part), "{text}: {error}");
        };
        check("SET AUTHREC PROFILE('A')", "oncue token create");
        check("DEFINE NOREPLACE QMODEL(A) PROCESS(P)", "only local queues");
        check("DELETE QLOCAL(A) PURGE NOPURGE", "contradicts PURGE");
        check("DELETE QLOCAL(A) WHERE(CURDEPTH EQ 0)", "DISPLAY only");
        check("DEFINE QLOCAL(A) DESCR(\"text\")", "is not a valid quote");
        check(&"W ".repeat(MAX_KEYWORDS + 1), "more than 400 keywords");
        check(&"W".repeat(MAX_COMMAND + 1), "32769 bytes");
        check("DEFINE", "names no object");
        check("DEFINE QLOCAL", "has no name");
        check("DEFINE QLOCAL(A", "bracket is not closed");
        check("DEFINE QLOCAL(A) DESCR('x)", "quote is not closed");
        check("DEFINE QLOCAL(A) (B)", "where a keyword is expected");
        check("DEFINE QLOCAL(A) GET(ENABLED) GET(DISABLED)", "given twice");
        check("DEFINE QALIAS(A)", "only local queues");
        check("DEFINE CHANNEL(A)", "CHLTYPE(SDR)");
        check("START LISTENER(A)", "only the object types");
        check("START QLOCAL(A)", "with CHANNEL only");
        check("CLEAR QLOCAL(A)", "oncue queue clear");
        check("FROB QLOCAL(A)", "use DEFINE, ALTER");
        check("DISPLAY QLOCAL(*) WHERE(CURDEPTH)", "WHERE(CURDEPTH GT 0)");
        check("DISPLAY QLOCAL(*) WHERE(CURDEPTH CT 1)", "operator CT");
        check("ALTER QSTATUS(A)", "not a supported object type");
    }
}
