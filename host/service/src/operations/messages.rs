//! Puts, browses and repairs messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use oncue_access::audit::Entry;
use oncue_access::identity::{ExchangeRight, Identity, Right};
use oncue_core::amqp::Publication;
use oncue_core::code::Code;
use oncue_core::declared::Declaration;
use oncue_core::exchange::ExchangeName;
use oncue_core::message::{Body, DeadLetterReason, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::PutAnswer;
use oncue_manager::api::{
    Browsed, Edit, Lineage, MessageState, Repeatable, Resend, Search, SearchPage, resend_target,
};
use oncue_manager::contract::failures::LastFailure;
use oncue_manager::contract::port::PutRequest;
use oncue_manager::{ApiError, Handle};

use super::facet::facet;
use crate::error::{Result, internal};
use crate::operation::Operation::*;
use crate::redaction;
use crate::session::Subject::*;

facet!(Messages, messages, "messages");

/// Returns whether `message` may be a dead letter because its sender lacked a right.
fn was_refused(message: &Message) -> bool {
    // A record keeps only the first and the latest failure, so a later one can hide a refusal.
    let put_by = message.header.put_by.as_deref().unwrap_or_default();
    message.dead_letter.as_ref().is_some_and(|it| {
        it.reason == DeadLetterReason::NotPermitted
            || (it.first.is_some() && put_by.starts_with("channel/"))
    })
}

/// Returns whether `edit` changes a message's body, properties, content type, correlation id or
/// reply-to address.
fn changes_content(edit: &Edit) -> bool {
    edit.body.is_some()
        || !edit.unset.is_empty()
        || !edit.options.properties.is_empty()
        || edit.options.content_type.is_some()
        || edit.options.correlation_id.is_some()
        || edit.options.reply_to.is_some()
}

/// Makes a resend's `duplicate-key` error quote the caller's idempotency key. `keys` contains the
/// stored key and the caller's key, in that order.
fn with_given_key(mut error: ApiError, keys: Option<(String, String)>) -> ApiError {
    if error.code == Code::DuplicateKey
        && let Some((stored, given)) = keys
    {
        error.message = error.message.replace(&stored, &given);
    }
    error
}

/// A handle for reading the bodies of messages that were already returned to the client. It checks
/// no permissions, because the operation that returned the messages did so.
#[derive(Clone)]
pub struct Contents(Handle);

impl Contents {
    /// Reads a whole body. It may block.
    pub fn body(&self, body: &Body) -> Result<Bytes> {
        self.0.messages().body(body)
    }

    /// Reads a part of a body. It may block.
    pub fn read_body(&self, body: &Body, offset: u64, length: u64) -> Result<Bytes> {
        self.0.messages().read_body(body, offset, length)
    }
}

/// Redacts the dead-letter records in `page`, hiding the queue and exchange names that `identity`
/// may not see.
fn redacted(identity: &Identity, mut page: SearchPage) -> SearchPage {
    for (browsed, _) in &mut page.messages {
        redaction::message(identity, &mut browsed.message);
    }
    page
}

/// Makes a text search ignore queue names if `identity` lacks the `observe` right. Otherwise the
/// client could discover the name of a queue that it may not see by searching for it.
fn restricted(identity: &Identity, mut search: Search) -> Search {
    if let Some(text) = &mut search.text
        && !identity.may(Right::Observe)
    {
        text.skip_queue_names();
    }
    search
}

impl Messages<'_> {
    /// Puts one message. The put is forwarded if another queue manager stores the queue.
    ///
    /// `repeatable`, if given, identifies the request, so that resending it after a failover does
    /// not create a duplicate.
    pub async fn put(
        self,
        mut put: PutRequest,
        repeatable: Option<Repeatable>,
    ) -> Result<PutAnswer> {
        let has_key = put.options.idempotency_key.is_some();
        let Some(home) = self.route_put(&put.queue, has_key, repeatable).await? else {
            return self
                .put_here(vec![put], repeatable)
                .await?
                .pop()
                .ok_or_else(internal);
        };
        self.check_reply_to_of(&put)?;
        put.options.reply_to = put.options.reply_to.map(|queue| self.name_abroad(&queue));
        let (queue, key) = (put.queue.clone(), put.options.idempotency_key.clone());
        let answer = self.config().home_link.put(home, put).await;
        let is_same = match &answer {
            Ok(answer) => answer.repeated.then_some(true),
            Err(error) => (error.code == Code::DuplicateKey).then_some(false),
        };
        if let Some((key, is_same)) = key.zip(is_same) {
            self.check_key_reuse(&queue, &key, is_same)?;
        }
        answer.map_err(|error| self.redact(error))
    }

    /// Commits puts to the local store, without forwarding the request to another queue manager.
    ///
    /// A front end that does its own forwarding must first call
    /// [`route_put`](crate::Session::route_put) to check that the queue is stored locally.
    pub async fn put_here(
        self,
        puts: Vec<PutRequest>,
        repeatable: Option<Repeatable>,
    ) -> Result<Vec<PutAnswer>> {
        // Not wrapped in `perform`, which would enlarge the future of every put.
        self.authorize_puts(&puts)?;
        let (handle, putter) = (self.0.handle(), self.putter());
        let answers = match repeatable {
            Some(request) => Box::pin(handle.put_repeatable(puts, putter, request)).await,
            None => handle.put(puts, putter).await,
        };
        answers.map_err(|error| self.redact(error))
    }

    /// Checks that the caller may make each of these puts.
    #[inline]
    pub(super) fn authorize_puts(self, puts: &[PutRequest]) -> Result<()> {
        for put in puts {
            self.authorize_one_put(put)
                .inspect_err(|_| self.name_object(put.queue.as_str()))?;
        }
        Ok(())
    }

    #[inline]
    fn authorize_one_put(self, put: &PutRequest) -> Result<()> {
        self.authorize(PutMessage, OnQueue(&put.queue))?;
        self.check_reply_to_of(put)?;
        if let Some(key) = &put.options.idempotency_key {
            self.check_key_reuse_here(put, key)?;
        }
        Ok(())
    }

    #[inline]
    fn check_reply_to_of(self, put: &PutRequest) -> Result<()> {
        match &put.options.reply_to {
            Some(address) => self.check_reply_to(address),
            None => Ok(()),
        }
    }

    /// Puts several messages atomically. `repeatable`, if given, identifies the request so that a
    /// retry does not create duplicates.
    ///
    /// Returns the result of each put, and the names of any remote destination queues
    /// (`QUEUE@MANAGER`). Messages for a remote queue are committed to a local transmission queue.
    pub async fn put_unit(
        self,
        puts: Vec<PutRequest>,
        repeatable: Option<Repeatable>,
    ) -> Result<(Vec<PutAnswer>, Vec<String>)> {
        self.authorize(PutUnit, OnHost)?;
        let transmitted = self.await_homes(&puts).await?;
        Ok((self.put_here(puts, repeatable).await?, transmitted))
    }

    /// Waits while any destination queue of `puts` is being switched over to another queue manager.
    /// Then returns the destination queues that are stored on other managers, as `QUEUE@MANAGER`.
    pub(super) async fn await_homes(self, puts: &[PutRequest]) -> Result<Vec<String>> {
        let (handle, mut transmitted) = (self.0.handle(), Vec::new());
        if handle.homes().in_use() {
            let queues = Vec::from_iter(BTreeSet::from_iter(
                puts.iter().map(|put| put.queue.clone()),
            ));
            for queue in &queues {
                self.require(Right::Put, queue)
                    .inspect_err(|_| self.name_object(queue.as_str()))?;
            }
            handle.homes().wait_for_switch(&queues).await;
            let at_home = |queue| Some(format!("{queue}@{}", handle.homes().elsewhere(queue)?));
            transmitted.extend(queues.iter().filter_map(at_home));
        }
        Ok(transmitted)
    }

    /// Checks that the target queue of a put exists, without putting a message.
    pub async fn prepare_put(self, queue: &QueueName) -> Result<()> {
        let work = async {
            if !queue.is_remote() {
                self.handle().queues().get(queue.clone()).await?;
            }
            Ok(())
        };
        self.perform(PreparePut, OnQueue(queue), work).await
    }

    /// Reads a page of a queue's messages and converts it with `encode`. The page includes body
    /// previews if `reads_bodies` is set.
    ///
    /// `encode` runs on the thread that read the page. Each of these threads holds one page at a
    /// time and their number is limited, which bounds memory use.
    pub async fn browse<T: Send + 'static>(
        self,
        queue: &QueueName,
        search: Search,
        reads_bodies: bool,
        encode: impl FnOnce(SearchPage) -> T + Send + 'static,
    ) -> Result<T> {
        let name = queue.clone();
        let identity = Arc::clone(&self.0.principal.identity);
        let search = restricted(&identity, search);
        let work = self.scanning(move |handle| {
            let encode = |page: SearchPage| encode(redacted(&identity, page));
            if reads_bodies {
                return handle.messages().search(&name, &search).map(encode);
            }
            let page =
                handle
                    .messages()
                    .browse(&name, search.cursor, search.max, search.ready_only)?;
            Ok(encode(SearchPage {
                scanned: page.messages.len(),
                damaged: page.damaged,
                messages: page.messages.into_iter().map(|one| (one, None)).collect(),
                next: page.next,
            }))
        });
        self.perform(BrowseMessages, OnQueue(queue), work).await
    }

    /// Searches all queues that the caller may browse. `encode` receives the page of matches and
    /// the queue of each match. It runs on the thread that did the search.
    pub async fn search<T: Send + 'static>(
        self,
        search: Search,
        encode: impl FnOnce(SearchPage, Vec<QueueName>) -> T + Send + 'static,
    ) -> Result<T> {
        let browsable = self.queues_with(Right::Browse);
        let identity = Arc::clone(&self.0.principal.identity);
        let search = restricted(&identity, search);
        let work = self.scanning(move |handle| {
            let (page, queues) = handle.messages().search_all(&browsable, &search)?;
            Ok(encode(redacted(&identity, page), queues))
        });
        self.perform(SearchMessages, OnHost, work).await
    }

    /// Finds a message on any queue that the caller may browse. Returns it with a preview of its
    /// body.
    pub async fn find(self, id: MessageId) -> Result<(QueueName, Browsed, Option<String>)> {
        let browsable = self.queues_with(Right::Browse);
        let work = self.scanning(move |handle| {
            let (queue, found) = handle.messages().find(id, &browsable)?;
            let preview = handle.messages().preview(&found.message);
            Ok((queue, found, preview))
        });
        let (queue, mut found, preview) = self.perform(FindMessage, OnHost, work).await?;
        redaction::message(self.identity(), &mut found.message);
        Ok((queue, found, preview))
    }

    /// Returns the messages that led to message `id` or resulted from it. Only queues that the
    /// caller may browse are included.
    pub async fn lineage(self, id: MessageId) -> Result<Lineage> {
        let browsable = self.queues_with(Right::Browse);
        let work = self.scanning(move |handle| handle.messages().lineage(id, &browsable));
        let mut lineage = self.perform(ShowLineage, OnHost, work).await?;
        for relative in &mut lineage.messages {
            if let Some(detail) = &mut relative.detail {
                redaction::handler_text(self.identity(), detail);
            }
        }
        Ok(lineage)
    }

    /// Returns one message, leaving it on the queue.
    pub async fn show(self, queue: &QueueName, id: MessageId) -> Result<Browsed> {
        let mut browsed = self.peek(queue, id).await?;
        redaction::message(self.identity(), &mut browsed.message);
        Ok(browsed)
    }

    /// Returns one message without redacting its dead-letter record.
    async fn peek(self, queue: &QueueName, id: MessageId) -> Result<Browsed> {
        let name = queue.clone();
        let work = self.blocking(move |handle| handle.messages().peek(&name, id));
        self.perform(ShowMessage, OnQueue(queue), work).await
    }

    /// Removes a message for good.
    pub async fn remove(self, queue: &QueueName, id: MessageId) -> Result<()> {
        let work = self.handle().messages().remove(queue, id);
        self.perform(RemoveMessage, OnMessage(queue, id), work)
            .await
    }

    /// Makes a parked or waiting message available at once.
    pub async fn release(self, queue: &QueueName, id: MessageId) -> Result<()> {
        let work = async {
            self.check_early_delivery(queue)?;
            self.handle().messages().release(queue, id).await
        };
        self.perform(ReleaseMessage, OnMessage(queue, id), work)
            .await
    }

    /// Retries a queue's failed messages immediately, and returns the number of messages affected.
    pub async fn retry(self, queue: &QueueName) -> Result<u64> {
        let work = async {
            self.check_early_delivery(queue)?;
            self.handle().messages().retry_now(queue).await
        };
        let count = |count: &u64, entry: &mut Entry| entry.messages = Some(*count);
        self.perform_with(RetryMessages, OnQueue(queue), work, count)
            .await
    }

    /// Puts an edited copy of a message. Returns the copy's queue and the result of the put.
    pub async fn resend(
        self,
        queue: &QueueName,
        id: MessageId,
        edit: Edit,
    ) -> Result<(QueueName, Resend)> {
        let (subject, work) = (OnMessage(queue, id), self.put_copy(queue, id, edit));
        self.perform_with(ResendMessage, subject, work, |(to, answer), entry| {
            entry.copy = Some(format!("{to}/{}", answer.put.id));
        })
        .await
    }

    /// Checks that the client may resend the message `original` with the changes in `edit`.
    ///
    /// Changing the content requires the `publish` right on the exchange that the message came
    /// from, and so does resending a message that was refused for lack of a right. Operators are
    /// exempt, because they need to repair messages.
    fn check_exchange_of_edit(self, original: &Message, edit: &Edit) -> Result<()> {
        // The copy keeps the exchange's name, so consumers would believe that the edited content
        // was published there.
        let name = original.header.amqp.as_ref().map_or("", |it| it.exchange());
        let is_unverified = was_refused(original) || changes_content(edit);
        if name.is_empty() || !is_unverified || self.identity().role.gives(Right::Operate) {
            return Ok(());
        }
        let exchange = ExchangeName::new(name).map_err(|_| internal())?;
        self.require_on_exchange(ExchangeRight::Publish, &exchange)
    }

    /// Checks that the client may use the routing keys in `publication`. Call this before storing
    /// the message on the queue `to`.
    pub(super) fn check_routing_keys(
        self,
        publication: &Publication,
        to: &QueueName,
    ) -> Result<()> {
        // If the message is dead-lettered later, the broker routes it by these keys without any
        // permission check. The client must therefore be allowed to send to those destinations now.
        self.check_copy_keys(publication)?;
        if self.is_elsewhere(to) && !self.identity().role.gives(Right::Operate) {
            return self.check_keys_of_message(publication, to);
        }
        let local = self.without_own_manager(to);
        let declaration = self.handle().declared().declaration(&local);
        let next = declaration
            .as_ref()
            .and_then(Declaration::exchange_for_own_keys);
        match (publication.exchange(), next) {
            ("", Some(_)) if !self.identity().role.gives(Right::Operate) => {
                self.check_keys_as_queues(publication, to)?;
                self.check_keys_of_message(publication, to)
            }
            ("", _) | (_, Some("")) => self.check_keys_as_queues(publication, to),
            (_, Some(name)) if !self.identity().role.gives(Right::Operate) => {
                let exchange = ExchangeName::new(name).map_err(|_| internal())?;
                self.require_on_exchange(ExchangeRight::Publish, &exchange)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the client has the `put` right on every queue named by a routing key in
    /// `publication`, except `to`.
    fn check_keys_as_queues(self, publication: &Publication, to: &QueueName) -> Result<()> {
        // The message could later be dead-lettered through the default exchange, which treats
        // routing keys as queue names. The error must not name the key, because it could come from
        // the confidential `BCC` header.
        let is_allowed = |key: &String| match QueueName::from_amqp_address(key) {
            Some(queue) => queue == to.local() || self.require(Right::Put, &queue).is_ok(),
            None => self.require_everywhere(Right::Put).is_ok(),
        };
        if publication.all_routing_keys().iter().all(is_allowed) {
            return Ok(());
        }
        let text = format!(
            "token \"{token}\" lacks the right \"put\" on a queue named in the message's routing \
             key, CC or BCC header. Ask for the right, or put the body as a new message without \
             those routing keys. The message could later be dead-lettered to that queue",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }

    async fn put_copy(
        self,
        queue: &QueueName,
        id: MessageId,
        mut edit: Edit,
    ) -> Result<(QueueName, Resend)> {
        if edit.remove {
            self.require(Right::Operate, queue)?;
        }
        // The mark makes redrives skip the original, so it needs the same right as a redrive.
        edit.may_mark = self.identity().may_on(Right::Operate, queue);
        let (action, given_key) = (edit.action(), edit.options.idempotency_key.clone());
        let original = self.peek(queue, id).await?.message;
        self.require(
            Right::Put,
            edit.to.as_ref().unwrap_or(resend_target(queue, &original)),
        )?;
        self.check_exchange_of_edit(&original, &edit)?;
        let is_edited = changes_content(&edit);
        // A body that is read from the store takes memory as one that is sent does.
        let limits = self.limits();
        let mut memory = limits.bodies.share(self.holder());
        if edit.body.is_none() {
            let size = original.body.len().min(limits.bounds.body_limit as u64) as usize;
            memory.grow(size, size, limits.bounds.body_wait).await?;
        }
        let (name, source) = (queue.clone(), original.clone());
        let copy = self
            .blocking(move |it| it.messages().copy_of(&name, &source, edit))
            .await?;
        if let Some(publication) = &copy.options.amqp {
            let has_unchecked_keys = is_edited
                || was_refused(&original)
                || copy.queue != *resend_target(queue, &original)
                || self.handle().dead_letters().needs_key_check(&original);
            match has_unchecked_keys {
                true => self.check_routing_keys(publication, &copy.queue)?,
                false => self.check_copy_keys(publication)?,
            }
        }
        self.check_reply_addresses(&copy.options)?;
        if let Some(key) = &copy.options.idempotency_key {
            self.check_key_reuse_here(&copy, key)?;
        }
        let to = copy.queue.clone();
        let keys = copy.options.idempotency_key.clone().zip(given_key);
        let answer = self
            .handle()
            .messages()
            .resend(queue, &original, copy, action, self.putter());
        let answer = answer.await.map_err(|error| with_given_key(error, keys))?;
        Ok((to, answer))
    }

    /// Returns the error from the last failed attempt to process `message`, with queue names masked
    /// if the client may not see them.
    ///
    /// Set `names_no_other` to also mask all queues other than the one where the attempt failed.
    pub fn last_error(
        self,
        message: &Message,
        state: MessageState,
        names_no_other: bool,
    ) -> Option<LastFailure> {
        let mut error = self.handle().messages().last_error(message, state)?;
        redaction::last_error(self.identity(), &mut error, names_no_other);
        Some(error)
    }

    /// Returns a reader that loads the body of a message that the caller has already obtained, for
    /// example by browsing.
    pub fn contents(self) -> Contents {
        Contents(self.handle().clone())
    }
}
