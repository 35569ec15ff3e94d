//! Who moves next. A part moves only when the product has woken it, so a dropped wake-up shows.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use oncue_store::embedded::EmbeddedStore;
use tokio::sync::Notify;

use super::Host;
use super::handlers::Script;
use crate::auditor::Actor;
use crate::machine::with_slow_syncs;

/// Moves of other parts during one sync, at most.
const MOVES_IN_A_SYNC: u32 = 8;

pub(super) struct Spawned {
    actor: Actor,
    future: Pin<Box<dyn Future<Output = ()>>>,
    woken: Arc<Woken>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy)]
enum Part {
    MainLoop,
    Committer,
    Fold,
    Answer,
    Background,
    Future(usize),
}

/// Whether the parts that need the disk can move.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskIs {
    Answering,
    /// The committer can.
    Folding,
    Busy,
}

impl Host {
    pub(super) fn spawn(&self, actor: Actor, future: impl Future<Output = ()> + 'static) {
        let (future, woken) = (Box::pin(future), Arc::new(Woken(true.into())));
        self.futures.borrow_mut().push(Spawned {
            actor,
            future,
            woken,
        });
    }

    /// Moves one of the parts that have work; false when none has.
    pub(crate) fn make_a_move(self: &Rc<Self>, disk: DiskIs) -> bool {
        let Some(part) = self.choose(disk) else {
            return false;
        };
        self.background_is_due
            .set(!matches!(part, Part::Background));
        match part {
            Part::MainLoop => self.turn(),
            Part::Committer => self.commit(),
            Part::Fold => self
                .fold_is_due
                .set(self.slowly(DiskIs::Folding, EmbeddedStore::step_flush)),
            Part::Answer => self.witness.deliver(),
            Part::Background => {
                self.auditor.lock().actor = Actor::Background;
                self.background.block_on(tokio::task::yield_now());
            }
            Part::Future(index) => self.poll(index),
        }
        true
    }

    fn choose(&self, disk: DiskIs) -> Option<Part> {
        let (manager, speeds) = (self.manager.borrow(), self.setup.speeds);
        let mut lots = Vec::new();
        let mut add = |part, speed, has_work: bool| {
            if has_work {
                lots.resize(lots.len() + speed, part);
            }
        };
        let wants_turn = manager.wants_turn() || manager.now() >= self.next_turn.get();
        add(Part::MainLoop, speeds.main_loop, wants_turn);
        add(Part::Answer, speeds.answers, self.witness.has_answers());
        let has_tasks = self.background.metrics().num_alive_tasks() > 0;
        add(
            Part::Background,
            speeds.futures,
            has_tasks && self.background_is_due.get(),
        );
        add(
            Part::Committer,
            speeds.committer,
            disk != DiskIs::Busy && self.witness.has_units(),
        );
        add(
            Part::Fold,
            speeds.fold,
            disk == DiskIs::Answering && self.fold_is_due.get(),
        );
        for (index, spawned) in self.futures.borrow().iter().enumerate() {
            add(
                Part::Future(index),
                speeds.futures,
                spawned.woken.0.load(Ordering::Relaxed),
            );
        }
        self.chance.borrow_mut().choice(lots)
    }

    pub(crate) fn turn(&self) {
        self.auditor.lock().actor = Actor::MainLoop;
        self.next_turn.set(self.manager.borrow_mut().turn());
        for session in self.starter.started.lock().drain(..) {
            let actor = Actor::Task(session.spec().id.0);
            let script = Script {
                session,
                auditor: Arc::clone(&self.auditor),
                clock: Arc::clone(&self.clock),
                setup: self.setup,
                vanished: Notify::new(),
            };
            self.spawn(actor, script.run());
        }
    }

    fn commit(self: &Rc<Self>) {
        self.slowly(DiskIs::Busy, EmbeddedStore::step_committer);
        self.witness.collect();
        self.fold_is_due.set(true);
    }

    /// A step of the store, during whose syncs other parts move.
    fn slowly(self: &Rc<Self>, disk: DiskIs, step: fn(&EmbeddedStore) -> bool) -> bool {
        let host = Rc::clone(self);
        let meanwhile = Box::new(move || {
            host.witness.collect();
            let moves = host.chance.borrow_mut().u32(..=MOVES_IN_A_SYNC);
            (0..moves).all(|_| host.make_a_move(disk));
        });
        with_slow_syncs(meanwhile, || step(self.store()))
    }

    pub(crate) fn guard_disk(&self) {
        self.store().step_disk_guard();
        self.fold_is_due.set(true);
    }

    fn poll(&self, index: usize) {
        let _entered = self.background.enter();
        let mut futures = self.futures.borrow_mut();
        let Spawned {
            actor,
            future,
            woken,
        } = &mut futures[index];
        self.auditor.lock().actor = *actor;
        woken.0.store(false, Ordering::Relaxed);
        let waker = Waker::from(Arc::clone(woken));
        if future
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_ready()
        {
            futures.remove(index);
        }
    }
}
