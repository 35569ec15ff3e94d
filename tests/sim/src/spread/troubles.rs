//! Processes that end and start, and machines in trouble.

use oncue_core::time::Millis;
use oncue_manager::ApiError;
use oncue_store::{StopReason, Store};

use super::Spread;
use super::definitions::load_plugin;
use crate::plan::{Address, End, GUARD_INTERVAL, HANDLED, HOMED, Trouble, WORKER_TIMEOUT, name};
use crate::run::Checked;

/// After which a service manager starts a process that has ended by itself.
const RESTART: Millis = 50;

/// What is to be done to a machine later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    Start,
    /// The time for an orderly stop is over.
    CutOff,
    Thaw,
    MendDisk,
}

impl Spread {
    /// On a sound disk: starts that fail are left to the simulation of one host.
    pub(super) fn start(&mut self, at: Address) -> Checked {
        if self.fleet.nodes[at].change_host() {
            let ledger = self.ledger.lock();
            ledger.note(at, format_args!("fails over"));
            ledger.reach("failover");
        }
        self.ledger.lock().note(at, format_args!("starts"));
        self.fleet.nodes[at].machine.heal();
        let started = self.fleet.start(at);
        self.expect(at, started)?;
        let settings = (self.layout, self.setup);
        let Some(manager) = self.fleet.nodes[at].manager() else {
            return Ok(());
        };
        let loaded = manager.ask(async |handle| {
            for queue in HANDLED {
                load_plugin(handle, settings, (queue, at), 0).await?;
            }
            Ok::<(), ApiError>(())
        });
        self.expect(at, loaded)
    }

    pub(super) fn end(&mut self, at: Address, end: End) {
        self.fleet.nodes[at].end(end);
        self.agenda.retain(|(_, machine, _)| *machine != at);
        let mut ledger = self.ledger.lock();
        ledger.note(at, format_args!("ends: {end:?}"));
        if !self.layout.is_worker(at) {
            ledger.excuse_overlaps(WORKER_TIMEOUT);
            ledger.manager_ends(at);
        }
    }

    fn schedule(&mut self, at: Address, chore: Chore, after: Millis) {
        self.agenda.insert((self.fleet.now() + after, at, chore));
    }

    fn restart(&mut self, at: Address, end: End, after: Millis) {
        self.end(at, end);
        self.schedule(at, Chore::Start, after);
    }

    pub(super) fn restart_if_dead(&mut self, at: Address) {
        if self.fleet.nodes[at].machine.disk.state().is_dead {
            self.restart(at, End::PowerCut, RESTART);
        }
    }

    /// Ends the owner of a shared store, if it runs, and has the other host start next.
    pub(super) fn fail_over(&mut self, at: Address, end: End, after: Millis) {
        let node = &mut self.fleet.nodes[at];
        let store = node.shared_store.as_mut().expect("its store is shared");
        store.is_failover_due = true;
        let is_running = !node.is_frozen;
        if let Some(manager) = node.manager().filter(|_| is_running) {
            let (handle, ledger) = (&manager.handle, self.ledger.lock());
            let (home, channels) = (handle.homes().get(&name(HOMED)), handle.channels().list());
            if home.is_ok_and(|home| home.moving.is_some()) {
                ledger.reach("failover during a move");
            }
            if channels.is_ok_and(|all| all.channels.iter().any(|it| it.in_doubt.is_some())) {
                ledger.reach("failover with a batch in doubt");
            }
        }
        self.trouble(at, Trouble::Down(end), after);
    }

    pub(super) fn trouble(&mut self, at: Address, trouble: Trouble, lasts: Millis) {
        let node = &mut self.fleet.nodes[at];
        if !node.is_up() || node.is_frozen {
            return;
        }
        let mut chore = Chore::MendDisk;
        match trouble {
            Trouble::Down(End::Stop) => {
                node.ask_to_stop();
                chore = Chore::CutOff;
            }
            Trouble::Down(end) => return self.restart(at, end, lasts),
            Trouble::Frozen => {
                (node.is_frozen, chore) = (true, Chore::Thaw);
                if self.layout.is_worker(at) {
                    self.ledger.lock().excuse_overlaps(lasts);
                }
            }
            Trouble::DiskStalls => self.fleet.manager(at).is_stalled = true,
            Trouble::DiskIsFull => {
                node.machine.fill_disk(self.fleet.chance.bool());
                self.fleet.manager(at).guard_disk();
            }
            Trouble::DiskFails { after_calls } => {
                node.machine.disk.state().fails_after = Some(after_calls)
            }
            Trouble::PowerFails { after_calls } => {
                node.machine.disk.state().dies_after = Some(after_calls)
            }
        }
        self.schedule(at, chore, lasts);
        self.restart_if_dead(at);
    }

    pub(super) fn do_chores(&mut self) -> Checked {
        while let Some(&(due, at, chore)) = self.agenda.first()
            && due <= self.fleet.now()
        {
            self.agenda.pop_first();
            match chore {
                Chore::Start => self.start(at)?,
                Chore::CutOff => self.restart(at, End::Stop, RESTART),
                Chore::Thaw => self.fleet.nodes[at].is_frozen = false,
                Chore::MendDisk => self.mend_disk(at),
            }
        }
        Ok(())
    }

    fn mend_disk(&mut self, at: Address) {
        self.fleet.nodes[at].machine.heal();
        let manager = self.fleet.manager(at);
        manager.is_stalled = false;
        manager.guard_disk();
        match manager.store().status().stopped {
            None => {}
            Some(StopReason::Full | StopReason::Unconfirmed) => {
                self.schedule(at, Chore::MendDisk, GUARD_INTERVAL);
            }
            Some(_) => self.restart(at, End::Kill, 0),
        }
    }

    /// Whether a machine is up, and in no trouble.
    pub(super) fn is_sound(&self, at: Address) -> bool {
        self.agenda.iter().all(|(_, machine, _)| *machine != at)
    }
}
