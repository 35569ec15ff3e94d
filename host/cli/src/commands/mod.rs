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

use oncue_daemon::config::Config;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::Screen;
use oncue_terminal::render::table::{Cell, Table};
use oncue_terminal::render::time::number_of;
use oncue_terminal::render::values::plain;
use serde_json::Value;

use crate::client::Client;

/// What a command has at hand.
pub(crate) struct Context {
    /// Asks the host.
    pub(crate) client: Client,
    /// Prints.
    pub(crate) screen: Screen,
    /// The settings that hold.
    pub(crate) config: Config,
}

/// So many messages, in words.
fn messages(count: &Value) -> String {
    number_of(count.as_u64().unwrap_or_default(), "message")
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
fn attributes(view: &Value) -> Table {
    let mut table = Table::new(&["ATTRIBUTE", "VALUE", "FROM"]);
    let Some(entries) = view.get("attributes").and_then(Value::as_object) else {
        return table;
    };
    let origins = view.get("origins").unwrap_or(&Value::Null);
    for (name, value) in entries {
        match value.as_object() {
            // A table of attributes, such as retry; a table of the user's own has no such origins.
            Some(inner) if is_group(name) => {
                for (member, value) in inner {
                    attribute(&mut table, &format!("{name}.{member}"), value, origins);
                }
            }
            _ => attribute(&mut table, name, value, origins),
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

fn attribute(table: &mut Table, name: &str, value: &Value, origins: &Value) {
    let origin = origins
        .get(name)
        .and_then(Value::as_str)
        .unwrap_or("default");
    let text = match value {
        // An attribute's value is written as in a manifest.
        Value::Bool(_) => value.to_string(),
        _ => plain(value),
    };
    table.row(vec![Cell::new(name), Cell::new(text), Cell::new(origin)]);
}

/// A digest, short enough for a table.
pub(crate) fn short_digest(digest: &str) -> String {
    const SHOWN: usize = 12;
    digest.chars().take(SHOWN).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn attributes_are_shown_with_their_origins() {
        let view = json!({
            "attributes": {
                "trigger": "first", "retry": { "initial": "1s", "jitter": 20 }, "max-tasks": 4,
                "config": { "region": "eu" }, "grants": { "put": ["a", "b"] },
            },
            "origins": { "retry.jitter": "manifest", "max-tasks": "operator" },
        });
        assert_eq!(
            attributes(&view).render(None, false),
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
