//! Arguments of `check`, which runs health checks for monitoring systems.

use clap::{Args, Subcommand};
use oncue_core::names::QueueName;
use oncue_terminal::fields::queue_name;

use super::values::millis;

pub(crate) const CHECK: &str = "\
Examples:
  oncue check ready
  oncue check alarms
  oncue check queue orders --warn-depth 1000 --crit-depth 10000 --warn-age 1m --crit-age 10m

Each check prints one line with performance data after a \"|\", in the format of Nagios, Icinga \
and similar systems. The exit codes follow that convention and differ from those of other \
commands: 0 ok, 1 warning, 2 critical, 3 unknown (usage error, or the queue does not exist).

These alarms are critical: held-by-error, parked-message, home-disputed, channel-stopped, \
quarantined, store-stopped, store-damaged, tokens-unusable, certificate-invalid, \
schedule-unserved, schedule-stopped and duplicate-host-name. All others are warnings. Do not \
ignore warnings, because some need an operator's action, such as those for dead letters and a \
forgotten pause.

As an exception, messages-in-doubt is critical if only an operator can resolve it.

The \"alarms\" check covers the whole host, and the \"queue\" check covers one queue. The \
\"ready\" and \"live\" checks ignore alarms, because a restart does not fix them.

By default, \"live\" and \"ready\" connect to the address in the listen setting. They need no \
token there and do not verify the TLS certificate. If you set a url, they connect to that url and \
verify the certificate.";

/// The subcommands of `check`.
#[derive(Debug, Subcommand)]
pub(crate) enum CheckCommand {
    /// Check that the host is accepting work; report critical if it does not respond
    Ready,
    /// Check that the host process responds, without touching its disk
    Live,
    /// Check for active alarms
    Alarms,
    /// Check a queue's alarms, dead letters, depth and oldest message
    Queue(CheckQueueArgs),
}

/// Arguments of `check queue`.
#[derive(Args, Debug)]
pub(crate) struct CheckQueueArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Report a warning when the queue has this many messages
    #[arg(long, value_name = "NUMBER")]
    pub(crate) warn_depth: Option<u64>,
    /// Report critical when the queue has this many messages
    #[arg(long, value_name = "NUMBER")]
    pub(crate) crit_depth: Option<u64>,
    /// Report a warning when the oldest message reaches this age, such as 1m
    #[arg(long, value_name = "TIME", value_parser = millis)]
    pub(crate) warn_age: Option<u64>,
    /// Report critical when the oldest message reaches this age, such as 10m
    #[arg(long, value_name = "TIME", value_parser = millis)]
    pub(crate) crit_age: Option<u64>,
}

#[cfg(test)]
mod tests {
    use oncue_core::alarm::Alarm;

    #[test]
    fn the_help_names_every_critical_alarm() {
        for alarm in Alarm::ALL.iter().filter(|it| it.needs_a_person()) {
            assert!(super::CHECK.contains(alarm.as_str()), "{alarm:?}");
        }
    }
}
