//! `workers`: the machines that run tasks, their room, and what they run.

use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{format_bytes, format_duration};
use oncue_terminal::render::values::{at, cell, items, plain};
use serde_json::Value;

use super::Context;
use crate::client::Request;

pub(super) fn run(context: &Context) -> Result<(), Failure> {
    let (view, screen) = (
        context.client.ask(Request::get(&["workers"]))?,
        &context.screen,
    );
    if screen.is_json() {
        return screen.json(&view);
    }
    let workers = items(at(&view, "workers"));
    screen.table(&table(workers), "")?;
    for worker in workers {
        for trouble in items(at(worker, "troubles")) {
            screen.line(&format!(
                "{}: {}",
                plain(at(worker, "name")),
                plain(trouble)
            ))?;
        }
    }
    for host in items(at(&view, "drained-hosts")) {
        screen.line(&format!(
            "host {host} is drained: it owns the store only while no other can"
        ))?;
    }
    Ok(())
}

fn table(workers: &[Value]) -> Table {
    let mut table = Table::new(&[
        "MACHINE",
        "STATE",
        ">THREADS",
        ">TASKS",
        ">MEMORY",
        ">MESSAGES",
        ">EXCHANGES",
        "VERSION",
        "LABELS",
        "RUNS",
    ]);
    table.set_minor(&["EXCHANGES", "THREADS", "MESSAGES"]);
    for worker in workers {
        let number = |path| at(worker, path).as_u64().unwrap_or_default();
        let only = |is_known: bool, cell| if is_known { cell } else { Cell::new("") };
        let room = |text: String| only(at(worker, "connected") == true, Cell::new(text));
        let traffic = |path| only(at(worker, "identity").is_string(), cell(worker, path));
        let memory = ["reserved.memory", "capacity.memory"].map(number);
        let tone = match at(worker, "state").as_str() {
            Some("ready") => Tone::Good,
            Some("lost") => Tone::Bad,
            Some("left") => Tone::Plain,
            _ => Tone::Warn,
        };
        table.row(vec![
            cell(worker, "name"),
            cell(worker, "state").tone(tone),
            room(number("threads").to_string()),
            room(format!(
                "{}/{}",
                number("running"),
                number("capacity.slots")
            )),
            room(memory.map(format_bytes).join("/")),
            traffic("messages"),
            traffic("exchanges"),
            cell(worker, "version"),
            cell(worker, "labels"),
            Cell::new(activity(worker)),
        ]);
    }
    table
}

/// Its processes, each with the number of its tasks.
pub(super) fn tasks(worker: &Value) -> String {
    let processes = at(worker, "processes").as_object().into_iter().flatten();
    let parts: Vec<_> = processes
        .map(|(name, tasks)| format!("{name} ({tasks})"))
        .collect();
    parts.join(", ")
}

fn activity(worker: &Value) -> String {
    if at(worker, "connected") != true {
        return match at(worker, "heard-age").as_u64() {
            Some(age) => format!("not heard for {}", format_duration(age)),
            None => "not connected".to_owned(),
        };
    }
    let components = items(at(worker, "components")).iter();
    let loading = components.filter(|it| at(it, "state") == "loading");
    let mut parts = vec![tasks(worker)];
    parts.extend(loading.map(|it| format!("loads {}", plain(at(it, "plugin")))));
    parts.retain(|part| !part.is_empty());
    parts.join(", ")
}
