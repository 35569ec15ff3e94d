//! Carries the alarms that report a loss across a restart or a failover.
//!
//! Other alarms are computed again from the host's state, but a lost message leaves no state
//! behind. The checkpoint therefore includes the losses of the last hour.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::alarm::Alarm;
use oncue_core::alarm::progress::MissedMessage;
use oncue_core::exchange::ExchangeName;
use oncue_core::names::{DatabaseName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Deserializer, Serialize};

use super::alarms::Subject;
use super::context::Context;
use super::progress_alarms::Stalls;
use crate::contract::declared::Loss;
use crate::queues::redriven::RedrivenRange;

/// How long lost messages or lost database commits are remembered for their alarms, in
/// milliseconds.
const REMEMBERED: Millis = 3_600_000;

/// The maximum lag between the latest occurrence of a data loss and the occurrence recorded in the
/// store, in milliseconds. A longer lag triggers an early checkpoint.
///
/// This exceeds the regular checkpoint interval, so continuous losses cause no extra writes.
const MAX_LAG: Millis = 120_000;

/// The maximum number of queues whose alarms about expired messages are preserved across a restart.
const MAX_QUEUES: usize = 1_000;

/// The end of an alarm text that has replaced one from before a restart or a failover. The two
/// texts may describe the same loss, because a restarted host can detect a loss again.
const EARLIER_LOSS: &str = ". An earlier loss was reported before the host restarted or failed \
    over. Find that report in the log, and reconcile its period too if it differs";

/// The stored record of recently lost messages and database commits. It is used to raise their
/// alarms again after a restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedLosses {
    /// The queues declared by AMQP clients that dropped messages, as `(number dropped, latest
    /// cause, latest time)`.
    queues: BTreeMap<QueueName, (u64, Loss, Timestamp)>,
    /// The exchanges that dropped messages because of an unusable alternate exchange, each with the
    /// time of the latest drop.
    exchanges: BTreeMap<ExchangeName, Timestamp>,
    /// The queues on which a message expired while it was being retried, each with the time of the
    /// latest expiry.
    expiries: BTreeMap<QueueName, Timestamp>,
    /// The queues on which a message expired before it could be processed. Each maps to `true` if
    /// delivery was blocked at the time, for example by a pause. See [`MissedMessage`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    missed: BTreeMap<QueueName, bool>,
    /// The databases that lost commits.
    databases: BTreeMap<DatabaseName, LostCommits>,
    /// The queues that may have received a duplicate message during recovery, each with the time of
    /// the latest occurrence.
    ///
    /// Recovery replays the puts of an interrupted commit. If it does so too late, their
    /// idempotency keys may have expired, and duplicates go undetected.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    late_puts: BTreeMap<QueueName, Timestamp>,
    /// The redriven messages whose expiry would be a loss.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    redriven: BTreeMap<QueueName, RedrivenRange>,
    /// The queues whose handlers made a doubtful request, each with the time of the latest one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    requests: BTreeMap<QueueName, Timestamp>,
}

impl SavedLosses {
    /// Deserializes a `SavedLosses`, falling back to an empty one if parsing fails. A newer release
    /// may have saved a variant that this release does not know, and that must not keep the host
    /// from starting.
    pub(super) fn or_none<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(from)?;
        Ok(serde_json::from_value(value).unwrap_or_default())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct LostCommits {
    detail: String,
    /// The time at which the loss of committed transactions was last reported. The connection pool
    /// detects such losses, for example after a database failover.
    reported: Timestamp,
    /// Whether the loss was detected since the host started. If false, it was loaded from the
    /// store.
    ///
    /// If true, the alarm lasts as long as the database connection pool reports the loss. Otherwise
    /// it clears after a fixed time.
    #[serde(skip)]
    is_current: bool,
}

/// Tracks recent data losses, such as expired messages and lost database commits, so that their
/// alarms survive a restart.
///
/// `saved` mirrors the data in the store, and is used to detect unsaved changes.
#[derive(Default)]
pub(crate) struct RecentLosses {
    expiries: BTreeMap<QueueName, Timestamp>,
    missed: BTreeMap<QueueName, bool>,
    databases: BTreeMap<DatabaseName, LostCommits>,
    late_puts: BTreeMap<QueueName, Timestamp>,
    saved: SavedLosses,
    /// The queues in `saved.expiries` whose alarm was raised, and so saved, at that time.
    saved_with_alarm: BTreeMap<QueueName, Timestamp>,
}

impl RecentLosses {
    /// Records that a message of `queue` expired after failed attempts.
    pub(super) fn note_expiry(&mut self, queue: &QueueName, now: Timestamp) {
        if self.expiries.len() < MAX_QUEUES || self.expiries.contains_key(queue) {
            self.expiries.insert(queue.clone(), now);
        }
    }

    /// Records that a message expired unprocessed while `queue` was making no progress. `None`
    /// clears the record.
    pub(super) fn set_missed(&mut self, queue: &QueueName, missed: Option<MissedMessage>) {
        self.missed.remove(queue);
        if let Some(missed) = missed.filter(|_| self.missed.len() < MAX_QUEUES) {
            self.missed.insert(queue.clone(), missed.was_blocked);
        }
    }

    /// Clears the record of expired messages on `queue`, so that a restart raises no alarm for
    /// them.
    ///
    /// Called when the queue processes a message successfully or is deleted.
    pub(super) fn forget_expiries(&mut self, queue: &QueueName) {
        self.expiries.remove(queue);
        self.missed.remove(queue);
    }

    pub(super) fn has_database_alarms(&self) -> bool {
        !self.databases.is_empty() || !self.late_puts.is_empty()
    }

    /// Returns the databases that have recently lost commits, or may have.
    pub(super) fn databases_with_lost_commits(&self) -> BTreeSet<DatabaseName> {
        self.databases.keys().cloned().collect()
    }

    /// Records that `queues` may have received duplicate messages during recovery. Returns an alarm
    /// text for each queue affected within the last hour.
    pub(super) fn update_late_puts(
        &mut self,
        queues: BTreeSet<QueueName>,
        now: Timestamp,
    ) -> Vec<String> {
        // Recovery replayed puts to these queues when their idempotency keys may already have
        // expired.
        let late_puts = &mut self.late_puts;
        late_puts.retain(|_, time| now.since(*time) < REMEMBERED);
        late_puts.extend(queues.into_iter().map(|queue| (queue, now)));
        Vec::from_iter(late_puts.keys().map(|queue| {
            format!(
                "queue \"{queue}\" may have received duplicates. After an interrupted commit, the \
                 host read some grouped or delayed messages back from a handler's database, too \
                 late to check their idempotency keys. Find their ids in the host's log, and \
                 remove or reconcile any duplicates"
            )
        }))
    }

    /// Updates the list of databases that have lost committed transactions, and returns an alarm
    /// text for each.
    ///
    /// `reports` lists the losses that the connection pools currently report. Recent losses from
    /// before the host restarted stay on the list too. A report that replaces such a loss mentions
    /// it.
    pub(super) fn update_lost_commits(
        &mut self,
        reports: Vec<(DatabaseName, String)>,
        now: Timestamp,
    ) -> Vec<String> {
        let mut previous = std::mem::take(&mut self.databases);
        previous.retain(|_, it| it.is_current || now.since(it.reported) < REMEMBERED);
        for (database, mut detail) in reports {
            // The pool knows only the losses that it has detected since the host started.
            let hides_earlier = previous.remove(&database).is_some_and(|it| {
                it.detail.ends_with(EARLIER_LOSS) || (!it.is_current && it.detail != detail)
            });
            if hides_earlier {
                detail.push_str(EARLIER_LOSS);
            }
            let loss = LostCommits {
                detail,
                reported: now,
                is_current: true,
            };
            self.databases.insert(database, loss);
        }
        previous.retain(|_, it| !it.is_current);
        self.databases.append(&mut previous);
        Vec::from_iter(self.databases.values().map(|it| it.detail.clone()))
    }

    /// Returns whether a database's alarm text differs from the text in the store.
    fn has_unsaved_text(&self) -> bool {
        self.databases.iter().any(|(database, new)| {
            let old = self.saved.databases.get(database);
            old.is_some_and(|old| old.detail != new.detail)
        })
    }
}

/// Reloads the data losses, such as dropped or expired messages, that were saved before the host
/// restarted. Their alarms are raised again at the next alarm check.
pub(crate) fn restore(cx: &mut Context, stalls: &mut Stalls, mut saved: SavedLosses) {
    let (now, ran) = (cx.shared.now(), cx.shared.clock.ran());
    let is_recent = |time: Timestamp| now.since(time) < REMEMBERED;
    saved.expiries.retain(|_, time| is_recent(*time));
    for queue in saved.expiries.keys() {
        stalls.remember_expiry(ran, queue);
    }
    for (queue, was_blocked) in &saved.missed {
        stalls.remember_missed(ran, queue, *was_blocked);
    }
    cx.shared.declared.losses.restore(saved.queues.clone());
    cx.shared.alternate_losses.restore(saved.exchanges.clone());
    (cx.shared.failing.redriven).restore(saved.redriven.clone(), now);
    (cx.shared.failing.doubtful_requests.queues).restore(saved.requests.clone());
    cx.losses = RecentLosses {
        expiries: saved.expiries.clone(),
        missed: saved.missed.clone(),
        databases: saved.databases.clone(),
        late_puts: saved.late_puts.clone(),
        saved_with_alarm: saved.expiries.clone(),
        saved,
    };
}

/// Returns the recent data losses, such as dropped or expired messages, for the caller to write to
/// the store. Saving them lets their alarms survive a restart.
pub(super) fn save(cx: &mut Context, now: Timestamp) -> SavedLosses {
    cx.losses.saved_with_alarm = expiries_with_alarm(cx);
    let losses = &mut cx.losses;
    losses
        .expiries
        .retain(|_, time| now.since(*time) < REMEMBERED);
    losses.saved = SavedLosses {
        queues: cx.shared.declared.losses.snapshot(),
        exchanges: cx.shared.alternate_losses.snapshot(),
        expiries: losses.expiries.clone(),
        missed: losses.missed.clone(),
        databases: losses.databases.clone(),
        late_puts: losses.late_puts.clone(),
        redriven: cx.shared.failing.redriven.snapshot(now),
        requests: cx.shared.failing.doubtful_requests.queues.snapshot(),
    };
    losses.saved.clone()
}

/// Returns whether the store's record of recent data losses is out of date and must be saved now.
/// Otherwise, a crash could lose an alarm or clear it too early.
pub(super) fn has_unsaved(cx: &Context) -> bool {
    // The record is out of date if a loss is new, or has recurred more than `MAX_LAG` after its
    // saved time.
    let saved = &cx.losses.saved;
    let queues = cx.shared.declared.losses.snapshot();
    let exchanges = cx.shared.alternate_losses.snapshot();
    let expiries = expiries_with_alarm(cx);
    let requests = cx.shared.failing.doubtful_requests.queues.snapshot();
    is_ahead(&queues, &saved.queues, |it| it.2)
        || is_ahead(&requests, &saved.requests, |it| *it)
        || cx.shared.failing.redriven.snapshot(cx.shared.now()) != saved.redriven
        || is_ahead(&exchanges, &saved.exchanges, |it| *it)
        || is_ahead(&expiries, &cx.losses.saved_with_alarm, |it| *it)
        || is_ahead(&cx.losses.late_puts, &saved.late_puts, |it| *it)
        || is_ahead(&cx.losses.databases, &saved.databases, |it| it.reported)
        || cx.losses.missed != saved.missed
        || cx.losses.has_unsaved_text()
}

/// Returns the time of the latest expiry on each queue that has the alarm `queue-failing`. On a
/// queue where other messages succeed, an expiry raises no alarm and is soon forgotten.
fn expiries_with_alarm(cx: &Context) -> BTreeMap<QueueName, Timestamp> {
    let mut expiries = cx.losses.expiries.clone();
    expiries.retain(|queue, _| {
        let key = (Subject::Queue(queue.clone()), Alarm::QueueFailing);
        cx.alarms.is_listed(&key)
    });
    expiries
}

/// Returns whether any entry of `current` is missing from `saved`, or is more than [`MAX_LAG`]
/// newer than its saved copy.
fn is_ahead<K: Ord, V>(
    current: &BTreeMap<K, V>,
    saved: &BTreeMap<K, V>,
    time: impl Fn(&V) -> Timestamp,
) -> bool {
    current.iter().any(|(key, new)| {
        let old = saved.get(key);
        old.is_none_or(|old| time(new).since(time(old)) > MAX_LAG)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::checkpoint::Checkpoint;

    #[test]
    fn lost_commits_are_reported_after_a_restart_although_the_pool_has_forgotten_them() {
        let report = || vec![("bank".parse().expect("a name"), "lost".to_owned())];
        let mut before = RecentLosses::default();
        assert_eq!(before.update_lost_commits(report(), Timestamp(5)), ["lost"]);
        let stored = serde_json::to_vec(&before.databases).expect("plain data");
        assert!(before.update_lost_commits(vec![], Timestamp(6)).is_empty());

        let mut after = RecentLosses {
            databases: serde_json::from_slice(&stored).expect("stored losses"),
            ..RecentLosses::default()
        };
        let mut at = |time| after.update_lost_commits(vec![], Timestamp(time));
        assert_eq!(at(REMEMBERED), ["lost"]);
        assert!(at(REMEMBERED + 5).is_empty());
    }

    #[test]
    fn a_loss_after_a_restart_mentions_the_earlier_loss() {
        let report = |losses: &mut RecentLosses, text: &str, time| {
            let reports = vec![("bank".parse().expect("a name"), text.to_owned())];
            let texts = losses.update_lost_commits(reports, Timestamp(time));
            texts.concat()
        };
        let restart = |before: &RecentLosses| {
            let stored = serde_json::to_vec(&before.databases).expect("plain data");
            let mut after = RecentLosses {
                databases: serde_json::from_slice(&stored).expect("stored losses"),
                ..RecentLosses::default()
            };
            after.saved.databases.clone_from(&after.databases);
            after
        };
        let mut first = RecentLosses::default();
        assert_eq!(report(&mut first, "one", 5), "one");
        assert_eq!(report(&mut restart(&first), "one", 6), "one");
        assert_eq!(report(&mut restart(&first), "two", REMEMBERED + 5), "two");

        let mut second = restart(&first);
        assert!(!second.has_unsaved_text());
        let both = format!("two{EARLIER_LOSS}");
        for time in [6, 7] {
            assert_eq!(report(&mut second, "two", time), both);
        }
        assert!(second.has_unsaved_text());
        assert_eq!(report(&mut restart(&second), "two", 8), both);
        assert!(second.update_lost_commits(vec![], Timestamp(8)).is_empty());
    }

    #[test]
    fn an_unknown_cause_does_not_make_a_checkpoint_unreadable() {
        for (cause, kept) in [("no-exchange", 1), ("of-a-newer-version", 0)] {
            let json = format!(r#"{{"losses":{{"queues":{{"q":[1,"{cause}",5]}}}}}}"#);
            let checkpoint: Checkpoint = serde_json::from_str(&json).expect("a checkpoint");
            assert_eq!(checkpoint.losses.queues.len(), kept);
        }
    }
}
