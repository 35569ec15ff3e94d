//! Why each machine does not take a queue's task, in words for `explain`.

use oncue_core::definition::TriggerType;
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::placement::{HOST, Machine, Need, Unfit};
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::trigger::HoldReason;

use super::Place;
use super::departures::Departure;
use crate::contract::status::ConditionView;
use crate::scheduler::main_loop::Manager;

/// Machines that one list names.
const NAMED: usize = 6;

/// The first few in words, and how many more there are.
pub(super) fn listed<T>(all: Vec<T>, words: impl Fn(T) -> String) -> String {
    let more = all.len().saturating_sub(NAMED);
    let mut parts: Vec<_> = all.into_iter().take(NAMED).map(words).collect();
    parts.extend((more > 0).then(|| format!("and {more} more")));
    parts.join(", ")
}

impl Manager {
    /// Every machine with what keeps it from the task; those that come nearest first.
    fn candidates(&self, process: &ProcessName, need: &Need<'_>, now: Timestamp) -> String {
        let places = self.places();
        let mut all: Vec<_> = places
            .map(|it| (it, self.machine(it).unfit(need)))
            .collect();
        all.sort_by_key(|(_, unfit)| unfit.map(|it| matches!(it, Unfit::LacksLabel(_))));
        let is_first = self
            .queues
            .get(need.queue)
            .is_some_and(|it| it.gate.running() == 0);
        listed(all, |(place, unfit)| {
            let machine = self.machine(place);
            if let Some(unfit) = unfit {
                format!("{machine} {unfit}")
            } else if let Some(penalty) = self.machines.penalty(place, process, now) {
                format!("{machine} failed to start it ({})", penalty.why)
            } else if let Some(lack) = machine.ledger.lacks(need.queue, need.demand, is_first, now)
            {
                format!("{machine} is full ({})", HoldReason::from(lack).as_str())
            } else {
                format!("{machine} has room")
            }
        })
    }

    /// The text of `no-worker`: the machines that are there, and those that would have fitted.
    pub(super) fn why_nowhere(
        &self,
        process: &ProcessName,
        need: &Need<'_>,
        now: Timestamp,
    ) -> String {
        let was_meant = |departure: &&Departure| {
            let terms = departure.seat.terms.load();
            let machine = Machine {
                name: terms.offer.name.as_str(),
                labels: &terms.offer.labels,
                worker: Some((&terms.offer, &terms.rights)),
                ..self.machine(Place::Host)
            };
            machine.lacks(need.labels).is_none() && terms.rights.covers_queue(need.queue)
        };
        let missed = self.machines.departures.iter().filter(was_meant);
        let (lost, left): (Vec<_>, Vec<_>) = missed.partition(|it| it.lost.is_some());
        let is_alone =
            lost.is_empty() && left.is_empty() && self.machines.connected().next().is_none();
        let mut parts = vec![
            listed(lost, Departure::sentence),
            self.candidates(process, need, now),
            listed(left, Departure::sentence),
        ];
        parts.retain(|part| !part.is_empty());
        parts.extend(is_alone.then(|| "and no worker is connected".to_owned()));
        let mut machines = self.places().map(|it| self.machine(it));
        let cure = machines
            .find(|it| it.unfit(need) == Some(Unfit::Drained))
            .map(|it| {
                let name = it.worker.map_or(HOST, |_| it.name);
                format!("; \"oncue drain {name} --undo\" takes one back in")
            });
        parts.join(", ") + &cure.unwrap_or_default()
    }

    /// The machines of a queue that lacks room or fails to start, where there are several.
    pub(in crate::scheduler) fn machines_of(
        &self,
        queue: &QueueName,
        reason: &HoldReason,
        now: Timestamp,
    ) -> Option<String> {
        self.machines.connected().next()?;
        let (process, need) = self.need(self.queues.get(queue)?)?;
        let matters = match reason {
            HoldReason::NoWorker(_) => false,
            HoldReason::StartFailed(_) => true,
            other => other.is_resources(),
        };
        matters.then(|| format!("; {}", self.candidates(process, &need, now)))
    }

    /// The line of `explain`, also for a queue that has no message yet. It never decides.
    pub(in crate::scheduler) fn machine_condition(
        &self,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<ConditionView> {
        if !self.machines.is_in_use || entry.attributes.trigger == TriggerType::None {
            return None;
        }
        let (process, need) = self.need(entry)?;
        Some(ConditionView {
            name: "machine-fits".to_owned(),
            holds: self
                .places()
                .any(|it| self.machine(it).unfit(&need).is_none()),
            decides: false,
            value: self.candidates(process, &need, now),
            source: "workers".to_owned(),
        })
    }
}
