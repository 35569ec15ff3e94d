//! Carries a plan out on a machine.

use std::rc::Rc;
use std::sync::Arc;

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::Clock;
use oncue_store::embedded::OpenError;
use oncue_store::{StopReason, Store};

use crate::auditor::{ALARM_SWEEPS, Auditor, Contents, Promise, SharedAuditor};
use crate::host::{DiskIs, Host};
use crate::machine::Machine;
use crate::plan::{Action, End, GUARD_INTERVAL, PATIENCE, Plan, SERVED, Setup, Step, TICK};
use crate::run::{Checked, Scene};

/// Moves without time passing that count as spinning.
const MAX_MOVES: usize = 10_000;

pub(crate) struct World {
    setup: Setup,
    machine: Machine,
    host: Option<Rc<Host>>,
    auditor: SharedAuditor,
    chance: Rng,
    /// How the host ends when it dies in a call to its disk.
    death: End,
}

impl Scene for World {
    fn auditor(&self) -> &SharedAuditor {
        &self.auditor
    }

    fn play(&mut self, plan: &Plan) -> Checked {
        self.note(format_args!("{:?}", plan.setup));
        // The very first start may be cut short, too.
        let calls = self.chance.u32(..100);
        self.machine.disk.state().dies_after = (calls < 20).then_some(calls);
        self.start()?;
        plan.steps.iter().try_for_each(|step| self.step(step))?;
        self.finish(plan.seed.is_multiple_of(2))
    }

    fn clear_away(&mut self) {
        self.end(End::Kill);
    }
}

impl World {
    pub(crate) fn new(plan: &Plan, is_traced: bool) -> Self {
        let machine = Machine::new(plan.seed);
        let auditor = Auditor::new(plan.setup, Arc::clone(&machine.clock), is_traced);
        Self {
            setup: plan.setup,
            machine,
            host: None,
            auditor: Arc::new(auditor.into()),
            chance: Rng::with_seed(!plan.seed),
            death: End::PowerCut,
        }
    }

    fn host(&self) -> &Rc<Host> {
        self.host.as_ref().expect("a host runs between steps")
    }

    fn note(&self, line: std::fmt::Arguments<'_>) {
        self.auditor.lock().note(line);
    }

    fn fail(&self, promise: Promise, detail: String) -> Checked {
        Err(self.auditor.lock().fail(promise, detail))
    }

    fn stop_reason(&self) -> Option<StopReason> {
        self.host().store().status().stopped
    }

    fn step(&mut self, step: &Step) -> Checked {
        self.note(format_args!("step {}: {:?}", step.number, step.action));
        self.chance.seed(step.chance);
        *self.host().chance.borrow_mut() = self.chance.fork();
        self.machine.disk.state().rng = self.chance.fork();
        match step.action {
            Action::Ask(ref request) => self.host().ask(step.number, request, false),
            Action::AskAndVanish(ref request) => self.host().ask(step.number, request, true),
            Action::Order(queue, order) => self.host().order(step.number, queue, order),
            Action::Pass(millis) => self.pass(millis, DiskIs::Answering)?,
            Action::Stall(millis) => self.pass(millis, DiskIs::Busy)?,
            Action::Freeze(millis) => {
                self.machine.clock.advance(millis);
                self.auditor.lock().host_thaws();
            }
            Action::SetClock { by } => self.machine.set_clock(by),
            Action::Audit => self.audit()?,
            Action::FailNextStart => self.host().fail_next_start(),
            Action::FillDisk { completely } => self.machine.fill_disk(completely),
            Action::FreeDisk => self.machine.free_disk(),
            Action::FailDisk { after_calls } => {
                self.machine.disk.state().fails_after = Some(after_calls)
            }
            Action::Die { after_calls, end } => {
                self.machine.disk.state().dies_after = Some(after_calls);
                self.death = end;
            }
            Action::Restart(end) => self.restart(end)?,
            Action::Damage => self.damage()?,
            Action::Fault(_) | Action::Spread(_) | Action::Payments(_) | Action::Consumers(_) => {
                unreachable!("these need several machines")
            }
        }
        for _ in 0..step.moves {
            if !self.make_a_move(DiskIs::Answering)? {
                break;
            }
        }
        // An operator follows the alarm's advice, sooner or later.
        if self.stop_reason() == Some(StopReason::SyncFailed) && self.chance.bool() {
            let end = [End::Stop, End::Kill, End::PowerCut][self.chance.usize(..3)];
            self.restart(end)?;
        }
        Ok(())
    }

    /// The faults end. Then every message is handled, and the result survives a power cut.
    /// If the operator `is_late`, held queues first stay held until their alarms are due.
    fn finish(&mut self, is_late: bool) -> Checked {
        self.note(format_args!("the faults end"));
        self.machine.heal();
        self.pass_until("the store has room", |world| {
            world.stop_reason() != Some(StopReason::Full)
        })?;
        if self.stop_reason() == Some(StopReason::SyncFailed) {
            self.restart(End::Kill)?;
        }
        let absence = (ALARM_SWEEPS + 1) * self.setup.sweep_period;
        if is_late && absence < PATIENCE {
            self.pass(absence, DiskIs::Answering)?;
        }
        for queue in SERVED {
            let rules = self.auditor.lock().rules[queue];
            for order in rules.cures() {
                self.note(format_args!("{order:?} for {queue}"));
                self.host().order(0, queue, order);
                self.come_to_rest(DiskIs::Answering)?;
            }
        }
        self.pass_until("every message is handled", |world| {
            world.auditor.lock().oracle.is_drained()
        })?;
        self.audit()?;
        self.restart(End::PowerCut)?;
        self.host()
            .store()
            .flush_all()
            .expect("a sound disk takes a fold");
        let auditor = self.auditor.lock();
        auditor.check_bodies(self.machine.bodies());
        auditor.verdict()
    }

    fn make_a_move(&mut self, disk: DiskIs) -> Checked<bool> {
        let is_dead = self.machine.disk.state().is_dead;
        if is_dead {
            self.restart(self.death)?;
        }
        let has_moved = self.host().make_a_move(disk);
        self.note_disk_faults();
        self.auditor.lock().verdict().map(|()| has_moved)
    }

    /// True when there were any.
    fn note_disk_faults(&self) -> bool {
        let failed = std::mem::take(&mut self.machine.disk.state().failed);
        for call in &failed {
            self.note(format_args!("  disk: {call}"));
            self.auditor.lock().reach(call);
        }
        !failed.is_empty()
    }

    fn come_to_rest(&mut self, disk: DiskIs) -> Checked {
        for _ in 0..MAX_MOVES {
            if !self.make_a_move(disk)? {
                return Ok(());
            }
        }
        self.fail(Promise::StaysUp, "the host spins".to_owned())
    }

    fn pass(&mut self, millis: Millis, disk: DiskIs) -> Checked {
        for _ in 0..millis / TICK {
            self.come_to_rest(disk)?;
            match disk == DiskIs::Answering && self.stop_reason().is_none() {
                true => self.host().check_duties(),
                false => self.auditor.lock().excuse_delays(),
            }
            self.machine.clock.advance(TICK);
            if disk == DiskIs::Answering && self.machine.clock.ran() % GUARD_INTERVAL < TICK {
                self.host().guard_disk();
            }
        }
        Ok(())
    }

    fn pass_until(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..PATIENCE / TICK {
            self.come_to_rest(DiskIs::Answering)?;
            if is_so(self) {
                return Ok(());
            }
            self.pass(TICK, DiskIs::Answering)?;
        }
        self.fail(
            Promise::Service,
            format!("not within {PATIENCE} ms: {what}"),
        )
    }

    fn audit(&mut self) -> Checked {
        self.come_to_rest(DiskIs::Answering)?;
        // Each question costs a turn, and the first may remove what has expired.
        self.host().turn();
        self.come_to_rest(DiskIs::Answering)?;
        self.host().audit();
        self.auditor.lock().verdict()
    }

    fn restart(&mut self, end: End) -> Checked {
        if end == End::Stop {
            self.host().drain();
            self.pass_until("the tasks end", |world| world.auditor.lock().tasks() == 0)?;
            self.host().store().close();
        }
        self.end(end);
        self.start()
    }

    fn end(&mut self, end: End) {
        if let Some(host) = self.host.take() {
            host.kill(&mut self.machine);
        }
        self.note_disk_faults();
        self.note(format_args!("  the host ends: {end:?}"));
        self.auditor.lock().host_ended(end == End::Kill);
        if end == End::PowerCut {
            self.machine.cut_power();
        }
        self.machine.disk.state().is_dead = false;
        self.machine.clock.advance(self.chance.u64(..3) * TICK);
    }

    /// A start may fail only if a call to the disk did, or if the store can commit nothing at all.
    fn start(&mut self) -> Checked {
        while let Err(error) = self.try_to_start() {
            let has_disk_failed = self.note_disk_faults();
            self.auditor.lock().reach("start cut short");
            self.end(self.death);
            if !has_disk_failed && !self.lacks_all_room() {
                return self.fail(
                    Promise::StaysUp,
                    format!("the host does not start: {error}"),
                );
            }
            self.machine.free_disk();
        }
        self.auditor.lock().verdict()
    }

    /// Returns whether the memtable is at its limit, and the disk has no space to flush it.
    fn lacks_all_room(&mut self) -> bool {
        match self.machine.open_store(&self.setup, 0) {
            Ok(store) => store.is_memtable_full() && store.status().disk_free == Some(0),
            Err(_) => self.note_disk_faults(),
        }
    }

    fn try_to_start(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let seed = self.chance.u64(..);
        let store = self.machine.open_store(&self.setup, seed)?;
        self.auditor.lock().store_opened(&Contents::of(&store)?);
        let host = Host::open(store, &mut self.machine, &self.auditor, (self.setup, seed))?;
        Ok(self.host.insert(host).load_plugins()?)
    }

    /// The store loses nothing by it, or refuses to open until the file is restored.
    fn damage(&mut self) -> Checked {
        self.machine.heal();
        self.come_to_rest(DiskIs::Answering)?;
        if self.stop_reason().is_some() {
            return Ok(());
        }
        // Above the high-water mark, damage cannot be told from a write that was cut short.
        self.host().guard_disk();
        self.end(End::PowerCut);
        let damage = self.machine.disk.state().damage();
        if let Some(damage) = damage {
            self.note(format_args!("  {}", damage.what));
            let opened = self.machine.open_store(&self.setup, 0);
            if let Err(OpenError::Damaged { .. } | OpenError::Lost { .. }) = opened {
                self.auditor.lock().reach("damage refused");
                self.machine.disk.state().restore(damage);
            }
        }
        self.start()
    }
}
