//! Counts, reads, redrives, discards and imports dead letters.

use oncue_access::audit::Entry;
use oncue_access::identity::{ExchangeRight, Right};
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::exchange::ExchangeName;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_manager::Handle;
use oncue_manager::api::{
    Browsed, DeadLetterFilter, DeadLettersDone, ExportedLetter, Imported, Listing, Page, Redactor,
};
use oncue_manager::contract::status::DeadLettersView;
use oncue_manager::contract::status::VisibleQueues;
use tokio::sync::watch;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::redaction;
use crate::session::Subject::*;

facet!(DeadLetters, dead_letters, "dead letters");

/// Reads the dead letters on one queue that the caller may browse. Its methods block.
#[derive(Clone)]
pub struct DeadLetterReader {
    handle: Handle,
    queue: QueueName,
    redactor: Redactor,
}

impl DeadLetterReader {
    /// Returns a summary of the dead letters, and a list of those that match `filter`.
    ///
    /// The summary groups them by original queue, dead-letter reason and error.
    pub fn by_cause(&self, filter: &DeadLetterFilter) -> Result<(DeadLettersView, Listing)> {
        self.handle
            .dead_letters()
            .redacted_summary(&self.queue, &self.redactor, filter)
    }

    /// Reads up to `max` messages after `cursor`.
    pub fn page(&self, cursor: Option<String>, max: usize) -> Result<Page> {
        let mut page = self
            .handle
            .messages()
            .browse(&self.queue, cursor, max, false)?;
        for browsed in &mut page.messages {
            self.redact(browsed);
        }
        Ok(page)
    }

    /// Reads one message. Returns `None` if it is no longer on the queue.
    pub fn find(&self, id: MessageId) -> Result<Option<Browsed>> {
        match self.handle.messages().peek(&self.queue, id) {
            Err(error) if error.code == Code::UnknownMessage => Ok(None),
            found => {
                let mut browsed = found?;
                self.redact(&mut browsed);
                Ok(Some(browsed))
            }
        }
    }

    fn redact(&self, browsed: &mut Browsed) {
        if let Some(record) = &mut browsed.message.dead_letter {
            self.redactor.apply(record);
        }
        envelope::redact(&mut browsed.message.header);
    }
}

fn count(done: &DeadLettersDone, entry: &mut Entry) {
    entry.messages = Some(done.done);
}

impl DeadLetters<'_> {
    /// Returns a grouped summary of the dead letters on `queue`. The result also lists the names of
    /// all backout queues.
    pub async fn summary(self, queue: QueueName) -> Result<DeadLettersView> {
        let work = self.blocking(move |handle| {
            handle.homes().check_held_here(&queue)?;
            handle.dead_letters().summary(&queue, false)
        });
        let mut view = self.perform(ShowDeadLetters, OnHost, work).await?;
        redaction::dead_letters(self.identity(), &mut view);
        view.backout_queues = self.handle().dead_letters().backout_queues();
        Ok(view)
    }

    /// Returns the non-empty dead-letter and backout queues that the client may browse.
    ///
    /// The list is always empty for a client without the `observe` right, because such a client may
    /// not learn which queues are backout queues.
    #[must_use]
    pub fn holders(self) -> Vec<QueueName> {
        if !ShowDeadLetters.is_open_to(self.identity()) {
            return Vec::new();
        }
        let backout_queues = self.handle().dead_letters().backout_queues();
        let flows = self.handle().queues().flows().into_iter();
        let non_empty = flows.filter(|flow| flow.depth > 0).map(|flow| flow.queue);
        non_empty
            .filter(|queue| queue.is_dead_letter() || backout_queues.contains(queue))
            .filter(|queue| self.identity().may_on(Right::Browse, queue))
            .collect()
    }

    /// Returns whether `queue` is the dead-letter queue or a backout queue.
    ///
    /// Only clients with the `observe` right may learn that a queue is a backout queue. Other
    /// clients get `false` for such a queue.
    #[must_use]
    pub fn is_holder(self, queue: &QueueName) -> bool {
        queue.is_dead_letter()
            || (ShowDeadLetters.is_open_to(self.identity())
                && self.handle().dead_letters().is_backout_queue(queue))
    }

    /// Returns a reader for the dead letters on a queue.
    pub async fn reader(self, queue: &QueueName) -> Result<DeadLetterReader> {
        let work = async {
            // A grant of all queues does not reach the manager's own.
            self.require(Right::Browse, queue)?;
            self.handle().queues().get(queue.clone()).await?;
            Ok(DeadLetterReader {
                handle: self.handle().clone(),
                queue: queue.clone(),
                redactor: redaction::redactor(self.identity()),
            })
        };
        self.perform(BrowseDeadLetters, OnHost, work).await
    }

    /// Moves dead letters back to their original queues.
    ///
    /// First waits for any new plugin files to load, so that up-to-date handlers process the
    /// messages. Moves nothing if the client disconnects during that wait.
    pub async fn redrive(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        client: Option<watch::Receiver<()>>,
    ) -> Result<DeadLettersDone> {
        let work = async {
            self.check_redrive(queue, filter.from.as_ref())?;
            let filter = &self.restricted(queue, filter)?;
            self.handle()
                .awaited_by(client)
                .dead_letters()
                .redrive(queue, filter)
                .await
        };
        let mut done = self
            .perform_with(RedriveMessages, OnQueue(queue), work, count)
            .await?;
        redaction::redriven(self.identity(), &mut done);
        Ok(done)
    }

    /// Deletes dead letters permanently.
    pub async fn discard(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<DeadLettersDone> {
        let work = async {
            let filter = &self.restricted(queue, filter)?;
            self.handle().dead_letters().discard(queue, filter).await
        };
        self.perform_with(DiscardMessages, OnQueue(queue), work, count)
            .await
    }

    /// Puts exported dead letters on a queue, in one unit of work.
    pub async fn import(
        self,
        queue: &QueueName,
        letters: Vec<ExportedLetter>,
        label: &str,
    ) -> Result<Imported> {
        let work = async {
            self.require(Right::Put, queue)?;
            for letter in &letters {
                self.require(Right::Put, &letter.record.queue)?;
                if let Some(first) = &letter.record.first {
                    self.require(Right::Put, &first.queue)?;
                }
                self.check_exchange_of(letter)?;
                if let Some(publication) = &letter.options.amqp {
                    let first = letter.record.first.as_ref().map(|it| &it.queue);
                    for to in [queue, &letter.record.queue].into_iter().chain(first) {
                        self.messages().check_routing_keys(publication, to)?;
                    }
                }
                self.check_reply_addresses(&letter.options)?;
            }
            // A grant of `*` is not enough, because it excludes the reserved queues.
            let browsable = match self.identity().role.gives(Right::Browse) {
                true => VisibleQueues::default(),
                false => self.queues_with(Right::Browse),
            };
            self.handle()
                .dead_letters()
                .import(queue, letters, label, self.putter(), &browsable)
                .await
        };
        let count = |done: &Imported, entry: &mut Entry| entry.messages = Some(done.imported);
        self.perform_with(ImportMessages, OnQueue(queue), work, count)
            .await
    }

    /// Checks that the client may publish to the source exchange named in an imported message.
    /// Otherwise the client could forge messages that consumers believe came from that exchange.
    fn check_exchange_of(self, letter: &ExportedLetter) -> Result<()> {
        let name = letter.options.amqp.as_ref().map_or("", |it| it.exchange());
        if name.is_empty() {
            return Ok(());
        }
        let exchange = ExchangeName::new(name).map_err(|error| {
            let text = format!(
                "dead letter {id} cannot be imported, because it names an invalid exchange as its \
                 origin: {error}",
                id = letter.id
            );
            oncue_manager::ApiError::new(Code::InvalidMessage, text)
        })?;
        self.require_on_exchange(ExchangeRight::Publish, &exchange)
    }

    /// Returns a copy of `filter` that cannot match anything the client may not read, such as the
    /// names of hidden queues. The number of matches would otherwise leak that information.
    ///
    /// Fails if `filter` searches handler error messages and the client lacks the `browse` right on
    /// `queue`.
    fn restricted(self, queue: &QueueName, filter: &DeadLetterFilter) -> Result<DeadLetterFilter> {
        if filter.detail.is_some() || filter.cause.is_some() {
            self.require(Right::Browse, queue)?;
        }
        Ok(DeadLetterFilter {
            redactor: redaction::redactor(self.identity()),
            browsable: self.queues_with(Right::Browse),
            writable: self.queues_with(Right::Put),
            is_operator: self.identity().role.gives(Right::Operate),
            ..filter.clone()
        })
    }
}
