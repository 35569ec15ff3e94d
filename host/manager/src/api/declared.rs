//! Declares, deletes and purges queues as AMQP clients do.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::code::Code;
use oncue_core::declared::{DeathReason, Declaration, SERVER_PREFIX};
use oncue_core::definition::{QueueAttributes, Usage};
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Unit;
use tokio::sync::oneshot;

use super::handle::{Declared, stopping};
use crate::contract::command::Command;
use crate::contract::declared::{
    Connection, DeclaredCommand, DeleteIf, Deleted, Discarded, NewQueue, QueueSummary,
};
use crate::contract::error::ApiError;
use crate::queues::QueueState;
use crate::queues::declared::is_auto_deletable;

impl Declared<'_> {
    /// Returns a queue as clients see it, which excludes one that is being created or deleted.
    fn find(self, name: &QueueName) -> Option<Arc<QueueState>> {
        let queue = self.shared.look_up(name, Arc::clone)?;
        let declared = queue.declared.as_ref();
        let is_created = declared.is_none_or(|it| it.is_created.load(Ordering::SeqCst));
        (is_created && !queue.is_deleting()).then_some(queue)
    }

    fn open(self, name: &QueueName, by: &Connection) -> Result<Option<Arc<QueueState>>, ApiError> {
        self.handle.check_owner()?;
        let queue = self.find(name);
        let declared = queue.as_ref().and_then(|it| it.declared.as_ref());
        match declared.and_then(|it| it.owner.as_ref()) {
            Some(owner) if owner != by => Err(locked(name)),
            _ => {
                if declared.is_some_and(|it| it.declaration.arguments.expires.is_some()) {
                    by.note_expiring(name);
                }
                Ok(queue)
            }
        }
    }

    /// Keeps the queues that `connection` has used from reaching their idle timeout (`x-expires`)
    /// for the next `period` milliseconds. Call this while the connection is blocked, because its
    /// client cannot keep the queues alive itself.
    pub fn renew_queues(self, connection: &Connection, period: Millis) {
        let names = connection.expiring();
        for queue in names.iter().filter_map(|name| self.find(name)) {
            self.shared.renew_for_get(&queue, period);
        }
    }

    /// Checks that a queue, if it exists, is not exclusive to another connection.
    ///
    /// # Errors
    /// `queue-locked`.
    pub fn check_access(self, name: &QueueName, by: &Connection) -> Result<(), ApiError> {
        self.open(name, by).map(drop)
    }

    /// Returns the options with which an AMQP client declared a queue. Returns `None` if the queue
    /// does not exist or was created in another way.
    #[must_use]
    pub fn declaration(self, name: &QueueName) -> Option<Declaration> {
        self.find(name)?.declaration().cloned()
    }

    /// Returns whether the queue can reject a message that an exchange routes to it, for example
    /// because of a length limit. Returns `None` if the queue does not exist.
    #[must_use]
    pub fn can_refuse_copies(self, name: &QueueName) -> Option<bool> {
        // Any queue that was not declared by an AMQP client is assumed to be able to refuse.
        if name.is_remote() {
            return Some(true);
        }
        let queue = self.find(name)?;
        let Some(declaration) = queue.declaration() else {
            return Some(true);
        };
        let attributes = queue.attributes.load();
        let is_restricted = attributes.max_depth < declaration.max_depth()
            || attributes.max_message_length < QueueAttributes::default().max_message_length
            || attributes.idempotency_window > QueueAttributes::default().idempotency_window
            || !attributes.put
            || attributes.usage != Usage::Normal
            || attributes.home.is_some();
        Some(is_restricted || declaration.arguments.rejects_publishes())
    }

    /// Returns whether a queue exists and is permanent. A queue is temporary if it was declared as
    /// non-durable, as auto-delete or with `x-expires`.
    #[must_use]
    pub fn is_lasting(self, name: &QueueName) -> bool {
        let queue = self.find(name);
        queue.is_some_and(|it| !it.declaration().is_some_and(Declaration::is_temporary))
    }

    /// Returns whether a queue has a server-generated name and is exclusive to a connection that
    /// logged in with the access token named `token`.
    #[must_use]
    pub fn is_private_to(self, name: &QueueName, token: &str) -> bool {
        name.as_str().starts_with(SERVER_PREFIX) && self.is_exclusive_to(name, token)
    }

    /// Returns whether a queue is exclusive to a connection that logged in with the access token
    /// named `token`.
    #[must_use]
    pub fn is_exclusive_to(self, name: &QueueName, token: &str) -> bool {
        let is_own = |queue: &Arc<QueueState>| {
            (queue.declared.as_ref()).is_some_and(|it| it.owner.is_some() && it.token == token)
        };
        self.shared.look_up(name, is_own) == Some(true)
    }

    /// Returns a name that no queue has and that no client can guess.
    ///
    /// # Errors
    /// `invalid-name` if `prefix` is not the start of a valid name.
    pub fn unique_name(self, prefix: &str) -> Result<QueueName, ApiError> {
        let name = QueueName::new(&format!("{prefix}{:032x}", self.shared.random.secret()));
        name.map_err(|error| ApiError::verbatim(error.code(), error.to_string()))
    }

    fn summary(self, queue: &Arc<QueueState>) -> QueueSummary {
        self.shared.queue_used(queue);
        // A message that a consumer is waiting for must not be counted, purged or deleted.
        self.shared.serve_consumers(&queue.name);
        // A client may delete a queue that reports no consumers, so a plugin must count as one.
        let has_plugin = queue.attributes.load().process.is_some();
        let subscribed = self.shared.consumers.count(&queue.name);
        let consumers = subscribed.max(u32::from(has_plugin));
        QueueSummary {
            name: queue.name.clone(),
            messages: u64::try_from(queue.wakeups().ready()).unwrap_or(0),
            consumers,
        }
    }

    /// Returns the numbers of a queue's ready messages and consumers. This counts as using the
    /// queue, so it restarts the queue's idle timeout (`x-expires`).
    ///
    /// # Errors
    /// `unknown-queue` or `queue-locked`.
    pub fn inspect(self, name: &QueueName, by: &Connection) -> Result<QueueSummary, ApiError> {
        let queue = self.open(name, by)?;
        Ok(self.summary(&queue.ok_or_else(|| ApiError::unknown_queue(name))?))
    }

    /// Declares an existing queue again, which changes nothing. Returns `None` if it is missing.
    ///
    /// # Errors
    /// `queue-locked` or `inequivalent-declaration`.
    pub fn redeclare(
        self,
        name: &QueueName,
        declaration: &Declaration,
        by: &Connection,
    ) -> Result<Option<QueueSummary>, ApiError> {
        let Some(queue) = self.open(name, by)? else {
            return Ok(None);
        };
        let (checked, fix) = match queue.declaration() {
            current if current.is_some_and(|it| it.exclusive) != declaration.exclusive => {
                return Err(locked(name));
            }
            Some(current) => (
                current.check_equivalent(declaration),
                "use the existing arguments; deleting the queue loses its messages and bindings",
            ),
            None => (
                declaration.check_provided_by(&queue.attributes.load()),
                "the queue's settings are not from an AMQP declaration; declare with passive=true",
            ),
        };
        checked.map_err(|difference| {
            // Kept short, because AMQP truncates a reply text at 255 bytes.
            let text = format!(
                "inequivalent arg '{argument}' for queue \"{name}\": {difference}; {fix}",
                argument = difference.argument
            );
            ApiError::new(Code::InequivalentDeclaration, text)
        })?;
        Ok(Some(self.summary(&queue)))
    }

    /// Creates a queue. Returns false, and changes nothing, if a queue of that name exists.
    ///
    /// # Errors
    /// `reserved-name`, `too-many-definitions`, or a failed write.
    pub async fn create(self, queue: NewQueue) -> Result<bool, ApiError> {
        self.shared.require_amqp()?;
        self.await_deletion(&queue.name).await?;
        self.create_at_once(queue).await
    }

    /// Creates a queue like [`Self::create`], but returns false instead of waiting if a queue of
    /// that name is being deleted.
    ///
    /// # Errors
    /// Fails like [`Self::create`].
    pub async fn create_at_once(self, queue: NewQueue) -> Result<bool, ApiError> {
        self.shared.require_amqp()?;
        if queue.declaration.arguments.expires.is_some() {
            queue.connection.note_expiring(&queue.name);
        }
        let create = |answer| Command::Declared(DeclaredCommand::Create(Box::new(queue), answer));
        self.try_ask(create).await
    }

    /// Waits until a queue that is being deleted is gone. Returns at once for any other name.
    ///
    /// # Errors
    /// `queue-in-use` if the deletion has stalled, or a failed write.
    pub async fn await_deletion(self, name: &QueueName) -> Result<(), ApiError> {
        match self.shared.queue_state(name) {
            Some(queue) if queue.is_deleting() => self.delete_declared(&queue).await.map(drop),
            _ => Ok(()),
        }
    }

    /// Deletes a client-declared queue, and returns the number of destroyed messages.
    async fn delete_declared(self, queue: &Arc<QueueState>) -> Result<u64, ApiError> {
        let (answer, deleted) = oneshot::channel();
        self.shared.begin_deletion(queue, Some(answer));
        // A scheduler that has already exited would never drop the sender.
        if self.shared.inbox.is_closed() {
            return Err(self.refusal(stopping()));
        }
        let deleted = deleted.await.map_err(|_| stopping())?;
        deleted.map_err(|error| self.refusal(error))
    }

    /// Deletes an operator-defined or plugin-defined queue together with its messages, and returns
    /// their number.
    ///
    /// Consumers are suspended during the deletion, and are cancelled only if it succeeds.
    async fn delete_defined(self, name: &QueueName) -> Result<u64, ApiError> {
        let queues = self.handle.queues();
        // A lease makes the deletion fail, so the consumers must keep their messages.
        let is_leased = queues.get(name.clone()).await?.counts.leased > 0;
        let subscribers = self.shared.consumers.get(name).filter(|_| !is_leased);
        let _suspension = subscribers.map(|it| it.suspend(self.shared));
        // Acknowledgements that are being committed keep their messages in flight.
        let earlier = self.shared.store.commit(Unit::default()).await;
        earlier.map_err(|error| self.refusal(ApiError::from(error)))?;
        queues.delete(name.clone(), true).await
    }

    /// Returns whether HTTP clients hold leases on the queue's messages.
    async fn has_leases(self, name: &QueueName) -> Result<bool, ApiError> {
        match self.handle.queues().get(name.clone()).await {
            Ok(view) => Ok(view.counts.leased > 0),
            Err(error) if error.code == Code::UnknownQueue => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Fails if the queue holds a corrupt message. Call this before deleting the queue, because the
    /// store cannot remove such a message.
    async fn check_readable(self, queue: &QueueState) -> Result<(), ApiError> {
        // The store detects corruption only when it reads a message, so read them all.
        let (name, depth) = (&queue.name, queue.depth());
        let (mut readable, mut cursor) = (0, None);
        while readable < depth {
            // The check below reports damage, and the deletion itself reports any other failure.
            let Ok(page) = self.handle.bulk_page(name, cursor.take()) else {
                break;
            };
            readable += page.messages.len() as u64;
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
            self.handle.give_way().await?;
        }
        if readable >= depth.min(queue.depth()) || self.shared.store.damage().is_none() {
            return Ok(());
        }
        let text = format!(
            "queue \"{name}\" was not deleted. The store is damaged, and some messages cannot be \
             read. Stop the host and run \"oncue verify\". Delete the queue after a repair"
        );
        Err(ApiError::new(Code::StoreCorrupt, text))
    }

    /// Deletes a queue with its messages, and cancels its consumers. Both counts in the result are
    /// 0 if the queue does not exist.
    ///
    /// # Errors
    /// `queue-locked`, `queue-in-use`, `queue-not-empty`, `reserved-name`, `home-elsewhere`,
    /// `queue-moving`, `store-corrupt`, or a failed write.
    pub async fn delete(
        self,
        name: &QueueName,
        only_if: DeleteIf,
        by: &Connection,
    ) -> Result<Deleted, ApiError> {
        // A large body is read from the queue only at delivery. A large message that was assigned
        // to a consumer but not yet sent is therefore deleted and counted too.
        if !only_if.empty
            && let Some(queue) = self.open(name, by)?
        {
            self.check_readable(&queue).await?;
        }
        let is_leased = only_if.unused && self.has_leases(name).await?;
        if only_if.empty && self.shared.consumers.usage(name).unacked > 0 {
            // The store commits in order, so the check below sees the puts that were submitted.
            let earlier = self.shared.store.commit(Unit::default()).await;
            earlier.map_err(|error| self.refusal(ApiError::from(error)))?;
        }
        let Some(queue) = self.open(name, by)? else {
            return self.await_deletion(name).await.map(|()| Deleted::default());
        };
        // Only the home knows the queue's messages and consumers. Without the local definition, the
        // next declaration would also create a second queue of this name.
        self.shared.check_home(name, &queue.attributes.load())?;
        self.shared.check_no_move(name)?;
        let found = self.summary(&queue);
        let is_awaited = queue.waiting_inputs.load(Ordering::SeqCst) > 0;
        if only_if.unused && (found.consumers > 0 || is_leased || is_awaited) {
            return Err(in_use(name));
        }
        let subscribers = self.shared.consumers.get(name);
        let held = subscribers.map(|it| it.held()).unwrap_or_default();
        let unacked = held.len() as u64;
        let has_others = found.messages > 0 || (unacked > 0 && queue.depth() > unacked);
        let unsent = match unacked {
            0 => 0,
            _ => self.shared.consumers.unsent_bodies(name),
        };
        if only_if.empty && (has_others || unsent > 0) {
            let text = format!("queue \"{name}\" is not empty; purge it first");
            return Err(ApiError::new(Code::QueueNotEmpty, text));
        }
        // Where possible the store checks for emptiness, so that no concurrent put is lost.
        let must_be_empty = only_if.empty && (unacked == 0 || queue.declared.is_none());
        if let Some(declared) = &queue.declared
            && only_if.empty
            && !must_be_empty
        {
            declared.deletable.get_or_init(|| held);
        }
        let queues = self.handle.queues();
        let mut deleted = match queue.declared.is_some() && !must_be_empty {
            true => self.delete_declared(&queue).await,
            false => queues.delete(name.clone(), false).await,
        };
        if !must_be_empty && matches!(&deleted, Err(error) if error.code == Code::QueueNotEmpty) {
            deleted = self.delete_defined(name).await;
        }
        let destroyed = match deleted {
            Ok(destroyed) => destroyed,
            Err(error) if error.code == Code::UnknownQueue => u64::from(error.changed_messages),
            Err(error) => return Err(error),
        };
        let ignored = if only_if.empty { unacked } else { 0 };
        warn_of_discards(name, unsent, ignored, destroyed);
        let ready = found.messages + unsent;
        Ok(Deleted { ready, destroyed })
    }

    /// Removes only the messages that the connection `by` could consume right now, and returns
    /// their number.
    ///
    /// # Errors
    /// Those of [`Self::purge`], or `get-disabled` if an operator has stopped deliveries.
    pub async fn purge_ready(self, name: &QueueName, by: &Connection) -> Result<u64, ApiError> {
        self.inspect(name, by)?;
        let consumers = &self.shared.consumers;
        let subscribers = self.find(name).and_then(|it| consumers.of(&it));
        if subscribers.is_some_and(|it| it.is_held_by_operator(consumers)) {
            let text = format!(
                "queue \"{name}\" is paused or has get disabled, which protects its messages from \
                 a purge; resume the queue and enable get, or use a token with the \"operate\" \
                 right"
            );
            return Err(ApiError::new(Code::GetDisabled, text));
        }
        self.handle.messages().clear_messages(name, true).await
    }

    /// Removes a queue's messages, except those that are in flight. Returns their number.
    ///
    /// # Errors
    /// `unknown-queue`, `queue-locked`, or a failed write.
    pub async fn purge(self, name: &QueueName, by: &Connection) -> Result<u64, ApiError> {
        self.inspect(name, by)?;
        self.handle.messages().clear(name).await
    }

    /// Returns the name and depth of each exclusive queue of a connection.
    #[must_use]
    pub fn exclusive_depths(self, connection: &Connection) -> Vec<(QueueName, u64)> {
        let names = connection.queues();
        let queues = names.iter().filter_map(|name| self.find(name));
        queues.map(|it| (it.name.clone(), it.depth())).collect()
    }

    /// Returns the depth of an auto-delete queue.
    ///
    /// Returns `None` if the queue is not auto-delete or is exclusive. Also returns `None` while
    /// automatic deletion is suspended, for example because an operator has paused deliveries.
    #[must_use]
    pub fn auto_delete_depth(self, name: &QueueName) -> Option<u64> {
        let queue = self.find(name)?;
        let declaration = queue.declaration()?;
        let consumers = &self.shared.consumers;
        let is_held = consumers
            .get(name)
            .is_some_and(|it| it.is_held_by_operator(consumers));
        (!declaration.exclusive && is_auto_deletable(&queue, is_held)).then(|| queue.depth())
    }

    /// Begins to delete the exclusive queues of a connection that has ended, and returns their
    /// names.
    pub fn close(self, connection: &Connection) -> Vec<QueueName> {
        let names = Vec::from_iter(connection.close());
        for queue in names.iter().filter_map(|it| self.shared.queue_state(it)) {
            let owner = queue.declared.as_ref().and_then(|it| it.owner.as_ref());
            if owner == Some(connection) {
                self.shared.delete_with_owner(&queue);
            }
        }
        names
    }

    /// Returns how many messages AMQP-declared queues have dropped or dead-lettered, with one entry
    /// per [`DeathReason`].
    #[must_use]
    pub fn discarded(self) -> [Discarded; DeathReason::ALL.len()] {
        self.shared.declared.totals()
    }
}

#[cold]
pub(super) fn locked(name: &QueueName) -> ApiError {
    let text = format!(
        "cannot obtain exclusive access to locked queue \"{name}\": another connection declared \
         it, or the exclusive flag differs from the first declaration; use another name"
    );
    ApiError::new(Code::QueueLocked, text)
}

fn in_use(name: &QueueName) -> ApiError {
    let text = format!(
        "queue \"{name}\" is in use by consumers, a plugin or HTTP clients; stop them first"
    );
    ApiError::new(Code::QueueInUse, text)
}

/// Logs the messages that deleting `queue` discarded although the client may not have expected it.
///
/// `unsent` counts large messages that were assigned to consumers but not sent yet. `unacked`
/// counts the unacknowledged messages that a deletion with `if-empty` ignored. `destroyed` counts
/// all the messages that were deleted with the queue.
fn warn_of_discards(queue: &QueueName, unsent: u64, unacked: u64, destroyed: u64) {
    if unacked > 0 {
        tracing::warn!(%queue, messages = unacked, destroyed,
            "a client deleted a queue with if-empty, which discarded messages that its consumers \
             had not acknowledged, as RabbitMQ does. To delete a queue only if it has no messages \
             at all, use \"oncue queue delete\"");
    }
    if unsent > 0 {
        tracing::warn!(%queue, messages = unsent, destroyed,
            "a client deleted a queue, which discarded large messages that were waiting to be \
             sent to its consumers, because their bodies had not been read from the store yet. \
             With if-empty, such a deletion is refused");
    }
}
