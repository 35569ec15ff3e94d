//! What each command does: ask the host, show the answer. One file for each group.
//!
//! A command knows the paths of `/v1` and what its answer looks like; it never reads the store nor
//! talks to the manager. `serve`, `demo`, `run`, `test` and the local plugin commands are the
//! exceptions: no host is asked there.

mod alarms;
mod audit;
mod backup;
mod batch_limit;
mod browse;
mod bulk;
mod channel;
pub(crate) mod check;
mod config;
mod dead_letters;
pub(crate) mod definitions;
pub(crate) mod dispatch;
mod doctor;
mod drain;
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

/// What a command has at hand.
pub(crate) struct Context {
    /// Asks the host.
    pub(crate) client: Client,
    /// Prints.
    pub(crate) screen: Screen,
    /// The settings that hold.
    pub(crate) config: Config,
}

impl Context {
    /// Sends a request and presents the response.
    fn show<T: DeserializeOwned + Default>(
        &self,
        request: Request,
        print: impl FnOnce(T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.present(&self.client.ask(request)?, print)
    }

    /// Prints a response unchanged with `-o json`, and otherwise decodes it for `print`.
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

/// So many messages, in words.
fn messages(count: u64) -> String {
    number_of(count, "message")
}

/// Shows an answer that says what was changed: JSON as it is, or a sentence on stderr.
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

/// The attributes of a definition with their origins.
fn attributes(values: &Value, origins: &BTreeMap<String, String>) -> Table {
    let mut table = Table::new(&["ATTRIBUTE", "VALUE", "FROM"]);
    let mut row = |name: &str, value: &Value| {
        let origin = origins.get(name).map_or("default", String::as_str);
        let text = match value {
            // An attribute's value is written as in a manifest.
            Value::Bool(_) => value.to_string(),
            _ => plain(value),
        };
        table.row(cells![name, text, origin]);
    };
    for (name, value) in values.as_object().into_iter().flatten() {
        match value.as_object() {
            // A table of attributes, such as retry; a table of the user's own has no such origins.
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

/// Whether attributes stand in a table of that name.
fn is_group(name: &str) -> bool {
    use oncue_core::definition::{PROCESS_ATTRIBUTES, QUEUE_ATTRIBUTES};
    let all = QUEUE_ATTRIBUTES.iter().chain(PROCESS_ATTRIBUTES);
    all.into_iter().any(|info| {
        info.name
            .split_once('.')
            .is_some_and(|(group, _)| group == name)
    })
}

/// A digest, short enough for a table.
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
