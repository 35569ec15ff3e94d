//! A store that tells how many messages have arrived in a queue, without anybody asking it: the
//! load learns of effects the moment they are committed and costs the system nothing for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_store::wrapper::Wrapper;
use oncue_store::{ChangeSink, StopReason, Store};
use tokio::sync::Notify;

/// Messages that have arrived in a queue.
#[derive(Debug)]
pub(crate) struct Arrived {
    queue: QueueName,
    count: AtomicU64,
    /// The count at which who waits is woken.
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

    /// How many so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until there are so many. One waiter at a time.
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

/// A store whose changes are watched.
struct Watched {
    behind: Arc<dyn Store>,
    arrived: Arc<Arrived>,
}

/// `behind`, watched.
pub(crate) fn watch(behind: Arc<dyn Store>, arrived: &Arc<Arrived>) -> Arc<dyn Store> {
    let arrived = Arc::clone(arrived);
    Arc::new(Watched { behind, arrived })
}

/// Tells the manager first, then counts.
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
