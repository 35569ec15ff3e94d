//! Async waiting primitives that need no runtime and poll in a deterministic order, so that
//! simulations are repeatable.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Calls `look` immediately and after each `notify_waiters`, until it returns a value.
pub(crate) async fn until<T>(changed: &Notify, mut look: impl FnMut() -> Option<T>) -> T {
    loop {
        // Subscribe before checking, so that a change in between is not missed.
        let change = changed.notified();
        if let Some(found) = look() {
            return found;
        }
        change.await;
    }
}

type Boxed = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A set of futures that any thread can add to and one caller polls. Woken futures are polled
/// oldest first.
#[derive(Default)]
pub(crate) struct FutureSet {
    added: Mutex<Vec<Boxed>>,
    woken: Arc<Woken>,
}

#[derive(Default)]
struct Woken {
    numbers: Mutex<BTreeSet<u64>>,
    caller: Mutex<Option<Waker>>,
}

impl Woken {
    fn wake_caller(&self) {
        let caller = self.caller.lock().take();
        if let Some(caller) = caller {
            caller.wake();
        }
    }
}

struct Member(u64, Arc<Woken>);

impl Wake for Member {
    fn wake(self: Arc<Self>) {
        self.1.numbers.lock().insert(self.0);
        self.1.wake_caller();
    }
}

impl FutureSet {
    pub(crate) fn add(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.added.lock().push(Box::pin(future));
        self.woken.wake_caller();
    }

    /// Polls the futures until all have finished. A future that panics is dropped, and the others
    /// continue.
    pub(crate) async fn run(&self) {
        let (mut running, mut count) = (BTreeMap::new(), 0);
        poll_fn(|context| {
            *self.woken.caller.lock() = Some(context.waker().clone());
            let mut woken = std::mem::take(&mut *self.woken.numbers.lock());
            for future in self.added.lock().drain(..) {
                count += 1;
                let waker = Waker::from(Arc::new(Member(count, Arc::clone(&self.woken))));
                running.insert(count, (future, waker));
                woken.insert(count);
            }
            for number in woken {
                let Some((future, waker)) = running.get_mut(&number) else {
                    continue;
                };
                let poll = || future.as_mut().poll(&mut Context::from_waker(waker));
                if !matches!(catch_unwind(AssertUnwindSafe(poll)), Ok(Poll::Pending)) {
                    running.remove(&number);
                }
            }
            if running.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}
