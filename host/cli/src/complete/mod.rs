//! Completion in the shell. Commands and options are in a script that clap writes; for names of
//! queues, processes and plugins the script asks this program, which asks the host.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _, ValueHint};
use clap_complete::Shell;
use oncue_core::names::QueueName;
use oncue_daemon::config::Config;
use oncue_terminal::render::values::{at, items, plain};

use crate::args::{Cli, Globals};
use crate::client::Client;

/// The first argument by which the scripts ask.
pub(crate) const REQUEST: &str = "__names";

/// Stands in for the unfinished word, so that the parser says which argument that is.
const MARKER: &str = "oncue.completing";

/// Somebody waits at a keyboard.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Names that are asked for.
const MAX_NAMES: usize = 1_000;

/// The script for a shell.
pub(crate) fn script(shell: Shell) -> String {
    let mut written = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "oncue", &mut written);
    let script = String::from_utf8_lossy(&written).into_owned();
    let wrapped = |ours| script.replacen("_oncue() {", &format!("{ours}\n_oncue_words() {{"), 1);
    match shell {
        Shell::Bash => wrapped(include_str!("names.bash")),
        Shell::Zsh => wrapped(include_str!("names.zsh")),
        Shell::Fish => script + include_str!("names.fish"),
        _ => script,
    }
}

/// Prints what the last word of a command line may become. Fails, silently, when it has no name.
pub(crate) fn run(words: &[String]) -> ExitCode {
    match names(words).filter(|names| !names.is_empty()) {
        Some(names) if writeln!(io::stdout(), "{}", names.join("\n")).is_ok() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn names(words: &[String]) -> Option<Vec<String>> {
    let (last, before) = words.split_last()?;
    let value_start = if last.starts_with('-') {
        last.find('=')? + 1
    } else {
        0
    };
    let (option, typed) = last.split_at(value_start);
    let line = before.iter().cloned().chain([format!("{option}{MARKER}")]);
    let mut program = Cli::command().ignore_errors(true);
    let matches = program.try_get_matches_from_mut(line).ok()?;
    let list = list_of(&program, &matches)?;
    let globals = Globals::from_arg_matches(&matches).ok()?;
    let config = Config::load(globals.flags(), globals.config.as_deref()).ok()?;
    let client = Client::of(&config).ok()?.waiting(TIMEOUT);
    let search = (list == "queues" && !typed.is_empty()).then_some(typed);
    let answer = client
        .list(list, &[("search", search)], Some(MAX_NAMES))
        .ok()?;
    let names = items(&answer).iter().map(|entry| plain(at(entry, "name")));
    // What a host answers goes into a command line, so it must be a name and nothing else.
    let fitting = names.filter(|name| name.starts_with(typed) && QueueName::new(name).is_ok());
    Some(fitting.map(|name| format!("{option}{name}")).collect())
}

/// The list below `/v1` from which the marked argument takes its value.
fn list_of(command: &Command, matches: &ArgMatches) -> Option<&'static str> {
    if let Some((name, inner)) = matches.subcommand() {
        return list_of(command.find_subcommand(name)?, inner);
    }
    let marked = command.get_arguments().find(|argument| {
        let values = matches.try_get_raw(argument.get_id().as_str());
        values
            .ok()
            .flatten()
            .is_some_and(|mut values| values.any(|value| value == MARKER))
    })?;
    match (
        marked.get_value_names()?.first()?.as_str(),
        marked.get_long(),
    ) {
        _ if marked.get_value_hint() == ValueHint::AnyPath => None,
        ("QUEUE", _) | (_, Some("backout-queue")) => Some("queues"),
        ("PROCESS", _) | (_, Some("process")) => Some("processes"),
        ("CHANNEL", _) => Some("channels"),
        ("PLUGIN", _) => Some("plugins"),
        _ => None,
    }
}
