//! Decides who may use a reply queue whose name the host generated.
//!
//! Knowing such a random name normally shows that the caller has received the request, so a reply
//! may need no grant. That does not apply to a caller that can look the name up.

use oncue_access::identity::Right;
use oncue_core::amqp::private_reply_queues;
use oncue_core::definition::Pattern;
use oncue_core::names::QueueName;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;

use crate::error::Result;
use crate::session::Session;

impl Session {
    /// Checks that the client may use `address` as a message's reply-to queue. Without this check,
    /// a client could make a handler send replies to another client's reply queue.
    ///
    /// # Errors
    /// Returns `not-permitted` if the client needs the `put` right on the reply queue and lacks it.
    pub fn check_reply_to(&self, address: &QueueName) -> Result<()> {
        let queues = private_reply_queues(Some(address), None);
        queues.iter().try_for_each(|it| self.check_reply_queue(it))
    }

    /// Checks that the client may have replies sent to the server-named queue `address`.
    fn check_reply_queue(&self, address: &QueueName) -> Result<()> {
        // Reply queues have random names, so a client that knows the name is normally entitled to
        // use it. The `put` right is needed only if the client could have found the name by listing
        // queues or browsing messages.
        let (handle, local) = (self.handle(), address.local());
        let is_here = address
            .manager()
            .is_none_or(|it| it.as_str() == handle.manager_name());
        if !is_here {
            return match self.can_browse_others() {
                true => self.require(Right::Put, address),
                false => Ok(()),
            };
        }
        let declared = handle.declared();
        // A caller that may take the replies is the one that waits for them.
        let is_own = self.identity().may_on(Right::Get, &local)
            || declared.is_private_to(&local, &self.identity().name);
        if is_own || !self.can_look_up(&local) || declared.declaration(&local).is_none() {
            return Ok(());
        }
        self.require(Right::Put, &local)
    }

    /// Applies [`Self::check_reply_to`] to a message that may have AMQP properties, which hold a
    /// reply-to address of their own.
    pub(crate) fn check_reply_addresses(&self, options: &PutOptions) -> Result<()> {
        let queues = private_reply_queues(options.reply_to.as_ref(), options.amqp.as_ref());
        queues.iter().try_for_each(|it| self.check_reply_queue(it))
    }

    /// Returns a filter that accepts the reply-to addresses that this session's client may use. The
    /// client must be a remote queue manager.
    ///
    /// An address is accepted if the client has the `transfer` right on it, or if it passes
    /// [`Self::check_reply_to`].
    pub(crate) fn reply_addresses_of_sender(&self) -> VisibleQueues {
        let session = self.clone();
        VisibleQueues::by(move |address| {
            session.identity().may_on(Right::Transfer, address)
                || session.check_reply_to(address).is_ok()
        })
    }

    /// Returns whether the client could find the reply queue name `address` without consuming a
    /// request, by listing queues or browsing messages.
    ///
    /// If so, knowing the name does not entitle the client to reply.
    ///
    /// Always returns `false` for a client that may consume from all queues.
    pub(crate) fn can_look_up(&self, address: &QueueName) -> bool {
        let identity = self.identity();
        !identity.may(Right::Get) && (identity.sees(address) || self.can_browse_others())
    }

    /// Returns whether the client may browse any queue from which it may not consume.
    fn can_browse_others(&self) -> bool {
        let identity = self.identity();
        if identity.may(Right::Get) {
            return false;
        }
        let gets = identity.queues(Right::Get);
        let may_get = |browsed: &Pattern| {
            gets.contains(browsed)
                || QueueName::new(browsed.as_str()).is_ok_and(|it| identity.may_on(Right::Get, &it))
        };
        !identity.queues(Right::Browse).iter().all(may_get)
    }
}
