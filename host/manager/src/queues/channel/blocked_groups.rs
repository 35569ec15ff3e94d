//! Tracks the message groups that are blocked because a channel has dead-lettered one of their
//! messages.
//!
//! A later message of the group must not reach the queue before that dead letter, so it becomes a
//! dead letter too. Each blocked group has a stored record that lists its dead letters. Redrive and
//! discard do not update these records. Instead, a record blocks its group only while a message
//! that it lists is still a dead letter.

mod row;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use oncue_core::backout::blocks_group;
use oncue_core::message::{DeadLetterReason, Header, MessageId};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::unit_of_work::Unit;
use oncue_store::StoreError;

use self::row::Row;
use crate::contract::original_put::FirstId;
use crate::queues::ManagerState;

/// The state namespace that stores the records of blocked message groups. No plugin can have this
/// name.
const NAMESPACE: &str = "oncue/blocked-groups";

/// The number of stored records that one call to [`BlockedGroups::clean`] checks for staleness. A
/// channel makes one such call per batch of messages.
const CLEANED_PER_BATCH: usize = 32;

/// The page size for scanning the stored records of blocked message groups.
const PAGE: usize = 256;

/// Identifies a message group on a queue.
#[derive(Clone, Copy)]
pub(crate) struct Group<'a> {
    pub(crate) queue: &'a QueueName,
    pub(crate) name: &'a str,
}

impl Group<'_> {
    /// Returns the store key of the record that lists the dead letters blocking this message group.
    ///
    /// Pass `sender` for a block that affects only that queue manager, or `None` for a block that
    /// affects all senders.
    fn key(self, sender: Option<&ManagerName>) -> String {
        let sender = sender.map_or("", ManagerName::as_str);
        format!("{}/{sender}/{}", self.queue, self.name)
    }

    /// Returns the store key of the record that lists the dead letters blocking this group's
    /// outgoing messages.
    fn outgoing_key(self) -> String {
        // The leading slash avoids collisions with the keys for incoming messages, which start with
        // a queue name.
        format!("/{}/{}", self.queue, self.name)
    }
}

/// The dead letter that blocks a message group.
///
/// When a channel cannot deliver a message, it dead-letters that message. Later messages of the
/// same group must not overtake it, so the oldest such dead letter blocks the group.
#[derive(Clone, Copy)]
pub(crate) struct Blocker {
    pub(crate) id: MessageId,
    pub(crate) reason: DeadLetterReason,
}

/// Returns a [`Blocker`] if message `id` still blocks the later messages of its group.
///
/// A message blocks its group if all of the following are true:
///
/// - It is on the dead-letter queue because a channel could not deliver it.
/// - It has not expired.
/// - It has not been resent.
fn blocker_of(shared: &ManagerState, id: MessageId) -> Result<Option<Blocker>, StoreError> {
    let found = shared.store.find(&QueueName::dead_letter(), id)?;
    Ok(found
        .and_then(|found| found.message.dead_letter)
        .filter(|record| blocks_group(record))
        .map(|record| Blocker {
            id,
            reason: record.reason,
        }))
}

/// Returns any dead letter that blocks a group of incoming messages for `queue`.
///
/// For outgoing messages, see [`any_outgoing_blocker`].
pub(crate) fn any_blocker(
    shared: &ManagerState,
    queue: &QueueName,
) -> Result<Option<Blocker>, StoreError> {
    first_blocker(shared, &format!("{queue}/"))
}

/// Returns any dead letter that blocks a group of outgoing messages for `queue`.
///
/// For incoming messages, see [`any_blocker`].
pub(crate) fn any_outgoing_blocker(
    shared: &ManagerState,
    queue: &QueueName,
) -> Result<Option<Blocker>, StoreError> {
    // The keys name the target as `QUEUE@MANAGER`, where the manager may be an earlier home.
    first_blocker(shared, &format!("/{queue}@"))
}

/// Returns the first dead letter that blocks a message group, among the groups whose store keys
/// start with `prefix`.
///
/// Dead letters with the reason `not-permitted` are ignored.
fn first_blocker(shared: &ManagerState, prefix: &str) -> Result<Option<Blocker>, StoreError> {
    let mut after = prefix.to_owned();
    loop {
        let mut keys = shared.store.state_keys(NAMESPACE, Some(&after), PAGE)?;
        keys.retain(|key| key.starts_with(prefix));
        for key in &keys {
            // A sender without the right to the queue must not be able to hold up its move.
            let blocker = Row::read(shared, key)?.blocker;
            if blocker.is_some_and(|it| it.reason != DeadLetterReason::NotPermitted) {
                return Ok(blocker);
            }
        }
        match keys.pop() {
            Some(last) => after = last,
            None => return Ok(None),
        }
    }
}

/// Tracks the message groups that are blocked by a dead letter. To preserve order, later messages
/// of such a group are dead-lettered too.
///
/// Changes are buffered, so that they can be committed together with a channel's batch of messages.
pub(crate) struct BlockedGroups<'a> {
    shared: &'a ManagerState,
    sender: &'a ManagerName,
    rows: BTreeMap<String, Row>,
}

impl<'a> BlockedGroups<'a> {
    pub(crate) fn new(shared: &'a ManagerState, sender: &'a ManagerName) -> Self {
        Self {
            shared,
            sender,
            rows: BTreeMap::new(),
        }
    }

    fn row(&mut self, key: String) -> Result<&mut Row, StoreError> {
        Ok(match self.rows.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let row = Row::read(self.shared, unknown.key())?;
                unknown.insert(row)
            }
        })
    }

    /// Returns the dead letter that blocks `group` for the sending queue manager, if any.
    ///
    /// If there is one, the caller must dead-letter the group's next message too, to preserve
    /// order.
    pub(crate) fn blocker(&mut self, group: Group<'_>) -> Result<Option<Blocker>, StoreError> {
        let own = self.row(group.key(Some(self.sender)))?.blocker;
        Ok(own.or(self.row(group.key(None))?.blocker))
    }

    /// Blocks `group` because one of its messages was dead-lettered, so that later messages cannot
    /// overtake that message.
    ///
    /// A `not-permitted` dead letter blocks only the queue manager that sent it. Any other dead
    /// letter blocks all senders.
    pub(crate) fn block(&mut self, group: Group<'_>, letter: Blocker) -> Result<(), StoreError> {
        // All senders are blocked because the producer may switch to another queue manager.
        let only = (letter.reason == DeadLetterReason::NotPermitted).then_some(self.sender);
        self.row(group.key(only))?.add(letter);
        Ok(())
    }

    /// Returns the dead letter, if any, that keeps this manager from sending more messages of
    /// `group`.
    ///
    /// That dead letter is the group's oldest message that the channel failed to send. Later
    /// messages must not overtake it.
    pub(crate) fn outgoing_blocker(
        &mut self,
        group: Group<'_>,
    ) -> Result<Option<Blocker>, StoreError> {
        Ok(self.row(group.outgoing_key())?.blocker)
    }

    /// Returns whether the redriven message `header` entered `group` before every dead letter that
    /// blocks the group's outgoing messages, although its new id is higher.
    pub(crate) fn precedes_outgoing(
        &mut self,
        group: Group<'_>,
        header: &Header,
    ) -> Result<bool, StoreError> {
        let first_id = |it: &Header| FirstId::of(it.id, &it.properties).id();
        let Some(own) = first_id(header).filter(|it| *it != header.id) else {
            return Ok(false);
        };
        let store = &self.shared.store;
        for id in self.row(group.outgoing_key())?.oldest_and_newest() {
            let is_later = |it: MessageId| it.origin == own.origin && it.sequence > own.sequence;
            let found = store.find(&QueueName::dead_letter(), id)?;
            if found.is_some_and(|it| !first_id(&it.message.header).is_some_and(is_later)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Blocks the outgoing messages of `group`, so that they cannot overtake the dead letter
    /// `letter`.
    pub(crate) fn block_outgoing(
        &mut self,
        group: Group<'_>,
        letter: Blocker,
    ) -> Result<(), StoreError> {
        self.row(group.outgoing_key())?.add(letter);
        Ok(())
    }

    /// Cleans up one page of records for message groups that are no longer blocked, starting after
    /// `cursor`. Returns the next cursor, or `None` at the end.
    ///
    /// The records are deleted when the caller calls [`Self::write_to`].
    pub(crate) fn clean(&mut self, cursor: Option<&str>) -> Result<Option<String>, StoreError> {
        // Without this scan, a group that sends no more messages would keep its record forever.
        let store = &self.shared.store;
        let keys = store.state_keys(NAMESPACE, cursor, CLEANED_PER_BATCH)?;
        let next = keys.get(CLEANED_PER_BATCH - 1).cloned();
        for key in keys {
            self.row(key)?;
        }
        Ok(next)
    }

    /// Adds the pending updates and deletions of blocked groups' records to `unit`.
    ///
    /// Committing `unit` fails with a conflict if one of those records has changed since it was
    /// read.
    pub(crate) fn write_to(&mut self, unit: &mut Unit) {
        for (key, row) in std::mem::take(&mut self.rows) {
            row.write_to(self.shared, key, unit);
        }
    }
}
