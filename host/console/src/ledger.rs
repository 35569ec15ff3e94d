//! The ledger page, which shows reserved and used task slots, memory and fuel, in total and per
//! process definition.

use std::collections::BTreeMap;

use askama::Template;
use oncue_access::identity::Right;
use oncue_manager::api::TaskFilter;
use oncue_manager::contract::status::{LedgerView, ResourcesView};
use oncue_manager::contract::target::TargetView;
use oncue_manager::contract::task_record::TaskRecord;

use super::format;
use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::Params;
use super::viewer::Viewer;

/// The number of recent tasks included in the usage totals.
const TASKS: usize = 1_000;

/// The maximum number of queues listed as waiting for resources.
const MAX_WAITING: usize = 50;

#[derive(Debug)]
struct Resource {
    name: &'static str,
    reserved: String,
    capacity: String,
    /// The reserved amount as a percentage of the capacity.
    share: u64,
    refused: String,
    was_refused: bool,
}

/// A table row with the reservations and resource usage of one process definition.
#[derive(Debug)]
struct Process {
    name: String,
    slots: u64,
    memory: String,
    fuel: String,
    /// The fuel (Wasmtime's measure of executed instructions) that this handler's running tasks
    /// have used so far.
    burning: String,
    done: String,
    tasks: u64,
    /// The average fuel used per finished task.
    burnt: String,
    /// The highest memory usage of any finished task.
    peak: String,
    /// The memory limit per task.
    limit: Option<String>,
}

#[derive(Template)]
#[template(path = "ledger.html")]
struct LedgerPage {
    frame: Frame,
    resources: Vec<Resource>,
    refused: u64,
    headroom: u64,
    processes: Vec<Process>,
    targets: Vec<TargetView>,
    operates: bool,
    looked_at: usize,
    waiting: Vec<String>,
    more_waiting: usize,
}

pub(super) async fn show(viewer: Viewer, params: Params) -> PageResult {
    let ledger = viewer.host().ledger().await?;
    let filter = TaskFilter {
        max: TASKS,
        ..TaskFilter::default()
    };
    let records = viewer.tasks().list(filter).await?;
    let definitions = viewer.processes().list(None, usize::MAX).await?;
    let limits: BTreeMap<String, u64> = definitions
        .iter()
        .map(|process| (process.name.to_string(), process.attributes.memory))
        .collect();
    let waiting = ledger.waiting.iter().take(MAX_WAITING);
    page(&LedgerPage {
        frame: Frame::new(&viewer, "/ledger", &params).await?,
        resources: resources(&ledger),
        refused: ledger.refused,
        headroom: ledger.refusals.headroom,
        processes: processes(&ledger, &records, &limits),
        targets: viewer.host().targets().await?.targets,
        operates: viewer.may(Right::Operate),
        looked_at: records.iter().filter(|it| it.ended.is_some()).count(),
        waiting: waiting.map(ToString::to_string).collect(),
        more_waiting: ledger.waiting.len().saturating_sub(MAX_WAITING),
    })
}

fn resources(ledger: &LedgerView) -> Vec<Resource> {
    let row = |name, pick: fn(&ResourcesView) -> u64, write: fn(u64) -> String, refused| Resource {
        name,
        reserved: write(pick(&ledger.reserved)),
        capacity: write(pick(&ledger.capacity)),
        share: format::percent(pick(&ledger.reserved), pick(&ledger.capacity)),
        refused: format::number(refused),
        was_refused: refused > 0,
    };
    let refusals = &ledger.refusals;
    vec![
        row("Task slots", |r| r.slots, format::number, refusals.slots),
        row("Memory", |r| r.memory, format::bytes, refusals.memory),
        row("Fuel", |r| r.fuel, format::count, refusals.fuel),
    ]
}

/// The summed resource usage of a process definition's running and finished tasks.
#[derive(Default)]
struct ProcessUsage {
    burning: u64,
    done: u64,
    tasks: u64,
    fuel: u64,
    peak: u64,
}

fn processes(
    ledger: &LedgerView,
    records: &[TaskRecord],
    limits: &BTreeMap<String, u64>,
) -> Vec<Process> {
    let mut taken: BTreeMap<String, ProcessUsage> = BTreeMap::new();
    for record in records {
        let sum = taken.entry(record.process.to_string()).or_default();
        if record.ended.is_none() {
            sum.burning = sum.burning.saturating_add(record.cost.fuel);
            sum.done += record.committed;
            continue;
        }
        sum.tasks += 1;
        sum.fuel = sum.fuel.saturating_add(record.cost.fuel);
        sum.peak = sum.peak.max(record.cost.peak_memory);
    }
    for name in ledger.by_process.keys() {
        taken.entry(name.clone()).or_default();
    }
    let mut rows: Vec<Process> = taken
        .into_iter()
        .map(|(name, taken)| {
            let held = ledger.by_process.get(&name).copied().unwrap_or_default();
            Process {
                slots: held.slots,
                memory: format::bytes(held.memory),
                fuel: format::count(held.fuel),
                burning: format::count(taken.burning),
                done: format::number(taken.done),
                tasks: taken.tasks,
                burnt: format::count(taken.fuel.checked_div(taken.tasks).unwrap_or(0)),
                peak: format::bytes(taken.peak),
                limit: limits.get(&name).map(|limit| format::bytes(*limit)),
                name,
            }
        })
        .collect();
    rows.sort_by_key(|row| std::cmp::Reverse(row.slots));
    rows
}

#[cfg(test)]
mod tests {
    use oncue_core::names::{ProcessName, QueueName};
    use oncue_core::outcome::Outcome;
    use oncue_manager::contract::status::{RefusalsView, ResourcesView};
    use oncue_manager::contract::task::{TaskCost, TaskId};

    use super::*;

    fn record(id: u64, process: &str, ended: bool, fuel: u64) -> TaskRecord {
        TaskRecord {
            id: TaskId(id),
            queue: QueueName::new("q").expect("a name"),
            process: ProcessName::new(process).expect("a name"),
            plugin: process.to_owned(),
            digest: String::new(),
            worker: None,
            outcome: ended.then_some(Outcome::Committed),
            detail: None,
            backtrace: None,
            started: oncue_core::time::Timestamp(1),
            ended: ended.then_some(oncue_core::time::Timestamp(2)),
            committed: 3,
            failed: 0,
            messages: Vec::new(),
            puts: Vec::new(),
            steps: Vec::new(),
            start_latency: 0,
            trace: None,
            cost: TaskCost {
                fuel,
                peak_memory: if ended { 1 << 20 } else { 0 },
                ..TaskCost::default()
            },
        }
    }

    #[test]
    fn running_tasks_count_apart_from_those_that_ended() {
        let two = ResourcesView {
            slots: 2,
            memory: 64 << 20,
            fuel: 2_000_000,
        };
        let ledger = LedgerView {
            capacity: two,
            reserved: two,
            refused: 0,
            refusals: RefusalsView::default(),
            by_process: BTreeMap::from([("a".to_owned(), two)]),
            waiting: Vec::new(),
        };
        let records = [
            record(4, "a", false, 1_500),
            record(3, "a", false, 500),
            record(2, "a", true, 4_000),
            record(1, "b", true, 10),
        ];
        let rows = processes(&ledger, &records, &BTreeMap::new());
        let [a, b] = &rows[..] else {
            panic!("two processes")
        };
        assert_eq!(
            (a.slots, a.memory.as_str(), a.fuel.as_str()),
            (2, "64 MiB", "2 M")
        );
        assert_eq!((a.burning.as_str(), a.done.as_str()), ("2 k", "6"));
        assert_eq!(
            (a.tasks, a.burnt.as_str(), a.peak.as_str()),
            (1, "4 k", "1 MiB")
        );
        assert_eq!((b.slots, b.burning.as_str(), b.tasks), (0, "0", 1));
    }
}
