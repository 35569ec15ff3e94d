//! The futures of one process. One is polled only when it was woken.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};

use fastrand::Rng;
use parking_lot::Mutex;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Default)]
struct Tasks {
    spawned: u64,
    all: BTreeMap<u64, (Task, Waker)>,
    woken: BTreeSet<u64>,
}

/// Dropping it drops the futures.
#[derive(Default)]
pub(super) struct Executor(Arc<Mutex<Tasks>>);

/// Adds futures to an executor while that lives.
#[derive(Clone)]
pub(super) struct Spawner(Weak<Mutex<Tasks>>);

struct TaskWaker(Weak<Mutex<Tasks>>, u64);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if let Some(tasks) = self.0.upgrade() {
            tasks.lock().woken.insert(self.1);
        }
    }
}

impl Spawner {
    pub(super) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        let Some(tasks) = self.0.upgrade() else {
            return;
        };
        let mut tasks = tasks.lock();
        tasks.spawned += 1;
        let number = tasks.spawned;
        let waker = Arc::new(TaskWaker(self.0.clone(), number)).into();
        tasks.all.insert(number, (Box::pin(future), waker));
        tasks.woken.insert(number);
    }
}

impl Executor {
    pub(super) fn spawner(&self) -> Spawner {
        Spawner(Arc::downgrade(&self.0))
    }

    pub(super) fn woken(&self) -> usize {
        self.0.lock().woken.len()
    }

    /// Polls one of the woken futures.
    pub(super) fn poll_one(&self, chance: &mut Rng) {
        let mut tasks = self.0.lock();
        let Some(&number) = chance.choice(&tasks.woken) else {
            return;
        };
        tasks.woken.remove(&number);
        let Some((mut task, waker)) = tasks.all.remove(&number) else {
            return;
        };
        drop(tasks);
        if task
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
        {
            self.0.lock().all.insert(number, (task, waker));
        }
    }
}
