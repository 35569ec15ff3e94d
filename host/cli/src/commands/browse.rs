//! `browse`: the messages of a queue, left where they are.

use oncue_core::cause::words_first;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::text::fit_line;
use oncue_terminal::render::values::{at, cell, items, plain};
use serde_json::Value;

use super::Context;
use crate::args::messages::{BrowseArgs, SearchArgs};
use crate::client::Request;

/// Longest text of a putter in a column, in characters.
const TEXT_LENGTH: usize = 40;

/// Longest preview, or detail of a dead letter, in characters.
pub(super) const DETAIL_LENGTH: usize = 60;

/// Shows one page of messages.
pub(super) fn run(context: &Context, args: &BrowseArgs) -> Result<(), Failure> {
    let name = args.queue.as_str();
    let page = read(context, args.cursor.clone(), args.max, || {
        request(context, name, args.search.as_deref()).query("ready", args.ready.then_some(true))
    })?;
    if context.screen.is_json() {
        return context.screen.json(&page);
    }
    let none = match (&args.cursor, args.ready) {
        _ if args.search.is_some() => format!("queue \"{name}\" has no message with that text"),
        (Some(_), _) => format!("queue \"{name}\" has no more messages"),
        (None, true) => format!("queue \"{name}\" has no message that is ready"),
        (None, false) => format!("queue \"{name}\" is empty"),
    };
    show(context, &page, &table(&page), &none)
}

/// Shows the messages of all queues that contain a text.
pub(super) fn search(context: &Context, args: &SearchArgs) -> Result<(), Failure> {
    let request = || Request::get(&["messages"]).query("search", Some(&args.text));
    let page = read(context, args.cursor.clone(), args.max, request)?;
    if context.screen.is_json() {
        return context.screen.json(&page);
    }
    let none = "no message on a queue that you may browse contains that text";
    show(context, &page, &table_with(&page, true), none)
}

fn show(context: &Context, page: &Value, table: &Table, none: &str) -> Result<(), Failure> {
    context.screen.table(table, none)?;
    if let Some(next) = at(page, "next").as_str() {
        context
            .screen
            .say(&format!("more messages: --cursor {next}"));
    }
    Ok(())
}

/// A browse of `queue`; for people, with previews.
pub(super) fn request(context: &Context, queue: &str, search: Option<&str>) -> Request {
    Request::get(&["queues", queue, "messages"])
        .query("search", search)
        .query("preview", (!context.screen.is_json()).then_some(true))
}

/// A full page: where the host stops at its bound on work, it is asked to go on.
fn read(
    context: &Context,
    mut cursor: Option<String>,
    max: u32,
    request: impl Fn() -> Request,
) -> Result<Value, Failure> {
    let (mut found, mut scanned, max) = (Vec::new(), 0_u64, max as usize);
    loop {
        let request = request()
            .query("max", Some(max - found.len()))
            .query("cursor", cursor.as_ref());
        let mut page = context.client.ask(request)?;
        let more = at(&page, "scanned").as_u64();
        scanned = scanned.saturating_add(more.unwrap_or_default());
        found.extend_from_slice(items(&page));
        let next = at(&page, "next").as_str().map(str::to_owned);
        if !page.is_object() {
            return Ok(page);
        }
        if next.is_none() || found.len() >= max {
            page["messages"] = found.into();
            if more.is_some() {
                page["scanned"] = scanned.into();
            }
            return Ok(page);
        }
        if next == cursor {
            return Err(context.client.endless("messages"));
        }
        cursor = next;
        context
            .screen
            .progress(|| format!("{} found in {scanned} ...", found.len()));
    }
}

/// Messages as a table; columns that nobody fills are left out.
pub(super) fn table(page: &Value) -> Table {
    table_with(page, false)
}

fn table_with(page: &Value, has_queues: bool) -> Table {
    let messages = items(page);
    let has = |field: &str| messages.iter().any(|message| !at(message, field).is_null());
    let (groups, correlations) = (has("group"), has("correlation-id"));
    let dead = has("dead-letter");
    let mut titles = vec!["MESSAGE", "STATE", ">PRI", "PUT", ">SIZE", ">BACKOUTS"];
    if has_queues {
        titles.insert(0, "QUEUE");
    }
    titles.extend(groups.then_some("GROUP"));
    titles.extend(correlations.then_some("CORRELATION-ID"));
    titles.extend(dead.then_some("REASON"));
    titles.extend(dead.then_some("FROM"));
    titles.extend(dead.then_some("DETAIL"));
    let errors = has("last-error");
    titles.extend(errors.then_some("LAST ERROR"));
    let bodies = has("preview");
    titles.extend(bodies.then_some("BODY"));
    let mut table = Table::new(&titles);
    if dead {
        table.set_minor(&["STATE", "PRI", "SIZE", "BACKOUTS"]);
    }
    for message in messages {
        let cut = |path: &str| Cell::new(fit_line(&plain(at(message, path)), TEXT_LENGTH));
        let mut row = vec![
            cell(message, "id"),
            state(at(message, "state")),
            cell(message, "priority"),
            cell(message, "put-time"),
            cell(message, "size"),
            cell(message, "backout-count"),
        ];
        if has_queues {
            row.insert(0, cell(message, "queue"));
        }
        row.extend(groups.then(|| cut("group")));
        row.extend(correlations.then(|| cut("correlation-id")));
        row.extend(dead.then(|| reason(message)));
        row.extend(dead.then(|| cell(message, "dead-letter.queue")));
        row.extend(dead.then(|| detail(message)));
        let error = plain(at(message, "last-error.detail"));
        row.extend(errors.then(|| Cell::new(fit_line(&error, DETAIL_LENGTH))));
        let preview = at(message, "preview").as_str().unwrap_or("(binary)");
        row.extend(bodies.then(|| Cell::new(fit_line(preview, DETAIL_LENGTH))));
        table.row(row);
    }
    table
}

fn state(state: &Value) -> Cell {
    match state.as_str() {
        Some("ready") => Cell::new("ready"),
        Some("parked") => Cell::new("parked").tone(Tone::Bad),
        other => Cell::new(other.unwrap_or_default()).tone(Tone::Warn),
    }
}

/// Why the last attempt at a dead letter failed.
fn detail(message: &Value) -> Cell {
    let detail = plain(at(message, "dead-letter.detail"));
    Cell::new(fit_line(&words_first(&detail), DETAIL_LENGTH))
}

/// The reason of a dead letter, with the last attempt's outcome and its marks.
fn reason(message: &Value) -> Cell {
    let record = at(message, "dead-letter");
    let words = ["reason", "outcome"].into_iter();
    let words = words.filter_map(|field| at(record, field).as_str());
    let marks = ["expired", "resent"].into_iter();
    let marks = marks.filter(|mark| at(record, mark) == true);
    Cell::new(words.chain(marks).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_that_nobody_fills_are_left_out() {
        let plain = json!({
            "id": "a1", "state": "ready", "priority": 5, "put-time": 0, "size": 12,
            "backout-count": 0,
        });
        let text = table(&json!({ "messages": [plain] })).render(None, false);
        assert_eq!(
            text,
            "MESSAGE  STATE  PRI  PUT                       SIZE  BACKOUTS\n\
             a1       ready    5  1970-01-01 00:00:00.000Z  12 B         0\n"
        );
    }

    #[test]
    fn a_dead_letter_tells_why_and_from_where() {
        let dead = json!({
            "id": "a1", "state": "ready", "priority": 0, "put-time": 0, "size": 1,
            "backout-count": 3, "dead-letter": {
                "reason": "backout", "outcome": "trapped", "queue": "orders",
                "detail": "unreachable\u{1b}",
            },
        });
        let text = table(&json!({ "messages": [dead], "next": "c" })).render(None, false);
        assert!(
            text.ends_with("backout, trapped  orders  unreachable\\u{1b}\n"),
            "{text}"
        );
    }
}
