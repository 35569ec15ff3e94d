//! What each method of an open channel does.
//!
//! Publishes and acknowledgements are pipelined: the channel submits them in batches and does not
//! wait for their results, except that an acknowledgement is held back until the earlier publishes
//! are stored. Any other method first waits for all results, so that it sees the effect of
//! everything that the client sent before it. Reply codes and the start of each reply text are
//! RabbitMQ's, because clients match on them.

mod arguments;
mod confirms;
mod consuming;
mod content;
mod exchanges;
mod names;
mod publishing;
mod queues;
mod refusal;
mod transaction;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use oncue_manager::contract::consumer::Outcome;
use oncue_service::operations::QueueOwner;
use tokio::time::{sleep, timeout};

use self::consuming::Consuming;
use self::publishing::Publishing;
use self::queues::Queues;
use self::refusal::precondition_failed;
use self::transaction::Transaction;
use crate::codec::Method;
use crate::codec::methods::{AccessRequestOk, BasicPublish, ChannelFlowOk};
use crate::link::{Client, End, Event, Inbox, Link, Outbox, Publish};
use crate::{Exception, ReplyCode};

type Result<T = ()> = std::result::Result<T, Exception>;

/// The maximum number of methods that a channel handles in one batch. After a batch, the channel
/// submits the pending publishes and acknowledgements, and sends its confirms and deliveries.
const BATCH: usize = 512;

/// The state that the channels of one connection share.
pub struct Shared {
    owner: QueueOwner,
}

impl Shared {
    /// Creates the state of a connection that has just opened.
    pub fn new(client: &Arc<Client>) -> Self {
        let owner = client.session.declared().owner(client.id);
        Self { owner }
    }

    /// Deletes the connection's exclusive queues. It is called once, after the last channel has
    /// ended and before `connection.close-ok` is sent.
    pub async fn close(&self) {
        self.owner.close().await;
    }
}

/// Runs an AMQP channel until its connection tells it to stop, and then releases the channel's
/// resources. The connection sends `channel.close-ok` afterwards.
///
/// # Errors
/// Returns the exception with which the channel or its connection must be closed.
pub async fn run(link: Link, shared: Arc<Shared>) -> Result {
    let mut inbox = link.inbox;
    let context = Context {
        outbox: link.outbox,
        client: link.client,
        shared,
    };
    let mut channel = Channel {
        publishing: Publishing::new(&context),
        consuming: Consuming::new(&context, link.number),
        queues: Queues::default(),
        transaction: None,
        has_waiting_acks: false,
        context,
    };
    let served = channel.serve(&mut inbox).await;
    let end = match &served {
        Ok(end) => *end,
        Err(error) => channel.context.client.end_after(error),
    };
    let closed = channel.close(end).await;
    served.and(closed)
}

/// The handles that an AMQP channel uses to call the queue manager and to reply to its client.
#[derive(Clone)]
struct Context {
    outbox: Outbox,
    client: Arc<Client>,
    shared: Arc<Shared>,
}

impl Context {
    /// Sends the response to a method, unless the client asked for none.
    fn reply(&self, no_wait: bool, response: impl Into<Method>) {
        if !no_wait {
            self.outbox.send(response);
        }
    }
}

/// How long publishes may keep a channel from reading rejections before its deliveries are
/// protected from a deletion of their queue.
const UNREAD_TIME: Duration = Duration::from_millis(250);

struct Channel {
    context: Context,
    publishing: Publishing,
    consuming: Consuming,
    queues: Queues,
    /// The open transaction, or `None` until the client enables transactions with `tx.select`.
    transaction: Option<Transaction>,
    /// Whether the channel has buffered acknowledgements that it has not submitted to the store
    /// yet. Acknowledgements in a transaction do not count.
    has_waiting_acks: bool,
}

impl Channel {
    async fn serve(&mut self, inbox: &mut Inbox) -> Result<End> {
        loop {
            // A steady stream of publishes would otherwise postpone the acknowledgements for ever.
            let has_room = self.publishing.has_room() && !self.has_waiting_acks;
            let mut next = tokio::select! {
                event = inbox.recv(), if has_room => Some(event),
                reported = self.publishing.report_next() => reported.map(|()| None)?,
                delivered = self.consuming.deliver_next() => delivered.map(|()| None)?,
                () = sleep(UNREAD_TIME), if !has_room => {
                    self.consuming.note_unread_outcomes();
                    None
                }
            };
            let mut handled = 0;
            while let Some(event) = next.take() {
                match event {
                    Event::End(end) => return Ok(end),
                    Event::Publish(publish) => {
                        self.publish(publish)
                            .map_err(|it| it.during(BasicPublish::ID))?;
                    }
                    Event::Method(method) => {
                        let id = method.id();
                        self.execute(method).await.map_err(|it| it.during(id))?;
                    }
                }
                handled += 1;
                if handled < BATCH && self.publishing.has_room() {
                    next = inbox.try_recv();
                }
            }
            if handled > 0 || self.has_waiting_acks {
                self.submit();
            }
        }
    }

    /// Submits the pending publishes to the store, then the pending acknowledgements. The
    /// acknowledgements are held back in transaction mode, and until all publishes have completed.
    fn submit(&mut self) {
        self.publishing.submit();
        self.submit_acks();
    }

    /// Submits the pending acknowledgements and rejections to the store. They are held back in
    /// transaction mode, and until all of the channel's publishes have completed.
    ///
    /// A client often consumes a message, publishes a follow-up, and then acknowledges the
    /// original. If the acknowledgement were stored first, a crash could leave the original removed
    /// and the follow-up never stored.
    fn submit_acks(&mut self) {
        if self.transaction.is_none() && self.publishing.is_complete() {
            self.has_waiting_acks = false;
            self.consuming.submit();
        } else if self.has_waiting_acks {
            self.consuming.restore_credit();
        }
    }

    async fn wait_for_publishes(&mut self) -> Result {
        let mut reported = pin!(self.publishing.report_all());
        if let Ok(result) = timeout(UNREAD_TIME, reported.as_mut()).await {
            return result;
        }
        self.consuming.note_unread_outcomes();
        reported.await
    }

    /// Waits until the earlier publishes and acknowledgements have taken effect.
    async fn catch_up(&mut self) -> Result {
        self.submit();
        self.wait_for_publishes().await?;
        self.submit_acks();
        self.consuming.submitted().await
    }

    fn publish(&mut self, publish: Publish) -> Result {
        // Earlier acknowledgements may free the very space that this message needs.
        if self.has_waiting_acks {
            self.submit_acks();
        }
        let wait = publish.wait;
        if let Some(wait) = wait {
            self.publishing.note_wait(wait);
        }
        let reply_queue = self.consuming.reply_queue();
        let (message, receipt) = content::accept(&self.context.client, publish, reply_queue)?;
        match &mut self.transaction {
            Some(transaction) => {
                transaction.add(&self.context, message, receipt, wait.unwrap_or_default())
            }
            None => self.publishing.push(message, receipt),
        }
    }

    async fn execute(&mut self, method: Method) -> Result {
        let (tag, multiple, requeue) = match method {
            Method::BasicAck(ack) => {
                self.has_waiting_acks = self.transaction.is_none();
                return self
                    .consuming
                    .settle(ack.delivery_tag, ack.multiple, Outcome::Ack);
            }
            Method::BasicNack(nack) => (nack.delivery_tag, nack.multiple, nack.requeue),
            Method::BasicReject(reject) => (reject.delivery_tag, false, reject.requeue),
            // The future is boxed so that idle channels do not reserve room for it.
            other => return Box::pin(self.call(other)).await,
        };
        // The message reappears on a queue, so it must keep its order among the publishes.
        self.publishing.submit();
        self.wait_for_publishes().await?;
        // Rejections must not pile up while the store has no room for their dead letters.
        if self.consuming.is_stalled() {
            self.submit_acks();
            self.consuming.submitted().await?;
        }
        let outcome = if requeue {
            Outcome::Return
        } else {
            Outcome::Reject
        };
        self.consuming.settle(tag, multiple, outcome)?;
        self.submit();
        Ok(())
    }

    /// Handles an AMQP method other than a publish, ack, nack or reject. It first waits for all
    /// earlier publishes and acknowledgements to take effect.
    async fn call(&mut self, method: Method) -> Result {
        self.catch_up().await?;
        // Clients that consume and cancel at once expect the ready messages in between.
        self.consuming.deliver_ready().await?;
        let (context, queues, consuming) = (&self.context, &mut self.queues, &mut self.consuming);
        match method {
            Method::ExchangeDeclare(it) => exchanges::declare(context, it).await,
            Method::ExchangeDelete(it) => exchanges::delete(context, it).await,
            Method::ExchangeBind(it) => exchanges::bind(context, it).await,
            Method::ExchangeUnbind(it) => exchanges::unbind(context, it).await,
            Method::QueueDeclare(it) => queues.declare(context, it).await,
            Method::QueueBind(it) => queues.bind(context, it).await,
            Method::QueueUnbind(it) => queues.unbind(context, it).await,
            Method::QueuePurge(it) => queues.purge(context, it).await,
            Method::QueueDelete(it) => queues.delete(context, it).await,
            Method::BasicConsume(it) if it.queue == names::DIRECT_REPLY_TO => {
                consuming.consume_replies(it).await
            }
            Method::BasicConsume(it) => consuming.consume(queues.usable(context, &it.queue)?, it),
            Method::BasicGet(it) => {
                consuming
                    .get(queues.usable(context, &it.queue)?, it.no_ack)
                    .await
            }
            Method::BasicCancel(it) => consuming.cancel(it).await,
            Method::BasicQos(it) => consuming.set_prefetch(&it),
            Method::BasicRecover(it) => consuming.recover(it.requeue, false).await,
            Method::BasicRecoverAsync(it) => consuming.recover(it.requeue, true).await,
            // RabbitMQ cannot pause a channel either, and clients rely on its refusal.
            Method::ChannelFlow(it) if !it.active => {
                Err(Exception::new(ReplyCode::NotImplemented, "active=false"))
            }
            Method::ChannelFlow(_) => {
                context.outbox.send(ChannelFlowOk { active: true });
                Ok(())
            }
            Method::ConfirmSelect(it) => self.select_confirms(it.no_wait),
            Method::TxSelect => self.select_transactions(),
            Method::TxCommit => self.commit().await,
            Method::TxRollback => self.roll_back(),
            // Clients written for AMQP 0-8 still ask for a ticket, which nothing checks.
            Method::AccessRequest(_) => {
                context.outbox.send(AccessRequestOk { ticket: 1 });
                Ok(())
            }
            // Some clients respond when the server cancels their consumer.
            Method::BasicCancelOk(_) => Ok(()),
            other => {
                let detail = format!(
                    "a client may not send {method} on a channel",
                    method = other.name()
                );
                Err(Exception::new(ReplyCode::CommandInvalid, detail))
            }
        }
    }

    fn select_confirms(&mut self, no_wait: bool) -> Result {
        if self.transaction.is_some() {
            return Err(precondition_failed("cannot switch from tx to confirm mode"));
        }
        self.publishing.enable_confirms();
        self.context.reply(no_wait, Method::ConfirmSelectOk);
        Ok(())
    }

    fn select_transactions(&mut self) -> Result {
        if self.publishing.has_confirms() {
            return Err(precondition_failed("cannot switch from confirm to tx mode"));
        }
        self.transaction
            .get_or_insert_with(|| Transaction::new(&self.context));
        self.context.outbox.send(Method::TxSelectOk);
        Ok(())
    }

    /// Takes the channel's current transaction and replaces it with an empty one. Fails if the
    /// client has not enabled transactions.
    fn end_transaction(&mut self) -> Result<Transaction> {
        match &mut self.transaction {
            Some(open) => Ok(std::mem::replace(open, Transaction::new(&self.context))),
            None => Err(precondition_failed("channel is not transactional")),
        }
    }

    async fn commit(&mut self) -> Result {
        let transaction = self.end_transaction()?;
        transaction
            .commit(&self.context, &mut self.consuming)
            .await?;
        self.context.outbox.send(Method::TxCommitOk);
        Ok(())
    }

    fn roll_back(&mut self) -> Result {
        self.end_transaction()?;
        self.consuming.roll_back();
        self.context.outbox.send(Method::TxRollbackOk);
        Ok(())
    }

    /// Closes the channel. Completes the publishes and acknowledgements that it has already
    /// accepted, and returns its unacknowledged deliveries to their queues.
    async fn close(mut self, end: End) -> Result {
        self.submit();
        let mut reported = Ok(());
        if self.has_waiting_acks {
            reported = self.publishing.report_all().await;
            self.submit_acks();
        }
        self.transaction = None;
        // The deliveries are returned first, because a full store may hold up the publishes.
        self.consuming.close(end).await;
        reported.and(self.publishing.finish().await)
    }
}
