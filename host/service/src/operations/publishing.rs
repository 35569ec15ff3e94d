//! Publishes messages to exchanges.
//!
//! The right `publish` on an exchange covers all queues that are bound to it. The default exchange
//! has no rights of its own, and needs `put` on each queue that the message names.

use std::task::{Context, Poll};

use oncue_access::identity::{ExchangeRight, Right};
use oncue_core::amqp::names::DIRECT_REPLY;
use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Unit;
use oncue_manager::contract::port::PutRequest;
use oncue_manager::contract::routing::{Publish, Published, Routed};

use super::Exchanges;
use crate::error::{Result, internal};
use crate::journal::{Record, is_refusal};
use crate::need::printable;
use crate::operation::Operation::PublishMessage;
use crate::session::Session;
use crate::session::Subject::OnHost;

impl Exchanges<'_> {
    /// Publishes one message to all its queues atomically. The result is `Routed` or `Unroutable`.
    pub async fn publish(self, publish: Publish) -> Result<Published> {
        // A refusal is audited when the request ends.
        let admitted = self.admit_publish(publish.clone(), |_, _, _| {});
        admitted.map_err(|error| self.redact(error))?;
        let (handle, putter) = (self.handle(), self.putter());
        let results = handle
            .exchanges()
            .commit_publishing(Unit::default(), vec![publish], putter);
        let results = results.await.map_err(|error| self.redact(error))?;
        results.into_iter().next().ok_or_else(internal)
    }

    /// Checks permissions for a publish inside a transaction, and finds its destination queues. The
    /// message is not published until the transaction commits. A denial is written to the audit
    /// log. `wait` is how long the message may have waited for the host to read it.
    pub fn stage(self, publish: Publish, wait: std::time::Duration) -> Result<Routed> {
        // Only the commit checks the idempotency key, so that a mismatch is counted once.
        let admitted = self.route_publish(publish, Session::audit_publish);
        let mut routed = admitted.map_err(|error| self.redact(error))?;
        let pinned = self.handle().exchanges().pin_destinations(&mut routed);
        pinned.map_err(|error| self.redact(error))?;
        self.handle().exchanges().note_wait(&mut routed, wait);
        Ok(routed)
    }

    /// Repeats the permission checks for a transactional publish, just before the transaction
    /// commits.
    pub(super) fn check_staged(self, routed: &Routed) -> Result<()> {
        // The required rights depend partly on the destination queues, which may have changed since
        // `stage` checked them.
        self.check_publish(routed.publish(), Session::audit_publish)
            .and_then(|()| self.check_copies(routed, Session::audit_publish))
            .and_then(|()| self.check_idempotency_key(routed, Session::audit_publish))
            .map_err(|error| self.redact(error))
    }

    /// Records that a published message matched no queue and was silently dropped. This raises an
    /// alarm if an alternate exchange should have received the message.
    ///
    /// Do not call this if the publish was rejected or the message was returned to the client.
    pub fn report_dropped(self, publish: &Publish) {
        self.handle().exchanges().report_dropped(publish);
    }

    /// Creates a publisher, which publishes many messages in order without waiting for each.
    pub fn publisher(self) -> Publisher {
        Publisher {
            inner: self.handle().exchanges().publisher(self.putter()),
            session: Session::clone(&self),
        }
    }
}

impl Session {
    /// Calls [`Self::route_publish`], and then [`Self::check_idempotency_key`].
    fn admit_publish(
        &self,
        publish: Publish,
        failed: impl Fn(&Self, &str, Code),
    ) -> Result<Routed> {
        let routed = self.route_publish(publish, &failed)?;
        self.check_idempotency_key(&routed, failed)?;
        Ok(routed)
    }

    /// Routes a message and checks the caller's rights. If a check fails, `failed` is called with
    /// the name of the exchange or queue.
    #[inline]
    fn route_publish(
        &self,
        publish: Publish,
        failed: impl Fn(&Self, &str, Code),
    ) -> Result<Routed> {
        self.check_publish(&publish, &failed)?;
        let routed = self.handle().exchanges().route(publish)?;
        self.check_copies(&routed, failed)?;
        Ok(routed)
    }

    /// Checks that the client may publish to the message's exchange and use its reply-to address.
    /// If either is denied, calls `failed` with the destination's name and the error code.
    #[inline]
    fn check_publish(&self, publish: &Publish, failed: impl Fn(&Self, &str, Code)) -> Result<()> {
        self.authorize(PublishMessage, OnHost)?;
        if !publish.exchange.is_default() {
            self.require_on_exchange(ExchangeRight::Publish, &publish.exchange)
                .inspect_err(|it| failed(self, publish.exchange.as_str(), it.code))?;
        }
        self.check_reply_addresses(&publish.options)
            .inspect_err(|it| failed(self, destination(publish), it.code))
    }

    /// Checks that the client may publish to each destination queue of `routed`.
    ///
    /// On failure, calls `failed` with the destination's name and the error code.
    #[inline]
    fn check_copies(&self, routed: &Routed, failed: impl Fn(&Self, &str, Code)) -> Result<()> {
        // The default exchange requires the `put` right. A direct reply-to queue is exempt if its
        // name is secret, because the client can then only have learned the name from a request.
        let is_default = routed.publish().exchange.is_default();
        let is_reply = |it: &QueueName| {
            it.as_str().starts_with(DIRECT_REPLY) && self.is_random(it) && !self.can_look_up(it)
        };
        let named = routed.queues().iter();
        for queue in named.filter(|it| is_default && !is_reply(it)) {
            self.require(Right::Put, queue)
                .inspect_err(|it| failed(self, queue.as_str(), it.code))?;
        }
        if routed.has_copy_keys()
            && let Some(sent) = &routed.publish().options.amqp
        {
            self.check_copy_keys(sent)
                .inspect_err(|it| failed(self, destination(routed.publish()), it.code))?;
        }
        Ok(())
    }

    /// Checks that the client has not reused the message's idempotency key too often, and counts a
    /// mismatch. On failure, calls `failed` with the destination's name and the error code.
    #[inline]
    fn check_idempotency_key(
        &self,
        routed: &Routed,
        failed: impl Fn(&Self, &str, Code),
    ) -> Result<()> {
        if let Some(key) = &routed.publish().options.idempotency_key {
            self.check_key_reuse_of_copies(routed, key)
                .inspect_err(|it| failed(self, destination(routed.publish()), it.code))?;
        }
        Ok(())
    }

    /// Writes a failed publish to the audit log if the caller was denied access.
    #[cold]
    fn audit_publish(&self, object: &str, code: Code) {
        if is_refusal(code) {
            self.write(Record::new("publish", &printable(object), Some(code)));
        }
    }

    /// Returns whether the server generated the reply queue name `address` at random, as far as
    /// this queue manager can tell.
    ///
    /// Returns `false` for a queue that a user named, and for any queue on another queue manager.
    fn is_random(&self, address: &QueueName) -> bool {
        // Replying to a random name needs no permission, because knowing the name proves that the
        // client received the request. A remote name does not count, because its origin is not
        // verified.
        let declared = self.handle().declared();
        let is_missing = || declared.can_refuse_copies(address).is_none();
        !address.is_remote() && (declared.declaration(address).is_some() || is_missing())
    }

    #[cold]
    fn check_key_reuse_of_copies(&self, routed: &Routed, key: &str) -> Result<()> {
        let publish = routed.publish();
        for queue in routed.queues() {
            let copy = PutRequest {
                queue: queue.clone(),
                body: publish.body.clone(),
                options: publish.options.clone(),
            };
            self.check_key_reuse_here(&copy, key)?;
        }
        Ok(())
    }
}

/// Returns the name of a message's exchange, or of its queue if it uses the default exchange.
fn destination(publish: &Publish) -> &str {
    match publish.exchange.is_default() {
        true => &publish.key,
        false => publish.exchange.as_str(),
    }
}

/// Publishes one caller's messages in order, many in each commit.
///
/// A full or busy store delays the results instead of failing them. A queue that refuses one
/// message does not affect the messages around it.
pub struct Publisher {
    session: Session,
    inner: oncue_manager::api::Publisher,
}

impl Publisher {
    /// Routes a message and appends it to the pending publishes. [`Self::poll_results`] later
    /// returns exactly one result for it.
    ///
    /// # Errors
    /// Returns `not-permitted`, `unknown-exchange`, `internal-exchange`, `invalid-message` or
    /// `fan-out-too-large`. The message is then not appended.
    pub fn push(&mut self, publish: Publish) -> Result<()> {
        match self.session.admit_publish(publish, Session::audit_publish) {
            Ok(routed) => self.inner.push(routed),
            Err(error) => return Err(self.session.redact(error)),
        }
        Ok(())
    }

    /// Records that the next messages may already have waited for `wait`, so that their idempotency
    /// keys may have expired.
    pub fn note_wait(&mut self, wait: std::time::Duration) {
        self.inner.note_wait(wait);
    }

    /// Submits the messages buffered by [`Self::push`] to the store.
    pub fn flush(&mut self) {
        self.inner.flush();
    }

    /// Polls for finished publishes. When ready, it has appended at least one result to `results`,
    /// in the order in which the messages were pushed.
    ///
    /// Retries happen only during this call, so keep polling until [`Self::pending`] is zero.
    pub fn poll_results(&mut self, cx: &mut Context<'_>, results: &mut Vec<Published>) -> Poll<()> {
        let before = results.len();
        let polled = self.inner.poll_results(cx, results);
        for result in results.iter_mut().skip(before) {
            if let Published::Refused(error) = result {
                *error = self.session.redact(error.clone());
            }
        }
        polled
    }

    /// Returns the number of pushed messages for which [`Self::poll_results`] has not yet returned
    /// a result.
    pub fn pending(&self) -> usize {
        self.inner.pending()
    }

    /// Returns whether the publisher has room for more pending messages. If not, the caller should
    /// collect results before it pushes more.
    pub fn has_room(&self) -> bool {
        self.inner.has_room()
    }
}
