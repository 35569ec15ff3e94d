//! Selects the messages that a reset sets aside: those that may already have been delivered, and
//! the later messages of their groups. This module only reads the store.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::channel::Stop;
use oncue_core::code::Code;
use oncue_core::message::{DeadLetterReason, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_store::{Browse, Browsed, MessageState};

use super::Sender;
use super::refusals::group_of;
use crate::contract::error::ApiError;

/// The number of messages to read at a time when a channel reset searches for messages that may
/// already have been delivered.
const CHECK_PAGE: usize = 500;

/// A message that is considered for dead-lettering when an operator resets a channel.
///
/// A reset dead-letters messages that the receiver may already have, to avoid duplicates. It also
/// dead-letters the later messages of their groups, to keep each group in order.
pub(super) struct Candidate {
    pub(super) id: MessageId,
    pub(super) bytes: u64,
    group: Option<(QueueName, String)>,
    is_doubtful: bool,
    is_available: bool,
}

impl Sender<'_> {
    /// Returns whether the receiver may already have any of the waiting messages, because the store
    /// may have forgotten what it sent, for example in a restore. `stop` describes why the channel
    /// stopped.
    pub(super) fn doubts_backlog(&self, stop: &Stop) -> bool {
        // A new id proves nothing, because a handler, a consumer or an operator may have repeated
        // earlier work on a restored message.
        stop.doubtful_below.0 > 0 || self.channel.awaits_reset()
    }

    /// Selects the messages to dead-letter when an operator resets the channel, in arrival order.
    ///
    /// A message is selected if the receiver may already have it, or if it follows such a message
    /// in the same group. The unconfirmed batch `held` is excluded.
    ///
    /// Fails if a selected message is unavailable, for example because it is leased.
    pub(super) fn select_for_reset(
        &self,
        held: &[Message],
        stop: &Stop,
    ) -> Result<Vec<Candidate>, ApiError> {
        // An unavailable message cannot just be skipped, because the channel would then send it
        // after the reset.
        let is_doubtful = self.doubts_backlog(stop);
        if is_doubtful {
            self.check_strays_forwarded()?;
        }
        let batch = BTreeSet::from_iter(held.iter().map(|it| it.header.id));
        let (mut candidates, now) = (BTreeMap::new(), self.shared.now());
        self.scan(&self.channel.queue, |found| {
            let header = &found.message.header;
            if batch.contains(&header.id) || header.expires.is_some_and(|at| at <= now) {
                return;
            }
            let candidate = Candidate {
                id: header.id,
                bytes: header.size + header.property_bytes(),
                group: group_of(&found.message),
                is_doubtful,
                is_available: !matches!(
                    found.state,
                    MessageState::InUnit | MessageState::Leased(_) | MessageState::Waiting(..)
                ),
            };
            if candidate.is_doubtful || candidate.group.is_some() {
                candidates.insert(header.id.sequence, candidate);
            }
        })?;
        let mut groups = BTreeSet::from_iter(held.iter().filter_map(group_of));
        if candidates.values().any(|it| !it.is_doubtful) {
            groups.extend(self.groups_set_aside(stop)?);
        }
        let mut selected = Vec::new();
        for mut candidate in candidates.into_values() {
            let group = candidate.group.take();
            if candidate.is_doubtful || group.as_ref().is_some_and(|it| groups.contains(it)) {
                if !candidate.is_available {
                    return Err(self.in_use(candidate.id));
                }
                groups.extend(group);
                selected.push(candidate);
            }
        }
        Ok(selected)
    }

    /// Returns the message groups that were partly dead-lettered by an earlier, interrupted attempt
    /// to reset the channel. The next attempt must dead-letter the rest of each group.
    fn groups_set_aside(&self, stop: &Stop) -> Result<BTreeSet<(QueueName, String)>, ApiError> {
        // The groups are found from the `in-doubt` dead letters created since the channel stopped.
        let mut groups = BTreeSet::new();
        self.scan(&QueueName::dead_letter(), |found| {
            let message = &found.message;
            if let Some(record) = &message.dead_letter
                && record.reason == DeadLetterReason::InDoubt
                && record.time >= stop.since
            {
                let opened = || Some((record.queue.clone(), message.header.group.clone()?));
                groups.extend(group_of(message).or_else(opened));
            }
        })?;
        Ok(groups)
    }

    /// Fails if a queue that moved to the remote manager still has local messages to forward.
    /// Queues that are in the middle of a move are ignored.
    ///
    /// A channel reset must wait for those messages to reach the transmission queue, because it
    /// looks for duplicates only in that queue.
    fn check_strays_forwarded(&self) -> Result<(), ApiError> {
        let (shared, mut queues) = (self.shared, BTreeSet::new());
        shared.each_queue_state(|it| {
            let attributes = it.attributes.load();
            if it.depth() > 0 && attributes.home_elsewhere(&shared.name) == Some(&self.channel.name)
            {
                queues.insert(it.name.clone());
            }
        });
        // A move in progress transfers its messages without the transmission queue.
        let Some(queue) = queues.iter().find(|it| shared.check_no_move(it).is_ok()) else {
            return Ok(());
        };
        let text = format!(
            "the channel cannot be reset yet, because possible duplicates in queue \"{queue}\" are \
             still waiting to move to the transmission queue \"{to}\". The reset can dead-letter \
             them only from there. Wait and repeat the reset, and raise the transmission queue's \
             max-depth if it is full",
            to = self.channel.queue
        );
        Err(ApiError::new(Code::MessageInUse, text))
    }

    pub(super) fn in_use(&self, id: MessageId) -> ApiError {
        let text = format!(
            "message {id} of queue \"{queue}\" cannot be set aside as a dead letter yet, because \
             it is in flight, leased or otherwise not ready. Wait until \"oncue browse {queue}\" \
             shows the message as ready, then reset the channel again",
            queue = self.channel.queue
        );
        ApiError::new(Code::MessageInUse, text)
    }

    fn scan(&self, queue: &QueueName, mut visit: impl FnMut(&Browsed)) -> Result<(), ApiError> {
        let mut browse = Browse {
            queue: queue.clone(),
            cursor: None,
            max: CHECK_PAGE,
            now: self.shared.now(),
            ready_only: false,
        };
        loop {
            let page = self.shared.store.browse(&browse)?;
            page.messages.iter().for_each(&mut visit);
            browse.cursor = page.next;
            if browse.cursor.is_none() {
                return Ok(());
            }
        }
    }
}
