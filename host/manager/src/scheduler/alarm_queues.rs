//! Alarms as messages, for the queues with `receives-alarms`.
//!
//! What such a message could itself cause is not sent: the alarms of a receiving queue, of its
//! backout queue and of its target. Longer ways round are damped by the [`Outbox`].

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use oncue_core::alarm::outbox::{Notice, Outbox};
use oncue_core::alarm::{Alarm, Change, coarse};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Put, Unit};
use oncue_store::Commit;
use serde::Serialize;

use super::main_loop::Manager;
use crate::contract::port::{PutOptions, PutRequest};
use crate::contract::put;
use crate::contract::status::AlarmView;
use crate::queues::event::LoopWaker;
use crate::queues::{ManagerState, QueueState};

/// The putter of these messages. No token can have this name.
const PUT_BY: &str = "oncue.alarm";

/// The property that says how many messages were left out before this one.
const OMITTED_PROPERTY: &str = "oncue-alarms-omitted";

/// Messages of one commit.
const MAX_PUTS: u64 = 100;

/// Time after a refused commit, milliseconds.
const AGAIN: Millis = 1_000;

/// How long notices may wait before `alarms-undelivered` is raised, milliseconds.
const DELIVERY_GRACE: Millis = 30_000;

/// The queues that receive alarms.
pub(crate) type AlarmQueues = BTreeMap<QueueName, Receiver>;

/// One of them.
pub(crate) struct Receiver {
    queue: Arc<QueueState>,
    outbox: Outbox,
    /// The commit that is not answered, its notices, and the omissions that it reports.
    under_way: Option<(Commit, Vec<Notice>, u64)>,
    not_before: Timestamp,
    /// Since when notices have waited or been dropped without a successful put.
    blocked_since: Option<Timestamp>,
    /// Whether `alarms-undelivered` is raised.
    is_reported: bool,
}

/// A message's body.
#[derive(Serialize)]
struct Body<'a> {
    /// `raised` or `cleared`.
    state: &'static str,
    #[serde(flatten)]
    alarm: &'a AlarmView,
    host: &'a str,
    time: Timestamp,
}

impl Manager {
    /// A queue was defined, altered or deleted. A new receiver is told of the alarms that stand.
    pub(crate) fn update_alarm_queue(&mut self, name: &QueueName, now: Timestamp) {
        if !self
            .queues
            .get(name)
            .is_some_and(|entry| entry.attributes.receives_alarms)
        {
            let was = self
                .alarm_queues
                .remove(name)
                .is_some_and(|it| it.is_reported);
            let change = Change::between(Alarm::AlarmsUndelivered, was, None);
            self.queue_alarms_changed(name, change, now);
        } else if !self.alarm_queues.contains_key(name)
            && let Some(queue) = self.shared.queue_state(name)
        {
            let mut outbox = Outbox::default();
            for alarm in self.alarms_view().alarms.iter().rev() {
                if !self.could_cause(name, alarm)
                    && let Some(notice) = self.notice(alarm, false, now)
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
                is_reported: false,
            };
            self.alarm_queues.insert(name.clone(), receiver);
        }
    }

    /// An alarm was raised or cleared.
    pub(crate) fn send_alarm(&mut self, alarm: &AlarmView, cleared: bool, now: Timestamp) {
        if !self.alarm_queues.is_empty()
            && let Some(notice) = self.notice(alarm, cleared, now)
        {
            for receiver in self.alarm_queues.values_mut() {
                receiver.outbox.push(notice.clone(), now);
            }
            // After a crash, the next run has to know which alarms are still to be cleared.
            self.next_checkpoint = now;
        }
    }

    /// Whether a message to `receiver` could raise or clear the alarm directly.
    fn could_cause(&self, receiver: &QueueName, alarm: &AlarmView) -> bool {
        let attributes = self.queues.get(receiver).map(|entry| &entry.attributes);
        if let Some(queue) = &alarm.queue {
            let backout = attributes.and_then(|it| it.backout_queue.as_ref());
            return queue == receiver || (backout == Some(queue) && !queue.is_dead_letter());
        }
        alarm.target.is_some()
            && alarm.target == attributes.and_then(|it| it.target.name_for(receiver))
    }

    /// `None` for an alarm that is not sent.
    fn notice(&self, alarm: &AlarmView, cleared: bool, now: Timestamp) -> Option<Notice> {
        if self
            .alarm_queues
            .keys()
            .any(|receiver| self.could_cause(receiver, alarm))
        {
            return None;
        }
        let body = Body {
            state: if cleared { "cleared" } else { "raised" },
            alarm,
            host: &self.shared.name,
            time: self.shared.to_wall(now),
        };
        let queue = alarm.queue.as_ref().map(AsRef::as_ref);
        let target = alarm.target.as_ref().map(AsRef::as_ref);
        let subject = alarm.plugin.as_deref().or(queue).or(target);
        Some(Notice {
            key: format!("{}/{}", alarm.alarm, subject.unwrap_or_default()),
            body: serde_json::to_vec(&body).ok()?.into(),
        })
    }

    /// Raises or clears `alarms-undelivered`, once in each sweep.
    pub(super) fn check_alarm_delivery(&mut self, now: Timestamp) {
        let receivers = self.alarm_queues.iter_mut();
        let changes = receivers.filter_map(|(name, it)| Some((name.clone(), it.check(now)?)));
        for (name, change) in changes.collect::<Vec<_>>() {
            self.queue_alarms_changed(&name, [change], now);
        }
    }

    /// Puts what waits, one commit at a time for each queue.
    pub(crate) fn put_alarms(&mut self, now: Timestamp) {
        for (name, receiver) in &mut self.alarm_queues {
            receiver.poll(&self.shared, now);
            if !self.host.store_stopped && !self.orders.is_frozen(name) {
                receiver.submit(&self.shared, now);
            }
        }
    }
}

impl Receiver {
    fn check(&mut self, now: Timestamp) -> Option<Change> {
        if self.outbox.waiting() > 0 || self.under_way.is_some() {
            self.blocked_since.get_or_insert(now);
        }
        let lasted = self.blocked_since.map(|since| now.since(since));
        let text = lasted.filter(|it| *it >= DELIVERY_GRACE).map(|lasted| {
            let (queue, lasted) = (&self.queue.name, coarse(lasted));
            format!("queue \"{queue}\" receives alarms, and none could be put to it for {lasted}")
        });
        let was = std::mem::replace(&mut self.is_reported, text.is_some());
        Change::between(Alarm::AlarmsUndelivered, was, text)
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
                tracing::warn!(%queue, "an alarm is too long to be put; raise max-message-length");
                self.outbox.omitted += 1;
                self.blocked_since.get_or_insert(now);
            }
            fits
        });
        let mut puts: Vec<_> = notices
            .iter()
            .filter_map(|it| self.message(shared, it, now))
            .collect();
        let Some(first) = puts.first_mut() else {
            return;
        };
        let omitted = self.outbox.omitted;
        if omitted > 0 {
            first
                .header
                .properties
                .push((OMITTED_PROPERTY.to_owned(), omitted.to_string()));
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
                // "Cleared" must not pass a "raised" that waits for a retry.
                group: Some(notice.key.clone()),
                ..PutOptions::default()
            },
        };
        let (attributes, id) = (self.queue.attributes.load(), shared.store.next_id());
        let mut put = put::build(request, &attributes, now, id, Some(PUT_BY.to_owned())).ok()?;
        put.max_depth = Some(attributes.max_depth);
        Some(put)
    }

    fn poll(&mut self, shared: &ManagerState, now: Timestamp) {
        let Some((mut commit, notices, omitted)) = self.under_way.take() else {
            return;
        };
        let waker = Waker::from(Arc::new(LoopWaker(Arc::clone(&shared.inbox))));
        match Pin::new(&mut commit).poll(&mut Context::from_waker(&waker)) {
            Poll::Pending => self.under_way = Some((commit, notices, omitted)),
            Poll::Ready(Ok(_)) => {
                self.outbox.omitted -= omitted;
                self.blocked_since = None;
            }
            Poll::Ready(Err(error)) => {
                tracing::warn!(queue = %self.queue.name, %error, "alarms could not be put");
                self.outbox.put_back(notices);
                self.not_before = now.after(AGAIN);
            }
        }
    }
}
