//! Arguments of `channel`.

use clap::{Args, Subcommand};
use oncue_core::names::ManagerName;

use super::attributes::{Attributes, OfChannel, PAIRS};

pub(super) const EXAMPLES: &str = "\
Examples:
  oncue channel define berlin --to https://berlin.example:7373 --token-secret berlin
  oncue channel ping berlin
  oncue put orders@berlin hello
  oncue channel list

A channel bears the name of the queue manager that it reaches (its setting \"name\").";

const DEFINE: &str = "\
Examples:
  oncue channel define berlin --to https://berlin.example:7373 --token-secret berlin
  oncue channel alter berlin ca-file=/etc/oncue/berlin.pem timeout=1m

Two attributes are given as NAME=VALUE only: \"ca-file\", a file on the host with the authorities \
that vouch for the other manager, and \"timeout\", the wait for its answer (30s). The options \
--url, --ca-file and --timeout are about the host that this command talks to.";

/// What to do with channels.
#[derive(Debug, Subcommand)]
pub(crate) enum ChannelCommand {
    /// List channels with state and lag, and the managers that send to this one
    List,
    /// Show a channel: its state, what is in doubt, its attributes
    Show(ChannelArg),
    /// Define a channel with its transmission queue
    #[command(after_long_help = DEFINE)]
    Define(DefineArgs),
    /// Change attributes of a channel
    #[command(after_long_help = DEFINE)]
    Alter(AlterArgs),
    /// Delete a channel and its empty transmission queue
    Delete(ChannelArg),
    /// Stop sending; puts go on, and wait
    Stop(ChannelArg),
    /// Have a stopped or retrying channel try now
    Start(ChannelArg),
    /// Show what is at stake in a stopped channel; with a choice, have it go on
    Reset(ResetArgs),
    /// Try address, certificate, token, name and numbers, and send no message
    Ping(ChannelArg),
    /// At the receiver: let a sending manager use a token of another name
    Release(ReleaseArgs),
}

/// A channel.
#[derive(Args, Debug)]
pub(crate) struct ChannelArg {
    /// The name of the other queue manager
    #[arg(value_name = "CHANNEL")]
    pub(crate) channel: ManagerName,
}

/// Arguments of `channel define`.
#[derive(Args, Debug)]
#[command(mut_arg(PAIRS, |pairs| pairs.help("Attributes by their names, such as batch=500")))]
pub(crate) struct DefineArgs {
    /// The name of the other queue manager
    #[arg(value_name = "CHANNEL")]
    pub(crate) channel: ManagerName,
    /// Where it listens (the attribute "url"); repeat it for each host of a shared store
    #[arg(long, value_name = "URL")]
    pub(crate) to: Vec<String>,
    /// Its attributes.
    #[command(flatten)]
    pub(crate) attributes: Attributes<OfChannel>,
}

/// Arguments of `channel alter`.
#[derive(Args, Debug)]
pub(crate) struct AlterArgs {
    /// The channel and its new attributes.
    #[command(flatten)]
    pub(crate) definition: DefineArgs,
    /// Give this attribute its default; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) reset: Vec<String>,
}

/// Arguments of `channel reset`.
#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    /// The name of the other queue manager
    #[arg(value_name = "CHANNEL")]
    pub(crate) channel: ManagerName,
    /// Send what may have been delivered already, at the risk of doubles
    #[arg(long, conflicts_with = "set_aside")]
    pub(crate) resend: bool,
    /// Move what may have been delivered already to the dead-letter queue
    #[arg(long)]
    pub(crate) set_aside: bool,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Arguments of `channel release`.
#[derive(Args, Debug)]
pub(crate) struct ReleaseArgs {
    /// The name of the queue manager that sends
    #[arg(value_name = "SENDER")]
    pub(crate) sender: ManagerName,
}
