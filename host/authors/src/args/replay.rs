//! Arguments of `replay`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_terminal::fields::queue_name;
use serde::Serialize;

const EXAMPLES: &str = "\
Examples:
  oncue replay 17                         # check whether task 17 fails in the same way again
  oncue replay 17 --plugin fixed.wasm     # check whether this version fixes the failure
  oncue replay 17 --manifest orders.toml  # check whether these limits and grants fix it
  oncue replay 17 --save failure.json     # save the recording for another machine
  oncue replay failure.json --plugin .    # use the project in this folder; needs no host

The handler runs on this machine, with the recorded message, configuration, clock, random numbers, \
state and responses. It has no access to queues, secrets or the network.

Exit codes: 0 the replay had the expected result, 1 it had another result, 2 the file is not a \
recording, 3 the task, file or component was not found, 4 no recording was kept or the plugin is \
refused. By default, the expected result is the same failure. With --plugin or --manifest, it is a \
fix.";

/// Arguments of `replay`.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub struct ReplayArgs {
    /// The failure to replay: a task id, a dead letter's id, a file written by --save (- for
    /// stdin), or an exported test case
    #[arg(value_name = "TASK|FILE")]
    pub source: PathBuf,
    /// Id of the message whose failure to replay, if the task failed on several [default: the
    /// task's last failure]
    #[arg(long, value_name = "MESSAGE")]
    pub message: Option<MessageId>,
    /// The backout queue that the dead letter is in [default: oncue.dead-letter]
    #[arg(long, value_name = "QUEUE", value_parser = queue_name)]
    pub queue: Option<QueueName>,
    /// The component file or project folder to run [default: the version that failed, if it is on
    /// this machine]
    #[arg(long, value_name = "PLUGIN")]
    pub plugin: Option<PathBuf>,
    /// Override the recorded limits, grants and configuration with the values in this manifest
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// Supply a value for a key of the handler's state that was not recorded in the failed run.
    /// Give KEY without a value to treat the key as absent; may be repeated
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "save")]
    pub state: Vec<String>,
    /// Exit with code 0 only if the replay has this result [default: "cured" if --plugin or
    /// --manifest is given, otherwise "same-end"]
    #[arg(long, value_enum, value_name = "VERDICT")]
    pub expect: Option<Verdict>,
    /// Save the failed run's recorded inputs to this new file instead of replaying them
    #[arg(long, value_name = "FILE", conflicts_with_all = ["plugin", "manifest", "expect"])]
    pub save: Option<PathBuf>,
}

/// The result of comparing a replay with the recorded failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The handler fails again with the same outcome and reason
    SameEnd,
    /// The handler succeeds with the version or manifest given by --plugin or --manifest, provided
    /// that its unchecked output is accepted
    Cured,
    /// The handler ends with a different outcome or reason
    OtherEnd,
    /// The handler makes a call that the recording of the failed run has no result for
    Diverged,
    /// The handler succeeds, but this does not prove a fix, because the replay may not have
    /// reproduced the conditions of the failure
    Inconclusive,
}
