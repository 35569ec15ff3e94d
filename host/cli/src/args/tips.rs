//! Suggests the intended command when a command line uses another tool's words or word order.
//!
//! A suggestion is made only after parsing has failed, and only the words before the next option
//! are considered. Nothing is suggested in doubtful cases, because a wrong tip is worse than none.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;

use super::{Cli, synonyms};

/// Commands that apply to the whole host unless `--queue` or `--process` is given.
const BY_OPTION: [&str; 2] = ["pause", "resume"];

/// Commands whose first argument is a queue name.
const ON_QUEUE: [&str; 4] = ["put", "get", "browse", "explain"];

/// Returns the syntax of the subcommand that the user probably intended, such as `get QUEUE`.
///
/// The result is deliberately not a complete command line. A line that lacks the user's options,
/// such as `--url` or `--id`, would act on the wrong host or message if it were copied.
pub(crate) fn subcommand(arguments: &[String]) -> Option<String> {
    let (line, program) = (suggestion(arguments)?, Cli::command());
    let mut words = line.split(' ').skip(1).peekable();
    let (mut command, mut syntax) = (&program, Vec::new());
    while let Some(inner) = words.peek().and_then(|word| command.find_subcommand(*word)) {
        command = inner;
        syntax.extend(words.next());
    }
    let required = command.get_positionals().filter(|it| it.is_required_set());
    syntax.extend(required.filter_map(placeholder));
    if let Some(option) = words.find(|word| word.starts_with('-')) {
        syntax.push(option);
        let name = Some(option.trim_start_matches('-'));
        let found = command.get_arguments().find(|it| it.get_long() == name);
        syntax.extend(found.and_then(placeholder));
    }
    Some(syntax.join(" "))
}

/// Returns a warning if `syntax`, a command that the CLI is about to suggest, is `get`.
///
/// In other tools `get` is read-only, but in oncue it removes messages.
pub(crate) fn removal_warning(syntax: &str) -> Option<&'static str> {
    (syntax.split(' ').next() == Some("get")).then_some(
        "\"get\" removes a message from the queue; use \"browse QUEUE\" to read messages without \
         removing them, or \"queue show QUEUE\" to see the queue's attributes",
    )
}

/// Returns the encoded form of a queue name that `error` refuses, if the name is valid in AMQP.
pub(crate) fn encoded_queue(error: &clap::Error) -> Option<QueueName> {
    let argument = error.get(ContextKind::InvalidArg)?.to_string();
    match error.get(ContextKind::InvalidValue)? {
        ContextValue::String(name)
            if argument.contains("QUEUE") && QueueName::new(name).is_err() =>
        {
            QueueName::from_amqp(name).ok()
        }
        _ => None,
    }
}

/// Returns the name of an argument's value, or `None` if the argument takes no value.
fn placeholder(argument: &Arg) -> Option<&str> {
    let name = argument.get_value_names()?.first()?.as_str();
    argument.get_action().takes_values().then_some(name)
}

/// Returns a note that tells the user to add options such as `--url` or `--data-dir` to a suggested
/// command, so that it acts on the same host or store. Returns `None` if `arguments` has no such
/// option.
///
/// The note omits the options' values, because a URL can contain a password.
pub(crate) fn target_reminder(arguments: &[String]) -> Option<String> {
    let words = arguments.iter().take_while(|word| *word != "--");
    let given: Vec<&str> = words
        .filter_map(|word| word.split('=').next())
        .filter(|name| {
            matches!(
                *name,
                "--url" | "--config" | "--data-dir" | "--data" | "--store"
            )
        })
        .collect();
    (!given.is_empty()).then(|| {
        format!(
            "note: when you run a suggested command, pass the same {options}; otherwise that \
             command may act on another host or store",
            options = given.join(" and ")
        )
    })
}

/// Returns the command line that the user probably intended, with an upper-case placeholder for any
/// missing name.
fn suggestion(arguments: &[String]) -> Option<String> {
    let program = Cli::command();
    let words: Vec<&str> = after_options(&program, arguments)
        .iter()
        .map(String::as_str)
        .take_while(|word| !word.starts_with('-'))
        .collect();
    let tip = reordered(&words).or_else(|| Some(line(&synonyms::suggestion(&program, &words)?)))?;
    let words: Vec<&str> = tip.split(' ').collect();
    (!has_unknown_argument(&any_values(program), &words)).then_some(tip)
}

/// Returns `command` with value validation disabled, so that placeholders such as `QUEUE` parse.
pub(super) fn any_values(command: Command) -> Command {
    let relaxed = command.mut_args(|arg| match arg.get_action().takes_values() {
        true => arg.value_parser(clap::value_parser!(String)),
        false => arg,
    });
    relaxed.mut_subcommands(any_values)
}

/// Returns whether a command line contains an unknown flag or too many arguments.
pub(super) fn has_unknown_argument(program: &Command, words: &[&str]) -> bool {
    let refusal = program.clone().try_get_matches_from(words).err();
    refusal.is_some_and(|it| {
        matches!(
            it.kind(),
            ErrorKind::UnknownArgument | ErrorKind::TooManyValues
        )
    })
}

/// Returns whether the command is `check`, even if global options precede it.
pub(crate) fn is_check(arguments: &[String]) -> bool {
    let words = after_options(&Cli::command(), arguments);
    words.first().is_some_and(|first| first == "check")
}

/// Returns the arguments without the global options that precede the command.
fn after_options<'a>(program: &Command, mut arguments: &'a [String]) -> &'a [String] {
    while let Some(first) = arguments.first().filter(|first| first.starts_with('-')) {
        let name = first.trim_start_matches('-');
        let has_value = program.get_arguments().any(|option| {
            let is_named = option.get_long() == Some(name) || name.chars().eq(option.get_short());
            is_named && option.get_action().takes_values()
        });
        arguments = arguments
            .get(1 + usize::from(has_value)..)
            .unwrap_or_default();
    }
    arguments
}

fn reordered(words: &[&str]) -> Option<String> {
    let (first, second) = (*words.first()?, *words.get(1)?);
    let third = words.get(2).copied();
    if let Some(line) = by_option(first, second, third) {
        return Some(line);
    }
    match (first, second, third) {
        (verb, "queue", Some(queue)) if ON_QUEUE.contains(&verb) => {
            let rest = words.get(3..).unwrap_or_default();
            Some(line(&[&[verb, queue], rest].concat()))
        }
        ("trigger", queue, Some(state @ ("on" | "off"))) => Some(line(&["trigger", state, queue])),
        ("queue", "trigger", Some(queue)) => Some(line(&["trigger", "on|off", queue])),
        ("message", "find", Some(text)) if text.parse::<MessageId>().is_err() => {
            Some(line(&["browse", "QUEUE", "--search", text]))
        }
        ("message", verb, Some(id)) if words.len() == 3 => {
            let verb = group("message")?
                .find_subcommand(verb)?
                .get_name()
                .to_owned();
            Some(line(&["message", &verb, "QUEUE", id]))
        }
        _ => of_group(words),
    }
}

/// Rewrites `pause queue X`, `queue pause X` and `queue X pause` as `pause --queue X`, and likewise
/// for `resume` and for processes.
fn by_option(first: &str, second: &str, third: Option<&str>) -> Option<String> {
    let is_verb = |word: &str| BY_OPTION.contains(&word);
    let is_what = |word: &str| matches!(word, "queue" | "process");
    let (verb, what, name) = match third {
        _ if is_verb(first) && is_what(second) => (first, second, third),
        _ if is_what(first) && is_verb(second) => (second, first, third),
        Some(verb) if is_what(first) && is_verb(verb) => (verb, first, Some(second)),
        None if is_verb(first) => (first, "queue", Some(second)),
        _ => return None,
    };
    let name = name.map_or_else(|| what.to_uppercase(), str::to_owned);
    Some(line(&[verb, &format!("--{what}"), &name]))
}

/// Suggests a corrected command line when the words are in the wrong order. For example, `show
/// queue X` and `queue X show` both become `queue show X`.
fn of_group(words: &[&str]) -> Option<String> {
    let (first, second) = (*words.first()?, *words.get(1)?);
    if let Some(group) = group(second).or_else(|| group(second.strip_suffix('s')?)) {
        let verb = synonyms::verb(&group, first)?.get_name();
        let rest = words.get(2..).unwrap_or_default();
        return Some(line(&[&[group.get_name(), verb], rest].concat()));
    }
    let third = *words.get(2)?;
    let group = group(first)?;
    if group.find_subcommand(second).is_some() {
        return None;
    }
    let verb = group.find_subcommand(third)?.get_name().to_owned();
    let rest = words.get(3..).unwrap_or_default();
    Some(line(&[&[first, &verb, second], rest].concat()))
}

/// Returns the top-level command called `name` if it has subcommands.
fn group(name: &str) -> Option<Command> {
    let all = Cli::command();
    let found = all.find_subcommand(name)?;
    found.has_subcommands().then(|| found.clone())
}

fn line(words: &[&str]) -> String {
    format!("oncue {}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn a_check_is_recognised_after_global_options() {
        let check = |line: &str| is_check(&Vec::from_iter(line.split(' ').map(str::to_owned)));
        assert!(check("check queue") && check("--url u -q check") && check("--url=u check"));
        assert!(!check("plugin check") && !check("--url check status"));
    }

    #[test]
    fn other_orders_of_words_are_understood() {
        let check = |given: &str, wanted: Option<&str>| {
            let words: Vec<String> = given.split_whitespace().map(str::to_owned).collect();
            let refused =
                Cli::try_parse_from(["oncue"].into_iter().chain(given.split_whitespace()));
            assert!(refused.is_err(), "{given} is accepted");
            assert_eq!(suggestion(&words).as_deref(), wanted, "{given}");
        };
        check("pause queue orders", Some("oncue pause --queue orders"));
        check("pause orders", Some("oncue pause --queue orders"));
        check("resume process p", Some("oncue resume --process p"));
        check("queue pause orders", Some("oncue pause --queue orders"));
        check("queue orders resume", Some("oncue resume --queue orders"));
        check("pause queue", Some("oncue pause --queue QUEUE"));
        check("message show 01H", Some("oncue message show QUEUE 01H"));
        check("show queue orders", Some("oncue queue show orders"));
        check("list plugins", Some("oncue plugin list"));
        check("queue orders show", Some("oncue queue show orders"));
        check("explain queue orders", Some("oncue explain orders"));
        check("put queue orders hello", Some("oncue put orders hello"));
        check("trigger orders on", Some("oncue trigger on orders"));
        check("queue trigger orders", Some("oncue trigger on|off orders"));
        check("revoke token shop", Some("oncue token revoke shop"));
        check(
            "message find o-17",
            Some("oncue browse QUEUE --search o-17"),
        );
        check("message lineage o-17", None);
        check("list plugins all", None);
        check("queue show", None);
        check("queue frobnicate x", None);
        check("plugin list everything", None);
        check("nonsense here", None);
    }

    #[test]
    fn an_amqp_queue_name_gets_its_encoded_form_as_a_tip() {
        let tip = |group: &str, name: &str| {
            let refusal = Cli::try_parse_from(["oncue", group, "show", name]).err();
            encoded_queue(&refusal.expect("a refusal")).map(|it| it.to_string())
        };
        assert_eq!(tip("queue", "é/1").as_deref(), Some("~c3~a9~2f1"));
        assert_eq!(tip("queue", "a@b c").as_deref(), Some("a~40b~20c"));
        assert_eq!(tip("queue", ""), None);
        assert_eq!(tip("process", "a b"), None);
    }

    #[test]
    fn a_tip_is_not_a_complete_command_line() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(str::to_owned));
        for (given, wanted) in [
            ("--url u queue purge q", "queue clear QUEUE"),
            ("message get q --id 1 --keep", "get QUEUE"),
            ("queue pause q", "pause --queue QUEUE"),
            ("errors", "tasks --failed"),
        ] {
            assert_eq!(subcommand(&words(given)).as_deref(), Some(wanted));
        }
        let reminder = target_reminder(&words("status --url=secret")).expect("a reminder");
        assert!(reminder.contains("--url") && !reminder.contains("secret"));
        assert_eq!(target_reminder(&words("put q -- --url")), None);
    }

    #[test]
    fn a_tip_for_get_warns_of_the_removal() {
        for (line, warns) in [
            ("queue get q", true),
            ("get queue q", true),
            ("peek q", false),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let syntax = subcommand(&words).expect("a tip");
            assert_eq!(removal_warning(&syntax).is_some(), warns, "{line}");
        }
    }
}
