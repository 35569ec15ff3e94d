//! Implements the commands, with one module per command group.
//!
//! Most commands send requests to `/v1` and print the response, and never access the store or the
//! queue manager directly. The exceptions work on local files, such as `verify`, `restore`, `token`
//! and the offline plugin commands.

mod alarms;
mod audit;
mod away;
mod backup;
mod batch_limit;
mod browse;
mod bulk;
mod channel;
pub(crate) mod check;
mod clients;
mod config;
mod dangling;
mod data_dir;
mod database;
mod dead_letters;
pub(crate) mod definitions;
pub(crate) mod dispatch;
mod doctor;
mod drain;
mod durable_output;
mod exchange;
mod explain;
mod export;
mod failures;
mod get;
mod handover;
mod home;
mod hosts;
mod import;
mod lease;
mod lineage;
mod logs;
mod message;
pub(crate) mod mqsc;
pub(crate) mod parts;
mod plugin;
mod process;
mod put;
mod queue;
mod replay;
mod resend;
mod rollout;
mod schedule;
mod shell;
mod state;
mod status;
mod target;
mod task;
mod token;
mod top;
mod trigger;
mod verify;
mod workers;

use std::collections::BTreeMap;

use oncue_daemon::config::Config;
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::Screen;
use oncue_terminal::render::table::Table;
use oncue_terminal::render::time::number_of;
use oncue_terminal::render::values::plain;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::{Client, Request, decode};

/// The client, output and settings that every command uses.
pub(crate) struct Context {
    /// The HTTP client for the host.
    pub(crate) client: Client,
    /// The destination of the command's output.
    pub(crate) screen: Screen,
    /// The effective settings.
    pub(crate) config: Config,
}

impl Context {
    /// Sends a request that changes something, and reports its success with `sentence`.
    fn perform(&self, request: Request, sentence: &str) -> Result<(), Failure> {
        done(self, &self.client.ask(request)?, sentence)
    }

    /// Sends a request and prints the response in the selected output format.
    fn show<T: DeserializeOwned + Default>(
        &self,
        request: Request,
        print: impl FnOnce(T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.present(&self.client.ask(request)?, print)
    }

    /// Prints a response as JSON if `-o json` is given. Otherwise, deserializes it and passes it to
    /// `print`.
    fn present<T: DeserializeOwned + Default>(
        &self,
        json: &Value,
        print: impl FnOnce(T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        match self.screen.is_json() {
            true => self.screen.json(json),
            false => print(decode(json)?),
        }
    }
}

/// Formats a message count, such as `1 message` or `3 messages`.
fn messages(count: u64) -> String {
    number_of(count, "message")
}

/// Reports a successful change. Prints the JSON response if `-o json` is given, and otherwise
/// prints `sentence` on stderr.
fn done(context: &Context, answer: &Value, sentence: &str) -> Result<(), Failure> {
    if context.screen.is_json() {
        return if answer.is_null() {
            Ok(())
        } else {
            context.screen.json(answer)
        };
    }
    context.screen.say(sentence);
    Ok(())
}

/// Builds a table of a definition's attributes and the origin of each value.
fn attributes(values: &Value, origins: &BTreeMap<String, String>) -> Table {
    let mut table = Table::new(&["ATTRIBUTE", "VALUE", "FROM"]);
    let mut row = |name: &str, value: &Value| {
        let origin = origins.get(name).map_or("default", String::as_str);
        let text = match value {
            // Print booleans as a manifest spells them, not as yes or no.
            Value::Bool(_) => value.to_string(),
            _ => plain(value),
        };
        table.row(cells![name, text, origin]);
    };
    for (name, value) in values.as_object().into_iter().flatten() {
        match value.as_object() {
            // Expand attribute groups such as `retry`. User-defined maps have no per-entry origins.
            Some(inner) if is_group(name) => {
                for (member, value) in inner {
                    row(&format!("{name}.{member}"), value);
                }
            }
            _ => row(name, value),
        }
    }
    table
}

/// Returns whether `name` is the common prefix of dotted attribute names, such as `retry`.
fn is_group(name: &str) -> bool {
    use oncue_core::definition::{PROCESS_ATTRIBUTES, QUEUE_ATTRIBUTES};
    let all = QUEUE_ATTRIBUTES.iter().chain(PROCESS_ATTRIBUTES);
    all.into_iter().any(|info| {
        info.name
            .split_once('.')
            .is_some_and(|(group, _)| group == name)
    })
}

/// Truncates a digest for display in a table.
pub(crate) fn short_digest(digest: &str) -> String {
    const SHOWN: usize = 12;
    digest.chars().take(SHOWN).collect()
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use oncue_api_types::client::QueueView;

    use serde_json::json;

    use super::*;

    #[test]
    fn attributes_are_shown_with_their_origins() {
        let view: QueueView = sample(json!({
            "attributes": {
                "trigger": "first", "retry": { "initial": "1s", "jitter": 20 }, "max-tasks": 4,
                "config": { "region": "eu" }, "grants": { "put": ["a", "b"] },
            },
            "origins": { "retry.jitter": "manifest", "max-tasks": "operator" },
        }));
        assert_eq!(
            attributes(&view.attributes, &view.origins).render(None, false),
            "ATTRIBUTE      VALUE      FROM\n\
             trigger        first      default\n\
             retry.initial  1s         default\n\
             retry.jitter   20         manifest\n\
             max-tasks      4          operator\n\
             config         region=eu  default\n\
             grants.put     a, b       default\n"
        );
    }
}
