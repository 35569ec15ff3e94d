//! Chooses the idempotency key of a handler's request.
//!
//! The usual key is `request/ID/N`, which older releases use too. It can be taken by a producer,
//! because it is predictable, or by another handler, because a message keeps its id when it moves
//! to a backout queue. The key's digest therefore identifies the handler. If the usual key is
//! taken, the request uses a reserved key that contains the process name.
//!
//! The key names only one message, but a handler can get several, and may get others when it is
//! retried. The digest therefore also identifies those messages and the request's content. If both
//! differ, the stored request may be about another message, so the new request gets its own key.
//! If only the content differs, the request counts as a retry, because a second request could
//! repeat an effect such as a payment. Such a retry gets the original reply only if the same plugin
//! version sent the original request, with the same settings and state. Otherwise it is refused.

use oncue_core::unit_of_work::DOUBTFUL_DIGEST;
use oncue_store::{KnownKey, StoreError};
use sha2::{Digest as _, Sha256};

use crate::contract::port::{PortError, PutRequest};
use crate::contract::put::REQUEST_KEY_PREFIX;
use crate::contract::task::TaskSpec;
use crate::tasks::open_unit::OpenUnit;
use crate::tasks::reads::KeyRead;

/// A SHA-256 hash truncated to six bytes, used to recognize a retry of a handler's request/reply
/// call. Six bytes are enough because only one handler's requests are compared with each other.
pub(super) type ShortHash = [u8; 6];

fn shorten(hash: &[u8]) -> ShortHash {
    std::array::from_fn(|index| hash[index])
}

/// Hashes the ids of the messages that the running handler call has fetched into `unit` with `get`.
pub(super) fn gets_hash(unit: &OpenUnit) -> ShortHash {
    let newest_first = unit.taken.iter().rev().filter(|taken| !taken.is_reply);
    let mut hash = Sha256::new();
    for taken in newest_first.take(unit.call_reads.gets as usize) {
        hash.update(taken.delivered.message.header.id.to_string().as_bytes());
    }
    shorten(&hash.finalize())
}

/// Hashes a request's body, correlation id, group, content type and properties. These are the
/// fields that can affect the reply.
pub(super) fn content_hash(request: &PutRequest) -> ShortHash {
    let options = &request.options;
    let headers = (
        &options.correlation_id,
        &options.group,
        &options.content_type,
        &options.properties,
    );
    let mut hash = Sha256::new();
    hash.update(serde_json::to_vec(&headers).expect("headers are plain data"));
    hash.update(&request.body[..]);
    shorten(&hash.finalize())
}

/// Hashes the settings that a handler can read and the state that the running call has read. The
/// handler may have copied either into a request.
///
/// Secrets contribute only their names, because a stored hash could confirm a guess of a value.
pub(super) fn inputs_hash(spec: &TaskSpec, unit: &OpenUnit) -> ShortHash {
    let process = &spec.attributes;
    let settings = (
        &process.config,
        &process.grants.environment,
        &process.grants.secrets,
        &process.environment_data,
        &process.user_data,
        &process.path,
        &spec.trigger.trigger_data,
    );
    let mut hash = Sha256::new();
    hash.update(serde_json::to_vec(&settings).expect("settings are plain data"));
    for (key, read) in &unit.call_reads.state {
        let (length, value) = match read {
            KeyRead::Value(value) => (value.as_ref().map(|it| it.len()), value.as_deref()),
            KeyRead::Long(length) => (Some(*length), None),
            KeyRead::Own => continue,
        };
        hash.update(serde_json::to_vec(&(key, length)).expect("keys are plain data"));
        hash.update(value.unwrap_or_default());
    }
    shorten(&hash.finalize())
}

/// Returns whether a repair has marked the key `known`, because its message may have been lost. The
/// mark replaces the digest, so the key no longer shows which handler used it.
fn is_doubtful(known: &KnownKey) -> bool {
    known.body_digest == Some(DOUBTFUL_DIGEST)
}

/// Returns the legacy request digest, which identifies only the handler. It consists of 16 bytes
/// each from the hashes of the process name and the queue name.
///
/// Older releases stored this value with a request's idempotency key. Current releases store
/// [`Requester::digest`].
pub(super) fn handler_digest(process: &str, queue: &str) -> [u8; 32] {
    let mut digest = [0; 32];
    digest[..16].copy_from_slice(&Sha256::digest(process.as_bytes())[..16]);
    digest[16..].copy_from_slice(&Sha256::digest(queue.as_bytes())[..16]);
    digest
}

/// Identifies a request/reply call by the handler that makes it, the messages that the handler has
/// fetched, and the request's content. Used to tell a retry from a new request.
pub(super) struct Requester<'a> {
    pub(super) process: &'a str,
    pub(super) queue: &'a str,
    /// A hash of the messages that the handler fetched before this request (see [`gets_hash`]).
    ///
    /// A retried handler may build a slightly different request from the same messages. This hash
    /// lets that request still be recognized as a retry.
    pub(super) gets: ShortHash,
    /// A hash of the request's body and headers (see [`content_hash`]).
    pub(super) content: ShortHash,
    /// The digest of the plugin version that makes the request.
    pub(super) version: &'a str,
    /// A hash of the handler's settings and state (see [`inputs_hash`]). They count as part of its
    /// version.
    pub(super) inputs: ShortHash,
}

impl Requester<'_> {
    /// Returns a digest that identifies both the handler and the request. It is stored with the
    /// request's idempotency key.
    ///
    /// Each byte range holds one truncated hash:
    ///
    /// - `0..6`: the process name.
    /// - `6..10`: the plugin version, and the handler's settings and state.
    /// - `10..16`: the ids of the messages fetched before the request.
    /// - `16..26`: the queue name.
    /// - `26..32`: the request's content.
    pub(super) fn digest(&self) -> [u8; 32] {
        // The two names keep the positions that they have in the legacy digest.
        let mut digest = handler_digest(self.process, self.queue);
        let mut version = Sha256::new();
        version.update(self.version.as_bytes());
        version.update(self.inputs);
        digest[6..10].copy_from_slice(&version.finalize()[..4]);
        digest[10..16].copy_from_slice(&self.gets);
        digest[26..].copy_from_slice(&self.content);
        digest
    }

    /// Returns whether the idempotency key `known` was stored by an earlier attempt of this
    /// handler.
    fn owns(&self, known: &KnownKey) -> bool {
        // A match of either the process or the queue is enough. Otherwise a request would be sent
        // again after the process is renamed, or after the message is redriven to another queue of
        // the process. A key without a digest comes from an older release, and always matches.
        known.body_digest.is_none_or(|stored| self.is_own(&stored))
    }

    /// Returns whether the request digest `stored` was created by this handler. A digest contains
    /// hashes of the handler's process name and queue name, and a match on either is enough.
    pub(super) fn is_own(&self, stored: &[u8; 32]) -> bool {
        let own = self.digest();
        stored[..6] == own[..6] || stored[16..26] == own[16..26]
    }

    /// Returns whether the request digest `stored` was created by this plugin version with these
    /// inputs, on this queue. Returns false for a digest that was stored without a version.
    fn is_same_version(&self, stored: &[u8; 32]) -> bool {
        // On a backout queue, the same plugin may send a request that compensates for the first.
        let own = self.digest();
        stored[6..10] == own[6..10] && stored[16..26] == own[16..26]
    }

    /// Returns whether the earlier request `known` has different content, and may have been sent by
    /// another plugin version. Its reply then cannot be assumed to answer this request.
    pub(super) fn conflicts_with(&self, known: &KnownKey) -> bool {
        let is_same_version = known
            .body_digest
            .is_some_and(|it| self.is_same_version(&it));
        self.has_changed(known) && !is_same_version && !is_doubtful(known)
    }

    /// Returns whether this request's body or headers differ from those of an earlier request.
    /// `known` is the stored idempotency record of the earlier request.
    ///
    /// Returns false if the record is in the legacy format, which has no hash of the content.
    pub(super) fn has_changed(&self, known: &KnownKey) -> bool {
        let older = handler_digest(self.process, self.queue);
        known.body_digest.is_some_and(|stored| {
            let is_older = stored[..16] == older[..16] || stored[16..] == older[16..];
            !is_older && stored[26..] != self.content
        })
    }

    /// Returns whether this request is a retry of an earlier request. `known` is the stored
    /// idempotency record of the earlier request.
    fn repeats(&self, known: &KnownKey) -> bool {
        // A request with different content still counts as a retry if the handler fetched the same
        // messages in both attempts. Sending it again could repeat an effect such as a payment.
        let has_same_gets = |stored: [u8; 32]| stored[10..16] == self.gets;
        !self.has_changed(known) || known.body_digest.is_some_and(has_same_gets)
    }

    /// Returns the end of the key that this request gets if the earlier request at its position
    /// concerned other messages.
    pub(super) fn separate_suffix(&self) -> String {
        let gets = (self.gets.iter()).fold(0_u64, |all, byte| (all << 8) | u64::from(*byte));
        format!("/{gets:012x}")
    }

    /// Returns the idempotency key to use for this request. If the request has already been sent,
    /// also returns the key's stored record.
    ///
    /// The key is derived from `name`, which stays the same when the handler is retried. `look_up`
    /// reads a key's record from the store, so that keys taken by other requests can be avoided.
    pub(super) fn key(
        &self,
        name: &str,
        look_up: impl Fn(&str) -> Result<Option<KnownKey>, StoreError>,
    ) -> Result<(String, Option<KnownKey>), StoreError> {
        let reserved = format!("{REQUEST_KEY_PREFIX}{name}/{}", self.process);
        let separate = format!("{reserved}{}", self.separate_suffix());
        // The longer keys come first, because a shorter key may have expired since it was taken.
        if let Some(known) = look_up(&separate)? {
            return Ok((separate, Some(known)));
        }
        let usual = format!("request/{name}");
        let (key, known) = match look_up(&reserved)? {
            Some(known) => (reserved, Some(known)),
            None => match look_up(&usual)? {
                Some(known) if !self.owns(&known) && !is_doubtful(&known) => (reserved, None),
                known => (usual, known),
            },
        };
        Ok(match known {
            // A doubtful key may belong to this request, which a new key would send again.
            Some(known) if !self.repeats(&known) && !is_doubtful(&known) => (separate, None),
            known => (key, known),
        })
    }
}

/// Checks a request against `known`, the record that its idempotency key already has. Fails if a
/// repair has marked the key as doubtful, or if another plugin version sent different content.
pub(super) fn check_earlier(requester: &Requester<'_>, known: &KnownKey) -> Result<(), PortError> {
    if is_doubtful(known) {
        return Err(PortError::Cut(format!(
            "the handler's request to another queue is refused because it could be a duplicate. A \
             repair of the store may have lost the earlier request {id}. Discard the handler's \
             message if that request took effect, and otherwise resend it [duplicate-key]",
            id = known.id
        )));
    }
    if requester.conflicts_with(known) {
        return Err(PortError::Cut(format!(
            "the handler's request to another queue is refused because request {id} was already \
             sent for this message with different content, and the plugin's version, its settings \
             (such as config), its queue or the state that it read have changed since. Check what \
             that request did. Then discard the message, or run `oncue message resend` on it to \
             send all its requests anew. A redrive does not help [request-changed]",
            id = known.id
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: &str = "request/7/1";
    const RESERVED: &str = "oncue.request/7/1/charge";
    const SEPARATE: &str = "oncue.request/7/1/charge/010101010101";

    fn requester<'a>(process: &'a str, queue: &'a str) -> Requester<'a> {
        Requester {
            process,
            queue,
            gets: [1; 6],
            content: [1; 6],
            version: "1",
            inputs: [1; 6],
        }
    }

    fn digest(process: &str, queue: &str) -> [u8; 32] {
        requester(process, queue).digest()
    }

    /// Returns the digest of an earlier attempt, in which the value 1 means "the same as now".
    fn attempt(gets: u8, content: u8) -> [u8; 32] {
        let mut earlier = requester("charge", "orders");
        (earlier.gets, earlier.content) = ([gets; 6], [content; 6]);
        earlier.digest()
    }

    #[test]
    fn a_request_is_a_duplicate_only_of_the_same_handlers_request() {
        let requester = requester("charge", "orders");
        for (stored, body_digest, expected) in [
            ("unrelated", None, (USUAL, false)),
            (USUAL, None, (USUAL, true)),
            (USUAL, Some(digest("charge", "orders")), (USUAL, true)),
            (USUAL, Some(digest("charge", "retries")), (USUAL, true)),
            (USUAL, Some(digest("renamed", "orders")), (USUAL, true)),
            (USUAL, Some(digest("refund", "failed")), (RESERVED, false)),
            (USUAL, Some([1; 32]), (RESERVED, false)),
            (RESERVED, Some(digest("charge", "orders")), (RESERVED, true)),
            (
                USUAL,
                Some(handler_digest("charge", "orders")),
                (USUAL, true),
            ),
            (USUAL, Some(attempt(1, 2)), (USUAL, true)),
            (USUAL, Some(attempt(2, 1)), (USUAL, true)),
            (USUAL, Some(attempt(2, 2)), (SEPARATE, false)),
            (RESERVED, Some(attempt(2, 2)), (SEPARATE, false)),
            (SEPARATE, Some(attempt(1, 2)), (SEPARATE, true)),
            (USUAL, Some(DOUBTFUL_DIGEST), (USUAL, true)),
            (RESERVED, Some(DOUBTFUL_DIGEST), (RESERVED, true)),
        ] {
            let id = "0".repeat(24).parse().expect("an id");
            let look_up = |key: &str| Ok((key == stored).then_some(KnownKey { id, body_digest }));
            let (key, known) = requester.key("7/1", look_up).expect("a key");
            assert_eq!((key.as_str(), known.is_some()), expected, "{body_digest:?}");
        }
    }

    #[test]
    fn a_changed_request_is_refused_unless_the_same_version_sent_the_original() {
        let id = "0".repeat(24).parse().expect("an id");
        let mut without_version = attempt(1, 2);
        let legacy = handler_digest("charge", "orders");
        without_version[..10].copy_from_slice(&legacy[..10]);
        for (version, body_digest, is_accepted) in [
            ("1", Some(attempt(1, 2)), true),
            ("2", Some(attempt(1, 1)), true),
            ("2", Some(attempt(1, 2)), false),
            ("1", Some(without_version), false),
            ("2", Some(legacy), true),
            ("2", None, true),
        ] {
            let mut retry = requester("charge", "orders");
            retry.version = version;
            let checked = check_earlier(&retry, &KnownKey { id, body_digest });
            assert_eq!(checked.is_ok(), is_accepted, "{version} {body_digest:?}");
        }
    }

    #[test]
    fn a_changed_request_on_the_plugins_backout_queue_is_refused() {
        let id = "0".repeat(24).parse().expect("an id");
        for (content, is_accepted) in [(1, true), (2, false)] {
            let body_digest = Some(attempt(1, content));
            let checked = check_earlier(
                &requester("charge", "failed"),
                &KnownKey { id, body_digest },
            );
            assert_eq!(checked.is_ok(), is_accepted);
        }
    }

    #[test]
    fn a_request_with_a_doubtful_key_is_refused() {
        let id = "0".repeat(24).parse().expect("an id");
        let requester = requester("charge", "orders");
        let check = |body_digest| check_earlier(&requester, &KnownKey { id, body_digest });
        assert!(check(Some(requester.digest())).is_ok());
        let refusal = check(Some(DOUBTFUL_DIGEST));
        assert!(matches!(refusal, Err(PortError::Cut(_))));
    }
}
