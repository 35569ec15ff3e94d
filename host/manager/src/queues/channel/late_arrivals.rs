//! Reports the messages that arrive too late to check their idempotency keys, for the alarm
//! `keys-unchecked`.
//!
//! Such a message has waited for a channel, a failover, a full store or the commit of its
//! transaction, or in a socket while this host was suspended. It may repeat a put whose key has
//! since expired.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_store::{Store, StoreError};

use super::write_row;
use crate::contract::routing::Routed;
use crate::queues::ManagerState;
use crate::queues::failing::recent_queues::RecentQueues;

const NAMESPACE: &str = "oncue/manager";
const KEY: &str = "late-arrivals";

/// The longest normal gap between two iterations of the scheduler loop, in milliseconds. A longer
/// gap means that the host was suspended.
const MAX_TURN_GAP: Millis = 5_000;

/// How long a resumed host may take to read the requests that have waited for it, in milliseconds.
const CATCH_UP_TIME: Millis = 10_000;

/// The longest time after a stall of the store for which clients may still retry their stalled
/// puts, in milliseconds.
const RETRY_TIME: Millis = 60_000;

/// Detects that the host was suspended, for example by SIGSTOP. A request does not say when it was
/// sent, so any request that is read just afterwards may have waited for the whole suspension.
#[derive(Default)]
pub(crate) struct Suspension {
    /// The time of the scheduler's last iteration, or zero before the first.
    last_turn: AtomicU64,
    began: AtomicU64,
    caught_up_at: AtomicU64,
}

impl Suspension {
    /// Records an iteration of the scheduler loop.
    #[inline]
    pub(crate) fn note_turn(&self, now: Timestamp) {
        let last_turn = Timestamp(self.last_turn.load(Ordering::Relaxed));
        if now.since(last_turn) > MAX_TURN_GAP
            && let Some(began) = self.began(now)
        {
            self.began.store(began.0, Ordering::Relaxed);
            (self.caught_up_at).store(now.after(CATCH_UP_TIME).0, Ordering::Release);
        }
        self.last_turn.store(now.0, Ordering::Release);
    }

    /// Records that a commit or a request has been waiting for `wait`. A long wait counts as a
    /// suspension, because a key's window runs meanwhile.
    pub(crate) fn note_wait(&self, wait: Millis, now: Timestamp) {
        if wait <= MAX_TURN_GAP {
            return;
        }
        let began = Timestamp(now.0.saturating_sub(wait));
        let began = self.began(now).map_or(began, |earlier| earlier.min(began));
        self.began.store(began.0, Ordering::Relaxed);
        let caught_up_at = now.after(wait.clamp(CATCH_UP_TIME, RETRY_TIME));
        (self.caught_up_at).fetch_max(caught_up_at.0, Ordering::Release);
    }

    /// Returns the start of the suspension from which the host is still catching up, if any.
    #[inline]
    fn began(&self, now: Timestamp) -> Option<Timestamp> {
        let last_turn = Timestamp(self.last_turn.load(Ordering::Acquire));
        if last_turn.0 < self.caught_up_at.load(Ordering::Acquire) {
            return Some(Timestamp(self.began.load(Ordering::Relaxed)));
        }
        // A request can be handled before the scheduler has noticed the suspension.
        (now.since(last_turn) > MAX_TURN_GAP && last_turn.0 > 0).then_some(last_turn)
    }
}

/// Detects that a publisher is held up, for example by a full store. Its later messages then wait
/// too, in memory or in the client's socket.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The time since which messages have been pending without any result.
    pending_since: Option<Timestamp>,
    /// The start of the last delay, and the time by which the publisher should have caught up.
    delay: Option<(Timestamp, Timestamp)>,
}

impl Backlog {
    /// Records that messages are pending. Returns the start of the delay that they may have
    /// suffered, if any.
    pub(crate) fn note_pending(&mut self, now: Timestamp) -> Option<Timestamp> {
        let since = *self.pending_since.get_or_insert(now);
        if now.since(since) > MAX_TURN_GAP {
            self.note_delay(since, now);
        }
        self.began(now)
    }

    /// Records that messages have been held up since `since`.
    pub(crate) fn note_delay(&mut self, since: Timestamp, now: Timestamp) {
        let began = self.began(now).map_or(since, |began| began.min(since));
        self.delay = Some((began, now.after(CATCH_UP_TIME)));
    }

    fn began(&self, now: Timestamp) -> Option<Timestamp> {
        let (began, caught_up_at) = self.delay?;
        (now < caught_up_at).then_some(began)
    }

    /// Records that some messages have got their results.
    pub(crate) fn note_results(&mut self, has_more: bool, now: Timestamp) {
        self.note_pending(now);
        self.pending_since = has_more.then_some(now);
    }
}

/// The ids of the messages whose keys could not be checked, by queue.
pub(crate) type LatePuts = BTreeMap<QueueName, Vec<MessageId>>;

#[derive(Default)]
pub(crate) struct LateArrivals {
    queues: RecentQueues,
    pub(crate) suspension: Suspension,
}

impl LateArrivals {
    /// Restores the alarms at startup.
    pub(crate) fn recover(&self, store: &dyn Store) -> Result<(), StoreError> {
        let stored = store.state(NAMESPACE, KEY)?;
        let queues = stored.and_then(|(bytes, _)| serde_json::from_slice(&bytes).ok());
        self.queues.restore(queues.unwrap_or_default());
        Ok(())
    }

    /// Logs the `late` messages and raises their alarms. Returns the write that must be committed
    /// with the messages, so that a crash cannot lose the alarms.
    pub(crate) fn report(
        &self,
        from: &ManagerName,
        late: &LatePuts,
        now: Timestamp,
    ) -> Option<StateWrite> {
        for (queue, ids) in late {
            tracing::warn!(%queue, sender = %from, ?ids,
                "accepting messages that arrived too late to check their idempotency keys");
        }
        self.raise(late.keys(), now)
    }

    fn raise<'a>(
        &self,
        queues: impl IntoIterator<Item = &'a QueueName>,
        now: Timestamp,
    ) -> Option<StateWrite> {
        let mut queues = queues.into_iter().peekable();
        queues.peek()?;
        queues.for_each(|queue| self.queues.note(queue, now));
        Some(write_row(NAMESPACE, KEY, &self.queues.snapshot()))
    }

    /// Returns the alarm's text for each tracked queue, or `None` if its alarm has timed out.
    pub(crate) fn alarms(&self, now: Timestamp) -> Vec<(QueueName, Option<String>)> {
        self.queues.alarms(now, |queue| {
            format!(
                "queue \"{queue}\" may have received duplicates. Messages waited for a channel, \
                 or may have waited for the store, a rate limit, a transaction or a suspended \
                 host, for more than half of the queue's current or former idempotency-window, so \
                 the keys of earlier puts may have expired"
            )
        })
    }
}

impl ManagerState {
    /// Reports the clients' puts in `unit` whose idempotency keys may have expired while the puts
    /// waited for this host to resume. Call this just before committing `unit`.
    #[inline]
    pub(crate) fn report_suspended_puts(&self, unit: &mut Unit) {
        let put_time = unit.puts.last().map(|put| put.header.put_time);
        if let Some(began) = put_time.and_then(|it| self.channels.late.suspension.began(it)) {
            let late = self.late_puts(began, unit);
            if let Some(write) = self.report_late_puts(&late) {
                unit.writes.retain(|it| it.key != write.key);
                unit.writes.push(write);
            }
        }
    }

    /// Reports a put with a key that is about to be forwarded to the home of `queue`, if it may
    /// have waited here for more than half of `window`. The home cannot know of that wait.
    pub(crate) fn report_suspended_forward(&self, queue: &QueueName, window: Millis) {
        let (late, now) = (&self.channels.late, self.now());
        if let Some(began) = late.suspension.began(now)
            && window > 0
            && self.channels.windows.is_late(queue, window, began, now)
        {
            tracing::warn!(%queue,
                "forwarding a put whose idempotency key may have expired while the host was \
                 suspended");
            if let Some(write) = late.raise([queue], now) {
                self.store_late_arrivals(write);
            }
        }
    }

    /// Returns the earliest time at which a client may have sent a message that is read now, and
    /// that has waited for at least `wait`.
    pub(crate) fn earliest_sending(&self, wait: Millis) -> Timestamp {
        let now = self.now();
        let sent = Timestamp(now.0.saturating_sub(wait));
        let began = self.channels.late.suspension.began(now);
        began.map_or(sent, |began| began.min(sent))
    }

    /// Calls [`Self::mark_late_puts`] if `publishes` form a transaction that has waited for long.
    pub(crate) fn mark_late_transaction(
        &self,
        publishes: &[Routed],
        unit: &mut Unit,
    ) -> Option<LatePuts> {
        let since = publishes.iter().filter_map(|it| it.waiting_since).min()?;
        (self.now().since(since) > MAX_TURN_GAP).then(|| self.mark_late_puts(since, unit))
    }

    /// Returns the puts in `unit` whose keys may have expired, if they have waited since `began`.
    /// Adds the write that stores their alarms, so that a crash cannot keep the puts without the
    /// alarms. Pass the result to [`Self::report_committed`] if the commit succeeds.
    #[cold]
    pub(crate) fn mark_late_puts(&self, began: Timestamp, unit: &mut Unit) -> LatePuts {
        let late = self.late_puts(began, unit);
        if !late.is_empty() {
            let mut queues = self.channels.late.queues.snapshot();
            queues.extend(late.keys().map(|queue| (queue.clone(), self.now())));
            unit.writes.push(write_row(NAMESPACE, KEY, &queues));
        }
        late
    }

    /// Logs the `late` puts, which have been committed, and raises their alarms. The alarms are
    /// stored again, because a concurrent commit may have replaced their row.
    #[inline]
    pub(crate) fn report_committed(&self, late: Option<LatePuts>) {
        if let Some(write) = late.and_then(|it| self.report_late_puts(&it)) {
            self.store_late_arrivals(write);
        }
    }

    /// Commits the `write` that stores the alarms. If that fails, they still last until the host
    /// stops.
    fn store_late_arrivals(&self, write: StateWrite) {
        drop(self.store.commit(Unit {
            writes: vec![write],
            ..Unit::default()
        }));
    }

    /// Returns the puts in `unit` whose keys may have expired, if they have waited since `began`.
    #[cold]
    fn late_puts(&self, began: Timestamp, unit: &Unit) -> LatePuts {
        let (now, mut late) = (self.now(), LatePuts::new());
        for put in &unit.puts {
            let Some(key) = &put.key else { continue };
            let (queue, window) = (&put.queue, key.until.since(put.header.put_time));
            if window > 0
                && self.channels.windows.is_late(queue, window, began, now)
                && !matches!(self.store.key(queue, &key.key, now), Ok(Some(_)))
            {
                late.entry(queue.clone()).or_default().push(put.header.id);
            }
        }
        late
    }

    /// Logs the `late` puts and raises their alarms. Returns the write that stores the alarms.
    #[cold]
    fn report_late_puts(&self, late: &LatePuts) -> Option<StateWrite> {
        for (queue, ids) in late {
            tracing::warn!(%queue, ?ids,
                "accepting messages whose idempotency keys may have expired while they waited for \
                 the store or for this host");
        }
        self.channels.late.raise(late.keys(), self.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_store_counts_as_a_suspension_until_clients_have_retried() {
        let suspension = Suspension::default();
        let run_until = |seconds: std::ops::Range<u64>, is_stalled| {
            let (start, mut began) = (Timestamp(seconds.start * 1_000), None);
            for now in seconds.map(|second| Timestamp(second * 1_000)) {
                suspension.note_turn(now);
                if is_stalled {
                    suspension.note_wait(now.since(start), now);
                }
                began = suspension.began(now);
            }
            began
        };
        assert_eq!(run_until(1..5, true), None);
        assert_eq!(run_until(5..70, false), None);
        assert_eq!(run_until(70..700, true), Some(Timestamp(70_000)));
        assert_eq!(run_until(700..750, false), Some(Timestamp(70_000)));
        assert_eq!(run_until(750..770, false), None);
        assert_eq!(run_until(770..800, true), Some(Timestamp(770_000)));
        assert_eq!(run_until(800..840, false), None);
    }
}
