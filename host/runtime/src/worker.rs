//! The executor that runs guests. It has its own threads, so that a busy guest never delays the API
//! or the manager.
//!
//! Tasks are futures in two run queues, the high and the low lane, and a guest yields every
//! millisecond ([`crate::ticker`]). A task that has run for more than a few milliseconds moves to
//! the low lane. If there are several threads, one serves only the high lane, so short tasks never
//! wait for long ones. A task that handles many short messages stays in the high lane, so that a
//! busy queue can use all threads.
//!
//! Timers come from a separate tokio runtime that runs no guests.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::JoinHandle;

use oncue_core::trigger::TaskId;
use oncue_manager::panics::run_jobs;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::runtime::{Handle, Runtime};

use self::meter::Meter;
use crate::engine::Sandbox;
use crate::network::lingering::Lingering;

pub(crate) mod meter;

/// The number of times that an idle executor thread yields the CPU and checks for work before it
/// sleeps.
///
/// On a busy machine, yielding lets a producer queue several messages, which are then handled as a
/// batch. A sleeping thread would wake for the first message and preempt the producer. On an idle
/// machine, each check takes less than a microsecond.
const IDLE_POLLS: u32 = 4;

type Future_ = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The state of a task that is waiting to be woken.
const IDLE: u8 = 0;
/// The value of `WorkerTask::state` while the task is in a run queue, waiting to be polled.
const QUEUED: u8 = 1;
/// The state of a task that is being polled.
const RUNNING: u8 = 2;
/// The state of a task that was woken while being polled.
const WOKEN: u8 = 3;

/// A task that has been spawned on the executor.
struct WorkerTask {
    id: TaskId,
    pool: Arc<WorkerPool>,
    meter: Arc<Meter>,
    state: AtomicU8,
    /// The task's future. It is `None` while a thread polls it and after it has completed.
    future: Mutex<Option<Future_>>,
}

impl Wake for WorkerTask {
    fn wake(self: Arc<Self>) {
        let next = |state| match state {
            IDLE => Some(QUEUED),
            RUNNING => Some(WOKEN),
            _ => None,
        };
        let before = self
            .state
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, next);
        if before == Ok(IDLE) {
            let pool = Arc::clone(&self.pool);
            pool.push(self);
        }
    }
}

/// A guard that removes a task from the list of live tasks when its future is dropped.
struct LiveTaskGuard {
    pool: Arc<WorkerPool>,
    number: u64,
}

impl Drop for LiveTaskGuard {
    fn drop(&mut self) {
        self.pool.tasks.lock().remove(&self.number);
    }
}

/// The executor's high-priority and low-priority run queues. Long-running tasks move to the
/// low-priority queue, so that they do not delay short ones.
#[derive(Default)]
struct Lanes {
    high: VecDeque<Arc<WorkerTask>>,
    low: VecDeque<Arc<WorkerTask>>,
    /// The number of general-purpose executor threads that are asleep. These threads take tasks
    /// from both run queues.
    idle: usize,
    /// The number of sleeping threads that poll only the high-priority run queue.
    high_idle: usize,
    /// Whether the low-priority run queue is tried first next time. It alternates so that neither
    /// queue starves.
    low_turn: bool,
    closed: bool,
}

impl Lanes {
    fn add(&mut self, work: Arc<WorkerTask>, is_high: bool) {
        let lane = if is_high {
            &mut self.high
        } else {
            &mut self.low
        };
        lane.push_back(work);
    }

    fn is_empty(&self) -> bool {
        self.high.is_empty() && self.low.is_empty()
    }

    fn take(&mut self, high_only: bool) -> Option<Arc<WorkerTask>> {
        if high_only {
            return self.high.pop_front();
        }
        // Alternate, so that neither lane starves the other.
        self.low_turn = !self.low_turn;
        let (first, second) = if self.low_turn {
            (&mut self.high, &mut self.low)
        } else {
            (&mut self.low, &mut self.high)
        };
        first.pop_front().or_else(|| second.pop_front())
    }
}

struct WorkerPool {
    lanes: Mutex<Lanes>,
    /// The condition variable for idle threads that accept both high-priority and low-priority
    /// tasks.
    both: Condvar,
    /// Wakes the thread that polls only the high-priority run queue.
    high: Condvar,
    sandbox: Sandbox,
    /// The unfinished tasks, keyed by spawn number. The references are weak, so a waiting task is
    /// kept alive only by its waker.
    tasks: Mutex<HashMap<u64, Weak<WorkerTask>>>,
    started: AtomicU64,
}

impl WorkerPool {
    fn push(&self, work: Arc<WorkerTask>) {
        let is_high = work.meter.is_high();
        let mut lanes = self.lanes.lock();
        if lanes.closed {
            // Unlock first, because dropping a task may wake another.
            drop(lanes);
            drop(work);
            return;
        }
        lanes.add(work, is_high);
        self.wake_for_one(lanes);
    }

    /// Wakes a sleeping thread that can run the task that was just queued, if there is one.
    fn wake_for_one(&self, lanes: MutexGuard<'_, Lanes>) {
        let waiting = lanes.high.len() + lanes.low.len();
        let (both, high) = (lanes.idle > 0, lanes.high_idle > 0);
        let needs_more_threads = waiting > lanes.idle && !lanes.high.is_empty();
        drop(lanes);
        if both {
            self.both.notify_one();
        }
        if high && needs_more_threads {
            self.high.notify_one();
        }
    }

    /// Requeues the task that just yielded, if any, and waits for the next task to poll. Returns
    /// `None` once the executor is closed.
    fn next(&self, high_only: bool, yielded: Option<Arc<WorkerTask>>) -> Option<Arc<WorkerTask>> {
        let yielded = yielded.map(|work| (work.meter.is_high(), work));
        let mut lanes = self.lanes.lock();
        if let Some((is_high, work)) = yielded {
            if lanes.closed {
                drop(lanes);
                drop(work);
                return None;
            }
            lanes.add(work, is_high);
            // This thread takes a task itself, so wake another thread only if more remain.
            let next = lanes.take(high_only);
            if !lanes.is_empty() {
                self.wake_for_one(lanes);
                lanes = self.lanes.lock();
            }
            if next.is_some() {
                return next;
            }
        }
        let mut polls_left = IDLE_POLLS;
        loop {
            if lanes.closed {
                return None;
            }
            if let Some(work) = lanes.take(high_only) {
                return Some(work);
            }
            if polls_left > 0 {
                polls_left -= 1;
                MutexGuard::unlocked(&mut lanes, std::thread::yield_now);
                continue;
            }
            if high_only {
                lanes.high_idle += 1;
                self.high.wait(&mut lanes);
                lanes.high_idle -= 1;
            } else {
                lanes.idle += 1;
                self.both.wait(&mut lanes);
                lanes.idle -= 1;
            }
        }
    }
}

/// The executor threads that run guests. Dropping this drops every unfinished task.
pub(crate) struct Workers {
    pool: Arc<WorkerPool>,
    threads: Vec<JoinHandle<()>>,
    timers: Option<Runtime>,
    /// The connections that need `timers` to send the rest of their data.
    pub(crate) lingering: Lingering,
}

impl Workers {
    /// Starts `count` executor threads, or one if `count` is 0.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub(crate) fn start(sandbox: Sandbox, count: usize) -> std::io::Result<Self> {
        let timers = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("oncue-timers")
            .enable_all()
            .build()?;
        let pool = Arc::new(WorkerPool {
            lanes: Mutex::default(),
            both: Condvar::new(),
            high: Condvar::new(),
            sandbox,
            tasks: Mutex::default(),
            started: AtomicU64::new(0),
        });
        let mut workers = Self {
            pool,
            threads: Vec::new(),
            timers: None,
            lingering: Lingering::default(),
        };
        for number in 0..count.max(1) {
            let (pool, handle) = (Arc::clone(&workers.pool), timers.handle().clone());
            let high_only = number == 0 && count > 1;
            let thread = std::thread::Builder::new().name(format!("oncue-worker-{number}"));
            let body = move || run_jobs(|| work(&pool, &handle, number, high_only));
            workers.threads.push(thread.spawn(body)?);
        }
        workers.timers = Some(timers);
        Ok(workers)
    }

    /// Spawns the future that `task` returns. The closure receives the [`Meter`] that measures the
    /// future's run time.
    pub(crate) fn spawn<F>(&self, id: TaskId, task: impl FnOnce(Arc<Meter>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let meter = Arc::new(Meter::default());
        let number = self.pool.started.fetch_add(1, Ordering::Relaxed);
        let listed = LiveTaskGuard {
            pool: Arc::clone(&self.pool),
            number,
        };
        let task = task(Arc::clone(&meter));
        let future: Future_ = Box::pin(async move {
            // Move the guard into the future, so that it is dropped even if the future is never
            // polled.
            let _listed = listed;
            task.await;
        });
        let work = Arc::new(WorkerTask {
            id,
            pool: Arc::clone(&self.pool),
            meter,
            state: AtomicU8::new(QUEUED),
            future: Mutex::new(Some(future)),
        });
        self.pool.tasks.lock().insert(number, Arc::downgrade(&work));
        self.pool.push(work);
    }

    /// Returns the number of executor threads.
    pub(crate) fn count(&self) -> usize {
        self.threads.len()
    }

    /// Returns the ids of the tasks that are waiting to be woken.
    pub(crate) fn waiting(&self) -> BTreeSet<TaskId> {
        // Upgrade outside the lock, because dropping a task's last reference takes the same lock.
        let tasks: Vec<_> = self.pool.tasks.lock().values().cloned().collect();
        let tasks = tasks.iter().filter_map(Weak::upgrade);
        tasks
            .filter(|work| work.state.load(Ordering::SeqCst) == IDLE)
            .map(|work| work.id)
            .collect()
    }

    /// Returns the number of tasks that have not ended.
    pub(crate) fn live(&self) -> usize {
        self.pool.tasks.lock().len()
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let (high, low) = {
            let mut lanes = self.pool.lanes.lock();
            lanes.closed = true;
            (
                std::mem::take(&mut lanes.high),
                std::mem::take(&mut lanes.low),
            )
        };
        drop((high, low));
        self.pool.both.notify_all();
        self.pool.high.notify_all();
        for thread in self.threads.drain(..) {
            // A thread catches its tasks' panics, and a panic of its own ends the process.
            let _ = thread.join();
        }
        let waiting: Vec<_> = self
            .pool
            .tasks
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        for work in waiting {
            let future = work.future.lock().take();
            drop(future);
        }
        self.lingering.wait();
        if let Some(timers) = self.timers.take() {
            // Do not block, because this may be called from within another runtime.
            timers.shutdown_background();
        }
    }
}

/// Polls tasks on one executor thread until the executor is closed.
///
/// `number` is the thread's index. If `high_only` is set, the thread runs only high-priority tasks.
fn work(pool: &Arc<WorkerPool>, timers: &Handle, number: usize, high_only: bool) {
    crate::pool::set_worker_number(number);
    let _entered = timers.enter();
    let mut yielded = None;
    while let Some(work) = pool.next(high_only, yielded.take()) {
        let running = pool.sandbox.ticker().running();
        yielded = poll(work);
        drop(running);
    }
}

/// Polls a task once, and returns it if it can run again immediately. A panic in host code ends the
/// task but not the thread.
fn poll(work: Arc<WorkerTask>) -> Option<Arc<WorkerTask>> {
    work.state.store(RUNNING, Ordering::SeqCst);
    let mut future = work.future.lock().take()?;
    let waker = Waker::from(Arc::clone(&work));
    let mut context = Context::from_waker(&waker);
    work.meter.begin();
    let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut context)));
    work.meter.end();
    match polled {
        Ok(Poll::Pending) => {
            *work.future.lock() = Some(future);
            let idle =
                work.state
                    .compare_exchange(RUNNING, IDLE, Ordering::SeqCst, Ordering::SeqCst);
            if idle.is_err() {
                work.state.store(QUEUED, Ordering::SeqCst);
                return Some(work);
            }
        }
        Ok(Poll::Ready(())) => drop(future),
        Err(panic) => {
            let what = panic.downcast_ref::<&str>().copied();
            let what = what.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
            tracing::error!(
                panic = what.unwrap_or("unknown"),
                "the host panicked while running a task, so the task's work was backed \
                 out; report this as a bug"
            );
            if catch_unwind(AssertUnwindSafe(|| drop(future))).is_err() {
                tracing::error!(
                    "cleaning up after a task's panic caused another panic; report \
                    this as a bug"
                );
            }
        }
    }
    None
}

#[cfg(test)]
mod tests;
