//! The oncue command: arguments, commands, rendering, exit codes.
//!
//! Most commands are clients of `/v1` and do nothing that a program could not do over HTTP. Only
//! `serve`, `worker`, `run` and `test` run plugins, and only the commands for authors
//! (`plugin inspect`, `check`, `componentize`, `pack`) look at components by themselves. This crate
//! decides nothing about messages or triggers. Output and exit codes are `oncue-terminal`'s; what
//! authors do without a host is `oncue-authors`'; hosts and workers are `oncue-daemon`'s.
//!
//! | Module | What |
//! |---|---|
//! | `args` | every command and argument with its help |
//! | `commands` | what each command asks and shows, a file for each group |
//! | `client` | one request, one answer, refusals as failures |
//! | `complete` | names for the shell's completion |
//! | `offline` | `plugin inspect` and `plugin check` |
//! | `dev` | a project, built and served as it is written |
//! | `demo` | the samples on a host of their own (feature `demo`) |

mod args;
mod client;
mod commands;
mod complete;
#[cfg(feature = "demo")]
mod demo;
mod dev;
mod offline;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ContextKind;
use oncue_daemon::{serve, worker};
use oncue_runtime::plugin::{SUBCOMMAND, compile_child};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::text::escape_line;

use args::{Cli, Command};

/// The way of `tests/fuzz` to parsers that are private.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::commands::definitions::fuzzing::rewrite_definitions;
    pub use crate::commands::mqsc::fuzzing::rewrite_mqsc;
    pub use oncue_daemon::config::fuzzing::read_settings;
}

/// A sample plugin that the demo runs.
#[derive(Clone, Debug)]
pub struct Sample {
    pub component: PathBuf,
    /// Its manifest, if it has one.
    pub manifest: Option<PathBuf>,
}

/// The samples that the demo runs, built and found by whoever calls [`run`].
#[derive(Clone, Debug)]
pub struct Samples {
    /// Routes orders by their kind: queue `orders` to `invoices` and `audit.KIND`.
    pub route_orders: Sample,
    /// Adds each order up: queue `running-total` to `totals`.
    pub running_total: Sample,
}

/// Runs the command line of this process. `samples` is what `oncue demo` runs; without them it is
/// refused.
#[must_use]
pub fn run(samples: Option<Samples>) -> ExitCode {
    run_line(std::env::args_os().collect(), samples)
}

/// Runs a command line, its first argument being the name of the program. For programs that hold
/// the whole host in themselves, as the benchmarks do.
#[must_use]
pub fn run_line(line: Vec<OsString>, samples: Option<Samples>) -> ExitCode {
    // The host runs itself as its compiler. Not a command: nobody else can use it.
    let arguments: Vec<String> = line
        .iter()
        .skip(1)
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect();
    if let Some((SUBCOMMAND, rest)) = arguments
        .split_first()
        .map(|(first, rest)| (first.as_str(), rest))
    {
        return compile_child(rest).into();
    }
    if let [first, words @ ..] = arguments.as_slice()
        && first == complete::REQUEST
    {
        return complete::run(words);
    }
    let is_check = arguments.first().is_some_and(|first| first == "check");
    let cli = match Cli::read(line) {
        Ok(cli) => cli,
        // Monitoring takes the usual code of wrong usage for an alarm.
        Err(answer) if is_check && answer.use_stderr() => {
            let _ = answer.print();
            return ExitCode::from(commands::check::UNKNOWN);
        }
        Err(answer) => return parsed_to_end(answer, &arguments),
    };
    match dispatch(&cli, samples) {
        Ok(()) => Exit::Done.into(),
        Err(failure) => {
            failure.report(io::stderr());
            if is_check && !failure.message.is_empty() {
                return ExitCode::from(commands::check::UNKNOWN);
            }
            failure.exit.into()
        }
    }
}

/// Help and version are answers, not errors; everything else is wrong usage.
fn parsed_to_end(mut answer: clap::Error, arguments: &[String]) -> ExitCode {
    let meant = args::tips::meant(arguments).filter(|_| answer.use_stderr());
    if meant.is_some() {
        // clap goes by spelling alone.
        answer.remove(ContextKind::SuggestedSubcommand);
    }
    // A closed pipe is no error here either.
    let _ = answer.print();
    if let Some(meant) = meant {
        let _ = writeln!(
            io::stderr(),
            "\n  tip: did you mean \"{}\"?",
            escape_line(&meant)
        );
    }
    let exit = if answer.use_stderr() {
        Exit::Usage
    } else {
        Exit::Done
    };
    exit.into()
}

fn dispatch(cli: &Cli, samples: Option<Samples>) -> Result<(), Failure> {
    let file = cli.globals.config.as_deref();
    match &cli.command {
        Command::Serve(args) => serve::run(&[cli.globals.flags(), args.flags()].concat(), file),
        Command::Worker(args) => {
            let flags = [args.flags(), cli.globals.flags()].concat();
            worker::run(&flags, file, &args.options())
        }
        Command::Dev(args) => dev::run(&cli.globals, args),
        #[cfg(feature = "demo")]
        Command::Demo(args) => demo::run(&cli.globals, args, samples),
        _ => {
            drop(samples);
            commands::dispatch::run(cli)
        }
    }
}
