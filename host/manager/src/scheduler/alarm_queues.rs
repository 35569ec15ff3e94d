//! Delivers alarm notifications as messages to the queues that set `receives-alarms`.
//!
//! A queue is not notified if the put could itself cause the alarm. This applies to the alarms of
//! that queue, of its backout queue, and of the external service that its handler calls. The rate
//! limit of the [`Outbox`] damps longer feedback loops, such as one between two receiving queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use oncue_core::alarm::outbox::{Notice, Outbox};
use oncue_core::alarm::progress::triggers_process;
use oncue_core::alarm::{Alarm, Change};
use oncue_core::definition::{QueueAttributes, TriggerType};
use oncue_core::names::QueueName;
use oncue_core::quantity::format_duration;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Put, Unit};
use oncue_store::Commit;
use serde::Serialize;

use super::catalog::Catalog;
use crate::contract::port::{PutOptions, PutRequest};
use crate::contract::put;
use crate::contract::status::AlarmView;
use crate::queues::{ManagerState, QueueState};

/// The producer name in the `put-by` header of alarm messages. No access token can have this name,
/// so clients cannot forge it.
const PUT_BY: &str = "oncue.alarm";

/// The message property that holds the number of alarm messages that were dropped before this
/// message.
const OMITTED_PROPERTY: &str = "oncue-alarms-omitted";

/// The maximum number of alarm messages in one commit.
const MAX_PUTS: u64 = 100;

/// The delay before a failed commit is retried, in milliseconds.
const AGAIN: Millis = 1_000;

/// How long alarm messages may stay undelivered before `alarms-undelivered` is raised, in
/// milliseconds.
const DELIVERY_GRACE: Millis = 30_000;

/// The queues that receive a notification message whenever an alarm is raised or cleared.
#[derive(Default)]
pub(crate) struct AlarmQueues {
    pub(super) by_name: BTreeMap<QueueName, Receiver>,
    /// When the latest alarm notification was sent, or `None` if none has been sent since the
    /// alarms were last saved. Any value makes the scheduler save the alarms early.
    pub(super) last_sent: Option<Timestamp>,
}

/// A queue that receives alarms.
pub(crate) struct Receiver {
    queue: Arc<QueueState>,
    outbox: Outbox,
    /// The pending commit that puts alarm notifications on the queue, with the notifications it
    /// contains.
    ///
    /// The `u64` counts earlier notifications that were dropped. The commit also tells the queue's
    /// consumer about that loss.
    under_way: Option<(Commit, Vec<Notice>, u64)>,
    not_before: Timestamp,
    /// The time at which delivery of alarm notifications to this queue stalled. A successful put
    /// resets it.
    blocked_since: Option<Timestamp>,
    /// The time since which no channel has led to the queue's home on another queue manager.
    unroutable_since: Option<Timestamp>,
    /// The time since which the queue's messages have been unable to fire its trigger.
    untriggered_since: Option<Timestamp>,
    /// Whether an alarm (`alarms-undelivered`) is reporting that notifications cannot be put on
    /// this queue.
    pub(super) is_reported: bool,
}

/// The JSON body of an alarm message.
#[derive(Serialize)]
struct Body<'a> {
    /// The alarm's new state, either `raised` or `cleared`.
    state: &'static str,
    #[serde(flatten)]
    alarm: &'a AlarmView,
    host: &'a str,
    time: Timestamp,
}

impl AlarmQueues {
    /// Registers `queue` to receive alarm notifications as messages. The queue first gets a
    /// notification for each alarm in `raised`, the alarms that are already active.
    pub(super) fn add(
        &mut self,
        catalog: &Catalog,
        queue: Arc<QueueState>,
        raised: &[AlarmView],
        now: Timestamp,
    ) {
        let (name, mut outbox) = (queue.name.clone(), Outbox::default());
        for alarm in raised.iter().rev() {
            if !could_cause(catalog, &name, alarm)
                && let Some(notice) = Self::notice(catalog, alarm, false, now)
            {
                outbox.push(notice, now);
            }
        }
        let receiver = Receiver {
            queue,
            outbox,
            under_way: None,
            not_before: now,
            blocked_since: None,
            unroutable_since: None,
            untriggered_since: None,
            is_reported: false,
        };
        self.by_name.insert(name, receiver);
    }

    /// Announces that `alarm` was raised or cleared, by buffering a notification for each
    /// subscribed queue.
    ///
    /// To avoid feedback loops, a queue is skipped if the notification itself could raise or clear
    /// the alarm.
    pub(super) fn send(
        &mut self,
        catalog: &Catalog,
        alarm: &AlarmView,
        cleared: bool,
        now: Timestamp,
    ) {
        if !self.by_name.is_empty()
            && let Some(notice) = Self::notice(catalog, alarm, cleared, now)
        {
            for (name, receiver) in &mut self.by_name {
                if !could_cause(catalog, name, alarm) {
                    receiver.outbox.push(notice.clone(), now);
                    self.last_sent = Some(now);
                }
            }
        }
    }

    /// Builds the notification message for an alarm.
    fn notice(
        catalog: &Catalog,
        alarm: &AlarmView,
        cleared: bool,
        now: Timestamp,
    ) -> Option<Notice> {
        let body = Body {
            state: if cleared { "cleared" } else { "raised" },
            alarm,
            host: &catalog.shared.name,
            time: catalog.shared.to_wall(now),
        };
        let queue = alarm.queue.as_ref().map(AsRef::as_ref);
        let target = alarm.target.as_ref().map(AsRef::as_ref);
        let subject = alarm.plugin.as_deref().or(queue).or(target);
        Some(Notice {
            key: format!("{}/{}", alarm.alarm, subject.unwrap_or_default()),
            is_cleared: cleared,
            body: serde_json::to_vec(&body).ok()?.into(),
        })
    }

    /// Puts the pending alarm notices on their queues. Each queue has at most one commit in
    /// progress.
    pub(super) fn flush(&mut self, catalog: &Catalog, now: Timestamp) {
        for (name, receiver) in &mut self.by_name {
            receiver.poll(&catalog.shared, now);
            if !catalog.host.store_stopped && !catalog.frozen.contains(name) {
                receiver.submit(&catalog.shared, now);
            }
        }
    }

    /// Logs a warning for each queue that loses buffered notifications when the scheduler stops.
    pub(super) fn warn_of_undelivered(&self) {
        for (queue, receiver) in &self.by_name {
            let count = receiver.outbox.undelivered();
            if count > 0 {
                tracing::warn!(
                    %queue,
                    count,
                    "undelivered alarm messages are dropped because the queue manager is stopping; \
                     after the restart, compare the receiver's open alarms with oncue alarms"
                );
            }
        }
    }
}

/// Returns whether putting a notification about `alarm` on the queue `receiver` could trigger that
/// same alarm, creating a feedback loop.
fn could_cause(catalog: &Catalog, receiver: &QueueName, alarm: &AlarmView) -> bool {
    // A loop is possible if the alarm concerns the receiver, its backout queue or the external
    // service that its handler calls. The manager's dead-letter queue does not count as a backout
    // queue here.
    let attributes = catalog.queues.get(receiver).map(|entry| &entry.attributes);
    if let Some(queue) = &alarm.queue {
        let backout = attributes.and_then(|it| it.backout_queue.as_ref());
        return queue == receiver || (backout == Some(queue) && !queue.is_dead_letter());
    }
    alarm.target.is_some() && alarm.target == attributes.and_then(|it| it.target.name_for(receiver))
}

/// Returns whether a single alarm message can never fire the trigger of a queue with `attributes`.
fn never_fires_alone(attributes: &QueueAttributes) -> bool {
    let outwaits = |wait| {
        attributes
            .default_expiry
            .is_some_and(|expiry| wait >= expiry)
    };
    attributes.default_priority < attributes.trigger_priority
        || (attributes.trigger == TriggerType::Depth
            && attributes.trigger_depth > 1
            && attributes.trigger_max_wait.is_none_or(outwaits))
}

impl Receiver {
    pub(super) fn check(&mut self, catalog: &Catalog, now: Timestamp) -> Option<Change> {
        if self.outbox.waiting() > 0 || self.under_way.is_some() {
            self.blocked_since.get_or_insert(now);
        }
        let lasted = self.blocked_since.map(|since| now.since(since));
        let text = lasted.filter(|it| *it >= DELIVERY_GRACE).map(|lasted| {
            let (queue, lasted) = (&self.queue.name, format_duration(lasted));
            format!(
                "queue \"{queue}\" is an alarm queue, but puts of alarm messages to it have been \
                 failing for {lasted}"
            )
        });
        let text = text.or(self.check_trigger(catalog, now));
        let text = self.check_route(&catalog.shared, now).or(text);
        let was = std::mem::replace(&mut self.is_reported, text.is_some());
        Change::between(Alarm::AlarmsUndelivered, was, text)
    }

    /// Returns the alarm text if the queue's messages have not been able to start its handler for
    /// [`DELIVERY_GRACE`].
    fn check_trigger(&mut self, catalog: &Catalog, now: Timestamp) -> Option<String> {
        let queue = &self.queue.name;
        // The definition decides, because the waiting messages may expire.
        let is_blocked = catalog.queues.get(queue).is_some_and(|entry| {
            let facts = catalog.facts(entry);
            triggers_process(&facts) && never_fires_alone(facts.attributes)
        });
        if !is_blocked {
            self.untriggered_since = None;
            return None;
        }
        let since = *self.untriggered_since.get_or_insert(now);
        (now.since(since) >= DELIVERY_GRACE).then(|| {
            format!(
                "queue \"{queue}\" is an alarm queue, but an alarm message cannot start its \
                 handler, because it is below trigger-priority or trigger-depth"
            )
        })
    }

    /// Returns the alarm text if no channel has led to the queue's home for [`DELIVERY_GRACE`].
    fn check_route(&mut self, shared: &ManagerState, now: Timestamp) -> Option<String> {
        // The local puts succeed in this case, but the messages are never forwarded.
        let queue = &self.queue.name;
        let home = shared.home_elsewhere(queue);
        if home.is_none_or(|home| shared.route(&queue.at(&home)).is_ok()) {
            self.unroutable_since = None;
            return None;
        }
        let since = *self.unroutable_since.get_or_insert(now);
        (now.since(since) >= DELIVERY_GRACE).then(|| {
            format!(
                "queue \"{queue}\" is an alarm queue, but no channel leads to the queue manager \
                 that stores it, so alarm messages cannot be delivered"
            )
        })
    }

    fn submit(&mut self, shared: &ManagerState, now: Timestamp) {
        let attributes = self.queue.attributes.load_full();
        if self.under_way.is_some() || now < self.not_before || !attributes.put {
            return;
        }
        let room = attributes.max_depth.saturating_sub(self.queue.depth());
        let mut notices = self.outbox.take(room.min(MAX_PUTS) as usize, now);
        notices.retain(|notice| {
            let fits = notice.body.len() as u64 <= attributes.max_message_length;
            if !fits {
                let queue = &self.queue.name;
                tracing::warn!(
                    %queue,
                    "an alarm message is too large for the alarm queue; raise max-message-length"
                );
                self.outbox.omitted += 1;
                self.blocked_since.get_or_insert(now);
            }
            fits
        });
        let to_put = |notice| self.message(shared, notice, now);
        let mut puts: Vec<_> = notices.iter().filter_map(to_put).collect();
        let Some(first) = puts.first_mut() else {
            return;
        };
        let omitted = self.outbox.omitted;
        if omitted > 0 {
            let property = (OMITTED_PROPERTY.to_owned(), omitted.to_string());
            first.header.properties.push(property);
        }
        let commit = shared.store.commit(Unit {
            puts,
            ..Unit::default()
        });
        self.under_way = Some((commit, notices, omitted));
        shared.inbox.wake_loop();
    }

    fn message(&self, shared: &ManagerState, notice: &Notice, now: Timestamp) -> Option<Put> {
        let request = PutRequest {
            queue: self.queue.name.clone(),
            body: notice.body.clone(),
            options: PutOptions {
                content_type: Some("application/json".to_owned()),
                // The message group keeps "cleared" from overtaking a "raised" that is waiting for
                // a retry.
                group: Some(notice.key.clone()),
                ..PutOptions::default()
            },
        };
        let (attributes, id) = (self.queue.attributes.load(), shared.store.next_id());
        let mut put = put::build(request, &attributes, now, id, Some(PUT_BY.to_owned())).ok()?;
        put.max_depth = Some(attributes.max_depth);
        shared.apply_lifetime(&self.queue, now, &mut put);
        Some(put)
    }

    fn poll(&mut self, shared: &ManagerState, now: Timestamp) {
        let Some((mut commit, notices, omitted)) = self.under_way.take() else {
            return;
        };
        match shared.inbox.poll(&mut commit) {
            Poll::Pending => self.under_way = Some((commit, notices, omitted)),
            Poll::Ready(Ok(_)) => {
                self.outbox.omitted -= omitted;
                self.blocked_since = None;
            }
            Poll::Ready(Err(error)) => {
                tracing::warn!(queue = %self.queue.name, %error, "cannot put alarm messages");
                self.outbox.put_back(notices);
                self.not_before = now.after(AGAIN);
            }
        }
    }
}
