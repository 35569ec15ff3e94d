//! `backup --list` and `backup --cancel`, which manage the backups in progress on a running host.

use oncue_api_types::client::Backups;
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::Table;
use oncue_terminal::render::time::{duration_cell, format_timestamp};
use serde_json::Value;

use crate::client::Request;
use crate::commands::{Context, done};

pub(super) fn list(context: &Context) -> Result<(), Failure> {
    context.show(Request::get(&["backups"]), |Backups { backups }| {
        let mut table = Table::new(&["BACKUP", "AS OF", ">MESSAGES", ">IDLE"]);
        for it in backups {
            let (time, idle) = (format_timestamp(it.time), duration_cell(it.idle));
            table.row(cells![it.id, time, it.messages, idle]);
        }
        context.screen.table(&table, "no backup is under way")
    })
}

pub(super) fn cancel(context: &Context, id: &str) -> Result<(), Failure> {
    context.client.send(Request::delete(&["backups", id]))?;
    done(context, &Value::Null, &format!("backup {id} is cancelled"))
}
