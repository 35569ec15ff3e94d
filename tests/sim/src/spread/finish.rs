//! The faults end. Then everything is served, and the result survives a power cut everywhere.

use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_manager::contract::channel::ResetChoice;
use oncue_manager::contract::worker::WorkerState;
use oncue_manager::{ApiError, Handle};

use super::Spread;
use super::definitions::transmission_queue;
use super::ledger::{Found, Holdings, read_queue};
use crate::auditor::Promise;
use crate::plan::{Address, End, HANDLED, OUT, Parcel, Weather, name};
use crate::run::Checked;

/// How often an operator looks.
const ROUND: Millis = 250;

/// For so long the fleet may stand still: well below the longer period of the sweep.
const STANDSTILL: Millis = 20_000;

/// After so long a standstill the operator looks at the circuits. It is many probes long.
const CIRCUIT_PATIENCE: Millis = 2_000;

/// Above the number of every parcel of a plan.
const FIRST_PROBE: usize = 10_000;

impl Spread {
    pub(super) fn finish(&mut self) -> Checked {
        self.journal.lock().note(format_args!("the faults end"));
        self.mend()?;
        self.serve_everything()?;
        // A channel finds a mismatch only when it has something to send.
        for (number, (source, to)) in (FIRST_PROBE..).zip(self.layout.channels()) {
            self.put(vec![Parcel {
                number,
                source,
                stops: vec![(OUT, to)],
                ..Parcel::default()
            }]);
        }
        self.serve_everything()?;
        self.note_circuits()?;
        let mut stores = Vec::new();
        for at in self.layout.managers() {
            self.end(at, End::PowerCut);
            self.start(at)?;
            if !self.waiting_at(at)?.is_empty() {
                return self.fail(
                    Promise::NothingTwice,
                    format!("messages are back at manager{at}"),
                );
            }
            let holdings = Holdings::of(self.fleet.manager(at).store());
            stores.push(self.expect(at, holdings)?);
        }
        self.ledger.lock().check_census(&stores);
        self.journal.lock().verdict()
    }

    /// Waits out troubles and late packets, and takes the operators' limits back.
    fn mend(&mut self) -> Checked {
        let last_arrival = {
            let mut network = self.fleet.network.lock();
            network.weather = Weather::FAIR;
            network.cuts.clear();
            network.arrivals().next_back().unwrap_or(0)
        };
        let last_chore = self
            .agenda
            .last()
            .map_or(0, |(due, ..)| due - self.fleet.now());
        self.pass(last_arrival.max(last_chore) + ROUND)?;
        self.layout
            .machines()
            .for_each(|machine| self.drain(machine, false));
        self.layout
            .managers()
            .for_each(|at| self.leave_room(at, None));
        self.unpause()
    }

    fn serve_everything(&mut self) -> Checked {
        let (mut waiting, mut since) = (Vec::new(), self.fleet.now());
        let (mut has_waited_for_sweep, mut has_undone_rollouts) = (false, false);
        loop {
            let choice = self
                .fleet
                .chance
                .choice([ResetChoice::Resend, ResetChoice::SetAside]);
            self.resume_channels(choice);
            self.pass(ROUND)?;
            self.come_to_rest()?;
            let before = std::mem::take(&mut waiting);
            for at in self.layout.managers() {
                waiting.extend(
                    self.waiting_at(at)?
                        .into_iter()
                        .map(|found| (at, found.body)),
                );
            }
            waiting.sort();
            if waiting != before {
                since = self.fleet.now();
            }
            if self.has_breakers && self.fleet.now() - since > CIRCUIT_PATIENCE {
                self.turn_off_open_breakers();
            }
            let is_overdue = self.fleet.now() - since > STANDSTILL;
            // Not sooner: a question makes the loop turn, which would hide a dropped wake-up.
            if waiting.is_empty() || is_overdue {
                match self.unfinished()? {
                    None => return Ok(()),
                    // A restored home asks the other managers for confirmation at its sweeps.
                    Some(_) if is_overdue && !has_waited_for_sweep && self.is_home_held() => {
                        self.pass(self.setup.sweep_period)?;
                        (has_waited_for_sweep, since) = (true, self.fleet.now());
                    }
                    Some(_)
                        if is_overdue && !has_undone_rollouts && self.undo_halting_rollouts() =>
                    {
                        (has_undone_rollouts, since) = (true, self.fleet.now());
                    }
                    Some(what) if is_overdue => return self.fail(Promise::Service, what),
                    Some(_) => {}
                }
            }
        }
    }

    /// The queues that parcels pass through.
    fn passages(&self, at: Address) -> Vec<QueueName> {
        let channels = self
            .layout
            .peers(at)
            .map(|to| transmission_queue(self.layout, to));
        channels.chain(HANDLED.map(name)).collect()
    }

    /// What is on its way in a manager's store.
    pub(super) fn waiting_at(&mut self, at: Address) -> Checked<Vec<Found>> {
        let mut waiting = Vec::new();
        for queue in self.passages(at) {
            let found = read_queue(self.fleet.manager(at).store(), queue);
            waiting.extend(self.expect(at, found)?);
        }
        Ok(waiting)
    }

    /// The first thing that an operator is shown as not at rest.
    fn unfinished(&mut self) -> Checked<Option<String>> {
        if let Some(what) = self.unfinished_move() {
            return Ok(Some(what));
        }
        for at in self.layout.managers() {
            let machines = self
                .layout
                .machines()
                .filter(|it| self.layout.owner(*it) == at)
                .count();
            let queues = self.passages(at);
            let seen = self
                .fleet
                .manager(at)
                .ask(async |it| unfinished_at(it, queues, machines).await);
            if let Some(what) = self.expect(at, seen)? {
                return Ok(Some(format!("{}: {what}", self.layout.name(at))));
            }
        }
        Ok(None)
    }
}

async fn unfinished_at(
    handle: &Handle,
    queues: Vec<QueueName>,
    machines: usize,
) -> Result<Option<String>, ApiError> {
    for queue in queues {
        let view = handle.queues().get(queue.clone()).await?;
        if view.depth > 0 || view.running > 0 {
            let why = handle
                .queues()
                .explain(queue, Default::default())
                .await?
                .sentence;
            return Ok(Some(format!(
                "{} has {} messages: {why}",
                view.name, view.depth
            )));
        }
    }
    let mut channels = handle.channels().list()?.channels.into_iter();
    if let Some(busy) = channels.find(|it| it.state != "idle" || it.in_doubt.is_some()) {
        return Ok(Some(format!("{busy:?}")));
    }
    let workers = handle.workers().list().await?.workers;
    let free = workers
        .iter()
        .filter(|it| it.state == WorkerState::Ready && it.reserved.slots == 0);
    Ok((free.count() != machines).then(|| format!("not all are free: {workers:?}")))
}
