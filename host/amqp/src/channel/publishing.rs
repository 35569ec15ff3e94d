//! Tracks a channel's publishes until they are stored, and reports their results to the client.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;

use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::contract::routing::{Publish, Published};
use oncue_service::operations::Publisher;
use tokio::time::{Instant, timeout_at};

use super::confirms::Confirms;
use super::content::Receipt;
use super::refusal::{self, Subject};
use super::{Context, Result};
use crate::codec::methods::BasicPublish;
use crate::link::Blocked;
use crate::suppressed::Suppressed;
use crate::{Exception, ReplyCode};

/// How long the store may hold up a publish before the client is sent `connection.blocked`.
pub(super) const STALL: Duration = Duration::from_secs(2);

/// The reason text that `connection.blocked` gives the client when a write to the store has
/// stalled.
pub(super) const STALL_REASON: &str = "the broker is waiting for its message store, which is \
    slow, full or unreachable";

/// The number of [`STALL`] intervals (2 seconds each) for which a channel waits for pending
/// publishes after its client disconnects.
///
/// Publishes that are still not stored by then are abandoned. They were never confirmed to the
/// client.
const STALLS_WHEN_GONE: u32 = 5;

const REFUSALS: &str = "since the last warning, full queues refused more AMQP publishes, and the \
    publisher was not notified; turn on publisher confirms";

pub(super) struct Publishing {
    context: Context,
    publisher: Publisher,
    /// The publishes that are still waiting to be stored or refused, oldest first.
    in_flight: VecDeque<Receipt>,
    /// The state of publisher confirms, or `None` until the client enables them with
    /// `confirm.select`.
    confirms: Option<Confirms>,
    /// The deadline for the store to complete the pending publishes, after which they count as
    /// stalled.
    ///
    /// It is stored here because the waiting future is recreated after every channel event, which
    /// would reset a timer inside it.
    stalls_at: Option<Instant>,
    blocked: Option<Blocked>,
    /// Whether a refused publish has been logged, which is done once per channel.
    has_logged_refusal: bool,
    /// The later refusals of which the publisher was not notified.
    unlogged: Option<Arc<Suppressed>>,
    /// Whether a publish has failed in a way that closes the channel.
    has_failed: bool,
}

impl Publishing {
    pub(super) fn new(context: &Context) -> Self {
        Self {
            publisher: context.client.session.exchanges().publisher(),
            context: context.clone(),
            in_flight: VecDeque::new(),
            confirms: None,
            stalls_at: None,
            blocked: None,
            has_logged_refusal: false,
            unlogged: None,
            has_failed: false,
        }
    }

    /// Turns confirms on. No publish may be in flight.
    pub(super) fn enable_confirms(&mut self) {
        self.confirms.get_or_insert_default();
    }

    pub(super) fn has_confirms(&self) -> bool {
        self.confirms.is_some()
    }

    /// Returns `true` if no publish is in flight and no publish has caused a channel error.
    pub(super) fn is_complete(&self) -> bool {
        self.in_flight.is_empty() && !self.has_failed
    }

    /// Returns whether the channel has capacity for another pending publish.
    pub(super) fn has_room(&self) -> bool {
        self.publisher.has_room()
    }

    /// Records that the next messages may already have waited in the socket for `wait`.
    pub(super) fn note_wait(&mut self, wait: std::time::Duration) {
        self.publisher.note_wait(wait);
    }

    /// Adds a message to the batch that [`Self::submit`] sends to the store.
    pub(super) fn push(&mut self, message: Publish, receipt: Receipt) -> Result {
        let exchange = message.exchange.clone();
        let subject = Subject::Exchange(exchange.as_str());
        let pushed = self.publisher.push(message);
        pushed.map_err(|error| self.context.refuse(subject, &error))?;
        self.in_flight.push_back(receipt);
        Ok(())
    }

    pub(super) fn submit(&mut self) {
        if !self.in_flight.is_empty() {
            self.publisher.flush();
        }
    }

    /// Waits for one or more pending publishes to complete, and reports their results to the
    /// client. It is safe to cancel, and never resolves while no publish is in flight.
    pub(super) async fn report_next(&mut self) -> Result {
        if self.in_flight.is_empty() {
            return pending().await;
        }
        let results = self.next_results().await?;
        self.blocked = None;
        self.report(results)
    }

    /// Waits for the results of all publishes and reports them.
    pub(super) async fn report_all(&mut self) -> Result {
        while !self.in_flight.is_empty() {
            self.report_next().await?;
        }
        Ok(())
    }

    /// Waits for all pending publishes and reports their results to the client.
    ///
    /// An error does not stop the remaining publishes from being reported. The first error is
    /// returned at the end.
    pub(super) async fn finish(mut self) -> Result {
        let mut finished = Ok(());
        while !self.in_flight.is_empty() {
            finished = finished.and(self.report_next().await);
        }
        finished
    }

    async fn next_results(&mut self) -> Result<Vec<Published>> {
        let mut results = Vec::new();
        let mut stalls = 0;
        while stalls < STALLS_WHEN_GONE {
            let deadline = *self.stalls_at.get_or_insert_with(|| Instant::now() + STALL);
            let stored = poll_fn(|cx| self.publisher.poll_results(cx, &mut results));
            let is_in_time = timeout_at(deadline, stored).await.is_ok();
            self.stalls_at = None;
            if is_in_time {
                return Ok(results);
            }
            let Context { outbox, client, .. } = &self.context;
            self.blocked
                .get_or_insert_with(|| outbox.block(STALL_REASON));
            stalls += u32::from(*client.is_gone.borrow());
        }
        let (connection, count) = (self.context.client.id, self.in_flight.len());
        tracing::warn!(
            connection,
            "an AMQP client disconnected while the store was not accepting messages; {count} of \
             its unconfirmed messages may not be stored"
        );
        self.in_flight.clear();
        self.has_failed = true;
        let detail = "timed out waiting for the store to accept the published messages; \
            unconfirmed messages may not be stored";
        Err(Exception::new(ReplyCode::ResourceError, detail))
    }

    fn report(&mut self, results: Vec<Published>) -> Result {
        let mut reported = Ok(());
        for result in results {
            let receipt = self.in_flight.pop_front();
            let accepted = match result {
                Published::Routed { .. } => true,
                Published::Unroutable(publish) => {
                    let Context { outbox, client, .. } = &self.context;
                    match receipt.and_then(|it| it.returnable) {
                        Some(message) => message.send_back(outbox),
                        None => client.session.exchanges().report_dropped(&publish),
                    }
                    true
                }
                Published::Rejected(queue) => {
                    self.note_rejection(&queue);
                    false
                }
                Published::Refused(error) => {
                    reported = reported.and_then(|()| self.note_refusal(&error));
                    false
                }
            };
            if let Some(confirm) = self.confirms.as_mut().and_then(|it| it.record(accepted)) {
                self.context.outbox.send(confirm);
            }
        }
        if let Some(confirm) = self.confirms.as_mut().and_then(Confirms::take) {
            self.context.outbox.send(confirm);
        }
        reported
    }

    /// Logs a warning, once per channel, that a full queue refused a publish. Does nothing if
    /// publisher confirms are on, because the client then receives a nack. Further refusals are
    /// counted, and logged later.
    ///
    /// The channel stays open, because one full reply queue must not stop an RPC server from
    /// answering its other callers.
    #[cold]
    fn note_rejection(&mut self, queue: &QueueName) {
        if self.confirms.is_none() && !std::mem::replace(&mut self.has_logged_refusal, true) {
            let connection = self.context.client.id;
            tracing::warn!(
                connection,
                "queue \"{queue}\" is full and refused an AMQP publish, and the publisher was not \
                 notified; drain the queue, and turn on publisher confirms"
            );
        } else if self.confirms.is_none() {
            let connection = Some(self.context.client.id);
            let create = || Suppressed::new(REFUSALS, connection);
            self.unlogged.get_or_insert_with(create).add();
        }
    }

    /// Reports why a publish was refused. Without publisher confirms, the only way to notify the
    /// client is to close the channel, so this returns the exception. With confirms the client gets
    /// a nack, which cannot carry a reason, so the reason is logged.
    fn note_refusal(&mut self, error: &ApiError) -> Result {
        let exception = refusal::exception(error).during(BasicPublish::ID);
        if self.confirms.is_none() || exception.code == ReplyCode::ConnectionForced {
            self.has_failed = true;
            return Err(exception);
        }
        if !std::mem::replace(&mut self.has_logged_refusal, true) {
            let connection = self.context.client.id;
            tracing::warn!(connection, "an AMQP publish was nacked: {}", error.message);
        }
        Ok(())
    }
}
