//! The faults of machines and of the database, and what ends them.

use oncue_core::time::Millis;
use oncue_store::{StopReason, Store};

use super::Payments;
use super::definitions::{ledger, load_plugins};
use crate::plan::{Address, End, GUARD_INTERVAL, Medium, Trouble};
use crate::run::Checked;
use crate::spread::saves::{Save, back_up};

/// The time after which a process that has ended by itself is started again.
const RESTART: Millis = 50;

/// Something to do later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    Start(Address),
    /// The time for an orderly stop is over.
    CutOff(Address),
    MendDisk,
    StartDatabase,
    DeliverLate,
}

impl Chore {
    fn concerns(self, at: Address) -> bool {
        match self {
            Self::Start(machine) | Self::CutOff(machine) => machine == at,
            Self::MendDisk => at == 0,
            Self::StartDatabase | Self::DeliverLate => false,
        }
    }
}

impl Payments {
    pub(super) fn schedule(&mut self, chore: Chore, after: Millis) {
        self.agenda.insert((self.fleet.now() + after, chore));
    }

    pub(super) fn start(&mut self, at: Address) -> Checked {
        if self.fleet.nodes[at].change_host() {
            self.reach("failover");
        }
        self.fleet.nodes[at].machine.heal();
        let started = self.fleet.start(at);
        self.expect(started)?;
        let (layout, setup) = (self.layout, self.setup);
        let Some(manager) = self.fleet.nodes[at].manager() else {
            return Ok(());
        };
        let loaded = manager.ask(async |handle| load_plugins(handle, layout, setup).await);
        self.expect(loaded)
    }

    pub(super) fn end(&mut self, at: Address, end: End) {
        self.note_recoveries(at);
        self.fleet.nodes[at].end(end);
        self.agenda.retain(|(_, chore)| !chore.concerns(at));
        let machine = self.layout.name(at);
        (self.bank.journal.lock()).note(format_args!("  {machine} ends: {end:?}"));
    }

    fn note_recoveries(&mut self, at: Address) {
        let Some(manager) = self.fleet.nodes[at].manager() else {
            return;
        };
        let counts = manager.handle.databases().counts(&ledger());
        if counts.recovered > 0 {
            self.reach("settled from the inbox");
        }
        if counts.in_doubt > 0 {
            self.reach("ended with messages in doubt");
        }
    }

    fn restart(&mut self, at: Address, end: End, after: Millis) {
        self.end(at, end);
        self.schedule(Chore::Start(at), after);
    }

    pub(super) fn restart_if_dead(&mut self, at: Address) {
        if self.fleet.nodes[at].machine.disk.state().is_dead {
            self.restart(at, End::PowerCut, RESTART);
        }
    }

    pub(super) fn trouble(&mut self, at: Address, trouble: Trouble, lasts: Millis) {
        let node = &mut self.fleet.nodes[at];
        if !node.is_up() {
            return;
        }
        let mut chore = Chore::MendDisk;
        match trouble {
            Trouble::Down(End::Stop) => {
                node.ask_to_stop();
                chore = Chore::CutOff(at);
            }
            Trouble::Down(end) => return self.restart(at, end, lasts),
            Trouble::DiskStalls => self.fleet.manager(at).is_stalled = true,
            Trouble::DiskIsFull => {
                node.machine.fill_disk(self.fleet.chance.bool());
                self.fleet.manager(at).guard_disk();
            }
            _ => unreachable!("a plan for payments has no {trouble:?}"),
        }
        self.schedule(chore, lasts);
        self.restart_if_dead(at);
    }

    pub(super) fn do_chores(&mut self) -> Checked {
        while let Some(&(due, chore)) = self.agenda.first()
            && due <= self.fleet.now()
        {
            self.agenda.pop_first();
            match chore {
                Chore::Start(at) => self.start(at)?,
                Chore::CutOff(at) => self.restart(at, End::Stop, RESTART),
                Chore::MendDisk => self.mend_disk(),
                Chore::StartDatabase => self.bank.database.set_down(false),
                Chore::DeliverLate => self.deliver_late(),
            }
        }
        Ok(())
    }

    pub(super) fn deliver_late(&self) {
        if self.bank.database.deliver_late() > 0 {
            self.reach("commit after its error");
        }
    }

    fn mend_disk(&mut self) {
        self.fleet.nodes[0].machine.heal();
        let manager = self.fleet.manager(0);
        manager.is_stalled = false;
        manager.guard_disk();
        match manager.store().status().stopped {
            None => {}
            Some(StopReason::Full | StopReason::Unconfirmed) => {
                self.schedule(Chore::MendDisk, GUARD_INTERVAL);
            }
            Some(_) => self.restart(0, End::Kill, 0),
        }
    }

    pub(super) fn save(&mut self, medium: Medium) -> Checked {
        if self.agenda.iter().any(|(_, chore)| chore.concerns(0)) {
            return Ok(());
        }
        while self.fleet.manager(0).store().step_committer() {}
        let save = match medium {
            Medium::Backup => back_up(&self.fleet.manager(0).handle).map(Save::Backup),
            Medium::Copy => Ok(Save::Copy(self.fleet.nodes[0].machine.copy())),
        };
        let covered = self.bank.books.lock().covered();
        self.saved = Some((self.expect(save)?, covered));
        Ok(())
    }

    pub(super) fn restore(&mut self) -> Checked {
        let Some((save, covered)) = self.saved.take() else {
            return Ok(());
        };
        self.end(0, End::Kill);
        self.bank.books.lock().restored(&covered);
        self.reach("restored");
        self.was_restored = true;
        let (seed, machine) = (self.fleet.chance.u64(..), &mut self.fleet.nodes[0].machine);
        match save {
            Save::Copy(copy) => *machine = copy,
            Save::Backup(file) => {
                let restored = machine.restore(&file, &self.setup, seed);
                self.expect(restored)?;
            }
            Save::Database(_) => unreachable!("only local stores are saved"),
        }
        self.start(0)
    }
}
