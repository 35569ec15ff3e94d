//! Decides whether two puts with the same idempotency key are the same put.

use oncue_core::exchange::ExchangeName;
use oncue_core::message::MessageId;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::IdempotencyKey;
use sha2::{Digest, Sha256};

use super::port::{PutOptions, PutRequest};
use super::put::{COPY_KEY_PREFIX, valid_key};

/// Returns the digest used to check that a retried put has the same content as the original.
///
/// The digest covers the queue, body and content type. Properties are excluded, because clients add
/// new timestamps and trace ids on each attempt. For a message routed through an exchange, it also
/// covers the routing key, which is often the only difference between two events.
#[must_use]
pub fn body_digest(request: &PutRequest) -> [u8; 32] {
    let mut digest = Sha256::new();
    for part in [
        request.queue.local().as_str().as_bytes(),
        request
            .options
            .content_type
            .as_deref()
            .unwrap_or_default()
            .as_bytes(),
        &request.body,
    ] {
        // The length prefix keeps the boundaries between the parts unambiguous.
        digest.update((part.len() as u64).to_le_bytes());
        digest.update(part);
    }
    if let Some(publication) = &request.options.amqp
        && let Some(key) = &request.options.idempotency_key
        && key.starts_with(COPY_KEY_PREFIX)
    {
        digest.update(publication.routing_key().as_bytes());
    }
    digest.finalize().into()
}

/// Builds the stored idempotency key for a put, if the request has a key.
pub(crate) fn key_for(request: &PutRequest, window: u64, now: Timestamp) -> Option<IdempotencyKey> {
    let mut key = IdempotencyKey {
        key: request.options.idempotency_key.clone()?,
        body_digest: Some(body_digest(request)),
        until: now.after(window),
    };
    if request.options.persistent == Some(false) {
        key.mark_non_persistent();
    }
    Some(key)
}

/// Returns the problem and the fix for a publish whose idempotency key belongs to a copy that a
/// repair may have lost. Neither names the copy's queue.
#[cold]
pub(crate) fn doubt_of_copy(exchange: &ExchangeName) -> (String, &'static str) {
    let problem = format!(
        "a queue move or a repair may have lost a copy of the first message with this idempotency \
         key on exchange \"{exchange}\""
    );
    let fix = "check whether it is queued or was processed, and if not, send it with a new key";
    (problem, fix)
}

/// Replaces the idempotency key in `options` with a reserved key that matches only other resends of
/// the message `original`. `is_kept` says whether the resend leaves the original unchanged.
pub(crate) fn scope_to_original(options: &mut PutOptions, original: MessageId, is_kept: bool) {
    // A resend can remove the original when it puts the copy. If the key matched an unrelated put,
    // the copy would be dropped as a duplicate, and the message would be lost. A resend that keeps
    // the original needs fewer rights, so it must not be able to take that key either.
    let Some(key) = valid_key(options) else {
        return;
    };
    let digest: [u8; 32] = Sha256::digest(format!("{original}:{is_kept}:{key}")).into();
    let digits = digest.map(|byte| format!("{byte:02x}")).concat();
    // A publish has only hex digits after the prefix, so its key never equals this one.
    options.idempotency_key = Some(format!("{COPY_KEY_PREFIX}resend/{digits}"));
    options.allows_copy_key = true;
}

/// Replaces a publisher's idempotency key with a hash of that key and the exchange's name.
///
/// This keeps the key from colliding with the key of a direct put or of a publish to another
/// exchange.
#[cold]
pub(crate) fn scope_to_exchange(options: &mut PutOptions, exchange: &ExchangeName) {
    // Hashing keeps the new key within the length limit.
    let Some(key) = &mut options.idempotency_key else {
        return;
    };
    let mut digest = Sha256::new();
    digest.update((exchange.as_str().len() as u64).to_le_bytes());
    digest.update(exchange.as_str().as_bytes());
    digest.update(key.as_bytes());
    let digest: [u8; 32] = digest.finalize().into();
    let digits = digest.map(|byte| format!("{byte:02x}")).concat();
    *key = format!("{COPY_KEY_PREFIX}{digits}");
    options.allows_copy_key = true;
}

/// Replaces the idempotency key of `copy` with a hash of the key, the message's content and its
/// persistence flag. `copy` is a put to one destination queue of an exchange.
pub(crate) fn scope_to_content(copy: &mut PutRequest) {
    // A retry has the same hash, so it is still deduplicated. A different message with the same key
    // has a different hash, which avoids a key conflict that would fail the whole publish.
    //
    // An AMQP publish without a delivery mode is non-persistent, whatever the queue's default.
    let is_amqp = matches!(&copy.options.amqp, Some(it) if it.has_properties());
    let persistent = copy.options.persistent.or(is_amqp.then_some(false));
    let mut digest = Sha256::new();
    digest.update(body_digest(copy));
    digest.update([persistent.map_or(2, u8::from)]);
    if let Some(key) = &mut copy.options.idempotency_key {
        digest.update(key.as_bytes());
        let digest: [u8; 32] = digest.finalize().into();
        let digits = digest.map(|byte| format!("{byte:02x}")).concat();
        *key = format!("{COPY_KEY_PREFIX}{digits}");
    }
}
