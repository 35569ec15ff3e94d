//! One of the machines, and the supervisor that keeps a process running on it.

use std::rc::Rc;

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::Clock;
use oncue_manager::queues::in_flight::Mark;
use oncue_manager::scheduler::inheritance;
use oncue_store::embedded::OpenError;

use super::process::Process;
use super::{BEAT, Common};
use crate::auditor::Promise;
use crate::fiber::Fiber;
use crate::host::Host;
use crate::machine::Machine;
use crate::plan::{End, Harm, STORE_LEASE, TICK};

const HOUR: i64 = 3_600_000;

/// Rounds within which the fibers of a dead process have returned.
const MAX_ROUNDS: usize = 1_000;

pub(super) struct Node {
    pub(super) machine: Machine,
    pub(super) process: Option<Rc<Process>>,
    pub(super) fibers: Vec<Fiber>,
    /// Until then its process is frozen, or none is started.
    pub(super) still_until: Millis,
    pub(super) has_reported_loss: bool,
    /// What its in-flight file says.
    marks: Vec<Mark>,
    number: usize,
    common: Rc<Common>,
    chance: Rng,
}

impl Node {
    pub(super) fn new(number: usize, common: &Rc<Common>, mut chance: Rng) -> Self {
        let mut machine = Machine::new(chance.u64(..));
        machine.set_clock((number as i64 - 1) * HOUR);
        Self {
            machine,
            process: None,
            fibers: Vec::new(),
            still_until: 0,
            has_reported_loss: false,
            marks: Vec::new(),
            number,
            common: Rc::clone(common),
            chance,
        }
    }

    pub(super) fn is_still(&self) -> bool {
        self.machine.clock.ran() < self.still_until
    }

    pub(super) fn host(&self) -> Option<Rc<Host>> {
        self.process.as_ref()?.host()
    }

    pub(super) fn serving(&self) -> Option<Rc<Host>> {
        self.process
            .as_ref()?
            .serving()
            .filter(|_| !self.is_still())
    }

    /// All is at rest, and time goes on.
    pub(super) fn tick(&mut self) {
        let was_still = self.is_still();
        self.machine.clock.advance(TICK);
        if let Some(process) = &self.process {
            process.client.clock.advance(TICK);
        } else if !self.is_still() && !self.has_reported_loss {
            let seed = self.chance.u64(..);
            let process = Process::new(&self.common, self.number, &self.machine, seed);
            inheritance::publish(&process.member, std::mem::take(&mut self.marks));
            self.fibers = process.fibers();
            self.process = Some(process);
        }
        if let Some(host) = self.host().filter(|_| was_still) {
            host.auditor.lock().host_thaws();
        }
    }

    /// Clears a process away that has ended. Only a failed disk or a real loss may end one.
    pub(super) fn supervise(&mut self) {
        let Some(process) = self.process.as_ref().filter(|it| it.client.is_dead()) else {
            return;
        };
        if let Some(Err(error)) = process.exit.take() {
            let detail = format!("host {} ends: {error}", self.number);
            let is_disk_sound = self.machine.disk.state().failed.is_empty();
            match error {
                OpenError::Diverged { .. } if self.common.has_lost.get() => {
                    self.has_reported_loss = true;
                }
                OpenError::Diverged { .. } => drop(self.common.fail(Promise::TrueAnswers, detail)),
                _ if is_disk_sound => drop(self.common.fail(Promise::StaysUp, detail)),
                _ => {}
            }
        }
        let end = [End::Kill, End::PowerCut][self.chance.usize(..2)];
        self.end(end, BEAT);
    }

    pub(super) fn harm(&mut self, harm: Harm) {
        let now = self.machine.clock.ran();
        match harm {
            Harm::End(End::Stop, _) => {
                if let Some(process) = &self.process {
                    process.is_stopping.set(true);
                    process.is_leaving.set(true);
                }
            }
            Harm::End(end, down_for) => self.end(end, down_for),
            Harm::Freeze(time) => self.still_until = now + time,
            Harm::CutOff(time) => self.common.server.lock().cut_off_until[self.number] = now + time,
            Harm::Die(calls) => self.machine.disk.state().dies_after = Some(calls),
            Harm::LoseCopy => {
                self.end(End::PowerCut, 0);
                self.machine.replace_disk(self.chance.u64(..));
            }
            Harm::DamageFile => {
                self.end(End::PowerCut, 0);
                self.machine.disk.state().damage();
            }
            Harm::LoseTable => {
                self.end(End::PowerCut, 0);
                self.machine.lose_table(&mut self.chance);
            }
        }
    }

    /// The process's fibers run out, and nothing that they do reaches disk or database.
    fn end(&mut self, end: End, down_for: Millis) {
        self.machine.disk.state().is_dead = true;
        if let Some(process) = self.process.take() {
            self.marks = process.host().map_or(Vec::new(), |host| host.marks());
            let number = self.number;
            self.common
                .judge
                .lock()
                .note(format_args!("  host {number} ends: {end:?}"));
            let has_ended = (0..MAX_ROUNDS).any(|_| {
                process.client.clock.advance(4 * STORE_LEASE);
                let ready = self.fibers.iter_mut().filter(|fiber| fiber.is_ready());
                ready.for_each(Fiber::resume);
                self.common.succession.borrow().listen();
                self.fibers.iter().all(Fiber::has_ended)
            });
            assert!(has_ended, "a host waits for its database for ever");
            self.fibers.clear();
        }
        if end == End::PowerCut {
            self.marks.clear();
            self.machine.cut_power();
        }
        let mut disk = self.machine.disk.state();
        disk.is_dead = false;
        disk.failed
            .drain(..)
            .for_each(|call| self.common.reach(call));
        self.still_until = self.machine.clock.ran() + down_for;
    }
}
