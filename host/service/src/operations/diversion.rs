//! Keeps `define` and `define-exchange` from revealing messages through dead-letter exchanges and
//! alternate exchanges. [`super::backout_fallback`] does the same for backout queues.
//!
//! The checks do not work out what a change would do. They ask whether the object's messages have
//! another way to go that the caller could read, and if so refuse every change that is not known to
//! be harmless. A new attribute is therefore guarded without a change here.

use std::collections::BTreeSet;

use oncue_access::identity::{ExchangeRight, Right};
use oncue_core::code::Code;
use oncue_core::declared::Arguments;
use oncue_core::exchange::{Destination, ExchangeName};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;

use crate::error::Result;
use crate::session::Session;

/// The queue attributes that have no effect on message flow, and so cannot be used to divert
/// messages.
const HARMLESS_ATTRIBUTES: [&str; 5] = [
    "alarm-depth-high",
    "alarm-depth-low",
    "alarm-oldest",
    "description",
    "service-interval",
];

/// The rights on a queue through which a caller can obtain its messages.
const READING_RIGHTS: [Right; 4] = [Right::Get, Right::Browse, Right::Work, Right::Bind];

/// Returns whether changing this queue attribute could redirect messages elsewhere. Such a change
/// must pass [`Session::check_queue_change`].
pub(super) fn can_divert(attribute: &str) -> bool {
    !HARMLESS_ATTRIBUTES.contains(&attribute)
}

impl Session {
    /// Fails if altering or deleting `queue` could expose messages to a client that may not read
    /// them.
    pub(super) fn check_queue_change(&self, queue: &QueueName) -> Result<()> {
        // If the queue is deleted or stops accepting messages, they can go to an alternate exchange
        // or the dead-letter queue instead, where the client might read them.
        if self.may_receive_on(queue) || !self.could_read_elsewhere(queue) {
            return Ok(());
        }
        let mut could_gain = false;
        if let Some(declaration) = self.handle().declared().declaration(queue) {
            self.check_diversion(queue, &declaration.arguments)?;
            // A deletion with `if-empty` moves late arrivals to the dead-letter queue.
            could_gain = self.definitions().gains_from_fallback(queue);
        }
        if could_gain
            || self.could_read_rerouted(&Destination::Queue(queue.clone()))
            || self.could_read_refused_backouts(queue)
        {
            let right = format!("\"get\" or \"browse\" on queue \"{queue}\"");
            return Err(self.diversion_refusal(&right));
        }
        Ok(())
    }

    /// Checks that the client cannot gain access to messages by altering or deleting the exchange
    /// `name`.
    ///
    /// Such a change can divert messages to an alternate exchange or the dead-letter queue, where
    /// the client might be able to read them.
    pub(super) fn check_exchange_change(&self, name: &ExchangeName) -> Result<()> {
        let identity = self.identity();
        let reads_somewhere = READING_RIGHTS.iter().any(|it| identity.may_somewhere(*it))
            || identity.may_on_some_exchange(ExchangeRight::Subscribe);
        if reads_somewhere
            && !identity.may_on_exchange(ExchangeRight::Subscribe, name)
            && self.handle().exchanges().get(name).is_ok()
            && (self.could_read_rerouted(&Destination::Exchange(name.clone()))
                || self.could_read_failures_of_handlers())
        {
            let right = format!("\"subscribe\" on exchange \"{name}\"");
            return Err(self.diversion_refusal(&right));
        }
        Ok(())
    }

    /// Returns whether the client would gain access to a message that some handler fails on. Any
    /// handler may fail because an exchange refuses its publish.
    fn could_read_failures_of_handlers(&self) -> bool {
        let mut flows = self.handle().queues().flows().into_iter();
        flows.any(|flow| {
            self.handle().dead_letters().expects_handler(&flow.queue)
                && self.definitions().gains_from_fallback(&flow.queue)
        })
    }

    /// Fails if the client may not read `queue`, but could read its messages through the
    /// dead-letter exchange set in `arguments`.
    pub(super) fn check_diversion(&self, queue: &QueueName, arguments: &Arguments) -> Result<()> {
        let key = arguments.dead_letter_routing_key.as_deref();
        let could_read = match (arguments.dead_letter_exchange.as_deref(), key) {
            (None, _) => false,
            // `QUEUE@MANAGER` is also read as `QUEUE` if that manager is this one or its home.
            (Some(""), Some(key)) => match QueueName::from_amqp_address(key) {
                Some(to) => [to.local(), to]
                    .iter()
                    .any(|to| self.could_read_at(queue, to)),
                // A dead letter without a destination can go to the dead-letter queue.
                None => self.definitions().gains_from_fallback(queue),
            },
            // Later bindings and routing keys decide which queues get the dead letters.
            (Some(_), _) => self.could_read_elsewhere(queue),
        };
        match could_read {
            true => self.require_read_to_divert(queue),
            false => Ok(()),
        }
    }

    /// Returns whether moving messages from `queue` to `to` could expose them to the client, either
    /// on `to` or further along its chain of backout queues.
    ///
    /// The current definitions are enough to decide this. A link that the client adds to the chain
    /// later, or in the same set of definitions, must pass this check too.
    pub(super) fn could_read_along(&self, queue: &QueueName, to: &QueueName) -> bool {
        self.backout_chain(to).iter().any(|link| {
            self.may_receive_on(link)
                || self.gains_processing(queue, |right| self.identity().may_on(right, link))
                || self.could_read_past(queue, link)
        })
    }

    /// Returns `first` and every queue that its failed messages can reach through backout queues.
    ///
    /// The chain continues past a missing queue, because defining that queue restores the backout
    /// queue in its manifest.
    fn backout_chain(&self, first: &QueueName) -> BTreeSet<QueueName> {
        let mut chain = BTreeSet::new();
        let mut next = Some(first.clone());
        // Definitions can change during the walk, so it could meet a queue twice.
        while let Some(link) = next.filter(|it| !chain.contains(it)) {
            next = self.handle().dead_letters().expected_backout_queue(&link);
            chain.insert(link);
        }
        chain
    }

    /// Returns whether the client could gain access to failed messages that the backout queue
    /// `backout` refuses. Such messages go to the dead-letter exchange of their own queue.
    fn could_read_refused_backouts(&self, backout: &QueueName) -> bool {
        let sources = self.handle().dead_letters().sources_of(backout);
        sources.iter().any(|source| {
            let declaration = self.handle().declared().declaration(source);
            declaration.is_some_and(|it| self.check_diversion(source, &it.arguments).is_err())
        })
    }

    /// Returns whether moving messages from `queue` to `to` could expose them to the client through
    /// the dead-letter exchange or handler of `to`, or its unknown definition at another manager.
    fn could_read_past(&self, queue: &QueueName, to: &QueueName) -> bool {
        let declaration = self.handle().declared().declaration(to);
        let has_exchange =
            declaration.is_some_and(|it| it.arguments.dead_letter_exchange.is_some());
        let has_handler = self.handle().dead_letters().expects_handler(to);
        (has_exchange || has_handler || self.is_elsewhere(to)) && self.could_read_elsewhere(queue)
    }

    /// Returns whether sending the dead letters of `queue` to the queue `to` could let the client
    /// read them.
    ///
    /// The client might read them on `to` itself, or on any queue that they reach after `to`
    /// rejects, discards or fails to process them.
    pub(super) fn could_read_at(&self, queue: &QueueName, to: &QueueName) -> bool {
        let backout = self.handle().dead_letters().expected_backout_queue(to);
        self.could_read_along(queue, to)
            || self.definitions().gains_from_fallback(queue)
            || (backout.is_some() && self.could_read_elsewhere(queue))
    }

    /// Returns whether the client might be able to read the messages of `queue` if they were routed
    /// somewhere else.
    pub(super) fn could_read_elsewhere(&self, queue: &QueueName) -> bool {
        // The destination is unknown, so read access to any queue or exchange counts. So do the
        // `work` and `bind` rights, if the client lacks them on `queue`.
        let identity = self.identity();
        identity.may_somewhere(Right::Get)
            || identity.may_somewhere(Right::Browse)
            || identity.may_on_some_exchange(ExchangeRight::Subscribe)
            || self.gains_processing(queue, |right| identity.may_somewhere(right))
    }

    /// Returns whether the client might be able to read messages that are rerouted when `to` stops
    /// accepting them.
    ///
    /// Call this only for a client that may read from at least one queue or exchange.
    pub(super) fn could_read_rerouted(&self, to: &Destination) -> bool {
        // Published messages are rerouted to an alternate exchange, and dead letters to the
        // dead-letter queue.
        let (identity, exchanges) = (self.identity(), self.handle().exchanges());
        let is_closed = |it: &ExchangeName| !identity.may_on_exchange(ExchangeRight::Subscribe, it);
        exchanges.upstream_with_alternate(to).iter().any(is_closed)
            || self.could_read_refused_dead_letters(to)
    }

    /// Returns whether the client could gain access to dead letters that `to` refuses. Such
    /// messages go to the dead-letter queue.
    pub(super) fn could_read_refused_dead_letters(&self, to: &Destination) -> bool {
        let (identity, exchanges) = (self.identity(), self.handle().exchanges());
        let dead_letter = QueueName::dead_letter();
        // Finding the sources visits every queue, which most callers can be spared.
        let fallbacks = self.backout_chain(&dead_letter);
        let may_read = |at: &QueueName| {
            READING_RIGHTS.iter().any(|it| identity.may_on(*it, at))
                || self.could_read_past(&dead_letter, at)
        };
        let gains = |source: &QueueName| self.definitions().gains_from_fallback(source);
        fallbacks.iter().any(may_read) && exchanges.dead_letter_sources(to).iter().any(gains)
    }

    /// Returns the `not-permitted` error for a change that could expose messages to the client by
    /// rerouting them. `right` is the text for the missing right, such as `"get" or "browse" on
    /// queue "orders"`.
    fn diversion_refusal(&self, right: &str) -> ApiError {
        // Name no other queues or exchanges, because the client may not be allowed to see them.
        let text = format!(
            "token \"{token}\" lacks the right {right}. Altering or deleting it could divert \
             messages to an alternate exchange or the dead-letter queue, where the token could \
             read them. Ask an administrator to make the change, or to grant the right",
            token = self.identity().name
        );
        ApiError::new(Code::NotPermitted, text)
    }
}
