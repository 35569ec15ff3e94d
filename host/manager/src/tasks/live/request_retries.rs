//! Finds the earlier request that a retried handler repeats, and reports any difference.

use std::sync::atomic::Ordering;

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_store::{KnownKey, StoreError};

use super::request_keys::{self, Requester, ShortHash};
use super::session::LiveSession;
use crate::contract::port::PortError;
use crate::tasks::open_unit::OpenUnit;
use crate::tasks::request_marks::RequestMark;

impl LiveSession {
    /// Identifies the running call's request, whose body and headers have the hash `content`.
    pub(super) fn requester(&self, unit: &OpenUnit, content: ShortHash) -> Requester<'_> {
        let version = match self.next_version() {
            Some(next) if self.runs_next_version.load(Ordering::Relaxed) => next,
            _ => &self.spec.component,
        };
        Requester {
            process: self.spec.process.as_str(),
            queue: self.spec.queue.as_str(),
            gets: request_keys::gets_hash(unit),
            content,
            version: &version.digest,
            settings: request_keys::settings_hash(&self.spec),
        }
    }

    /// Returns whether an earlier attempt of the handler sent a request for the message `input`.
    /// `count` is the number of the current request in this attempt, starting at 1.
    pub(super) fn is_retry(
        &self,
        requester: &Requester<'_>,
        input: MessageId,
        count: u32,
    ) -> Result<bool, StoreError> {
        // This attempt's first request writes the mark, so later requests cannot consult it.
        if count == 1 {
            let mark = RequestMark::read(&*self.shared.store, input)?;
            let earlier = mark.first_expiry(|digest| requester.is_own(digest));
            self.unit.lock().request_positions = earlier.map(|_| Box::default());
        }
        Ok(self.unit.lock().request_positions.is_some())
    }

    /// Returns the idempotency key of a retried handler's request to `queue`, and the key's record
    /// if an earlier attempt sent the request.
    ///
    /// # Errors
    /// Fails if an earlier attempt sent different content to `queue` at another position, because
    /// it is then unknown whether this request repeats that one.
    pub(super) fn key_of_retry(
        &self,
        requester: &Requester<'_>,
        queue: &QueueName,
        (input, count): (MessageId, u32),
        look_up: impl Fn(&str) -> Result<Option<KnownKey>, StoreError>,
    ) -> Result<(String, Option<KnownKey>), PortError> {
        let mut positions = (self.unit.lock().request_positions.clone()).unwrap_or_default();
        let (mut position, candidates) = positions.candidates(queue, count);
        let key_at = |position: u32| requester.key(&format!("{input}/{position}"), &look_up);
        for candidate in candidates {
            let Some(known) = key_at(candidate)?.1 else {
                continue;
            };
            if candidate != count && requester.has_changed(&known) {
                return Err(PortError::Cut(format!(
                    "the handler's request to queue \"{queue}\" is refused because it could be a \
                     duplicate. An earlier attempt sent request {id} there with different content, \
                     at another position among its requests. Check what that request did. Then \
                     discard the message, or run `oncue message resend` on it [request-changed]",
                    id = known.id
                )));
            }
            position = candidate;
            break;
        }
        positions.advance(queue.clone(), position);
        self.unit.lock().request_positions = Some(positions);
        Ok(key_at(position)?)
    }

    /// Fails if the request must not get the reply to the earlier request `known`. If it gets that
    /// reply although its content has changed, adds a remark about `input` to the task record.
    pub(super) fn check_retry(
        &self,
        requester: &Requester<'_>,
        known: &KnownKey,
        input: Option<MessageId>,
    ) -> Result<(), PortError> {
        if requester.conflicts_with(known) {
            self.has_request_conflict.store(true, Ordering::Relaxed);
        }
        request_keys::check_earlier(requester, known)?;
        if let Some(input) = input
            && requester.has_changed(known)
        {
            let remark = || format!("a changed request was treated as a retry of {}", known.id);
            self.progress.lock().remark(input, remark);
        }
        Ok(())
    }
}

/// Logs a warning if another plugin version has already sent a request for the message `input`.
///
/// Call this only when the first request of a call is about to be sent. A later request may simply
/// continue where the other version failed.
pub(super) fn warn_of_second_request(
    requester: &Requester<'_>,
    mark: &RequestMark,
    input: MessageId,
) {
    let is_other = |stored: &[u8; 32]| {
        // The mark holds the digest of the handler's first request.
        requester.is_own(stored) && !requester.is_same_version(stored)
    };
    if mark.first_expiry(is_other).is_some() {
        tracing::warn!(
            process = requester.process,
            "the plugin already sent a request for message {input}, with another version or other \
             settings. The new request goes to a different queue or concerns other messages, so it \
             is sent too. Check whether both requests took effect"
        );
    }
}
