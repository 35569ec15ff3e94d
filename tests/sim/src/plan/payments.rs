//! From a seed to a plan for a manager whose handlers book payments in a database.

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::contract::database::simulated::CommitFault;

use super::{
    Action, Address, End, Layout, Medium, Plan, Queue, TRIGGER_STYLE, Trouble, WORKER_TIMEOUT,
};

/// The queues whose handlers book payments: one in message style, and one in trigger style.
pub(crate) const BOOKING: [Queue; 2] = ["a", TRIGGER_STYLE];

#[derive(Clone, Debug)]
pub(crate) enum Incident {
    Put(Vec<Payment>),
    Pass(Millis),
    Trouble(Address, Trouble, Millis),
    /// Ends the manager. With a shared store, its other host takes over after that time.
    Failover(End, Millis),
    /// The database crashes, and is back after that time.
    DatabaseDown(Millis),
    /// The next commit goes wrong. A late one arrives after that time.
    Commit(CommitFault, Millis),
    /// An operator removes all messages that are not in use.
    Clear(Queue),
    Save(Medium),
    /// The store goes back to what was saved last, while the database does not.
    Restore,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Payment {
    pub(crate) number: usize,
    pub(crate) queue: Queue,
    pub(crate) handling: Handling,
    pub(crate) expiry: Option<Millis>,
    pub(crate) is_persistent: bool,
    pub(crate) group: Option<u8>,
}

/// What the handler does after it has inserted and announced a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    Succeed,
    Dawdle,
    RetryOnce,
    DeadlockOnce,
    /// The first call ignores a failed statement.
    IgnoreErrorOnce,
    /// Rolls back a nested transaction that has a second insert.
    Reconsider,
    Reject,
}

struct Draw {
    rng: Rng,
    layout: Layout,
    payments: usize,
    /// Whether the run has restores. It then has no clears, which a restore would undo.
    restores: bool,
}

impl Plan {
    /// Replaces the steps with those of a manager whose handlers use a database.
    #[must_use]
    pub fn payments(mut self) -> Self {
        let mut rng = Rng::with_seed(!self.seed).fork();
        let restores = rng.u8(..3) == 0;
        let layout = Layout {
            managers: 1,
            workers: rng.usize(..3),
            shared_stores: usize::from(!restores && rng.bool()),
            worker_timeout: WORKER_TIMEOUT,
            spares_hosts: rng.bool(),
            prefetch: 4,
            channel_batch: 1,
        };
        let mut draw = Draw {
            rng,
            layout,
            payments: 0,
            restores,
        };
        let mut incidents = vec![Incident::Pass(20)];
        while incidents.len() < self.steps.len() {
            incidents.extend(draw.episode());
        }
        for (step, incident) in self.steps.iter_mut().zip(incidents) {
            step.action = Action::Payments(incident);
        }
        self.setup.sweep_period = 1_000;
        (self.layout, self.has_database) = (Some(layout), true);
        self
    }
}

impl Draw {
    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.rng.usize(..among.len())]
    }

    /// Draws some payments, a fault that hits them at some step of their commit, and what follows.
    fn episode(&mut self) -> Vec<Incident> {
        let mut incidents = vec![self.put()];
        if self.restores && self.rng.u8(..4) == 0 {
            incidents.push(Incident::Pass(1));
            incidents.push(Incident::Save(self.pick(&[Medium::Backup, Medium::Copy])));
        }
        let lasts = self.pick(&[0, 10, 100, 400]);
        let end = self.pick(&[End::Kill, End::PowerCut, End::PowerCut, End::Stop]);
        let faults = [
            CommitFault::RequestLost,
            CommitFault::ReplyLost,
            CommitFault::Late,
        ];
        let kind = self.rng.u8(..8);
        if kind < 3 {
            incidents.push(Incident::Commit(self.pick(&faults), lasts));
        }
        incidents.push(Incident::Pass(self.rng.u64(1..16)));
        if kind == 3 {
            let trouble = self.pick(&[
                Trouble::DiskStalls,
                Trouble::DiskStalls,
                Trouble::DiskIsFull,
            ]);
            incidents.push(Incident::Trouble(0, trouble, 100));
            incidents.push(Incident::Pass(self.rng.u64(1..30)));
        }
        incidents.extend(match self.rng.u8(..8) {
            0 | 1 => Some(Incident::Failover(end, lasts)),
            2 => {
                let machine = self.rng.usize(self.layout.machines());
                Some(Incident::Trouble(machine, Trouble::Down(end), lasts))
            }
            3 | 4 => Some(Incident::DatabaseDown(lasts)),
            5 if self.restores => Some(Incident::Restore),
            _ => None,
        });
        incidents.push(Incident::Pass(self.pick(&[2, 10, 50])));
        if !self.restores && self.rng.u8(..3) == 0 {
            incidents.push(Incident::Clear(self.pick(&BOOKING)));
        }
        incidents.push(Incident::Pass(self.pick(&[10, 200, 600])));
        incidents
    }

    fn put(&mut self) -> Incident {
        let (queue, count) = (self.pick(&BOOKING), self.rng.usize(1..=6));
        Incident::Put((0..count).map(|_| self.payment(queue)).collect())
    }

    fn payment(&mut self, queue: Queue) -> Payment {
        self.payments += 1;
        let unusual = self.pick(&[
            Handling::Dawdle,
            Handling::RetryOnce,
            Handling::DeadlockOnce,
            Handling::IgnoreErrorOnce,
            Handling::Reconsider,
            Handling::Reject,
        ]);
        Payment {
            number: self.payments,
            queue,
            handling: self.pick(&[Handling::Succeed, Handling::Succeed, unusual]),
            expiry: self.pick(&[None, None, None, Some(40)]),
            is_persistent: self.rng.u8(..5) > 0,
            group: self.pick(&[None, None, None, Some(1)]),
        }
    }
}
