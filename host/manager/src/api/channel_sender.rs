//! Checks the names inside a received message against the sending queue manager's rights.
//! Routing keys, dead-letter records and reply-to addresses can all direct later messages.

use oncue_core::amqp::{BCC, CC, Properties, Publication, private_reply_queues};
use oncue_core::code::Code;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::unit_of_work::Put;

use super::carried_records::UNVERIFIED;
use crate::contract::amqp::has_extra_keys;
use crate::contract::channel::SenderRights;
use crate::contract::error::ApiError;
use crate::contract::reply::{self, NO_REQUEST, UNTAGGED};
use crate::queues::ManagerState;

/// The queue manager that sent a channel batch, with the rights of its token.
pub(super) struct ChannelSender<'a> {
    pub(super) shared: &'a ManagerState,
    pub(super) rights: &'a SenderRights,
    pub(super) from: &'a ManagerName,
}

impl ChannelSender<'_> {
    /// Replaces the routing key of `sent` if it names a queue that the sender may not write to. A
    /// message with extra keys is left to [`Self::check_extra_keys`].
    ///
    /// The new routing key is the name of the destination queue, `to`. Returns `None` if that name
    /// is too long for a routing key.
    #[cold]
    pub(super) fn with_permitted_keys(
        &self,
        sent: Publication,
        to: &QueueName,
    ) -> Option<Publication> {
        if !self.rights.is_restricted || has_extra_keys(&sent) {
            return Some(sent);
        }
        // Dead-lettering can later route the message to the queues that its routing keys name,
        // which would bypass the sender's permissions.
        let routes_by_name = self.shared.queue_state(to).is_some_and(|queue| {
            queue
                .declaration()
                .is_some_and(|it| it.exchange_for_own_keys() == Some(""))
        });
        let is_allowed = |key: &String| {
            QueueName::from_amqp_address(key)
                .is_some_and(|it| self.rights.queues.has(&self.shared.localized(&it)))
        };
        let names_queues = sent.exchange().is_empty() || routes_by_name;
        if !names_queues || sent.all_routing_keys().iter().all(is_allowed) {
            return Some(sent);
        }
        let copy = sent.with_route("", &to.local().to_amqp()).ok()?;
        Some(match copy.has_properties() {
            true => copy.with_headers(&[(CC, None), (BCC, None)]),
            false => copy,
        })
    }

    /// Appends `@SENDER` to the `user-id` of `sent`, so that a consumer cannot mistake it for a
    /// user of this queue manager. A host without tokens authenticates no users, and keeps the id.
    #[cold]
    pub(super) fn with_qualified_user(&self, sent: Publication) -> Publication {
        let properties = sent.properties();
        let Some(user) = properties
            .user_id
            .filter(|_| self.rights.identity.is_some())
        else {
            return sent;
        };
        let user = String::from_utf8_lossy(user);
        let room = usize::from(u8::MAX) - self.from.as_str().len() - 1;
        let user = format!("{}@{}", &user[..user.floor_char_boundary(room)], self.from);
        sent.with_properties(&Properties {
            user_id: Some(user.as_bytes()),
            ..properties
        })
    }

    /// Fails if the message has an exchange, extra routing keys or a reply-to queue that the sender
    /// may not use.
    ///
    /// A message that returns from a cancelled move got its exchange's name here.
    pub(super) fn check_names(&self, put: &Put, is_returning: bool) -> Result<(), ApiError> {
        if !is_returning {
            self.check_exchange(put)?;
        }
        self.check_extra_keys(put)?;
        self.check_reply_to(put)
    }

    /// Fails if the message has keys in `CC` or `BCC`, unless the sender may write to all queues.
    pub(super) fn check_extra_keys(&self, put: &Put) -> Result<(), ApiError> {
        // The keys cannot be removed instead, because a retry may need one to reach its queue.
        if !self.rights.is_restricted || !put.header.amqp.as_ref().is_some_and(has_extra_keys) {
            return Ok(());
        }
        let why = format!(
            "the message has further routing keys in CC or BCC, which could lead a dead letter to \
             any queue; give the token of the sending queue manager \"{sender}\" the right \
             \"transfer\" on all queues",
            sender = self.from
        );
        Err(ApiError::new(Code::NotPermitted, why))
    }

    /// Fails if the sender may not publish to the exchange that the message names as its origin.
    fn check_exchange(&self, put: &Put) -> Result<(), ApiError> {
        // Consumers may trust a message because of its exchange. The name cannot be changed
        // instead, because some consumers publish their retries to it.
        let exchange = put.header.amqp.as_ref().map_or("", Publication::exchange);
        if exchange.is_empty() || self.rights.may_publish(exchange) {
            return Ok(());
        }
        let why = format!(
            "the message comes from exchange {exchange:?}, but the token of the sending queue \
             manager \"{sender}\" may not use that name here; give the token the right \
             \"publish\" on that exchange",
            sender = self.from
        );
        Err(ApiError::new(Code::NotPermitted, why))
    }

    /// Returns the queue to which a dead letter from another queue manager may be redriven.
    /// `origin` is the source queue that the sender claims.
    ///
    /// If the claim cannot be trusted, returns a placeholder name that prevents a redrive.
    pub(super) fn redrive_target(&self, origin: &QueueName) -> QueueName {
        // A redrive uses this manager's credentials. Trust the claim only if the sender may put to
        // the queue, or if the queue is on the sender's own manager.
        let here = self.shared.name_here(origin, self.from);
        if self.rights.queues.has(&here) {
            return here;
        }
        let manager = origin.manager().unwrap_or_else(|| self.from.clone());
        if manager == *self.from && self.rights.vouches_for(self.from) {
            return origin.at(self.from);
        }
        // No channel has this name, so a redrive leaves the dead letter in place.
        let claimed = manager.as_str().trim_start_matches(UNVERIFIED);
        let marked = ManagerName::new(&format!("{UNVERIFIED}{claimed:.64}"));
        origin.at(&marked.expect("a prefix and a shortened name make a valid name"))
    }

    /// Fails if the sending queue manager may not use the message's reply-to queue. This keeps a
    /// sender from directing a handler's reply to another client's private queue.
    pub(super) fn check_reply_to(&self, put: &Put) -> Result<(), ApiError> {
        // Only server-named AMQP queues are private in this way. A sender may always name its own
        // queues.
        let is_refused = |address: &QueueName| {
            address.manager().as_ref() != Some(self.from)
                && !self.rights.reply_addresses.has(address)
        };
        let private = private_reply_queues(put.header.reply_to.as_ref(), put.header.amqp.as_ref());
        let Some(address) = private.into_iter().find(is_refused) else {
            return Ok(());
        };
        let why = format!(
            "the token of \"{sender}\" may not name queue \"{address}\" as reply-to. The token can \
             discover other clients' reply queues with its \"observe\" or \"browse\" right, so it \
             could direct forged replies to them. Give the token the right \"transfer\" on that \
             queue, or use a token that cannot observe or browse",
            sender = self.from
        );
        Err(ApiError::new(Code::NotPermitted, why))
    }

    /// Flags an incoming message that names `oncue.replies` as its reply-to queue without
    /// permission. The flag keeps a waiting handler from accepting a forged reply.
    ///
    /// `is_stray` means that the sender forwarded the message because its queue has moved away.
    pub(super) fn mark_request(&self, put: &mut Put, is_stray: bool) {
        // Handlers receive replies on `oncue.replies`. A sender without access to that queue could
        // name it as the reply-to address, and so trick a handler into writing there. The flag is
        // stored in the `oncue-request` property. Messages that could be genuine requests from a
        // handler are not flagged. Dead letters are checked too, because they can be redriven.
        let Some(reply_to) = &put.header.reply_to else {
            return;
        };
        if !reply::is_reply_queue(reply_to)
            || put.queue == QueueName::replies()
            || self.rights.queues.has(reply_to)
        {
            return;
        }
        let mark = match reply_to.manager() {
            // This manager's own request can come back as a stray after a cancelled move.
            None if !is_stray => NO_REQUEST,
            // The requester checks the tag itself.
            _ if reply::request_of(&put.header).is_some() => return,
            // A manager of an older release sets no tag on its requests.
            Some(it) if it == *self.from && self.rights.vouches_for(self.from) => return,
            _ => UNTAGGED,
        };
        reply::set_request(&mut put.header.properties, Some(mark));
    }
}
