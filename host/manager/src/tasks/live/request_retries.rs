//! Finds the earlier request that a retried handler repeats, and reports any difference.

use std::sync::atomic::Ordering;

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Put};
use oncue_store::{KnownKey, StoreError};

use super::request_keys::{self, Requester, ShortHash, handler_digest};
use super::session::LiveSession;
use crate::contract::port::PortError;
use crate::queues::lost_marks;
use crate::tasks::open_unit::OpenUnit;
use crate::tasks::request_marks::RequestMark;
use crate::tasks::request_positions::{RequestPositions, SentRequest};
use crate::tasks::task::Task;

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
            inputs: request_keys::inputs_hash(&self.spec, unit),
        }
    }

    /// Returns the position in the key of the attempt's request number `count` for the message
    /// `input`. If the request repeats an earlier one to `queue`, that is the earlier position.
    ///
    /// # Errors
    /// Fails if both the order and the content of the requests to `queue` have changed, because it
    /// is then unknown which request repeats which.
    pub(super) fn request_position(
        &self,
        requester: &Requester<'_>,
        queue: &QueueName,
        (input, count): (MessageId, u32),
        look_up: impl Fn(&str) -> Result<Option<KnownKey>, StoreError>,
    ) -> Result<u32, PortError> {
        // This attempt adds to the mark, so only its first request can tell what was there before.
        let stored = self.unit.lock().request_positions.clone();
        let mut positions = match stored.filter(|_| count > 1) {
            Some(positions) => positions,
            None => {
                let mark = RequestMark::read(&*self.shared.store, input)?;
                Box::new(RequestPositions::after(mark.sent(&requester.digest())))
            }
        };
        let request = SentRequest::new(count, queue, requester.content);
        let conflict = || {
            self.has_request_conflict.store(true, Ordering::Relaxed);
            Err(order_changed(queue))
        };
        let mut position = count.max(positions.last(&request) + 1);
        if let Some(earlier) = positions.identical(&request) {
            position = earlier;
        } else if positions.was_mismatched(&request) {
            return conflict();
        } else if let Some(earlier) = positions.first_unmatched(&request) {
            // Changed content, such as a timestamp, is accepted only if no request has moved.
            let (_, known) = requester.key(&format!("{input}/{earlier}"), look_up)?;
            let has_moved = earlier != count || !positions.is_in_step();
            if has_moved && known.is_some_and(|it| requester.has_changed(&it)) {
                return conflict();
            }
            position = earlier;
        }
        positions.push(request, position);
        self.unit.lock().request_positions = Some(positions);
        Ok(position)
    }

    /// Checks a request that an earlier attempt may have sent, but whose key is gone.
    ///
    /// The key of a non-persistent request does not survive a restart, so such a request is sent
    /// again with an alarm. Any other key was deleted with its queue, and the request is refused.
    pub(super) fn check_lost_key(&self, input: MessageId, put: &Put) -> Result<(), PortError> {
        let queue = &put.queue;
        if put.header.persistent {
            return Err(PortError::Cut(format!(
                "the handler's request to queue \"{queue}\" is refused because it could be a \
                 duplicate. The host no longer has the record of the earlier attempt's request, \
                 usually because the queue was deleted since. Discard the message if that request \
                 took effect, and otherwise resend it [request-expired]"
            )));
        }
        let problem = "a non-persistent request was sent again, because the host no longer has the \
            earlier one";
        self.report_doubt(input, problem);
        Ok(())
    }

    /// Reports the first recorded request for the message `input` if that message predates a
    /// restore or a repair, which may have lost the record of an earlier request.
    pub(super) fn check_first_request(&self, input: MessageId) -> Result<(), StoreError> {
        // The attempt counts prove nothing, because a redrive resets them and a clean stop adds
        // none.
        let (store, queue) = (&*self.shared.store, &self.spec.queue);
        let is_old = (self.unit.lock().taken_input())
            .is_some_and(|it| lost_marks::predates_loss(store, &it.delivered.message.header));
        if lost_marks::is_first_after_loss(store, queue, self.shared.now())? {
            tracing::warn!(
                %queue,
                "this is the handler's first request since a restore or a repair, here or at a \
                 queue manager that sends messages here. A message that descends from an older \
                 one, or repeats a put or a scheduled run, can repeat a request. The host cannot \
                 identify those messages, so reconcile all requests since then"
            );
            let doubtful = &self.shared.failing.doubtful_requests;
            doubtful.queues.note(queue, self.shared.now());
        }
        if is_old {
            let problem = "a restore or a repair may have lost the record of an earlier request";
            self.report_doubt(input, problem);
        }
        Ok(())
    }

    /// Fails if the request must not get the reply to the earlier request `known`. If it gets that
    /// reply although its content has changed, reports the doubt.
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
            // A refusal would break every handler whose requests contain a timestamp.
            let problem = format!("a changed request was treated as a retry of {}", known.id);
            self.report_doubt(input, &problem);
        }
        Ok(())
    }
}

fn order_changed(queue: &QueueName) -> PortError {
    PortError::Cut(format!(
        "the handler's request to queue \"{queue}\" is refused because it could be a duplicate. An \
         earlier attempt sent requests there that differ in both order and content. Check what \
         those requests did. Then discard the message, or run `oncue message resend` on it \
         [request-changed]"
    ))
}

impl Task {
    /// Reports that a request for the message `input` may be a duplicate, or may get the wrong
    /// reply or none, in the log, in the task record and with the alarm `request-in-doubt`.
    pub(super) fn report_doubt(&self, input: MessageId, problem: &str) {
        tracing::warn!(
            process = %self.spec.process,
            "the handler was retried for message {input}, and {problem}. Check its requests"
        );
        self.note_doubt(input, problem);
    }

    /// Reports a handler that deferred its message after it had sent a request. The next delivery
    /// gets the reply to that request, but the handler may be waiting for a newer one.
    ///
    /// `call` is the deferred call's message, or `None` if the handler deferred its whole unit of
    /// work.
    #[cold]
    pub(super) fn report_deferred_request(&self, call: Option<MessageId>) {
        let unit = self.unit.lock();
        let requesters = unit.taken.iter().filter(|it| it.accepted_requests > 0);
        let mut ids = requesters.map(|it| it.delivered.message.header.id);
        let Some(input) = ids.find(|id| call.is_none_or(|it| it == *id)) else {
            return;
        };
        drop(unit);
        let problem = "the handler deferred the message after a request, and will get the reply to \
            that request however old it is";
        tracing::warn!(
            process = %self.spec.process,
            "message {input}: {problem}. For a new reply, put a delayed copy instead of deferring"
        );
        self.note_doubt(input, problem);
    }

    fn note_doubt(&self, input: MessageId, problem: &str) {
        self.progress.lock().remark(input, || problem.to_owned());
        let doubtful = &self.shared.failing.doubtful_requests;
        doubtful.queues.note(&self.spec.queue, self.shared.now());
    }

    /// Reports each message that `unit` is about to remove, although the handler did not repeat a
    /// request that an earlier attempt had sent for it. That request took effect, but the commit
    /// does not reflect it.
    #[cold]
    pub(super) fn report_abandoned_requests(&self, unit: &OpenUnit) {
        let handler = handler_digest(self.spec.process.as_str(), self.spec.queue.as_str());
        for taken in &unit.taken {
            let input = taken.delivered.message.header.id;
            // If the store cannot be read, it refuses the commit too.
            if taken.disposition == Some(Disposition::Remove)
                && !taken.is_reply
                && let Ok(mark) = RequestMark::read(&*self.shared.store, input)
                && mark
                    .sent(&handler)
                    .iter()
                    .filter(|it| !it.is_refused)
                    .count()
                    > taken.accepted_requests as usize
            {
                let problem = "it succeeded without repeating a request that was already sent";
                self.report_doubt(input, problem);
            }
        }
    }
}
