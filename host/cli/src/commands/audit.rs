//! The `audit` command, which shows the log of changes and denied requests.

use std::time::Duration;

use oncue_api_types::client::{AuditEntry, AuditPage};
use oncue_manager::{Clock as _, SystemClock};
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table};
use oncue_terminal::render::text::escape_line;
use oncue_terminal::render::time::{format_timestamp, number_of};
use oncue_terminal::render::values::items;

use super::{Context, short_digest};
use crate::args::token::AuditArgs;
use crate::client::{Request, decode};

/// The polling interval of `audit --follow`.
const PERIOD: Duration = Duration::from_secs(1);

/// Prints the audit log, and keeps polling for new entries with `--follow`.
pub(super) fn run(context: &Context, args: &AuditArgs) -> Result<(), Failure> {
    let now = SystemClock.now().0;
    let since = args.since.map(|time| now.saturating_sub(time));
    let request = Request::get(&["audit"])
        .query("since", since)
        .query("max", Some(args.max));
    let screen = &context.screen;
    if !args.follow {
        let none = "the audit log has no entries to show";
        return context.show(request, |page: AuditPage| {
            screen.table(&table(&page), none)?;
            if page.more {
                screen.say(
                    "newer entries are not shown; raise --max, shorten --since, or add --follow",
                );
            } else if since.is_none() && page.entries.len() >= args.max as usize {
                screen.say("there may be older entries; raise --max, or add --since");
            }
            Ok(())
        });
    }
    let mut page = context.client.ask(request)?;
    loop {
        for json in items(&page) {
            context.present(json, |entry| screen.line(&line(&entry)))?;
        }
        screen.flush()?;
        let AuditPage { more, next, .. } = decode(&page)?;
        if !more {
            std::thread::sleep(PERIOD);
        }
        let request = Request::get(&["audit"]).query("cursor", Some(next));
        page = context.client.ask(request)?;
    }
}

fn cells(entry: &AuditEntry) -> [String; 6] {
    let (object, result) = (&entry.object, &entry.result);
    let object = match (&entry.message, entry.messages, &entry.digest) {
        (Some(message), ..) => format!("{object}/{message}"),
        (_, Some(count), _) => format!("{object} ({})", number_of(count, "message")),
        (.., Some(digest)) => format!("{object} ({})", short_digest(digest)),
        _ => object.clone(),
    };
    let result = match entry.unwritten {
        Some(count) => format!("{result} ({count} earlier failures not logged)"),
        None => result.clone(),
    };
    let who = entry.identity.as_deref().filter(|name| !name.is_empty());
    [
        format_timestamp(entry.time),
        who.unwrap_or("-").to_owned(),
        entry.address.clone().unwrap_or_default(),
        entry.action.clone(),
        object,
        result,
    ]
}

fn table(page: &AuditPage) -> Table {
    let mut table = Table::new(&["TIME", "IDENTITY", "ADDRESS", "ACTION", "OBJECT", "RESULT"]);
    for entry in &page.entries {
        table.row(cells(entry).into_iter().map(Cell::new).collect());
    }
    table
}

fn line(entry: &AuditEntry) -> String {
    escape_line(&cells(entry).join("  "))
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use serde_json::json;

    use super::*;

    #[test]
    fn an_entry_is_a_line() {
        let page: AuditPage = sample(json!({ "entries": [
            { "time": 0, "identity": "ops", "address": "10.0.0.1", "action": "queue-alter",
              "object": "orders", "result": "done", "status": 200 },
            { "time": 0, "action": "GET /v1/status", "result": "not-authorized", "unwritten": 7 },
            { "time": 0, "action": "queue-clear", "object": "a", "messages": 3, "result": "done" },
            { "time": 0, "action": "message-remove", "object": "a", "message": "00c0",
              "result": "unknown-message" },
            { "time": 0, "action": "plugin-ready", "object": "echo", "result": "done",
              "digest": "sha256:0123456789abcdef" },
        ]}));
        assert_eq!(
            line(&page.entries[0]),
            "1970-01-01 00:00:00.000Z  ops  10.0.0.1  queue-alter  orders  done"
        );
        let ends = [
            (
                1_usize,
                "GET /v1/status    not-authorized (7 earlier failures not logged)",
            ),
            (2, "queue-clear  a (3 messages)  done"),
            (3, "message-remove  a/00c0  unknown-message"),
            (4, "plugin-ready  echo (sha256:01234)  done"),
        ];
        for (number, end) in ends {
            let line = line(&page.entries[number]);
            assert!(line.ends_with(end), "{line}");
        }
        let shown = table(&page).render(None, false);
        assert!(
            shown
                .lines()
                .nth(2)
                .is_some_and(|line| line.contains("-  ")),
            "{shown}"
        );
    }
}
