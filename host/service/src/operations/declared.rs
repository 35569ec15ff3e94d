//! Declares, deletes and purges queues for clients that manage their own, as AMQP clients do.
//!
//! Clients declare their queues at every start, and RPC clients one for each connection. The audit
//! log therefore records only refusals, and changes to queues that are meant to last.

use std::sync::Arc;

use oncue_access::audit::Entry;
use oncue_access::identity::{LOCAL, Right};
use oncue_access::quota::share_of;
use oncue_core::amqp::names::{DIRECT_REPLY, SERVER_NAMED};
use oncue_core::code::Code;
use oncue_core::declared::{Arguments, DeathReason, Declaration, SERVER_PREFIX};
use oncue_core::exchange::ExchangeName;
use oncue_core::names::{QueueName, RESERVED_PREFIX};
use oncue_manager::contract::declared::{Connection, Deleted, NewQueue, Quota};
pub use oncue_manager::contract::declared::{DeleteIf, Discarded, QueueSummary};
use oncue_manager::{ApiError, Handle};

use super::facet::facet;
use crate::error::Result;
use crate::journal::{Record, is_refusal};
use crate::need::visibility_refusal;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Declared, declared, "queues that clients declare");

/// The maximum number of attempts to declare a queue. Retries are needed if other clients create
/// and delete the same queue concurrently.
const DECLARE_ATTEMPTS: usize = 16;

/// How a queue that a client declares gets its name: from the client or from the server.
#[derive(Clone, Debug)]
pub enum QueueChoice {
    Named(QueueName),
    /// The server chooses a name that starts with `amq.gen-`.
    ServerNamed,
    /// The server generates a name that starts with `amq.rabbitmq.reply-to.`, for RabbitMQ's direct
    /// reply-to feature.
    DirectReply,
}

/// Identifies a connection as the owner of its exclusive queues. Those queues are deleted when the
/// last clone of this value is dropped.
#[derive(Clone)]
pub struct QueueOwner(Arc<Owner>);

struct Owner {
    handle: Handle,
    connection: Connection,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.handle.declared().close(&self.connection);
    }
}

impl QueueOwner {
    /// Deletes the connection's exclusive queues, and waits until they are gone.
    pub async fn close(&self) {
        let declared = self.0.handle.declared();
        for queue in declared.close(self.connection()) {
            // The manager goes on trying after a failure, and so does the next start.
            if declared.await_deletion(&queue).await.is_err() {
                break;
            }
        }
    }

    fn connection(&self) -> &Connection {
        &self.0.connection
    }
}

fn reserved_prefix(queue: &QueueName, prefix: &str) -> ApiError {
    let text = format!("queue \"{queue}\" has the reserved prefix \"{prefix}\"; use another name");
    ApiError::new(Code::ReservedName, text)
}

impl Declared<'_> {
    /// Creates the handle that owns the exclusive queues of the newly registered connection `id`.
    /// Call it once per connection.
    #[must_use]
    pub fn owner(self, id: u64) -> QueueOwner {
        QueueOwner(Arc::new(Owner {
            handle: self.handle().clone(),
            connection: self.service.0.connections.owner_of(id).unwrap_or_default(),
        }))
    }

    /// Creates a queue, or checks that the existing queue matches `declaration`.
    ///
    /// Creating a queue requires the `define` right, unless the queue is exclusive and has a
    /// server-generated name. Redeclaring an existing queue does not require that right.
    pub async fn declare(
        self,
        choice: QueueChoice,
        declaration: Declaration,
        owner: &QueueOwner,
    ) -> Result<QueueSummary> {
        let declared = self.handle().declared();
        let is_private = declaration.exclusive && !matches!(choice, QueueChoice::Named(_));
        let name = match choice {
            QueueChoice::Named(name) if name.as_str().starts_with(SERVER_PREFIX) => {
                return Err(reserved_prefix(&name, SERVER_PREFIX));
            }
            QueueChoice::Named(name) => name,
            QueueChoice::ServerNamed => declared.unique_name(SERVER_NAMED)?,
            QueueChoice::DirectReply => declared.unique_name(DIRECT_REPLY)?,
        };
        let queue = NewQueue {
            name: name.clone(),
            declaration,
            token: self.identity().name.clone(),
            connection: owner.connection().clone(),
            quota: Quota {
                total: self.limits().bounds.queues,
                share: match self.identity().name == LOCAL {
                    true => std::convert::identity,
                    false => share_of,
                },
            },
        };
        let summary = self.find_or_create(queue, is_private).await;
        match self.audit_refusal("queue-declare", &name, summary) {
            // No right allows creating this queue, so asking for one would not help.
            Err(error) if error.code == Code::NotPermitted && name.is_reserved() => {
                Err(reserved_prefix(&name, RESERVED_PREFIX))
            }
            result => result,
        }
    }

    async fn find_or_create(self, queue: NewQueue, is_private: bool) -> Result<QueueSummary> {
        let (declared, name) = (self.handle().declared(), &queue.name);
        match is_private {
            true => self.authorize(DeclarePrivateQueue, OnHost)?,
            false => self.require_any(name, Right::Define)?,
        }
        for _ in 0..DECLARE_ATTEMPTS {
            if let Some(found) = declared.redeclare(name, &queue.declaration, &queue.connection)? {
                return Ok(found);
            }
            if !is_private {
                self.authorize(DeclareQueue, OnQueue(name))?;
                declared.await_deletion(name).await?;
            }
            let create = async {
                if !is_private {
                    self.check_diversion(name, &queue.declaration.arguments)?;
                }
                self.check_dead_lettering(&queue.declaration.arguments)?;
                declared.create_at_once(queue.clone()).await
            };
            // No other request can know the name of a private queue yet.
            let is_created = match is_private {
                true => create.await?,
                false => self.serialized(create).await?,
            };
            if is_created {
                if !queue.declaration.is_temporary() {
                    self.write(Record::new("queue-declare", name.as_str(), None));
                    self.sync_audit().await;
                }
                return Ok(QueueSummary {
                    name: name.clone(),
                    messages: 0,
                    consumers: 0,
                });
            }
        }
        let text = format!("other clients keep creating and deleting queue \"{name}\"; try again");
        Err(ApiError::new(Code::QueueInUse, text))
    }

    /// Checks that the client may publish to the dead-letter exchange set in `arguments`.
    ///
    /// The default exchange routes by queue name, so it requires the `put` right on the queue named
    /// by the dead-letter routing key. If no such key is set, it requires `put` on all queues.
    pub(super) fn check_dead_lettering(self, arguments: &Arguments) -> Result<()> {
        let key = arguments.dead_letter_routing_key.as_deref();
        match (arguments.dead_letter_exchange.as_deref(), key) {
            (None, _) => Ok(()),
            // Each dead letter goes to the queue that its own routing key names.
            (Some(""), None) => self.require_everywhere(Right::Put).map_err(|mut error| {
                let fix = "set x-dead-letter-routing-key, or dead letters can reach any queue: ";
                error.message.insert_str(0, fix);
                error
            }),
            (Some(""), Some(key)) => QueueName::from_amqp_address(key)
                .map_or(Ok(()), |queue| self.require(Right::Put, &queue)),
            (Some(exchange), _) => {
                let exchange = ExchangeName::new(exchange);
                let exchange = exchange.map_err(|it| ApiError::new(Code::InvalidDefinition, it))?;
                self.exchanges().require_publish(&exchange)
            }
        }
    }

    /// Checks that the caller has at least one right on `queue`. If it has none, the error reports
    /// `wanted` as the missing right.
    fn require_any(self, queue: &QueueName, wanted: Right) -> Result<()> {
        match self.identity().sees(queue) {
            true => Ok(()),
            false => self.require(wanted, queue),
        }
    }

    /// Writes an audit entry if `result` is an access-denied error. Returns `result`, after
    /// removing any error details that the client may not see.
    fn audit_refusal<T>(self, action: &str, queue: &QueueName, result: Result<T>) -> Result<T> {
        result.map_err(|error| {
            if is_refusal(error.code) {
                self.write(Record::new(action, queue.as_str(), Some(error.code)));
            }
            self.redact(error)
        })
    }

    /// Returns the numbers of an existing queue's ready messages and consumers.
    pub async fn passive(self, queue: &QueueName, owner: &QueueOwner) -> Result<QueueSummary> {
        let declared = self.handle().declared();
        let allowed = self.require_any(queue, Right::Get);
        let allowed = allowed.map_err(|_| visibility_refusal(self.identity(), "queue", queue));
        let summary = allowed.and_then(|()| declared.inspect(queue, owner.connection()));
        self.audit_refusal("queue-declare", queue, summary)
    }

    /// Fails with `queue-locked` if `queue` is exclusive to another connection.
    ///
    /// If the client may not see the queue, the error is `not-permitted` instead, so that the
    /// queue's owner is not revealed.
    pub fn check_access(self, queue: &QueueName, owner: &QueueOwner) -> Result<()> {
        let checked = self
            .handle()
            .declared()
            .check_access(queue, owner.connection());
        checked.or_else(|error| self.require_any(queue, Right::Get).and(Err(error)))
    }

    /// Checks like [`Self::check_access`] before an operation that needs a right on `queue`.
    ///
    /// Another token's hidden queue passes, so that the operation itself is denied and audited as
    /// it would be for a missing queue.
    pub fn check_use(self, queue: &QueueName, owner: &QueueOwner) -> Result<()> {
        let (declared, identity) = (self.handle().declared(), self.identity());
        match identity.sees(queue) || declared.is_exclusive_to(queue, &identity.name) {
            true => self.check_access(queue, owner),
            false => Ok(()),
        }
    }

    /// Waits until any automatic deletion of `queue` and its bindings has finished. For example, an
    /// auto-delete queue is deleted after its last consumer leaves.
    pub async fn settle(self, queue: &QueueName) {
        // The queue is hidden from clients even if its deletion is delayed.
        let _ = self.handle().declared().await_deletion(queue).await;
    }

    /// Returns whether purging or deleting `queue` must be audited. This is the case if its
    /// messages can survive a restart.
    fn is_removal_audited(self, queue: &QueueName) -> bool {
        // A durable queue counts even if it has auto-delete or `x-expires`, because its messages
        // still survive a restart.
        let declared = self.handle().declared();
        match declared.declaration(queue) {
            Some(declaration) => declaration.durable && !declaration.exclusive,
            None => declared.is_lasting(queue),
        }
    }

    /// Deletes a queue with its messages, and returns how many were ready. The audit entry counts
    /// all destroyed messages. A missing queue is no error.
    pub async fn delete(
        self,
        queue: &QueueName,
        only_if: DeleteIf,
        owner: &QueueOwner,
    ) -> Result<u64> {
        let declared = self.handle().declared();
        let work = async {
            self.definitions().check_deletion(queue).await?;
            declared.delete(queue, only_if, owner.connection()).await
        };
        if self.is_removal_audited(queue) {
            let count = |it: &Deleted, entry: &mut Entry| entry.messages = Some(it.destroyed);
            let deleted = self.perform_with(DeleteQueue, OnQueue(queue), work, count);
            return deleted.await.map(|it| it.ready);
        }
        let deleted = match self.authorize(DeleteQueue, OnQueue(queue)) {
            Ok(()) => work.await.map(|it| it.ready),
            Err(error) => Err(error),
        };
        self.audit_refusal("queue-delete", queue, deleted)
    }

    /// Removes a queue's messages, except those that a consumer holds, and returns how many were
    /// removed.
    ///
    /// This normally needs the right `operate`. As in RabbitMQ, the right `get` is enough for a
    /// queue that an AMQP client declared. With only that right, only ready messages are removed.
    pub async fn purge(self, queue: &QueueName, owner: &QueueOwner) -> Result<u64> {
        let declared = self.handle().declared();
        let may_operate = self.identity().may_on(Right::Operate, queue);
        let work = async {
            match may_operate {
                true => declared.purge(queue, owner.connection()).await,
                false => declared.purge_ready(queue, owner.connection()).await,
            }
        };
        let declaration = declared.declaration(queue);
        // The error must not reveal whether a hidden queue exists.
        let is_defined =
            declaration.is_none() && declared.is_lasting(queue) && self.identity().sees(queue);
        let operation = match may_operate || is_defined {
            true => ClearQueue,
            false => PurgeQueue,
        };
        if !self.is_removal_audited(queue) {
            let purged = match self.authorize(operation, OnQueue(queue)) {
                Ok(()) => work.await,
                Err(error) => Err(error),
            };
            return self.audit_refusal("queue-clear", queue, purged);
        }
        self.perform_with(operation, OnQueue(queue), work, count)
            .await
    }

    /// Returns how many messages have been dropped or dead-lettered, with one entry per
    /// [`DeathReason`]. The counts cover all queues that AMQP clients declared.
    pub fn discarded(self) -> Result<[Discarded; DeathReason::ALL.len()]> {
        self.require_everywhere(Right::Observe)?;
        Ok(self.handle().declared().discarded())
    }
}

fn count(messages: &u64, entry: &mut Entry) {
    entry.messages = Some(*messages);
}
