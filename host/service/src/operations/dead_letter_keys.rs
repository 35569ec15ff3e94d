//! Keeps a caller from choosing a dead letter's routing key on an exchange that it may not use.
//!
//! A queue without `x-dead-letter-routing-key` dead-letters each message with the message's own
//! routing keys. No caller is known by then, so the rights are checked when the keys are chosen.
//! The declaration of a queue at another queue manager is unknown, so the worst case is assumed.
//! Errors for AMQP clients give the fix before the reason, because AMQP cuts them at 255 bytes.

use oncue_access::identity::{ExchangeRight, Right};
use oncue_core::amqp::Publication;
use oncue_core::code::Code;
use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::contract::amqp::has_extra_keys;

use crate::error::Result;
use crate::session::Session;

impl Session {
    /// Checks that the caller may bind `queue`, which lets the publishers of the source exchange
    /// choose the routing keys of the queue's dead letters.
    pub(super) fn check_keys_of_binding(&self, queue: &QueueName) -> Result<()> {
        let Some(right) = self.missing_right_to_choose_keys(queue) else {
            return Ok(());
        };
        let text = format!(
            "token \"{token}\" lacks the right {right}. Ask an administrator to bind queue \
             \"{queue}\", or use a local queue with x-dead-letter-routing-key. Otherwise, \
             publishers could choose the routing keys of its dead letters",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Checks that the caller may make `queue` a backout queue. Failed messages keep their routing
    /// keys, so this has the same effect as a binding.
    pub(super) fn check_keys_of_backout(&self, queue: &QueueName) -> Result<()> {
        // Without an exchange, the caller cannot choose keys for a queue at another manager.
        let may_publish = self.identity().may_on_some_exchange(ExchangeRight::Publish);
        let right = self.missing_right_to_choose_keys(queue);
        let Some(right) = right.filter(|_| may_publish || !self.is_elsewhere(queue)) else {
            return Ok(());
        };
        let text = format!(
            "token \"{token}\" lacks the right {right}. Making \"{queue}\" a backout queue needs \
             that right, because the queue can dead-letter a message with the routing key that its \
             publisher chose. Use another queue, or ask an administrator to make the change",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Checks that the caller may store a message with the routing keys of `sent` on `queue`. The
    /// queue's own name is always allowed. If `queue` is at another manager, so are the names of
    /// other such queues on which the caller has `put`.
    ///
    /// This does not check a queue that dead-letters to the default exchange. There, the caller
    /// needs the `put` right on each queue that a key names.
    #[cold]
    pub(super) fn check_keys_of_message(
        &self,
        sent: &Publication,
        queue: &QueueName,
    ) -> Result<()> {
        let local = self.without_own_manager(queue);
        let declaration = self.handle().declared().declaration(&local);
        let is_elsewhere = self.is_elsewhere(queue);
        if !is_elsewhere && declaration.is_some_and(|it| it.exchange_for_own_keys() == Some("")) {
            return Ok(());
        }
        let Some(right) = self.missing_right_to_choose_keys(queue) else {
            return Ok(());
        };
        let is_allowed = |key: &String| {
            QueueName::from_amqp_address(key).is_some_and(|it| {
                self.without_own_manager(&it) == local
                    || (is_elsewhere && it == local.local())
                    || (is_elsewhere
                        && self.is_elsewhere(&it)
                        && self.require(Right::Put, &it).is_ok())
            })
        };
        if sent.all_routing_keys().iter().all(is_allowed) {
            return Ok(());
        }
        let text = format!(
            "token \"{token}\" lacks the right {right}. Ask for it, or put the body as a new \
             message. The routing key is not the queue's name, and the queue could dead-letter \
             the message with that key",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Checks that the caller may store a message with the keys in the `CC` and `BCC` of `sent`.
    ///
    /// One key that matches a binding carries all the others along, through any later backout,
    /// forward or dead-letter exchange. The first destination therefore does not matter.
    #[cold]
    pub(super) fn check_copy_keys(&self, sent: &Publication) -> Result<()> {
        if !has_extra_keys(sent) || self.require_everywhere(Right::Put).is_ok() {
            return Ok(());
        }
        let text = format!(
            "token \"{token}\" lacks the right \"put\" on all queues. Ask for it, or send one \
             message for each routing key, without CC and BCC. A dead letter could carry the keys \
             in those headers past a binding",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    /// Describes the right that the caller lacks to choose the routing keys of the dead letters of
    /// `queue`. Returns `None` if it lacks none, or if those keys are not used.
    fn missing_right_to_choose_keys(&self, queue: &QueueName) -> Option<&'static str> {
        // A caller that may put to every queue can reach no further queue.
        if self.require_everywhere(Right::Put).is_ok() {
            return None;
        }
        if self.is_elsewhere(queue) {
            return Some("\"put\" on all queues");
        }
        let local = self.without_own_manager(queue);
        let declaration = self.handle().declared().declaration(&local)?;
        let exchange = declaration.exchange_for_own_keys()?;
        if exchange.is_empty() {
            return Some("\"put\" on all queues");
        }
        let may_publish = ExchangeName::new(exchange)
            .is_ok_and(|it| self.identity().may_on_exchange(ExchangeRight::Publish, &it));
        (!may_publish).then_some("\"publish\" on the destination queue's dead-letter exchange")
    }

    /// Returns whether another queue manager stores `queue`, and thus decides where its failed
    /// messages go.
    pub(super) fn is_elsewhere(&self, queue: &QueueName) -> bool {
        let local = self.without_own_manager(queue);
        local.is_remote() || self.handle().homes().elsewhere(&local).is_some()
    }

    /// Returns whether `queue` has a home. Queues of other managers can then send it their failed
    /// messages.
    pub(super) fn has_home(&self, queue: &QueueName) -> bool {
        self.handle().homes().queue_with_home(queue).is_some()
    }

    /// Removes the `@MANAGER` suffix from `queue` if it names this queue manager.
    pub(super) fn without_own_manager(&self, queue: &QueueName) -> QueueName {
        match queue.manager() {
            Some(it) if it.as_str() == self.handle().manager_name() => queue.local(),
            _ => queue.clone(),
        }
    }
}
