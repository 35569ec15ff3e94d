//! Keeps a restored message that expires before a database could be asked about it.
//!
//! The original store may have committed the message's transaction. Its puts are then only in the
//! inbox row, and deleting the message would lose them silently.

use std::cell::OnceCell;

use oncue_core::message::{DeadLetter, DeadLetterReason, Message};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::unit_of_work::Disposition;

use super::committed_puts::InboxUsers;
use crate::queues::databases::identity::own_origin;
use crate::scheduler::catalog::Catalog;

/// Finds expired messages that a database may already have processed before the store was restored
/// or repaired. Such messages become `in-doubt` dead letters instead of being deleted. One value is
/// used per batch of messages.
pub(crate) struct RestoredExpiry<'a> {
    catalog: &'a Catalog,
    has_databases: bool,
    users: OnceCell<InboxUsers>,
}

impl<'a> RestoredExpiry<'a> {
    pub(crate) fn new(catalog: &'a Catalog) -> Self {
        Self {
            catalog,
            has_databases: catalog.shared.guards_restores(),
            users: OnceCell::new(),
        }
    }

    /// Returns the queue's process if a database may already have processed `message` without this
    /// store knowing.
    ///
    /// That is possible if the message predates a restore or a repair. The process must also use
    /// exactly-once transactions, or be able to pass messages to a process that does.
    pub(crate) fn handler(&self, queue: &QueueName, message: &Message) -> Option<&'a ProcessName> {
        let catalog = self.catalog;
        if !self.has_databases
            || message.dead_letter.is_some()
            || message.header.id.origin == own_origin(&catalog.shared)
        {
            return None;
        }
        let process = catalog.queues.get(queue)?.attributes.process.as_ref()?;
        let users = self.users.get_or_init(|| InboxUsers::of(catalog));
        users.includes(process).then_some(process)
    }

    /// Returns a disposition that moves an expired message to the dead-letter queue as `in-doubt`,
    /// if a database may have committed the message before a restore or a repair. Returns `None` if
    /// the message may expire as usual.
    pub(crate) fn keep(&self, queue: &QueueName, message: &Message) -> Option<Disposition> {
        let process = self.handler(queue, message)?;
        let detail = "the message has expired, but was kept because a database may already have \
            committed it before a restore or a repair. You can redrive the message by its id with \
            --include-expired. If the table oncue_inbox records a commit for that id, the redrive \
            only restores the messages that the handler put. Otherwise, the redrive runs the \
            handler on the expired message";
        let (reason, now) = (DeadLetterReason::InDoubt, self.catalog.shared.now());
        let mut record = DeadLetter::of_channel(reason, queue.clone(), detail.to_owned(), now);
        // A process without a task makes a redrive skip the message unless it is selected by id.
        record.process = Some(process.as_str().to_owned());
        record.expired = true;
        Some(Disposition::Move {
            to: QueueName::dead_letter(),
            record: Some(record),
            attempts: message.attempts,
        })
    }
}
