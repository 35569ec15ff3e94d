//! Limits the total size of the messages on one token's private queues, which need no grant.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use oncue_core::message::Header;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use parking_lot::Mutex;

use super::unlogged::{INTERVAL, Source};
use crate::queues::{ManagerState, QueueState};

/// The maximum combined size of one access token's private queues, in bytes. At this size, they
/// accept no more messages.
///
/// A private queue is one that is both exclusive and server-named.
pub(super) const SHARE_BYTES: i64 = 64 << 20;

/// The approximate size of a message without its body and properties, in bytes.
const MESSAGE_BYTES: i64 = 256;

/// For each access token, the total size of the messages on its exclusive, server-named queues, in
/// bytes.
#[derive(Debug, Default)]
pub(crate) struct Shares(Mutex<BTreeMap<String, Weak<AtomicI64>>>);

impl Shares {
    /// Creates an [`Account`] that counts a new queue's messages against the size quota of `token`.
    ///
    /// Use this for exclusive, server-named queues.
    pub(crate) fn open(&self, token: &str) -> Account {
        let mut tokens = self.0.lock();
        let used = tokens.get(token).and_then(Weak::upgrade);
        let used = used.unwrap_or_else(|| {
            let used = Arc::new(AtomicI64::new(0));
            tokens.retain(|_, it| it.strong_count() > 0);
            tokens.insert(token.to_owned(), Arc::downgrade(&used));
            used
        });
        Account {
            used,
            contents: Mutex::default(),
            has_warned: AtomicBool::new(false),
        }
    }
}

/// Tracks one queue's contribution to its owner's size quota.
///
/// The owner is the access token that declared the queue. Only exclusive, server-named queues are
/// tracked.
#[derive(Debug)]
pub(crate) struct Account {
    /// The combined size in bytes of all queues that share this quota.
    used: Arc<AtomicI64>,
    contents: Mutex<Contents>,
    has_warned: AtomicBool,
}

#[derive(Debug, Default)]
struct Contents {
    depth: i64,
    bodies: i64,
    /// The estimated size of each message's properties, in bytes.
    ///
    /// The store reports only body sizes, so this is the maximum property size seen since the queue
    /// was last empty.
    properties: i64,
    charged: i64,
}

impl Account {
    /// Updates the number of bytes charged to the queue's owner after messages were added or
    /// removed.
    pub(super) fn changed(&self, delta: &Counts) {
        let mut contents = self.contents.lock();
        contents.depth += delta.depth();
        contents.bodies += delta.bytes;
        if contents.depth <= 0 {
            contents.properties = 0;
        }
        let charged = contents.bodies + contents.depth * (MESSAGE_BYTES + contents.properties);
        let before = std::mem::replace(&mut contents.charged, charged);
        self.used.fetch_add(charged - before, Ordering::Relaxed);
    }

    fn is_full(&self) -> bool {
        self.used.load(Ordering::Relaxed) >= SHARE_BYTES
    }

    /// Returns whether the size quota has room for another message. If so, records the size of the
    /// message's properties so that they count towards the quota.
    pub(super) fn admit(&self, header: &Header) -> bool {
        if self.is_full() {
            return false;
        }
        let properties = i64::try_from(header.property_bytes()).unwrap_or(SHARE_BYTES);
        let mut contents = self.contents.lock();
        contents.properties = contents.properties.max(properties);
        true
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let charged = self.contents.get_mut().charged;
        self.used.fetch_sub(charged, Ordering::Relaxed);
    }
}

impl QueueState {
    /// Returns whether the access token that declared this queue has used up its size quota.
    ///
    /// Only exclusive, server-named queues have such a quota, so other queues always return false.
    pub(crate) fn is_over_share(&self) -> bool {
        let account = self.declared.as_ref().and_then(|it| it.account.as_ref());
        account.is_some_and(Account::is_full)
    }
}

impl ManagerState {
    /// Logs a warning that `queue` is dropping messages because its owner's size quota is used up.
    /// The warning is logged once per queue. Further drops are counted, and logged later.
    #[cold]
    pub(super) fn warn_of_full_share(&self, queue: &QueueName) {
        // The messages are dropped rather than rejected, so that one subscriber cannot block the
        // exchange for all clients.
        let state = self.queue_state(queue);
        let Some(declared) = state.as_ref().and_then(|it| it.declared.as_deref()) else {
            return;
        };
        let account = declared.account.as_ref();
        if account.is_some_and(|it| !it.has_warned.swap(true, Ordering::Relaxed)) {
            let token = &declared.token;
            tracing::warn!(%queue, %token,
                "messages are being dropped, because the private queues (exclusive and \
                 server-named) of one access token have reached their combined size limit; drain \
                 or unbind those queues");
        } else if account.is_some() {
            let (source, due) = (Source::Queue(queue.clone()), self.now().after(INTERVAL));
            self.declared.unlogged.add(source, "size_limit", due);
        }
    }
}
