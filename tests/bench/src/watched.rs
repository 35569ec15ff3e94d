//! A store wrapper that counts the messages committed to one queue. The load generator uses it to
//! detect output immediately, without the cost of polling the manager.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_store::wrapper::Wrapper;
use oncue_store::{ChangeSink, StopReason, Store};
use tokio::sync::Notify;

/// A counter of the messages that have been committed to one queue.
#[derive(Debug)]
pub(crate) struct Arrived {
    queue: QueueName,
    count: AtomicU64,
    /// The count at which the waiting task is woken.
    wanted: AtomicU64,
    woken: Notify,
}

impl Arrived {
    pub(crate) fn new(queue: QueueName) -> Arc<Self> {
        Arc::new(Self {
            queue,
            count: AtomicU64::new(0),
            wanted: AtomicU64::new(u64::MAX),
            woken: Notify::new(),
        })
    }

    /// Returns the number of messages that have arrived so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until `count` messages have arrived. Only one task may wait at a time.
    pub(crate) async fn reached(&self, count: u64) {
        self.wanted.store(count, Ordering::SeqCst);
        while self.count() < count {
            self.woken.notified().await;
        }
        self.wanted.store(u64::MAX, Ordering::SeqCst);
    }

    fn changed(&self, queue: &QueueName, delta: &Counts) {
        if *queue != self.queue {
            return;
        }
        let more: i64 = delta.ready.iter().sum();
        let Ok(more) = u64::try_from(more) else {
            return;
        };
        let count = self.count.fetch_add(more, Ordering::SeqCst) + more;
        if more > 0 && count >= self.wanted.load(Ordering::SeqCst) {
            self.woken.notify_one();
        }
    }
}

/// A store wrapper that passes committed changes to an [`Arrived`] counter.
struct Watched {
    behind: Arc<dyn Store>,
    arrived: Arc<Arrived>,
}

/// Wraps the store `behind`, so that its commits update `arrived`.
pub(crate) fn watch(behind: Arc<dyn Store>, arrived: &Arc<Arrived>) -> Arc<dyn Store> {
    let arrived = Arc::clone(arrived);
    Arc::new(Watched { behind, arrived })
}

/// A change sink that notifies the manager first, and then updates the counter.
struct Sink {
    behind: Arc<dyn ChangeSink>,
    arrived: Arc<Arrived>,
}

impl ChangeSink for Sink {
    fn changed(&self, queue: &QueueName, delta: &Counts) {
        self.behind.changed(queue, delta);
        self.arrived.changed(queue, delta);
    }

    fn stopped(&self, why: Option<StopReason>) {
        self.behind.stopped(why);
    }
}

impl Wrapper for Watched {
    fn inner(&self) -> &dyn Store {
        &*self.behind
    }

    fn on_attach(&self, sink: Arc<dyn ChangeSink>) -> Arc<dyn ChangeSink> {
        Arc::new(Sink {
            behind: sink,
            arrived: Arc::clone(&self.arrived),
        })
    }
}
