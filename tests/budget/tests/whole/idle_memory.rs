//! Checks the heap that each idle queue uses after a restart. Resident memory is too coarse for
//! this, because it changes in 2 MiB pages and with a delay of seconds.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use oncue_budget::budget::Budget;
use oncue_budget::rig::{Started, plugin};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::Timestamp;
use oncue_manager::{Handle, Manager, ManagerConfig, ManualClock};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::{ChangeSink, StopReason, Store as _};

use crate::allocations::{ALONE, counts, live};
use crate::counts::is_rewriting;

/// The number of queues to define, which is enough for their rows to be worth a flush.
const QUEUES: u32 = 3000;

/// The number of disk guard steps after which the store is considered idle.
const QUIET_STEPS: usize = 10;

struct Nobody;

impl ChangeSink for Nobody {
    fn changed(&self, _: &QueueName, _: &Counts) {}

    fn stopped(&self, _: Option<StopReason>) {}
}

fn drive<T>(future: impl Future<Output = T>, mut step: impl FnMut() -> bool) -> T {
    let mut future = pin!(future);
    for _ in 0..QUEUES {
        if let Poll::Ready(done) = future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            return done;
        }
        step();
    }
    panic!("it does not end");
}

fn open(path: &Path) -> (Arc<EmbeddedStore>, Manager, Handle) {
    let options = EmbeddedOptions {
        reserve_bytes: 0,
        ballast_bytes: 0,
        stepped: true,
        ..EmbeddedOptions::default()
    };
    let store = Arc::new(EmbeddedStore::open(path, options).expect("the store opens"));
    let clock = Arc::new(ManualClock::new(Timestamp(1_000_000)));
    let tasks = Arc::new(Started::default());
    let opening = Manager::opening(ManagerConfig::default(), store.clone(), clock, tasks);
    let (manager, handle, _) = drive(opening, || store.step_committer()).expect("it opens");
    (store, manager, handle)
}

/// Defines `queues` queues in a new store, and abandons the store as a crash would.
fn define(path: &Path, queues: u32) {
    let (store, mut manager, handle) = open(path);
    let defined = drive(handle.plugins().update(plugin(queues as usize)), || {
        manager.turn();
        store.step_committer()
    });
    defined.expect("the plugin is taken");
    // Break the reference cycle between the manager and the store.
    store.attach(Arc::new(Nobody));
}

/// Restarts a host and returns three byte counts: the total allocated, the heap in use after the
/// start, and the heap in use once the store is idle.
fn restart(queues: u32) -> [u64; 3] {
    let directory = tempfile::tempdir().expect("a directory");
    define(directory.path(), queues);
    let (allocated, before) = (counts().bytes, live());
    let (store, _manager, _handle) = open(directory.path());
    let (allocated, started) = (counts().bytes - allocated, live() - before);
    for _ in 0..QUIET_STEPS {
        store.step_disk_guard();
    }
    store.step_flush();
    [allocated, started, live() - before]
}

#[test]
fn an_idle_queue_takes_the_bytes_that_the_budget_says() {
    let _alone = ALONE.lock();
    let mut budget = Budget::read(is_rewriting()).expect("the budget");
    let measured = restart(0).into_iter().zip(restart(QUEUES));
    for (when, (without, with)) in ["allocated", "started", "quiet"].into_iter().zip(measured) {
        let more = u32::try_from(with - without).expect("some megabytes");
        let name = format!("idle-queue-{when}");
        let each = f64::from(more / QUEUES);
        eprintln!("{}", budget.check("memory", &name, each, "bytes a queue"));
    }
    budget.finish().unwrap_or_else(|error| panic!("{error}"));
}
