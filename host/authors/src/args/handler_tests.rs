//! Arguments of `oncue run` and `oncue test`, which run a plugin without a host.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use oncue_core::names::QueueName;
use oncue_terminal::fields::{FieldArgs, pair, queue_name};

use super::databases::DatabaseArgs;
use crate::handler_tests::FaultKind;

const RUN_EXAMPLES: &str = "\
Examples:
  oncue run route-orders.wasm --text '{\"order\":\"o-1\",\"kind\":\"invoice\",\"amount\":12.5}'
  oncue run route-orders.wasm --message order.json --property region=eu
  oncue run totals.wasm --message - --state total.invoice=40 < order.json
  oncue run drain.wasm --trigger depth --text a --text b --save cases/two
  oncue run book.wasm --message order.json --database ledger=postgres://app@localhost/ledger

No host is needed. Each message is attempted once, with the manifest's limits and grants. Queues \
that the handler may put to are created, and changes to a database are rolled back. Signatures are \
not verified; use \"oncue plugin check\" to see whether a host with plugin-keys would load the \
plugin.

Exit codes: 0 committed, 1 the handler failed or had nothing to handle, 2 the message's fields are \
not valid, 4 the plugin is refused.";

const TEST_EXAMPLES: &str = "\
Examples:
  oncue test route-orders.wasm --case cases
  oncue test .          # test the project in this folder
  oncue test . --bless  # save the actual results as the expected ones
  oncue test . --faults cut-off,fuel --junit report.xml
  oncue test . --record --database ledger=postgres://app@localhost/ledger

A case is a folder with input.json and expected.json. A case that passes is run again with \
injected faults, to check that no failure leaves partial work behind. A case that has a \
responses.json gets its HTTP and SQL responses from that file. Changes to a real database are \
rolled back.

Exit codes: 0 all passed, 1 some did not, 2 a case is invalid and none was run, 3 no case or \
plugin was found, 4 the plugin is refused.";

/// Arguments of `run`.
#[derive(Args, Debug)]
#[command(after_long_help = RUN_EXAMPLES)]
// A local run refuses these two fields. They still parse, so that the error can say why.
#[command(mut_arg("persistence", |flag| flag.hide(true)))]
#[command(mut_arg("idempotency_key", |flag| flag.hide(true)))]
pub struct RunArgs {
    /// The component (NAME.wasm), a manifest that names it, or a folder with an
    /// oncue-project.toml
    #[arg(value_name = "PLUGIN")]
    pub plugin: PathBuf,
    /// Read a message body from this file, or from stdin with -; may be repeated
    #[arg(long, short, value_name = "FILE")]
    pub message: Vec<PathBuf>,
    /// Use this text as a message body; may be repeated. If no message is given, the handler gets
    /// one with an empty body
    #[arg(long, short, value_name = "TEXT", allow_hyphen_values = true)]
    pub text: Vec<String>,
    /// The header fields that every message gets.
    #[command(flatten)]
    pub fields: FieldArgs,
    /// The queue to put the messages on [default: the first listed queue whose trigger is not none]
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub queue: Option<QueueName>,
    /// The trigger type: first, every, depth or depth=NUMBER [default: the manifest's]
    #[arg(long, value_name = "TYPE", value_parser = trigger)]
    pub trigger: Option<Trigger>,
    /// Set a key of the plugin's state before the run; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub state: Vec<(String, String)>,
    /// Set a value of the plugin's configuration; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub set: Vec<(String, String)>,
    /// Reply with this text to the handler's next request to that queue; may be repeated
    #[arg(long, value_name = "QUEUE=TEXT", value_parser = reply)]
    pub reply: Vec<(QueueName, String)>,
    /// The manifest [default: the project's, or NAME.toml beside the component]
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// The real databases, whose changes are always rolled back.
    #[command(flatten)]
    pub databases: DatabaseArgs,
    /// Save this run as a golden test case in this folder, with its HTTP and SQL responses
    #[arg(long, value_name = "DIR")]
    pub save: Option<PathBuf>,
    /// Show which functions used the fuel. The handler runs slower, but uses the same fuel
    #[arg(long)]
    pub profile: bool,
}

/// The value of `--trigger`, which sets when the queue starts its handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trigger {
    /// The name of the trigger type: `first`, `every` or `depth`.
    pub word: String,
    /// The number of messages that starts the handler, if the type is `depth=NUMBER`.
    pub depth: Option<u64>,
}

/// Parses the value of `--trigger`.
fn trigger(text: &str) -> Result<Trigger, String> {
    let (word, depth) = match text.split_once('=') {
        Some((word, depth)) => (word, Some(depth)),
        None => (text, None),
    };
    let depth = match (word, depth) {
        ("first" | "every" | "depth", None) => None,
        ("depth", Some(depth)) => match depth.parse::<u64>() {
            Ok(depth) if depth > 0 => Some(depth),
            _ => {
                return Err(
                    "the trigger depth must be a whole number of at least 1, as in depth=10"
                        .to_owned(),
                );
            }
        },
        _ => {
            return Err("unknown trigger type; use first, every, depth or depth=NUMBER".to_owned());
        }
    };
    Ok(Trigger {
        word: word.to_owned(),
        depth,
    })
}

/// Parses a `--reply` value of the form `QUEUE=TEXT`.
fn reply(text: &str) -> Result<(QueueName, String), String> {
    let (queue, text) = pair(text)?;
    Ok((queue_name(&queue)?, text))
}

/// Arguments of `test`.
#[derive(Args, Debug)]
#[command(after_long_help = TEST_EXAMPLES)]
pub struct TestArgs {
    /// The component (NAME.wasm), a manifest that names it, or a folder with an
    /// oncue-project.toml
    #[arg(value_name = "PLUGIN")]
    pub plugin: PathBuf,
    /// A test case, or a folder of test cases [default: the project's]
    #[arg(long, value_name = "DIR")]
    pub case: Option<PathBuf>,
    /// The manifest [default: the project's, or NAME.toml beside the component]
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// Save the actual results as the expected ones
    #[arg(long)]
    pub bless: bool,
    /// Send requests to real servers, and save their responses in each case's responses.json
    #[arg(long)]
    pub record: bool,
    /// The real databases, whose changes are always rolled back.
    #[command(flatten)]
    pub databases: DatabaseArgs,
    /// The faults to inject into each case
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "all"
    )]
    pub faults: Vec<FaultChoice>,
    /// Write a JUnit XML report to this file
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
}

/// A value of `--faults`, which selects one kind of injected fault, all of them or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FaultChoice {
    /// Inject every kind of fault
    All,
    /// Inject no faults
    None,
    /// Roll back the unit of work at its commit and deliver the message again
    Redelivery,
    /// Refuse each put in turn, as if its queue were full
    RefusedPut,
    /// Stop the handler at each of its host calls in turn
    CutOff,
    /// Lower the fuel limit to find the minimum with which the case passes
    Fuel,
}

impl TestArgs {
    /// Returns the kinds of fault that `--faults` selects, in the order in which they are injected.
    pub fn faults(&self) -> Vec<FaultKind> {
        let chosen = |kind: &FaultKind| {
            self.faults.iter().any(|choice| match choice {
                FaultChoice::All => true,
                FaultChoice::None => false,
                FaultChoice::Redelivery => *kind == FaultKind::Redelivery,
                FaultChoice::RefusedPut => *kind == FaultKind::RefusedPut,
                FaultChoice::CutOff => *kind == FaultKind::CutOff,
                FaultChoice::Fuel => *kind == FaultKind::Fuel,
            })
        };
        FaultKind::ALL.into_iter().filter(chosen).collect()
    }
}
