//! Limits how often a caller can test a guess at a message's body by reusing its idempotency key.
//!
//! A retry must be recognized even if it comes with another token, so a put with the right body
//! cannot be told from a correct guess. A retry never has the wrong body, however. A caller that
//! may not read the queue therefore gets only a few mismatches per key. After that, the response no
//! longer depends on the body.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use oncue_access::identity::Right;
use oncue_access::throttle::Throttle;
use oncue_core::code::Code;
use oncue_core::definition::limits::MAX_WINDOW;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_manager::ApiError;
use oncue_manager::contract::port::PutRequest;
use parking_lot::Mutex;

use crate::error::Result;
use crate::session::Session;

/// The maximum number of times that the host reports a mismatch between a client's put and the
/// original put with the same idempotency key.
///
/// Without a limit, a client could guess the earlier message by trying bodies until one matched.
/// Once the limit is reached, puts that reuse the key fail with `not-permitted`, whether or not
/// they match.
const MAX_MISMATCHES: u8 = 3;

/// The maximum number of idempotency keys per client for which mismatches are counted. A mismatch
/// is a put that reuses a key with a different message.
const MAX_KEYS: usize = 10_000;

/// Counts how often each client has recently reused an idempotency key with a different message.
#[derive(Default)]
pub(crate) struct KeyReuse {
    local: Callers,
    /// The counts of forwarded puts last longer, so they fill a table sooner. They have their own,
    /// so that a full one does not refuse retries of local puts.
    forwarded: Callers,
    hasher: RandomState,
    /// Rate-limits the warning that a caller sends idempotency keys to a queue that ignores them.
    ignored_keys: Throttle,
}

/// The counts of each client, by the client's name.
type Callers = Mutex<HashMap<String, Mismatches>>;

#[derive(Default)]
struct Mismatches {
    /// Maps the hash of `(queue, idempotency key)` to `(count, expiry time)`. The count is the
    /// number of puts that reused the key with a different message.
    by_key: HashMap<u64, (u8, Timestamp)>,
    /// The time until which all of this client's puts with a duplicate idempotency key are
    /// rejected.
    ///
    /// This is set when `by_key` is full. Evicting entries instead would let the client reset its
    /// mismatch counts by flooding the map.
    overflow_until: Timestamp,
}

impl Mismatches {
    /// Records a put with a duplicate idempotency key. Returns `false` if the client has used up
    /// its allowance of mismatches.
    ///
    /// A put is a mismatch if its message differs from the original (`is_same` is false). The
    /// mismatch counts until the time `until`.
    fn admit(&mut self, key: u64, is_same: bool, now: Timestamp, until: Timestamp) -> bool {
        // The limit keeps the client from guessing the original message by trial and error.
        let known = self.by_key.get(&key).filter(|(_, until)| now < *until);
        let count = known.map_or(0, |(count, _)| *count);
        // `QUEUE` and `QUEUE@MANAGER` share an entry, although their windows may differ.
        let until = known.map_or(until, |(_, earlier)| until.max(*earlier));
        if count >= MAX_MISMATCHES || now < self.overflow_until {
            return false;
        }
        if is_same {
            return true;
        }
        if self.by_key.len() >= MAX_KEYS {
            self.by_key.retain(|_, (_, until)| now < *until);
        }
        if count == 0 && self.by_key.len() >= MAX_KEYS {
            self.overflow_until = until;
        } else {
            self.by_key.insert(key, (count + 1, until));
        }
        true
    }
}

impl Session {
    /// Returns whether the client may read the messages on `queue`, by getting or browsing them.
    pub(crate) fn may_read(&self, queue: &QueueName) -> bool {
        let identity = self.identity();
        // No message can be read through a name with `@MANAGER`, so a grant on such a name says
        // nothing about the local queue or transmission queue that holds the messages.
        let has = |right| match queue.is_remote() {
            true => identity.role.gives(right),
            false => identity.may_on(right, queue),
        };
        has(Right::Browse) || has(Right::Get)
    }

    /// Limits how often a client may reuse an idempotency key in a forwarded put to a queue that it
    /// cannot read. `is_same` says whether the new message equals the original.
    ///
    /// Call this before relaying the response.
    ///
    /// # Errors
    /// Returns `not-permitted` if the client has reused the key too often.
    pub fn check_key_reuse(&self, queue: &QueueName, key: &str, is_same: bool) -> Result<()> {
        if self.may_read(queue) {
            return Ok(());
        }
        // The count must last as long as the key, and only the queue's home knows its window.
        let callers = &self.service.0.key_reuse.forwarded;
        self.count_key_reuse(callers, queue, key, is_same, self.now().after(MAX_WINDOW))
    }

    /// Fails if the client has reused `key` too often. Otherwise a mismatch counts until `until`.
    fn count_key_reuse(
        &self,
        callers: &Callers,
        queue: &QueueName,
        key: &str,
        is_same: bool,
        until: Timestamp,
    ) -> Result<()> {
        let (table, now) = (&self.service.0.key_reuse, self.now());
        let hash = table.hasher.hash_one((queue.local().as_str(), key));
        let mut callers = callers.lock();
        let own = callers.entry(self.identity().name.clone()).or_default();
        if own.admit(hash, is_same, now, until) {
            return Ok(());
        }
        // A publisher names only an exchange, and must not learn which queues are bound to it.
        let place = match self.identity().sees(queue) {
            true => format!("queue \"{queue}\""),
            false => "one of the message's queues".to_owned(),
        };
        // A client that retries a refused put also gets here, so the text must not say that its
        // message is stored. The warning comes first, because AMQP cuts a reply text at 255 bytes.
        let text = format!(
            "this put stored nothing: an earlier put to {place} used the same idempotency key, and \
             may be a different message. The host no longer tells this token whether the two \
             match, because repeated tries could reveal a message that it may not browse. Check \
             whether your message was accepted earlier, and if not, send it with a new key"
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Applies the limit on idempotency key reuse ([`Self::check_key_reuse`]) to a put to a local
    /// queue.
    ///
    /// Call this before committing the put.
    pub(crate) fn check_key_reuse_here(&self, put: &PutRequest, key: &str) -> Result<()> {
        // The limit keeps a client from guessing a message that it may not read. Checking after the
        // commit would be too late: the client could add other puts to the same unit of work, and
        // learn whether its guess matched from whether they were stored.
        self.warn_if_keys_are_ignored(&put.queue);
        if self.may_read(&put.queue) {
            return Ok(());
        }
        let messages = self.handle().messages();
        let matches = messages.matches_earlier_put(put);
        let Some(is_same) = matches.map_err(|error| self.redact(error))? else {
            return Ok(());
        };
        // The count must last as long as the key, which may date from a longer window.
        let window = messages.idempotency_window(&put.queue).unwrap_or(0);
        let until = match messages.key_outlives(put, self.now().after(window)) {
            Ok(false) => self.now().after(window),
            Ok(true) | Err(_) => self.now().after(MAX_WINDOW),
        };
        let callers = &self.service.0.key_reuse.local;
        self.count_key_reuse(callers, &put.queue, key, is_same, until)
    }

    /// Logs a warning if `queue` ignores idempotency keys because its `idempotency-window` is zero.
    /// Call this for a put that has a key.
    fn warn_if_keys_are_ignored(&self, queue: &QueueName) {
        if !queue.is_remote()
            && self.handle().messages().idempotency_window(queue) == Some(0)
            && self.service.0.key_reuse.ignored_keys.is_due()
        {
            tracing::warn!(
                "retried puts to queue \"{queue}\" will store duplicates. The queue ignores \
                 idempotency keys, because its idempotency-window is 0s. Raise idempotency-window"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatch_with_a_shorter_window_does_not_end_the_count_early() {
        let mut own = Mismatches::default();
        for until in [100, 100, 2] {
            assert!(own.admit(7, false, Timestamp(1), Timestamp(until)));
        }
        assert!(!own.admit(7, true, Timestamp(99), Timestamp(200)));
        assert!(own.admit(7, true, Timestamp(100), Timestamp(200)));
    }

    #[test]
    fn a_caller_cannot_reset_a_count_by_filling_its_table() {
        let (mut own, now, until) = (Mismatches::default(), Timestamp(1), Timestamp(9));
        for key in 0..=MAX_KEYS as u64 {
            assert!(own.admit(key, false, now, until));
        }
        assert_eq!(own.by_key.len(), MAX_KEYS);
        assert!(!own.admit(u64::MAX, true, now, until));
        assert!(own.admit(u64::MAX, false, until, Timestamp(20)));
        assert_eq!(own.by_key.len(), 1);
    }
}
