//! The queues that have recently dropped a message although no client asked for that.
//!
//! An entry outlives its queue, because deleting the queue does not bring the messages back.

use std::collections::BTreeMap;

use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

pub(crate) use crate::contract::declared::Loss;

/// How long the `messages-dropped` alarm stays raised after a queue last dropped a message, in
/// milliseconds.
const ALARM_TIME: Millis = 3_600_000;

/// The maximum number of queues that can have a `messages-dropped` alarm at the same time. Beyond
/// this limit, drops are still counted but raise no alarm.
const MAX_QUEUES: usize = 1_000;

impl Loss {
    fn cause(self) -> &'static str {
        match self {
            Self::OverShare => {
                "the private queues (exclusive and server-named) that were declared with the same \
                 access token have reached their combined size limit"
            }
            Self::StoreShare => "the queue has used up its storage quota",
            Self::FanOut => {
                "copying the message to all matching private queues (exclusive and server-named) \
                 would have exceeded the size limit for one access token"
            }
            Self::NoExchange => "its dead-letter exchange does not exist",
            Self::NoQueue => "its dead-letter exchange leads to no queue that accepts the message",
            Self::Cycle => {
                "its dead-letter exchange forms a loop. Only the copy for a queue that the message \
                 had already been on was dropped. The other destinations got their copies"
            }
            Self::OnlyCycle => {
                "its dead-letter exchange forms a cycle. Every route leads back to a queue that \
                 the message has already been on"
            }
            Self::TooManyCopies => "dead-lettering would have made too many copies",
            Self::Full => {
                "the queue was at its length limit when a dead-letter exchange routed \
                the message to it"
            }
            Self::Unsent => {
                "the message expired, or was pushed out by the length limit, before the host could \
                 send it to a waiting consumer"
            }
            Self::Unhandled => {
                "the message expired, or was pushed out by the length limit, before the queue's \
                 handler processed it"
            }
            Self::Reordered => {
                "the message expired or the queue exceeded its length limit. The message may have \
                 waited behind a burst of messages with a higher priority"
            }
            Self::AutoDeleted => {
                "the queue was auto-deleted when its last consumer lost its connection"
            }
            Self::QueueExpired => {
                "the queue was deleted after being unused for longer than its x-expires"
            }
            Self::DeliveryLimit => {
                "the message exceeded x-delivery-limit, and the queue has no dead-letter exchange"
            }
            Self::DeadLetterExpired => {
                "the message expired soon after it failed, and the host deletes expired dead \
                 letters"
            }
            Self::Unsaved => {
                "the message exceeded the length limit while the queue was being deleted or \
                 purged, and the store could not save it as a dead letter"
            }
            Self::Redriven => {
                "the message was redriven to the queue, and newer messages then pushed it out at \
                 the queue's length limit"
            }
            Self::RedrivenExpired => {
                "the message expired, probably after a redrive or a resend, or after a handler \
                 forwarded it as a dead letter, or because its expiry time came from an outdated \
                 definition"
            }
            Self::ExpiredInTransit => "the message expired before a channel could deliver it",
        }
    }

    fn fix(self) -> &'static str {
        match self {
            Self::OverShare => {
                "drain or unbind the private queues that were declared with the same access token"
            }
            Self::StoreShare => "drain the queue",
            Self::FanOut => "publish smaller messages, or bind fewer private queues",
            Self::NoExchange => {
                "declare the queue's dead-letter exchange, and bind a queue to it. The binding \
                 must match the dead letters' routing key"
            }
            Self::NoQueue => {
                "bind a queue to the dead-letter exchange, and make sure that the queue accepts \
                 the messages. The binding must match the dead letters' routing key"
            }
            Self::Cycle | Self::OnlyCycle => {
                "change the dead-letter routing key or the exchange's bindings to remove the loop"
            }
            Self::TooManyCopies => "bind fewer queues to the dead-letter exchanges",
            Self::Full => "drain the queue, or declare it with a higher limit",
            Self::Unsent => {
                "check whether the store or the host stalled, and look for slow consumers (oncue \
                 consumer list). Alternatively, declare the queue with higher limits or a \
                 dead-letter exchange"
            }
            Self::Unhandled => {
                "check whether the handler is paused, slow or failing, or declare the queue with \
                 higher limits or a dead-letter exchange"
            }
            Self::Reordered => "declare the queue with higher limits or a dead-letter exchange",
            Self::AutoDeleted => "declare the queue without auto-delete",
            Self::QueueExpired => "declare the queue without x-expires, or with a longer one",
            Self::DeliveryLimit => {
                "check why consumers return messages. To keep such messages, switch to a new queue \
                 that has a dead-letter exchange"
            }
            Self::DeadLetterExpired => {
                "find out why messages fail (oncue queue list). To keep failed messages, give them \
                 a longer expiry, or set expired-dead-letters to \"keep\""
            }
            Self::Unsaved => "check the store and its free space",
            Self::Redriven => "stop the publishers before a redrive",
            Self::RedrivenExpired => {
                "find the ids in the host's log, which lists only the first 20 per queue and \
                 minute. Put the messages again if they are still needed. A redrive keeps a dead \
                 letter's expiry time. To give a dead letter a new one, use \
                 \"oncue message resend\" with --expiry"
            }
            Self::ExpiredInTransit => {
                "check the channel (oncue channel list). Find the ids in the host's log, which \
                 lists only the first 20 per queue and minute, and put the messages again if they \
                 are still needed. A longer expiry lets messages survive an outage"
            }
        }
    }
}

/// Tracks the queues that have recently dropped messages unexpectedly. Each entry holds the number
/// of dropped messages, and the cause and time of the latest drop.
#[derive(Debug, Default)]
pub(crate) struct Losses(Mutex<BTreeMap<QueueName, (u64, Loss, Timestamp)>>);

impl Losses {
    #[cold]
    pub(crate) fn note(&self, queue: &QueueName, loss: Loss, now: Timestamp) {
        self.note_many(queue, 1, loss, now);
    }

    pub(crate) fn note_many(&self, queue: &QueueName, count: u64, loss: Loss, now: Timestamp) {
        let mut queues = self.0.lock();
        if let Some(entry) = queues.get_mut(queue) {
            *entry = (entry.0 + count, loss, now);
        } else if queues.len() < MAX_QUEUES {
            queues.insert(queue.clone(), (count, loss, now));
        }
    }

    /// Returns advice for the operator on how to stop `queue` from dropping messages, based on the
    /// cause of the latest drop.
    pub(crate) fn fix(&self, queue: &QueueName) -> Option<&'static str> {
        self.0.lock().get(queue).map(|(_, loss, _)| loss.fix())
    }

    /// Returns each queue's number of dropped messages, with the cause and time of the latest drop.
    /// The result is saved so that `messages-dropped` alarms survive a restart.
    pub(crate) fn snapshot(&self) -> BTreeMap<QueueName, (u64, Loss, Timestamp)> {
        self.0.lock().clone()
    }

    /// Replaces the per-queue counts of dropped messages with a saved [`Self::snapshot`].
    pub(crate) fn restore(&self, saved: BTreeMap<QueueName, (u64, Loss, Timestamp)>) {
        *self.0.lock() = saved;
    }

    /// Returns the state of the `messages-dropped` alarm for each tracked queue.
    ///
    /// `Some` holds the text of an active alarm. `None` means that the alarm has timed out and the
    /// caller must clear it. The queue is then no longer tracked.
    pub(crate) fn alarms(&self, now: Timestamp) -> Vec<(QueueName, Option<String>)> {
        let mut alarms = Vec::new();
        self.0.lock().retain(|queue, (count, loss, time)| {
            let (is_recent, cause) = (now.since(*time) < ALARM_TIME, loss.cause());
            let detail = is_recent.then(|| {
                format!(
                    "queue \"{queue}\" dropped a message because {cause}. Total messages \
                    dropped: {count}"
                )
            });
            alarms.push((queue.clone(), detail));
            is_recent
        });
        alarms
    }
}
