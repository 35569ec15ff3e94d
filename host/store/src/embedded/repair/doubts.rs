//! Finds the queued messages that another queue manager or a handler's database may already have.
//! If such a message is lost, sending it again could duplicate it.

use std::collections::BTreeSet;

use oncue_core::channel::Progress;
use oncue_core::message::{DeadLetterReason, MessageId};
use oncue_core::unit_of_work::RecordKind;

use crate::StoreError;
use crate::doubt_rows::{CHANNEL_PROGRESS, INTENTS, MOVE_PREFIX, REQUEST_MARKS};
use crate::embedded::engine::{Engine, View};
use crate::embedded::format::codec::{decode_dead_letter, split_state};
use crate::embedded::format::layout::{self, Space};

/// The set of queued messages that may already have been delivered. Resending them after a repair
/// could create duplicates.
///
/// Another queue manager may have received such a message, or a handler may have processed it and
/// committed the result to its own database, or sent a request for it.
pub(super) struct Doubts<'a> {
    engine: &'a Engine,
    view: &'a View,
    /// The sequence numbers of messages whose delivery is unconfirmed. Each was sent to another
    /// queue manager without an acknowledgement, or was handled in a database transaction that may
    /// have committed.
    sequences: BTreeSet<u64>,
    /// The sequence number below which every message counts as possibly delivered.
    ///
    /// This is normally 0. It is higher after a restore, until the channels to other queue managers
    /// have been reset. It is `u64::MAX` if the records of deliveries are unreliable.
    below: u64,
}

impl<'a> Doubts<'a> {
    /// Loads the set of messages that may already have been delivered, from the store's records of
    /// unconfirmed channel transfers and database transactions.
    ///
    /// Set `is_state_suspect` if those records may be lost or outdated. Every message is then
    /// treated as possibly delivered.
    pub(super) fn read(
        engine: &'a Engine,
        view: &'a View,
        is_state_suspect: bool,
    ) -> Result<Self, StoreError> {
        let mut doubts = Self {
            engine,
            view,
            sequences: BTreeSet::new(),
            below: if is_state_suspect { u64::MAX } else { 0 },
        };
        for namespace in [CHANNEL_PROGRESS, INTENTS, REQUEST_MARKS] {
            let start = layout::state_prefix(namespace);
            for row in engine.scan(view, Space::State, &start, &layout::after_prefix(&start)) {
                let added = match row {
                    Err(StoreError::Corrupt(_)) => None,
                    row => {
                        let (key, record) = row?;
                        doubts.add(&key, record.payload())
                    }
                };
                if added.is_none() {
                    doubts.below = u64::MAX;
                }
            }
        }
        Ok(doubts)
    }

    /// Parses the stored record of a channel transfer, a database transaction or a request, and
    /// marks its messages as possibly delivered. Returns `None` if the record is malformed.
    fn add(&mut self, key: &[u8], payload: &[u8]) -> Option<()> {
        let (namespace, name) = layout::split_state(key)?;
        if namespace != CHANNEL_PROGRESS {
            let id: MessageId = name.rsplit('/').next()?.parse().ok()?;
            self.sequences.insert(id.sequence.0);
            return Some(());
        }
        let (_, value) = split_state(key, payload).ok()?;
        let progress: Progress = serde_json::from_slice(value).ok()?;
        let members = progress.in_doubt.iter().flat_map(|batch| &batch.members);
        self.sequences.extend(members.map(|id| id.sequence.0));
        if let Some(stop) = progress.stop {
            self.below = self.below.max(stop.doubtful_below.0);
        }
        Some(())
    }

    /// Returns whether a message may already have been sent to another queue manager, or processed
    /// in a committed database transaction. `queue` is the name of its queue, if known.
    pub(super) fn contains(&self, sequence: u64, queue: Option<&str>) -> Result<bool, StoreError> {
        let found = || {
            Ok(sequence < self.below
                || self.sequences.contains(&sequence)
                || self.is_set_aside(sequence)?
                || queue.map_or(Ok(false), |queue| self.is_moving(queue))?)
        };
        match found() {
            Err(StoreError::Corrupt(_)) => Ok(true),
            found => found,
        }
    }

    /// Returns whether a message has a dead-letter record which shows that it may already have been
    /// delivered. Either its reason is `InDoubt`, or an operator has resent the message.
    fn is_set_aside(&self, sequence: u64) -> Result<bool, StoreError> {
        let key = layout::dead_letter(sequence);
        let Some(record) = self.engine.get(self.view, Space::Place, &key)? else {
            return Ok(false);
        };
        let record = decode_dead_letter(&key, &record)?;
        Ok(record.reason == DeadLetterReason::InDoubt || record.resent)
    }

    /// Returns whether a queue is being moved to another queue manager.
    fn is_moving(&self, queue: &str) -> Result<bool, StoreError> {
        // A move does not record which messages are in transit. The other manager may already have
        // any of them, so they all count as possibly delivered.
        let key = layout::record(RecordKind::Host, &format!("{MOVE_PREFIX}{queue}"));
        let Some(record) = self.engine.get(self.view, Space::Meta, &key)? else {
            return Ok(false);
        };
        let row = serde_json::from_slice::<serde_json::Value>(record.payload());
        Ok(!row.is_ok_and(|row| row["current"].is_null()))
    }
}
