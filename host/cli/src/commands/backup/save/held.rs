//! `backup --list` and `backup --cancel`: the backups that a running host holds.

use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table};
use oncue_terminal::render::time::{duration_cell, format_timestamp};
use oncue_terminal::render::values::{at, cell, items};
use serde_json::Value;

use crate::client::Request;
use crate::commands::{Context, done};

pub(super) fn list(context: &Context) -> Result<(), Failure> {
    let answer = context.client.ask(Request::get(&["backups"]))?;
    if context.screen.is_json() {
        return context.screen.json(&answer);
    }
    let mut table = Table::new(&["BACKUP", "AS OF", ">MESSAGES", ">IDLE"]);
    for backup in items(at(&answer, "backups")) {
        let number = |name: &str| at(backup, name).as_u64().unwrap_or_default();
        table.row(vec![
            cell(backup, "id"),
            Cell::new(format_timestamp(number("time"))),
            cell(backup, "messages"),
            Cell::new(duration_cell(number("idle"))),
        ]);
    }
    context.screen.table(&table, "no backup is under way")
}

pub(super) fn cancel(context: &Context, id: &str) -> Result<(), Failure> {
    context.client.send(Request::delete(&["backups", id]))?;
    done(context, &Value::Null, &format!("backup {id} is cancelled"))
}
