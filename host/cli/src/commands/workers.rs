//! `workers`: the machines that run tasks, their room, and what they run.

use std::time::{Duration, Instant};

use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{format_bytes, format_duration};
use oncue_terminal::render::values::{at, cell, items, plain};
use serde_json::Value;

use super::Context;
use crate::client::Request;

/// The time between two looks at the machines.
pub(super) const PAUSE: Duration = Duration::from_millis(250);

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

/// Machines that run less than they could: what is the matter, and what to do.
pub(super) fn troubles(view: &Value) -> Vec<(String, String)> {
    let drained = |name: String| {
        let cure = format!("\"oncue drain {name} --undo\" takes it back in");
        (format!("machine \"{name}\" is drained"), cure)
    };
    let of_worker = |worker: &Value| {
        let (name, said) = (plain(at(worker, "name")), items(at(worker, "troubles")));
        let (fact, cure) = match at(worker, "state").as_str()? {
            "lost" => (
                "is lost".to_owned(),
                "start it again, or drain it if it is gone for good",
            ),
            // To drain is how one that is gone is given up.
            "drained" if at(worker, "connected") == true => return Some(drained(name)),
            "ready" => (
                format!("has trouble: {}", plain(said.first()?)),
                "see \"oncue workers\"",
            ),
            _ => return None,
        };
        Some((format!("machine \"{name}\" {fact}"), cure.to_owned()))
    };
    let hosts = items(at(view, "drained-hosts")).iter().map(plain);
    let workers = items(at(view, "workers")).iter().filter_map(of_worker);
    workers.chain(hosts.map(drained)).collect()
}

/// Waits until the workers have compiled a plugin, or all, and says which refuse it. Whoever may
/// not see them does not wait.
pub(super) fn await_loading(
    context: &Context,
    plugin: Option<&str>,
    end: Instant,
) -> Result<(), Failure> {
    loop {
        let view = context
            .client
            .ask(Request::get(&["workers"]))
            .unwrap_or_default();
        let names_where = |state: &str| -> Vec<String> {
            let is_meant = |it: &Value| {
                at(it, "state") == state && plugin.is_none_or(|name| at(it, "plugin") == name)
            };
            let ready = items(at(&view, "workers"))
                .iter()
                .filter(|it| at(it, "state") == "ready");
            let found = ready.filter(|it| items(at(it, "components")).iter().any(is_meant));
            found.map(|it| plain(at(it, "name"))).collect()
        };
        let Some(late) = names_where("loading").pop() else {
            for name in names_where("refused") {
                context.screen.say(&format!(
                    "worker \"{name}\" refuses a plugin; see \"oncue workers\""
                ));
            }
            return Ok(());
        };
        if Instant::now() >= end {
            let fact = format!("worker \"{late}\" is still loading; wait again, or drain it");
            return Err(Failure::new(Exit::Failed, fact));
        }
        context
            .screen
            .progress(|| format!("waiting for worker \"{late}\" ..."));
        std::thread::sleep(PAUSE);
    }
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
