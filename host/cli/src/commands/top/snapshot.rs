//! Takes a snapshot of a host for `top`, and computes message rates from two snapshots.

use std::collections::BTreeMap;

use oncue_api_types::client::{
    AlarmsView, LedgerView, QueueView, QueuesPage, StatusView, TaskRecord,
};
use oncue_terminal::exit::{Exit, Failure};
use serde_json::{Value, json};

use crate::client::{Client, Request, decode};

/// The number of most recent task records that `top` fetches. A running task that is older than
/// these records is not listed.
pub(super) const RECORDS: usize = 200;

/// The state of the host at one point in time.
#[derive(Clone, Debug)]
pub(super) struct TopSnapshot {
    /// The host's original JSON responses, which `-o json` prints.
    json: Value,
    pub(super) status: StatusView,
    pub(super) ledger: LedgerView,
    pub(super) queues: Vec<QueueView>,
    pub(super) tasks: Vec<TaskRecord>,
    pub(super) alarms: AlarmsView,
}

impl TopSnapshot {
    /// Fetches a new snapshot from the host.
    pub(super) fn take(client: &Client) -> Result<Self, Failure> {
        let ask = |path: &str| client.ask(Request::get(&[path]));
        let alarms = match ask("alarms") {
            Err(failure) if failure.exit == Exit::NotFound => Value::Null,
            alarms => alarms?,
        };
        let (status, ledger) = (ask("status")?, ask("ledger")?);
        let queues = client.list("queues", &[], None)?;
        let tasks = client.ask(Request::get(&["tasks"]).query("max", Some(RECORDS)))?;
        Self::new([status, ledger, queues, tasks, alarms])
    }

    pub(super) fn new(
        [status, ledger, queues, tasks, alarms]: [Value; 5],
    ) -> Result<Self, Failure> {
        Ok(Self {
            status: decode(&status)?,
            ledger: decode(&ledger)?,
            queues: decode::<QueuesPage>(&queues)?.queues,
            tasks: decode(&tasks)?,
            alarms: decode(&alarms)?,
            json: json!({
                "status": status, "ledger": ledger, "queues": queues, "tasks": tasks,
                "alarms": alarms,
            }),
        })
    }

    /// Returns the milliseconds from `time` to this snapshot.
    pub(super) fn age(&self, time: u64) -> u64 {
        self.status.now.saturating_sub(time)
    }

    fn flows(&self) -> BTreeMap<&str, Flow> {
        let flow = |&QueueView { puts, depth, .. }: &QueueView| Flow { puts, depth };
        let queues = self.queues.iter();
        queues.map(|it| (it.name.as_str(), flow(it))).collect()
    }

    /// Returns each queue's per-second message rates between the snapshot `before` and this one.
    pub(super) fn rates(&self, before: &Self) -> BTreeMap<&str, Rates> {
        if self.status.started != before.status.started {
            // The host restarted, which reset its counters.
            return BTreeMap::new();
        }
        let seconds = self.age(before.status.now).max(1) as f64 / 1_000.0;
        let earlier = before.flows();
        let flows = self.flows().into_iter();
        let rates = flows.filter_map(|(name, flow)| {
            let earlier = earlier.get(name)?;
            Some((name, Rates::between(earlier, &flow, seconds)))
        });
        rates.collect()
    }

    /// Returns the snapshot as JSON, including per-second rates if an earlier snapshot is given.
    pub(super) fn as_json(&self, before: Option<&Self>) -> Value {
        let mut json = self.json.clone();
        if let (Some(before), Some(fields)) = (before, json.as_object_mut()) {
            let rates = self.rates(before).into_iter();
            let rates = rates.map(|(name, rates)| {
                let rates = json!({ "put": rates.put, "left": rates.left });
                (name.to_owned(), rates)
            });
            fields.insert("rates".to_owned(), Value::Object(rates.collect()));
        }
        json
    }
}

/// A queue's put count and depth at one moment. Two such samples give the queue's message rates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flow {
    /// The number of messages put since the host started.
    pub(super) puts: u64,
    pub(super) depth: u64,
}

/// The rates at which messages enter and leave a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rates {
    /// Messages per second that were put on the queue or moved to it.
    pub(super) put: f64,
    /// Messages per second that were consumed, moved away, removed or expired.
    pub(super) left: f64,
}

impl Rates {
    pub(super) fn between(before: &Flow, now: &Flow, seconds: f64) -> Self {
        let put = now.puts.saturating_sub(before.puts);
        // Dead-lettered and redriven messages arrive without counting as puts, so any growth beyond
        // the puts is also counted as arrivals.
        let left = (before.depth + put).saturating_sub(now.depth);
        let came = (now.depth + left).saturating_sub(before.depth);
        Self {
            put: came as f64 / seconds,
            left: left as f64 / seconds,
        }
    }

    /// Returns the change in queue depth per second.
    pub(super) fn growth(self) -> f64 {
        self.put - self.left
    }
}
