//! Chooses the idempotency key of a handler's request.
//!
//! The usual key is `request/ID/N`, which older releases use too. It can be taken by a producer,
//! because it is predictable, or by another handler, because a message keeps its id when it moves
//! to a backout queue. The key's digest therefore identifies the handler instead of the body. If
//! the usual key is taken, the request uses a reserved key that contains the process name.

use oncue_store::{KnownKey, StoreError};
use sha2::{Digest as _, Sha256};

use crate::contract::put::REQUEST_KEY_PREFIX;

/// The handler that makes a request.
pub(super) struct Requester<'a> {
    pub(super) process: &'a str,
    pub(super) queue: &'a str,
}

impl Requester<'_> {
    /// Returns the digest to store with a new key. One half identifies the process, and the other
    /// half identifies its queue.
    pub(super) fn digest(&self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest[..16].copy_from_slice(&Sha256::digest(self.process.as_bytes())[..16]);
        digest[16..].copy_from_slice(&Sha256::digest(self.queue.as_bytes())[..16]);
        digest
    }

    /// Returns whether an earlier attempt of this handler stored the key. One matching half is
    /// enough, so that neither renaming the process nor redriving the message to another of its
    /// queues repeats a request. Only the requests of older releases have no digest.
    fn owns(&self, known: &KnownKey) -> bool {
        let own = self.digest();
        known
            .body_digest
            .is_none_or(|stored| stored[..16] == own[..16] || stored[16..] == own[16..])
    }

    /// Returns the key for the request that `name` identifies, and the stored key if an earlier
    /// attempt has put the request.
    pub(super) fn key(
        &self,
        name: &str,
        look_up: impl Fn(&str) -> Result<Option<KnownKey>, StoreError>,
    ) -> Result<(String, Option<KnownKey>), StoreError> {
        // The reserved key comes first, because the usual key may have expired since it was taken.
        let reserved = format!("{REQUEST_KEY_PREFIX}{name}/{}", self.process);
        if let Some(known) = look_up(&reserved)? {
            return Ok((reserved, Some(known)));
        }
        let usual = format!("request/{name}");
        Ok(match look_up(&usual)? {
            Some(known) if !self.owns(&known) => (reserved, None),
            known => (usual, known),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: &str = "request/7/1";
    const RESERVED: &str = "oncue.request/7/1/charge";

    fn digest(process: &str, queue: &str) -> [u8; 32] {
        Requester { process, queue }.digest()
    }

    #[test]
    fn a_request_is_a_duplicate_only_of_the_same_handlers_request() {
        let requester = Requester {
            process: "charge",
            queue: "orders",
        };
        for (stored, body_digest, expected) in [
            ("unrelated", None, (USUAL, false)),
            (USUAL, None, (USUAL, true)),
            (USUAL, Some(digest("charge", "orders")), (USUAL, true)),
            (USUAL, Some(digest("charge", "retries")), (USUAL, true)),
            (USUAL, Some(digest("renamed", "orders")), (USUAL, true)),
            (USUAL, Some(digest("refund", "failed")), (RESERVED, false)),
            (USUAL, Some([1; 32]), (RESERVED, false)),
            (RESERVED, Some(digest("charge", "orders")), (RESERVED, true)),
        ] {
            let id = "0".repeat(24).parse().expect("an id");
            let look_up = |key: &str| Ok((key == stored).then_some(KnownKey { id, body_digest }));
            let (key, known) = requester.key("7/1", look_up).expect("a key");
            assert_eq!((key.as_str(), known.is_some()), expected, "{body_digest:?}");
        }
    }
}
