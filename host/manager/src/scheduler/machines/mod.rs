//! The machines that run tasks: the host itself, and workers with a ledger each.
//!
//! The rule is [`oncue_core::placement`]. Here workers come and go; [`placing`] chooses one for a
//! start, [`moving`] sends tasks away, [`supply`] says what each loads, [`draining`] takes one out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::admission::{Ledger, RefusalCounts};
use oncue_core::definition::ProcessAttributes;
use oncue_core::names::{Label, ProcessName, QueueName};
use oncue_core::placement::{HOST, Machine, Penalty};
use oncue_core::time::Timestamp;
use oncue_core::trigger::{HoldReason, TaskId};

use super::main_loop::Manager;
use super::requesters::Resuming;
use crate::tasks::TaskHost;
use crate::tasks::seats::{Seat, SeatId, Seats, Terms};

mod departures;
mod draining;
mod explain;
mod moving;
pub(super) mod placing;
mod supply;
mod views;

/// With more queues than this, workers hear of changed definitions once a sweep, not at each.
const PROMPT_QUEUES: usize = 1_000;

/// Where a task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    #[default]
    Host,
    Worker(SeatId),
}

/// A worker on the loop. One that is gone stays until its tasks have ended.
pub(super) struct Worker {
    pub(super) seat: Arc<Seat>,
    pub(super) task_host: Arc<dyn TaskHost>,
    pub(super) ledger: Ledger,
    pub(super) resuming: Resuming,
    /// As the loop has last taken them.
    terms: Arc<Terms>,
    is_gone: bool,
}

/// All that the loop knows of machines, but for the host's own ledger.
#[derive(Default)]
pub(crate) struct Machines {
    seats: Arc<Seats>,
    /// The host's.
    labels: BTreeSet<Label>,
    pub(super) ignores_runs_on: bool,
    pub(super) workers: BTreeMap<Place, Worker>,
    departures: departures::Departures,
    /// Names of workers and hosts; durable.
    drained: BTreeSet<String>,
    penalties: BTreeMap<(Place, ProcessName), Penalty>,
    /// Tasks that were asked to end because of their machine, and where their work is to go on.
    sent_away: BTreeMap<TaskId, Option<Place>>,
    /// Of the ledgers of workers that are gone.
    past_refusals: RefusalCounts,
    /// False while there is nothing to choose: no worker, no `runs-on`, no drain.
    pub(super) is_in_use: bool,
    /// Workers' orders are to be made anew in this turn, or at the next sweep.
    orders_due_now: bool,
    orders_due_later: bool,
}

impl Machines {
    pub(crate) fn new(seats: Arc<Seats>, labels: BTreeSet<Label>, ignores_runs_on: bool) -> Self {
        Self {
            seats,
            labels,
            ignores_runs_on,
            ..Self::default()
        }
    }

    /// The ledger of a place, given the host's.
    #[inline]
    pub(super) fn ledger<'a>(&'a mut self, place: Place, own: &'a mut Ledger) -> &'a mut Ledger {
        let worker = self.workers.get_mut(&place);
        worker.map_or(own, |worker| &mut worker.ledger)
    }

    /// The queue waits for no worker's room.
    pub(super) fn forget(&mut self, queue: &QueueName) {
        for worker in self.workers.values_mut() {
            worker.ledger.forget(queue);
        }
    }

    fn runs_on<'a>(&self, attributes: &'a ProcessAttributes) -> &'a [Label] {
        match self.ignores_runs_on {
            true => &[],
            false => &attributes.runs_on,
        }
    }

    fn connected(&self) -> impl Iterator<Item = (Place, &Worker)> {
        let all = self.workers.iter().map(|(place, worker)| (*place, worker));
        all.filter(|(_, worker)| worker.seat.is_open())
    }
}

impl Manager {
    pub(super) fn ledger_at(&self, place: Place) -> &Ledger {
        let worker = self.machines.workers.get(&place);
        worker.map_or(&self.ledger, |worker| &worker.ledger)
    }

    /// The host first, then the connected workers in the order in which they joined.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        std::iter::once(Place::Host).chain(self.machines.connected().map(|(place, _)| place))
    }

    fn machine(&self, place: Place) -> Machine<'_> {
        let Some(worker) = self.machines.workers.get(&place) else {
            let member = self.shared.member();
            return Machine {
                name: member.map_or(&self.shared.name, |member| &member.identity().name),
                labels: &self.machines.labels,
                worker: None,
                is_drained: self.machines.drained.contains(HOST),
                threads: u32::try_from(self.task_host.workers()).unwrap_or(u32::MAX),
                ledger: &self.ledger,
            };
        };
        let Terms { offer, rights } = &*worker.terms;
        Machine {
            name: offer.name.as_str(),
            labels: &offer.labels,
            worker: Some((offer, rights)),
            is_drained: self.machines.drained.contains(offer.name.as_str()),
            threads: offer.threads,
            ledger: &worker.ledger,
        }
    }

    /// Takes in what workers have said, and tells them what has changed here.
    #[inline]
    pub(super) fn follow_workers(&mut self, now: Timestamp) {
        if self.machines.seats.has_news() {
            self.take_seat_news(now);
        }
        if self.machines.orders_due_now {
            self.give_orders();
        }
    }

    #[cold]
    fn take_seat_news(&mut self, now: Timestamp) {
        let machines = &mut self.machines;
        for (seat, task_host) in machines.seats.take_news() {
            let terms = seat.terms.load_full();
            let (version, identity) = (&terms.offer.version, &terms.rights.identity);
            tracing::info!(worker = %seat.name, version, identity, "a worker joined");
            let worker = Worker {
                seat,
                task_host,
                ledger: Ledger::default().with_instances(terms.offer.instances),
                resuming: Resuming::new(),
                terms,
                is_gone: false,
            };
            machines
                .workers
                .insert(Place::Worker(worker.seat.id), worker);
        }
        // In the order of joining, so that a worker's return follows its departure.
        for worker in machines.workers.values_mut().filter(|it| !it.is_gone) {
            // Read first: the terms of a closed seat are its last.
            worker.is_gone = !worker.seat.is_open();
            worker.terms = worker.seat.terms.load_full();
            worker.ledger.set_capacity(worker.terms.offer.capacity);
            let name = worker.seat.name.as_str();
            if worker.is_gone {
                let is_expected = machines.drained.contains(name) || self.host.draining;
                machines.departures.add(worker, is_expected, now);
            } else {
                machines.departures.remove(name);
            }
        }
        self.machines_changed(now);
    }

    /// A machine came, went, or may run other tasks than before.
    fn machines_changed(&mut self, now: Timestamp) {
        self.remove_gone_workers();
        self.end_misplaced_tasks();
        let machines = self.places().map(|place| self.machine(place));
        let serving = machines.filter(|machine| machine.withdrawn().is_none());
        let threads = serving.fold(0_usize, |sum, it| sum.saturating_add(it.threads as usize));
        self.shared.workers.store(threads.max(1), Ordering::Relaxed);
        for entry in self.queues.iter_mut() {
            let reason = entry.gate.held().map(|held| &held.reason);
            if matches!(reason, Some(HoldReason::StartFailed(_))) {
                entry.gate.clear_hold();
            }
        }
        self.ask_all();
        self.note_use_of_machines();
        self.give_orders();
        self.check_worker_alarm(now);
    }

    fn remove_gone_workers(&mut self) {
        let machines = &mut self.machines;
        let is_done =
            |_: &Place, worker: &mut Worker| worker.is_gone && worker.ledger.grants() == 0;
        for (place, worker) in machines.workers.extract_if(.., is_done) {
            machines.past_refusals = machines.past_refusals.plus(worker.ledger.refused());
            machines.penalties.retain(|(at, _), _| *at != place);
        }
    }

    fn note_use_of_machines(&mut self) {
        let machines = &self.machines;
        let mut processes = self.processes.iter();
        self.machines.is_in_use = !machines.workers.is_empty()
            || !machines.sent_away.is_empty()
            || machines.drained.contains(HOST)
            || processes.any(|(_, it)| !machines.runs_on(&it.attributes).is_empty());
    }

    /// A process or its component has changed: starts that failed may succeed now.
    pub(super) fn processes_changed(&mut self) {
        self.machines.penalties.clear();
        self.note_use_of_machines();
        self.machines.orders_due_now = true;
    }

    /// A queue was defined, altered or deleted.
    pub(super) fn bindings_changed(&mut self) {
        self.machines.orders_due_later = true;
        self.machines.orders_due_now |= self.queues.len() <= PROMPT_QUEUES;
    }

    /// Once a sweep.
    pub(super) fn sweep_machines(&mut self, now: Timestamp) {
        if self.machines.departures.forget_old(now) {
            self.check_worker_alarm(now);
        }
        if !self.machines.workers.is_empty() {
            self.remove_gone_workers();
            self.machines.orders_due_now |= self.machines.orders_due_later;
            self.spread_tasks(now);
        }
    }
}
