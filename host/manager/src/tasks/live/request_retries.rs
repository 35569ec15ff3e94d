//! Reports retried requests that differ from the request of an earlier attempt.

use std::sync::atomic::Ordering;

use oncue_core::message::MessageId;
use oncue_store::KnownKey;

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
