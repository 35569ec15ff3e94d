//! What each MQSC attribute means here: an attribute of ours, nothing (and why), or a refusal (and
//! why). One table for queues, one for processes; an attribute that is in neither is refused.

use oncue_core::definition::limits::MAX_BACKOUT_THRESHOLD;
use oncue_core::quantity::parse_millis;

use super::channels;
use super::events::{self, Switch};
use super::ignored::{PROCESS_IGNORED, QUEUE_EMPTY_ONLY, QUEUE_IGNORED, READ_ONLY};
use super::parse::{Object, Parameter};

/// What becomes of one attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// Attribute of ours, and value as it is written on the command line.
    Sets(&'static str, String),
    /// The same for a value that MQ allows and a host does not: what comes nearest, and why.
    Nearest(&'static str, String, &'static str),
    /// Accepted, and without effect: why.
    Ignored(String),
    /// Not accepted: why, and what to do.
    Refused(String),
    /// No attribute of this kind of object: what to do.
    Unknown(String),
    /// Turns an alarm on or off, whatever else is said of its level.
    Switches(&'static Switch, bool),
    /// Says how the command is to be done.
    Option(Choice),
}

/// How a command is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// A definition that is there is replaced.
    Replace,
    /// A definition that is there is left alone.
    NoReplace,
    /// Start from the operator's values of another.
    Like(String),
    /// Delete with all messages.
    Purge,
    /// Delete only if empty.
    NoPurge,
}

/// How a value becomes one of ours.
#[derive(Clone, Copy)]
enum Reading {
    /// A keyword without a value.
    Flag(&'static str),
    /// A whole number within these bounds.
    Number(u64, u64),
    /// So many milliseconds, within these bounds.
    Millis(u64, u64),
    /// One of these words; each has its counterpart.
    Words(&'static [(&'static str, &'static str)]),
    /// A name, or nothing.
    Name,
    /// Text as it is, up to so many characters.
    Text,
}

/// A line of the table of attributes that have a counterpart.
type Known = (&'static str, &'static str, Reading);

const YES_NO: &[(&str, &str)] = &[("YES", "persistent"), ("NO", "non-persistent")];
const SWITCH: &[(&str, &str)] = &[("ENABLED", "enabled"), ("DISABLED", "disabled")];
const TYPES: &[(&str, &str)] = &[
    ("FIRST", "first"),
    ("EVERY", "every"),
    ("DEPTH", "depth"),
    ("NONE", "none"),
];
const ORDERS: &[(&str, &str)] = &[("PRIORITY", "priority"), ("FIFO", "fifo")];
const USAGES: &[(&str, &str)] = &[("NORMAL", "normal"), ("XMITQ", "transmission")];

/// Attributes of a queue that are set.
const QUEUE: &[Known] = &[
    ("TRIGGER", "trigger-control", Reading::Flag("on")),
    ("NOTRIGGER", "trigger-control", Reading::Flag("off")),
    ("TRIGTYPE", "trigger", Reading::Words(TYPES)),
    ("TRIGDPTH", "trigger-depth", Reading::Number(1, 999_999_999)),
    ("TRIGMPRI", "trigger-priority", Reading::Number(0, 9)),
    ("TRIGDATA", "trigger-data", Reading::Text),
    ("PROCESS", "process", Reading::Name),
    ("MAXDEPTH", "max-depth", Reading::Number(1, 999_999_999)),
    (
        "MAXMSGL",
        "max-message-length",
        Reading::Number(1, 104_857_600),
    ),
    (
        "BOTHRESH",
        "backout-threshold",
        Reading::Number(1, 999_999_999),
    ),
    ("BOQNAME", "backout-queue", Reading::Name),
    ("DEFPSIST", "default-persistence", Reading::Words(YES_NO)),
    ("DEFPRTY", "default-priority", Reading::Number(0, 9)),
    ("GET", "get", Reading::Words(SWITCH)),
    ("PUT", "put", Reading::Words(SWITCH)),
    ("MSGDLVSQ", "delivery", Reading::Words(ORDERS)),
    ("DESCR", "description", Reading::Text),
    ("USAGE", "usage", Reading::Words(USAGES)),
    ("QDEPTHHI", "alarm-depth-high", Reading::Number(0, 100)),
    ("QDEPTHLO", "alarm-depth-low", Reading::Number(0, 100)),
    (
        "QSVCINT",
        "service-interval",
        Reading::Millis(0, 999_999_999),
    ),
];

/// Attributes of a process that are set.
const PROCESS: &[Known] = &[
    ("ENVRDATA", "environment-data", Reading::Text),
    ("USERDATA", "user-data", Reading::Text),
    ("DESCR", "description", Reading::Text),
];

/// What the attribute means.
pub(super) fn meaning(object: Object, parameter: &Parameter) -> Meaning {
    let keyword = parameter.keyword.as_str();
    if let Some(choice) = choice(parameter) {
        return choice;
    }
    if READ_ONLY.contains(&keyword) || parameter.says_local() {
        return Meaning::Ignored("MQ reports it; it sets nothing".into());
    }
    let (known, ignored, empty_only): (&[Known], _, &[_]) = match object {
        Object::Channel => return channels::meaning(parameter),
        Object::Process => (PROCESS, PROCESS_IGNORED, &[]),
        Object::Queue | Object::QueueStatus => (QUEUE, QUEUE_IGNORED, QUEUE_EMPTY_ONLY),
    };
    let text = parameter.value.as_ref().map(|value| value.text.as_str());
    if object == Object::Process && keyword == "APPLICID" {
        return component(text.unwrap_or_default());
    }
    if let Some(nearest) = nearest(keyword, text).filter(|_| object != Object::Process) {
        return nearest;
    }
    if keyword == "BOTHRESH" && text == Some("0") {
        return Meaning::Ignored(
            "0 is \"never\" in MQ; no message goes round for ever here, the default holds".into(),
        );
    }
    if let Some(switch) = events::switch(keyword).filter(|_| object != Object::Process) {
        return match switch.read(text) {
            Ok(is_on) => Meaning::Switches(switch, is_on),
            Err(why) => Meaning::Refused(why),
        };
    }
    if let Some((_, name, reading)) = known.iter().find(|(known, _, _)| *known == keyword) {
        return match read(*reading, text) {
            Ok(value) => Meaning::Sets(name, value),
            Err(why) => Meaning::Refused(why),
        };
    }
    let why = |list: &[(&str, &'static str)]| {
        let found = list.iter().find(|(known, _)| *known == keyword);
        found.map(|(_, why)| (*why).to_owned())
    };
    if let Some(why) = why(ignored) {
        return Meaning::Ignored(why);
    }
    match why(empty_only) {
        Some(why) if text.unwrap_or_default().is_empty() => Meaning::Ignored(why),
        Some(why) => Meaning::Refused(why),
        None => Meaning::Unknown(format!(
            "it is no attribute of a {} that is known here; leave it out",
            object.word()
        )),
    }
}

/// Whether a script can set this attribute of ours.
pub(super) fn has_keyword(object: Object, ours: &str) -> bool {
    let known = match object {
        Object::Channel => return channels::SETS.iter().any(|(_, name)| *name == ours),
        Object::Process => PROCESS,
        Object::Queue | Object::QueueStatus => QUEUE,
    };
    ours == "component" || known.iter().any(|(_, name, _)| *name == ours)
}

/// The numbers that are within MQ's range and outside a host's.
fn nearest(keyword: &str, text: Option<&str>) -> Option<Meaning> {
    let (name, value, why) = match (keyword, text?.parse::<u64>().ok()?) {
        ("MAXDEPTH", 0) => (
            "put",
            "disabled".to_owned(),
            "every put is refused, as in MQ; a later PUT(ENABLED) opens the queue",
        ),
        ("MAXMSGL", 0) => ("max-message-length", "1".to_owned(), "the lowest here"),
        ("BOTHRESH", count @ ..=999_999_999) if count > MAX_BACKOUT_THRESHOLD => (
            "backout-threshold",
            MAX_BACKOUT_THRESHOLD.to_string(),
            "the highest here",
        ),
        _ => return None,
    };
    Some(Meaning::Nearest(name, value, why))
}

fn choice(parameter: &Parameter) -> Option<Meaning> {
    let text = parameter.value.as_ref().map(|value| value.text.clone());
    let choice = match (parameter.keyword.as_str(), text) {
        ("REPLACE", None) => Choice::Replace,
        ("NOREPLACE", None) => Choice::NoReplace,
        ("PURGE", None) => Choice::Purge,
        ("NOPURGE", None) => Choice::NoPurge,
        ("LIKE", Some(name)) if !name.is_empty() => Choice::Like(name),
        ("LIKE", _) => return Some(Meaning::Refused("write LIKE(NAME)".to_owned())),
        _ => return None,
    };
    Some(Meaning::Option(choice))
}

fn read(reading: Reading, text: Option<&str>) -> Result<String, String> {
    match (reading, text) {
        (Reading::Flag(value), None) => Ok(value.to_owned()),
        (Reading::Flag(_), Some(_)) => Err("it takes no value".to_owned()),
        (_, None) => Err("it has no value; write it in brackets behind it".to_owned()),
        (Reading::Number(min, max), Some(text)) => number(text, min, max),
        (Reading::Millis(min, max), Some(text)) => {
            number(text, min, max).map(|number| format!("{number}ms"))
        }
        (Reading::Words(words), Some(text)) => {
            let found = words.iter().find(|(word, _)| *word == text);
            found.map(|(_, ours)| (*ours).to_owned()).ok_or_else(|| {
                let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
                format!("use {}", words.join(", "))
            })
        }
        (Reading::Name, Some("")) => Ok(String::new()),
        (Reading::Name, Some(text)) => name(text).map(|()| text.to_owned()),
        (Reading::Text, Some(text)) => Ok(text.to_owned()),
    }
}

fn number(text: &str, min: u64, max: u64) -> Result<String, String> {
    match text.parse::<u64>() {
        Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
        _ => Err(format!("use a whole number from {min} to {max}")),
    }
}

/// A component is a file of the plugins directory; a path to a program is not one.
fn component(text: &str) -> Meaning {
    if text.is_empty() {
        return Meaning::Sets("component", String::new());
    }
    if text.contains(['/', '\\', ' ']) {
        return Meaning::Refused(
            "it names a program of the system; here it is the file of a component in the plugins \
             directory, such as 'orders.wasm'"
                .to_owned(),
        );
    }
    Meaning::Sets("component", text.to_owned())
}

/// Whether a name of MQ can be one here.
///
/// # Errors
/// Which characters cannot be, and what to do.
pub(super) fn name(text: &str) -> Result<(), String> {
    let bad: String = text
        .chars()
        .filter(|c| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')))
        .collect();
    if !bad.is_empty() {
        return Err(format!(
            "the name \"{text}\" has {bad:?}, which MQ allows in part and names here do not; use \
             A-Z a-z 0-9 . _ -"
        ));
    }
    if matches!(text, "." | "..") {
        return Err(format!("\"{text}\" cannot be a name; use another"));
    }
    Ok(())
}

/// The keywords and forms in which MQSC shows an attribute of ours: none, one, or a level and its
/// switch.
pub(super) fn shown(object: Object, ours: &str, value: &str) -> Vec<(&'static str, String)> {
    let Some(switch) = events::over(ours).filter(|_| object != Object::Process) else {
        return shown_alone(object, ours, value).into_iter().collect();
    };
    let (written, level) = switch.shown(value);
    let level = shown_alone(object, ours, level);
    level
        .into_iter()
        .chain([(switch.keyword, written)])
        .collect()
}

fn shown_alone(object: Object, ours: &str, value: &str) -> Option<(&'static str, String)> {
    let known = match object {
        Object::Channel => return None,
        Object::Process => PROCESS,
        Object::Queue | Object::QueueStatus => QUEUE,
    };
    if ours == "component" {
        return Some(("APPLICID", format!("APPLICID('{value}')")));
    }
    let of_ours = |(_, name, reading): &&Known| {
        *name == ours && !matches!(reading, Reading::Flag(flag) if *flag != value)
    };
    let (keyword, _, reading) = known.iter().find(of_ours)?;
    let text = match reading {
        Reading::Flag(_) => return Some((keyword, (*keyword).to_owned())),
        Reading::Words(words) => {
            let found = words.iter().find(|(_, ours)| *ours == value);
            found.map_or_else(
                || value.to_ascii_uppercase(),
                |(word, _)| (*word).to_owned(),
            )
        }
        Reading::Number(..) => value.to_owned(),
        Reading::Millis(..) => {
            parse_millis(value).map_or_else(|_| value.to_owned(), |millis| millis.to_string())
        }
        Reading::Name => quoted_name(value),
        Reading::Text => format!("'{}'", value.replace('\'', "''")),
    };
    Some((keyword, format!("{keyword}({text})")))
}

/// A name as a script needs it: in quotes, if it has small letters.
pub(super) fn quoted_name(name: &str) -> String {
    if name.is_empty() {
        " ".to_owned()
    } else if name.chars().any(|c| c.is_ascii_lowercase()) {
        format!("'{name}'")
    } else {
        name.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse::{Parsed, command};
    use super::*;

    fn of(object: &str, text: &str) -> Meaning {
        let line = format!("DEFINE {object}(X) {text}");
        match command(&line) {
            Ok(Parsed::Command(command)) => meaning(command.object, &command.parameters[0]),
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn attributes_have_their_counterparts() {
        let check = |text: &str, name: &'static str, value: &str| {
            assert_eq!(
                of("QLOCAL", text),
                Meaning::Sets(name, value.to_owned()),
                "{text}"
            );
        };
        check("TRIGGER", "trigger-control", "on");
        check("NOTRIGGER", "trigger-control", "off");
        check("TRIGTYPE(depth)", "trigger", "depth");
        check("TRIGDPTH(5)", "trigger-depth", "5");
        check("PROCESS(' ')", "process", "");
        check("PROCESS('route')", "process", "route");
        check("DEFPSIST(YES)", "default-persistence", "persistent");
        check("MSGDLVSQ(FIFO)", "delivery", "fifo");
        check("DESCR('It''s')", "description", "It's");
        check("QDEPTHHI(75)", "alarm-depth-high", "75");
        check("QDEPTHLO(0)", "alarm-depth-low", "0");
        check("QSVCINT(60000)", "service-interval", "60000ms");
        for (text, is_on) in [
            ("QDPHIEV(ENABLED)", true),
            ("QDPLOEV(DISABLED)", false),
            ("QSVCIEV(HIGH)", true),
            ("QSVCIEV(NONE)", false),
        ] {
            match of("QLOCAL", text) {
                Meaning::Switches(_, on) => assert_eq!(on, is_on, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
        assert_eq!(
            of("PROCESS", "APPLICID('orders.wasm')"),
            Meaning::Sets("component", "orders.wasm".to_owned())
        );
        assert_eq!(of("QLOCAL", "REPLACE"), Meaning::Option(Choice::Replace));
    }

    #[test]
    fn what_cannot_be_is_said_with_why() {
        let ignored = |object: &str, text: &str, part: &str| match of(object, text) {
            Meaning::Ignored(why) => assert!(why.contains(part), "{text}: {why}"),
            other => panic!("{text}: {other:?}"),
        };
        let refused = |object: &str, text: &str, part: &str| match of(object, text) {
            Meaning::Refused(why) | Meaning::Unknown(why) => {
                assert!(why.contains(part), "{text}: {why}")
            }
            other => panic!("{text}: {other:?}"),
        };
        ignored(
            "QLOCAL",
            "INITQ(SYSTEM.DEFAULT.INITIATION.QUEUE)",
            "no initiation queue",
        );
        ignored("QLOCAL", "BOTHRESH(0)", "never");
        ignored("QLOCAL", "QDPMAXEV(ENABLED)", "always on");
        refused("QLOCAL", "QDEPTHHI(101)", "from 0 to 100");
        refused("QLOCAL", "QSVCINT(1000000000)", "from 0 to 999999999");
        refused("QLOCAL", "QSVCIEV(LOW)", "use HIGH, OK or NONE");
        refused("PROCESS", "QDPHIEV(ENABLED)", "no attribute");
        ignored("QLOCAL", "CLUSTER(' ')", "no clusters");
        ignored("PROCESS", "APPLTYPE(UNIX)", "WebAssembly component");
        refused("QLOCAL", "CLUSTER(C)", "no clusters");
        refused("QLOCAL", "TRIGDPTH(0)", "from 1 to");
        refused("QLOCAL", "TRIGTYPE(OFTEN)", "use FIRST, EVERY");
        refused("QLOCAL", "TRIGGER(YES)", "takes no value");
        refused("QLOCAL", "USAGE(OTHER)", "NORMAL, XMITQ");
        refused("QLOCAL", "PROCESS('A/B')", "has \"/\"");
        refused("QLOCAL", "FROB(1)", "no attribute");
        refused(
            "PROCESS",
            "APPLICID('/opt/bin/orders')",
            "plugins directory",
        );
    }

    #[test]
    fn attributes_are_shown_as_mqsc() {
        let check = |ours: &str, value: &str, wanted: &str| {
            let shown = shown(Object::Queue, ours, value);
            let texts: Vec<_> = shown.iter().map(|(_, text)| text.as_str()).collect();
            assert_eq!(texts.join(" "), wanted, "{ours}");
        };
        check("trigger-control", "on", "TRIGGER");
        check("trigger-control", "off", "NOTRIGGER");
        check("trigger", "every", "TRIGTYPE(EVERY)");
        check("process", "route", "PROCESS('route')");
        check("process", "", "PROCESS( )");
        check("description", "it's", "DESCR('it''s')");
        check("alarm-depth-high", "75", "QDEPTHHI(75) QDPHIEV(ENABLED)");
        check(
            "alarm-depth-high",
            "never",
            "QDEPTHHI(80) QDPHIEV(DISABLED)",
        );
        check("alarm-depth-low", "0", "QDEPTHLO(0) QDPLOEV(ENABLED)");
        check("service-interval", "5m", "QSVCINT(300000) QSVCIEV(HIGH)");
        check("service-interval", "0s", "QSVCINT(999999999) QSVCIEV(NONE)");
        assert_eq!(shown(Object::Queue, "max-tasks", "1"), []);
    }
}
