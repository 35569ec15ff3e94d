//! Records the forwarded requests that a queue's home does not carry out, and the local messages
//! that have no channel to it, for the alarm `forwarding-failing`.
//!
//! The record is based on the requests' own results. A channel can be healthy while the home
//! refuses them, because they need other rights than its batches do.

use std::collections::BTreeMap;

use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

/// How long requests must keep failing before the alarm is raised, in milliseconds. This allows for
/// a restart of the home.
const GRACE: Millis = 60_000;

/// How long the alarm stays raised after the last failure if no request succeeds, in milliseconds.
const REPORTED_FOR: Millis = 3_600_000;

/// The maximum length of a cause, in characters. The cause may come from another machine.
const MAX_CAUSE: usize = 500;

/// A kind of request that is tracked by itself, so that other kinds do not hide its failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForwardKind {
    /// A put of one message.
    Put,
    /// A get, whether or not it returns a message.
    Get,
    /// An ack.
    Ack,
    /// Any other request on a lease, such as an extend.
    Lease,
    /// Local messages that cannot be sent, because there is no channel to the home.
    Strays,
}

/// Consecutive failures of one kind of request for one queue.
struct Failures {
    home: ManagerName,
    first: Timestamp,
    latest: Timestamp,
    cause: String,
    /// Whether the failures have lasted long enough for the alarm.
    is_lasting: bool,
}

/// The failures since the last success, for each kind of request and each remote queue.
#[derive(Default)]
pub(crate) struct ForwardFailures(Mutex<BTreeMap<(QueueName, ForwardKind), Failures>>);

impl ForwardFailures {
    pub(crate) fn record(
        &self,
        request: &(QueueName, ForwardKind),
        home: &ManagerName,
        cause: &str,
        now: Timestamp,
    ) {
        let mut all = self.0.lock();
        let earlier = all.get(request).filter(|it| it.home == *home);
        let failures = Failures {
            home: home.clone(),
            first: earlier.map_or(now, |it| it.first),
            latest: now,
            cause: format!("{cause:.MAX_CAUSE$}"),
            // A missing channel does not return by itself, and the messages may soon expire.
            is_lasting: request.1 == ForwardKind::Strays || earlier.is_some_and(|it| it.is_lasting),
        };
        all.insert(request.clone(), failures);
    }

    pub(crate) fn clear(&self, request: &(QueueName, ForwardKind)) {
        self.0.lock().remove(request);
    }

    /// Forgets each failure that a missing channel caused, if that channel now exists.
    pub(crate) fn clear_connected(&self, has_channel: impl Fn(&ManagerName) -> bool) {
        let mut all = self.0.lock();
        all.retain(|(_, kind), it| *kind != ForwardKind::Strays || !has_channel(&it.home));
    }

    /// Returns the alarm's description for each queue whose requests keep failing, and forgets the
    /// queues that now have another home.
    ///
    /// `was_raised` says whether a queue had the alarm before a restart, which one failure renews.
    pub(crate) fn describe(
        &self,
        home_of: impl Fn(&QueueName) -> Option<ManagerName>,
        was_raised: impl Fn(&QueueName) -> bool,
        now: Timestamp,
    ) -> BTreeMap<QueueName, String> {
        let (mut all, mut texts) = (self.0.lock(), BTreeMap::<_, String>::new());
        all.retain(|(queue, _), it| home_of(queue).is_some_and(|home| home == it.home));
        for ((queue, kind), it) in all.iter_mut() {
            it.is_lasting |= it.latest.since(it.first) >= GRACE || was_raised(queue);
            if !it.is_lasting || now.since(it.latest) >= REPORTED_FOR {
                continue;
            }
            let requests = match kind {
                ForwardKind::Put => "puts to",
                ForwardKind::Get => "gets from",
                ForwardKind::Ack => "acks on",
                ForwardKind::Lease => "requests for leases on",
                ForwardKind::Strays => "messages that were left here on",
            };
            let text = texts.entry(queue.clone()).or_default();
            let separator = if text.is_empty() { "" } else { "; also, " };
            *text += &format!(
                "{separator}{requests} queue \"{queue}\" keep failing when they are forwarded to \
                 its home \"{home}\". Cause: {cause}",
                home = it.home,
                cause = it.cause
            );
        }
        texts
    }
}
