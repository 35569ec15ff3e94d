//! The `oncue` command line: argument parsing and the implementation of each command.
//!
//! Most commands are clients of `/v1` and do nothing that another program could not do over HTTP.
//! This crate makes no decisions about messages or triggers. Output and exit codes are in
//! `oncue-terminal`, the offline tools for handler authors are in `oncue-authors`, and hosts and
//! workers are in `oncue-daemon`.
//!
//! | Module | Purpose |
//! |---|---|
//! | `args` | Commands and arguments, with their help |
//! | `commands` | The requests and output of each command, one file per group |
//! | `client` | The HTTP client |
//! | `complete` | Shell completion |
//! | `offline` | `plugin inspect` and `plugin check` |
//! | `dev` | Building and serving a project on every change |
//! | `demo` | The sample plugins on a temporary host (feature `demo`) |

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
use oncue_terminal::render::hints;
use oncue_terminal::render::text::escape_line;

use args::{Cli, Command};

/// Exposes private parsers to `tests/fuzz`.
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
    /// The path of the plugin's manifest, if it has one.
    pub manifest: Option<PathBuf>,
}

/// The sample plugins that the demo runs. The caller of [`run`] builds and locates them.
#[derive(Clone, Debug)]
pub struct Samples {
    /// The plugin that routes messages from `orders` to `invoices` or `audit.KIND` by their kind.
    pub route_orders: Sample,
    /// The plugin that sums the orders from the `running-total` queue and puts the sums on the
    /// `totals` queue.
    pub running_total: Sample,
}

/// Runs this process's command line. `samples` are the plugins for `oncue demo`, which fails
/// without them.
#[must_use]
pub fn run(samples: Option<Samples>) -> ExitCode {
    run_line(std::env::args_os().collect(), samples)
}

/// Runs the given command line, whose first element is the program name. This is for programs that
/// embed the whole host, such as the benchmarks.
#[must_use]
pub fn run_line(line: Vec<OsString>, samples: Option<Samples>) -> ExitCode {
    // The host re-executes itself to compile plugins. That subcommand is internal, so it bypasses
    // clap.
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
    let is_check = || args::tips::is_check(&arguments);
    let cli = match Cli::read(line) {
        Ok(cli) => cli,
        // Monitoring systems would read the usual usage exit code, 2, as critical.
        Err(answer) if answer.use_stderr() && is_check() => {
            let _ = answer.print();
            return ExitCode::from(commands::check::UNKNOWN);
        }
        Err(answer) => return report_parse_error(answer, &arguments),
    };
    if !cli.globals.quiet
        && let Some(warning) = args::mistyped_option::warning(&cli.command, &arguments)
    {
        let _ = writeln!(io::stderr(), "{warning}");
    }
    let result = dispatch(&cli, samples);
    let code = match &result {
        Ok(()) => Exit::Done.into(),
        Err(failure) => {
            failure.report(io::stderr());
            if !failure.message.is_empty() && is_check() {
                return ExitCode::from(commands::check::UNKNOWN);
            }
            failure.exit.into()
        }
    };
    if (result.is_err() || !cli.globals.quiet)
        && hints::was_destructive()
        && let Some(reminder) = args::tips::target_reminder(&arguments)
    {
        let _ = writeln!(io::stderr(), "{reminder}");
    }
    code
}

/// Prints a clap error and returns the exit code, which is success for help and version output and
/// a usage error otherwise.
fn report_parse_error(mut answer: clap::Error, arguments: &[String]) -> ExitCode {
    let suggestion = args::tips::subcommand(arguments).filter(|_| answer.use_stderr());
    if suggestion.is_some() {
        // Drop clap's suggestion, which is based on spelling alone.
        answer.remove(ContextKind::SuggestedSubcommand);
    }
    // Ignore write errors such as a closed pipe.
    let _ = answer.print();
    if let Some(name) = args::tips::encoded_queue(&answer) {
        let _ = writeln!(
            io::stderr(),
            "\n  tip: if this is an AMQP queue name, use its encoded form \"{name}\""
        );
    }
    if let Some(suggestion) = suggestion {
        let _ = writeln!(
            io::stderr(),
            "\n  tip: use \"{}\" instead (directly after \"oncue\"), and keep your other arguments \
             and options",
            escape_line(&suggestion)
        );
        if let Some(warning) = args::tips::removal_warning(&suggestion) {
            let _ = writeln!(io::stderr(), "  warning: {warning}");
        }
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
        Command::Serve(args) => {
            let flags = [cli.globals.flags(), args.settings.flags()].concat();
            serve::run(&flags, file, args.paused)
        }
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
