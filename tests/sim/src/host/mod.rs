//! One process of the product. What would be its threads are parts that move one at a time.

mod clients;
mod definitions;
mod handlers;
mod moves;
mod witness;

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use fastrand::Rng;
use oncue_core::time::{Millis, Timestamp};
use oncue_manager::queues::in_flight::Mark;
use oncue_manager::{ApiError, Handle, Manager, ManagerConfig, ManualClock};
use oncue_store::Store;
use oncue_store::embedded::EmbeddedStore;
use tokio::runtime::Runtime;

pub(crate) use self::definitions::{pairs, patch};
use self::handlers::Starter;
pub(crate) use self::moves::DiskIs;
pub(crate) use self::witness::Witness;
use crate::auditor::{Contents, Promise, SharedAuditor};
use crate::machine::Machine;
use crate::plan::{OUT, Order, QUEUES, SERVED, Setup, name};

/// Rounds within which the manager answers what needs no time.
const MAX_ROUNDS: usize = 1_000;

pub(crate) struct Host {
    /// First, so that tasks are dropped before their manager.
    futures: RefCell<Vec<moves::Spawned>>,
    /// Takes what the manager spawns; it has no thread and no timer.
    background: Runtime,
    background_is_due: Cell<bool>,
    manager: RefCell<Manager>,
    next_turn: Cell<Timestamp>,
    fold_is_due: Cell<bool>,
    handle: Handle,
    witness: Arc<Witness>,
    starter: Arc<Starter>,
    pub(crate) auditor: SharedAuditor,
    clock: Arc<ManualClock>,
    setup: Setup,
    pub(crate) chance: RefCell<Rng>,
}

/// Polls `future` to its end, with a `round` of other work in between.
pub(crate) fn drive<T>(future: impl Future<Output = T>, mut round: impl FnMut()) -> T {
    let mut future = pin!(future);
    for _ in 0..MAX_ROUNDS {
        if let Poll::Ready(done) = future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            return done;
        }
        round();
    }
    panic!("the manager does not answer");
}

impl Host {
    /// Opens a manager over a store.
    pub(crate) fn open(
        store: EmbeddedStore,
        machine: &mut Machine,
        auditor: &SharedAuditor,
        (setup, seed): (Setup, u64),
    ) -> Result<Rc<Self>, ApiError> {
        let witness = Witness::new(store, Arc::clone(auditor));
        let config = ManagerConfig {
            left_in_flight: Some(std::mem::take(&mut machine.in_flight)),
            ..ManagerConfig::default()
        };
        let host =
            Self::over(&witness, config, &machine.clock, (setup, seed)).inspect_err(|_| {
                machine.disk.state().is_dead = true;
                witness.close();
            })?;
        // After a boot it has only the wall clock to go by.
        let slip = match std::mem::take(&mut machine.misleads) {
            true => Millis::MAX,
            false => 100,
        };
        auditor.lock().host_recovered(host.now(), slip);
        Ok(host)
    }

    pub(crate) fn over(
        witness: &Arc<Witness>,
        config: ManagerConfig,
        clock: &Arc<ManualClock>,
        (setup, seed): (Setup, u64),
    ) -> Result<Rc<Self>, ApiError> {
        let auditor = &witness.auditor;
        let starter = Arc::new(Starter {
            auditor: Arc::clone(auditor),
            started: Vec::new().into(),
            fails_next: false.into(),
        });
        let mut config = ManagerConfig {
            seed: Some(seed),
            sweep_period: setup.sweep_period,
            ..config
        };
        config.capacity.slots = setup.slots;
        let opening = Manager::opening(config, witness.clone(), clock.clone(), starter.clone());
        let (manager, handle, _) = drive(opening, || witness.catch_up())?;
        let background = tokio::runtime::Builder::new_current_thread().build();
        Ok(Rc::new(Self {
            futures: RefCell::default(),
            background: background.expect("a runtime"),
            background_is_due: false.into(),
            next_turn: manager.now().into(),
            manager: manager.into(),
            fold_is_due: false.into(),
            handle,
            witness: Arc::clone(witness),
            starter,
            auditor: Arc::clone(auditor),
            clock: Arc::clone(clock),
            setup,
            chance: Rng::with_seed(seed).into(),
        }))
    }

    /// Does what the plugins directory does at a start, and checks the definitions.
    pub(crate) fn load_plugins(&self) -> Result<(), ApiError> {
        let (handle, setup) = (&self.handle, &self.setup);
        let loading = async {
            if handle.queues().get(name(OUT)).await.is_err() {
                handle
                    .queues()
                    .define(name(OUT), definitions::queue_patch(setup, OUT))
                    .await?;
            }
            for queue in SERVED {
                let order = Order::Component(self.auditor.lock().has_component(queue));
                definitions::give(handle, setup, (queue, order), 0).await?;
                let view = handle.queues().get(name(queue)).await?;
                self.auditor.lock().check_definition(queue, &view);
            }
            Ok(())
        };
        drive(loading, || {
            self.turn();
            self.witness.catch_up();
        })
    }

    /// The manager's steady time.
    pub(crate) fn now(&self) -> Millis {
        self.manager.borrow().now().0
    }

    pub(crate) fn marks(&self) -> Vec<Mark> {
        self.manager.borrow().marks()
    }

    pub(crate) fn store(&self) -> &EmbeddedStore {
        &self.witness.store
    }

    pub(crate) fn fail_next_start(&self) {
        self.starter.fails_next.store(true, Ordering::Relaxed);
    }

    pub(crate) fn drain(&self) {
        self.manager.borrow().drain();
        self.auditor.lock().host_drains();
    }

    /// Has the auditor check that nothing is overdue without an alarm. The host is at rest.
    pub(crate) fn check_duties(&self) {
        let alarms = self.manager.borrow().alarms_view().alarms;
        let mut auditor = self.auditor.lock();
        auditor.check_service();
        auditor.check_alarms(&alarms);
    }

    /// Has the auditor compare all that the host shows. It is at rest.
    pub(crate) fn audit(&self) {
        let (handle, auditor) = (&self.handle, &self.auditor);
        let store_writes = self.store().status().stopped.is_none();
        let asking = async {
            let contents = Contents::of(self.store())?;
            auditor.lock().check_contents(&contents);
            let ledger = handle.ledger().await?;
            auditor.lock().check_ledger(ledger.reserved.slots);
            for queue in QUEUES {
                let view = handle.queues().get(name(queue)).await?;
                if store_writes {
                    auditor.lock().check_counts(queue, &view);
                }
                if SERVED.contains(&queue) {
                    let explanation = handle
                        .queues()
                        .explain(name(queue), Default::default())
                        .await?;
                    auditor
                        .lock()
                        .check_explanation(queue, &view, &explanation, store_writes);
                }
            }
            Ok::<(), ApiError>(())
        };
        if let Err(error) = drive(asking, || self.turn()) {
            auditor.lock().fail(Promise::NothingLost, error.to_string());
        }
    }

    /// The process ends here: nothing that its destructors do reaches the machine.
    pub(crate) fn kill(&self, machine: &mut Machine) {
        machine.disk.state().is_dead = true;
        machine.in_flight = self.manager.borrow().in_flight();
        self.witness.collect();
        // Store and manager refer to each other until then.
        self.witness.close();
    }
}
