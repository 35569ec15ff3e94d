//! One process on a shared store: it follows, owns, and follows again, as `oncue serve` does.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fastrand::Rng;
use oncue_manager::{ApiError, Clock, ManagerConfig, ManualClock};
use oncue_store::cluster::{Identity, Member, Role};
use oncue_store::embedded::{EmbeddedStore, OpenError, Step};
use oncue_store::random::Random;
use oncue_store::{Store, StoreError};

use super::{BEAT, Common, TIME_SLIP};
use crate::auditor::{Contents, Promise};
use crate::database::Client;
use crate::fiber::{Fiber, wait_until};
use crate::host::{Host, Witness};
use crate::machine::{Machine, with_slow_syncs};
use crate::plan::{GUARD_INTERVAL, STORE_LEASE, TICK};

pub(super) struct Process {
    pub(super) client: Client,
    pub(super) member: Arc<Member>,
    /// It is asked to give the store up.
    pub(super) is_leaving: Cell<bool>,
    /// And to end then.
    pub(super) is_stopping: Cell<bool>,
    /// How it has ended by itself.
    pub(super) exit: RefCell<Option<Result<(), OpenError>>>,
    /// Until it has compared its copy with the others.
    pub(super) owes_digest: Cell<bool>,
    common: Rc<Common>,
    machine: Machine,
    chance: RefCell<Rng>,
    host: RefCell<Option<Rc<Host>>>,
    is_committing: Cell<bool>,
    fold_is_due: Cell<bool>,
}

pub(super) fn name_of(host: usize) -> String {
    format!("host-{host}")
}

impl Process {
    pub(super) fn new(common: &Rc<Common>, host: usize, machine: &Machine, seed: u64) -> Rc<Self> {
        let client = Client {
            server: Arc::clone(&common.server),
            host,
            clock: Arc::new(ManualClock::new(machine.clock.now())),
            disk: machine.disk.clone(),
            claimed: Arc::default(),
            is_synchronous: false,
        };
        let identity = Identity {
            name: name_of(host),
            ..Identity::default()
        };
        let member = Member::new(
            Arc::new(client.clone()),
            identity,
            Duration::from_millis(STORE_LEASE),
            client.clock.clone(),
            &Random::new(Some(seed)),
        );
        Rc::new(Self {
            client,
            member,
            is_leaving: false.into(),
            is_stopping: false.into(),
            exit: RefCell::default(),
            owes_digest: false.into(),
            common: Rc::clone(common),
            machine: machine.clone(),
            chance: Rng::with_seed(seed).into(),
            host: RefCell::default(),
            is_committing: false.into(),
            fold_is_due: false.into(),
        })
    }

    /// Its threads that block. Each repeats its work until the process is dead.
    pub(super) fn fibers(self: &Rc<Self>) -> Vec<Fiber> {
        let works: [fn(&Rc<Self>); 4] =
            [Self::serve, Self::keep_up, Self::shorten_log, Self::attend];
        let fiber = |work: fn(&Rc<Self>)| {
            let process = Rc::clone(self);
            Fiber::spawn(move || {
                while !process.client.is_dead() {
                    work(&process);
                }
            })
        };
        works.map(fiber).into()
    }

    /// While its manager runs, be it deposed.
    pub(super) fn host(&self) -> Option<Rc<Host>> {
        self.host.borrow().clone()
    }

    /// Its host, if nothing keeps that from its duties.
    pub(super) fn serving(&self) -> Option<Rc<Host>> {
        let is_busy = self.is_committing.get() || self.is_leaving.get();
        let host = self
            .host()
            .filter(|_| !is_busy && self.member.is_confirmed());
        host.filter(|host| host.store().status().stopped.is_none())
    }

    fn seed(&self) -> u64 {
        self.chance.borrow_mut().u64(..)
    }

    fn note(&self, line: std::fmt::Arguments<'_>) {
        let mut judge = self.common.judge.lock();
        judge.note(format_args!("  host {} {line}", self.client.host));
    }

    fn serve(self: &Rc<Self>) {
        let followed = self.follow().map(|store| {
            if let Some(Err(error)) = store.map(|store| self.own(store)) {
                self.common.fail(Promise::NothingLost, error.to_string());
            }
        });
        if let Role::Waiting(why) = &*self.member.role().borrow()
            && why.contains("lost acknowledged")
            && !self.common.has_lost.get()
        {
            self.common.fail(
                Promise::TrueAnswers,
                format!("host {} says that {why}", self.client.host),
            );
        }
        if followed.is_err() || self.is_stopping.get() {
            self.exit.replace(Some(followed));
            self.machine.disk.state().is_dead = true;
        }
        self.client.sleep(self.seed() % 2 * BEAT + TICK);
    }

    fn follow(&self) -> Result<Option<EmbeddedStore>, OpenError> {
        let (setup, member) = (&self.common.setup, Arc::clone(&self.member));
        let mut follower = self.machine.open_copy(member, setup, self.seed())?;
        let mut last_trouble = None;
        while !self.client.is_dead() && !self.is_stopping.get() {
            let step = follower.step()?;
            let report = self.member.report();
            match &report.trouble {
                Some(trouble) if last_trouble.is_none() || step == Step::Idle => {
                    self.note(format_args!("at {}: {trouble}", report.applied));
                }
                _ => {}
            }
            last_trouble = report.trouble;
            match step {
                Step::Busy => continue,
                Step::Claimed => return follower.promote(),
                Step::Idle if last_trouble.is_none() && self.owes_digest.take() => {
                    self.common.compare(self.client.host, follower.digest());
                }
                Step::Idle => {}
            }
            self.client.sleep(BEAT - self.seed() % 4 * TICK);
        }
        Ok(None)
    }

    fn own(&self, store: EmbeddedStore) -> Result<(), StoreError> {
        if self.common.has_lost.get() {
            // No oracle holds for it. Each such turn makes the log one entry longer.
            store.close();
            return Ok(());
        }
        let (epoch, succession) = (
            self.client.claimed.load(Ordering::Relaxed),
            &self.common.succession,
        );
        self.note(format_args!("owns the store, from epoch {epoch}"));
        let found = Contents::of(&store)?;
        let witness = succession
            .borrow_mut()
            .begin((epoch, self.client.host), store, found);
        match self.open(&witness) {
            Ok(host) => self.run(&host, &witness),
            Err(error) => self.note(format_args!("does not start: {error}")),
        }
        witness.close();
        self.note(format_args!(
            "has closed the store: {:?}",
            *self.member.role().borrow()
        ));
        succession.borrow_mut().end(epoch);
        Ok(())
    }

    fn open(&self, witness: &Arc<Witness>) -> Result<Rc<Host>, ApiError> {
        let config = ManagerConfig {
            left_in_flight: Some(Vec::new()),
            member: Some(Arc::clone(&self.member)),
            ..ManagerConfig::default()
        };
        let setup = (self.common.setup, self.seed());
        let host = Host::over(witness, config, &self.machine.clock, setup)?;
        host.auditor.lock().host_recovered(host.now(), TIME_SLIP);
        host.load_plugins().map(|()| host)
    }

    /// Is the committer, until the store is to be closed.
    fn run(&self, host: &Rc<Host>, witness: &Arc<Witness>) {
        self.host.replace(Some(Rc::clone(host)));
        self.is_leaving.set(self.is_stopping.get());
        // A deposed host takes a moment to end.
        let (mut rounds_left, mut is_draining) = (1 + self.seed() % 4, false);
        while rounds_left > 0 && !self.client.is_dead() {
            self.is_committing.set(true);
            if host.store().step_committer() {
                self.fold_is_due.set(true);
            }
            self.is_committing.set(false);
            let witness = Arc::clone(witness);
            self.client.wait(BEAT / 4, move || witness.has_units());
            if self.is_leaving.get() && !std::mem::replace(&mut is_draining, true) {
                host.drain();
            }
            if is_draining && host.auditor.lock().tasks() == 0 {
                break;
            }
            rounds_left -= u64::from(*self.member.role().borrow() != Role::Owning);
        }
        self.host.take();
        // As a store joins its threads.
        let others = Rc::downgrade(host);
        wait_until(move || others.strong_count() == 1);
        witness.close();
    }

    /// Is the disk guard and the folder.
    fn keep_up(self: &Rc<Self>) {
        let (clock, process) = (&self.client.clock, Rc::clone(self));
        let rest = GUARD_INTERVAL - clock.ran() % GUARD_INTERVAL;
        let guard_at = clock.ran() + rest;
        self.client.wait(rest, move || process.fold_is_due.get());
        self.fold_is_due.set(false);
        let Some(host) = self.host() else { return };
        if clock.ran() >= guard_at {
            host.store().step_disk_guard();
        }
        let others_move = || Box::new(|| wait_until(|| true));
        while with_slow_syncs(others_move(), || host.store().step_flush()) {}
    }

    fn shorten_log(self: &Rc<Self>) {
        self.client.sleep(GUARD_INTERVAL);
        if let Some(host) = self.host() {
            host.store().step_base();
        }
    }

    fn attend(self: &Rc<Self>) {
        let is_heard = self.member.refresh().is_ok();
        self.client.sleep(if is_heard { 3 * BEAT } else { BEAT });
    }
}
