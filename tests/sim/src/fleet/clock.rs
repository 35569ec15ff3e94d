//! A machine's clock that knows its timers, so that time can jump to the next one and wakes
//! nobody else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::time::{Millis, Timestamp};
use oncue_store::clock::{Clock, ManualClock, Sleep, Uptime};
use parking_lot::Mutex;
use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) struct TimerClock {
    time: Arc<ManualClock>,
    timers: Mutex<BTreeMap<Millis, Vec<oneshot::Sender<()>>>>,
}

impl TimerClock {
    pub(super) fn over(time: &Arc<ManualClock>) -> Arc<Self> {
        Arc::new(Self {
            time: Arc::clone(time),
            timers: Mutex::default(),
        })
    }

    /// How long until the next timer that somebody waits for.
    pub(super) fn next_timer(&self) -> Option<Millis> {
        let timers = self.timers.lock();
        let (end, _) = timers
            .iter()
            .find(|(_, all)| all.iter().any(|one| !one.is_closed()))?;
        Some(end - self.ran())
    }

    pub(super) fn advance(&self, millis: Millis) {
        self.time.advance(millis);
        let mut timers = self.timers.lock();
        while let Some(due) = timers
            .first_entry()
            .filter(|first| *first.key() <= self.ran())
        {
            // A sleeper wakes when its sender is dropped.
            due.remove();
        }
    }

    pub(crate) async fn wait(&self, millis: Millis) {
        self.sleep(Duration::from_millis(millis)).await;
    }
}

impl Clock for TimerClock {
    fn now(&self) -> Timestamp {
        self.time.now()
    }

    fn ran(&self) -> Millis {
        self.time.ran()
    }

    fn stopwatch(&self) -> Duration {
        self.time.stopwatch()
    }

    fn sleep(&self, time: Duration) -> Sleep<'_> {
        let (sender, over) = oneshot::channel();
        if !time.is_zero() {
            let millis = time.as_nanos().div_ceil(1_000_000).try_into();
            let end = self.ran().saturating_add(millis.unwrap_or(Millis::MAX));
            self.timers.lock().entry(end).or_default().push(sender);
        }
        Box::pin(async { over.await.unwrap_or_default() })
    }

    fn uptime(&self) -> Option<Uptime> {
        self.time.uptime()
    }
}
