//! Lists the messages that a repair cannot recover, and finds their idempotency keys.
//!
//! A key whose message is absent usually belongs to a message that was handled, and must be kept. A
//! key is dropped only if its message is known to have been queued when its body was lost. An index
//! entry alone does not prove that, because the commit that deleted the entry may be lost. This
//! module changes no rows, so the list is on disk before the rebuild destroys the evidence.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::{MessageId, Sequence};

use super::doubts::Doubts;
use super::names::QueueNames;
use super::scan::{self, INDEXES, Origins};
use super::{doubtful_keys, reappeared};
use crate::StoreError;
use crate::embedded::directory::archive::{Archive, LIST_FILE};
use crate::embedded::engine::{Change, Engine, View, WriteFault};
use crate::embedded::format::codec::{DedupRow, FormatRow, QueueRow};
use crate::embedded::format::layout::{self, Key, QueueNo, Space};

pub(crate) const MESSAGE: &str = "lost-message";
pub(crate) const DOUBTFUL_MESSAGE: &str = "doubtful-message";
const REMOVED_MESSAGE: &str = "removed-message";
const DROPPED_KEY: &str = "dropped-key";
const DOUBTFUL_KEY: &str = "doubtful-key";
pub(crate) const DEFINITION: &str = "lost-definition";
pub(super) const RECOVERED_STATE: &str = "recovered-state";

const UNLISTED_LOSSES: &str = "more messages may be lost than the repair could identify, even on \
    a queue whose count is unchanged";

/// The categories in a repair's list of lost data, as `(keyword, description)` pairs. Each line of
/// the list starts with a keyword, and the repair report uses the description.
const KINDS: [(&str, &str); 7] = [
    (MESSAGE, "messages known to be lost"),
    (
        DOUBTFUL_MESSAGE,
        "messages that may be lost or may already have been handled (check each one before you \
         resend it)",
    ),
    (
        REMOVED_MESSAGE,
        "messages that are not lost, because they were already handled or removed (do not resend \
         them)",
    ),
    (
        DROPPED_KEY,
        "idempotency keys of lost messages, dropped so that you can resend the messages (use a new \
         key for any that came through another queue manager)",
    ),
    (
        DOUBTFUL_KEY,
        "idempotency keys still in effect whose messages may be lost (if a message is neither \
         queued nor handled, resend it with a new key, because a put with the old key is \
         refused)",
    ),
    (DEFINITION, "queues whose definitions are lost"),
    (
        RECOVERED_STATE,
        "messages that are not lost, but whose queue and state had to be recovered from the \
         indexes",
    ),
];

/// A repair's verdict on a message whose body is missing or damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The message is lost, because it was still in its queue and its body cannot be read.
    Lost,
    /// The message may already have been delivered, so resending it could create a duplicate.
    /// Either a lost commit may have removed it from its queue, or a delivery of it was never
    /// confirmed.
    Doubtful,
    /// The message is not lost. Although the repair cannot read it, the log shows that it had
    /// already been removed from its queue.
    Removed,
}

impl Outcome {
    fn kind(self) -> &'static str {
        match self {
            Self::Lost => MESSAGE,
            Self::Doubtful => DOUBTFUL_MESSAGE,
            Self::Removed => REMOVED_MESSAGE,
        }
    }

    /// Parses one line of `lost.txt`, in which a repair lists the messages that it could not read.
    /// Returns the message's sequence number and the repair's verdict.
    fn parse(entry: &str) -> Option<(u64, Self)> {
        let mut all = [Self::Lost, Self::Doubtful, Self::Removed].into_iter();
        all.find_map(|outcome| Some((sequence_in(entry, outcome.kind())?, outcome)))
    }
}

/// Returns the sequence number in a line of `lost.txt`, if the line is of the given `kind`.
fn sequence_in(entry: &str, kind: &str) -> Option<u64> {
    let mut words = entry.split(' ');
    let id = words.next().filter(|it| *it == kind).and(words.next())?;
    u64::from_str_radix(id.get(id.len().checked_sub(16)?..)?, 16).ok()
}

/// The keyspaces (sections of the store) whose files were found at startup to be damaged or out of
/// step with the write-ahead log.
#[derive(Default)]
pub(crate) struct SuspectKeyspaces {
    /// The keyspaces whose files were recovered from damage or predate the last flush. They may
    /// lack rows, and deleted rows may have reappeared.
    pub(crate) stale: BTreeSet<Space>,
    /// The keyspaces whose data is newer than the end of the write-ahead log. This can happen if
    /// the store was copied while it was running.
    pub(crate) ahead: BTreeSet<Space>,
    /// A description of each index that is missing flushed changes. Such an index can be rebuilt
    /// without data loss.
    pub(crate) outdated_indexes: Vec<String>,
    /// Whether commits are missing from the log, so that any keyspace may be outdated.
    pub(crate) lacks_commits: bool,
}

impl SuspectKeyspaces {
    pub(crate) fn has(&self, space: Space) -> bool {
        self.stale.contains(&space) || self.ahead.contains(&space)
    }

    /// Returns whether some lost messages may go undetected. A repair cannot detect a message that
    /// has lost both its body and its index entry.
    ///
    /// A matching queue depth does not rule this out, because each removed message that reappears
    /// hides a lost message from the count.
    fn may_miss_messages(&self) -> bool {
        let is_stale = |space: &Space| self.stale.contains(space);
        // A lost commit may have held the entry. A newer index may have dropped the entry in favour
        // of another index that lacks it.
        let may_lack_entries = self.lacks_commits || INDEXES.iter().any(|space| self.has(*space));
        self.ahead.contains(&Space::Dedup)
            || (is_stale(&Space::Body) && may_lack_entries)
            || (self.has(Space::Body) && INDEXES.iter().any(is_stale))
    }
}

/// The unrecoverable messages that a repair has found. The repair must delete what is left of them,
/// including their idempotency keys.
#[derive(Default)]
pub(crate) struct Losses {
    /// The messages whose bodies are missing or damaged, as a map from sequence number to queue.
    /// The queue is `None` if it is unknown.
    pub(crate) messages: BTreeMap<u64, Option<QueueNo>>,
    /// The keys of the rows that hold the lost messages' idempotency keys. Deleting these rows
    /// allows the messages to be sent again.
    pub(crate) keys: Vec<Key>,
    /// The changes that mark the idempotency keys whose messages may be lost.
    pub(crate) marks: Vec<Change>,
    /// The lowest numeric id that a new queue may get.
    ///
    /// Idempotency keys are stored by queue id, and can survive the loss of their queue. A new
    /// queue must not reuse such an id, because it would inherit the keys.
    pub(crate) next_queue: QueueNo,
}

struct LossScan<'a> {
    engine: &'a Engine,
    view: View,
    queues: BTreeMap<QueueNo, QueueRow>,
    names: QueueNames,
    /// The sorted sequence numbers of the intact messages.
    intact: Vec<u64>,
    origins: Origins,
    /// Records for each message in `losses` whether it is lost, possibly lost, or had already been
    /// removed from its queue. The key is the message's sequence number.
    outcomes: BTreeMap<u64, Outcome>,
    losses: Losses,
}

/// Finds the lost messages and their idempotency keys, and records them in the repair archive.
pub(crate) fn find_losses(
    engine: &Engine,
    suspects: &SuspectKeyspaces,
    archive: &Archive,
) -> Result<Losses, StoreError> {
    let view = engine.view();
    let mut found = LossScan {
        engine,
        queues: scan::read_queues(engine, &view)?,
        names: QueueNames::read(engine, &view)?,
        view,
        intact: Vec::new(),
        origins: Origins::default(),
        outcomes: BTreeMap::new(),
        losses: Losses::default(),
    };
    found.find_messages(suspects)?;
    // An interrupted repair has already changed the evidence, so its findings take precedence.
    let listed = archive.listed().map_err(WriteFault::from)?;
    let earlier = listed.iter().filter_map(|entry| Outcome::parse(entry));
    found.outcomes.extend(earlier.clone());
    found.mark_doubtful(suspects)?;
    found.outcomes.extend(earlier);
    let mut entries = found.list_messages(&found.find_groups()?);
    let has_copy_loss = found.has_loss_without_key(&listed)?;
    // A queue move commits its keys after its messages, so a lost commit can leave the keys behind.
    let has_doubts = suspects.may_miss_messages() || suspects.lacks_commits;
    entries.extend(found.find_keys(has_doubts, has_copy_loss)?);
    record(archive, entries)?;
    if suspects.may_miss_messages() {
        let lines = [UNLISTED_LOSSES.to_owned()];
        archive.report(&lines).map_err(WriteFault::from)?;
    }
    let name = |number| found.names.of(number);
    reappeared::list(engine, &found.view, &found.intact, name, suspects, archive)?;
    Ok(found.losses)
}

/// Adds `entries` to the repair's list of lost data. Then writes the number of entries of each kind
/// to the repair report.
pub(crate) fn record(archive: &Archive, entries: Vec<String>) -> Result<(), StoreError> {
    let all = archive.list(entries).map_err(WriteFault::from)?;
    let mut lines = Vec::new();
    for (kind, what) in KINDS {
        let count = all.iter().filter(|entry| entry.starts_with(kind)).count();
        if count > 0 {
            lines.push(format!("{what}: {count}{}", list_hint()));
        }
    }
    Ok(archive.report(&lines).map_err(WriteFault::from)?)
}

/// Returns the suffix `, listed in FILE` for a line of the repair report. `FILE` is the file that
/// lists the lost data.
pub(crate) fn list_hint() -> String {
    format!(", listed in {LIST_FILE}")
}

impl LossScan<'_> {
    fn find_messages(&mut self, suspects: &SuspectKeyspaces) -> Result<(), StoreError> {
        let lost = &mut self.losses.messages;
        scan::scan_bodies(self.engine, &self.view, |sequence, body| {
            match body {
                Ok(body) => {
                    self.intact.push(sequence);
                    self.origins.learn(body.header.id);
                }
                Err(_) => drop(lost.insert(sequence, None)),
            }
            Ok(())
        })?;
        // A stale body row may belong to a handled message, so an index has to confirm it.
        let mut queued = BTreeSet::new();
        if !suspects.has(Space::Body) {
            queued.extend(lost.keys().copied());
        }
        for space in INDEXES {
            // If only the index is stale, an entry without a body belongs to a handled message.
            let is_evidence = !suspects.stale.contains(&space) || suspects.has(Space::Body);
            scan::scan_entries(self.engine, &self.view, space, |queue, sequence| {
                if self.intact.binary_search(&sequence).is_err()
                    && (is_evidence || lost.contains_key(&sequence))
                {
                    lost.insert(sequence, Some(queue));
                    if !suspects.has(space) {
                        queued.insert(sequence);
                    }
                }
            })?;
        }
        let has_all_commits = !suspects.lacks_commits && suspects.ahead.is_empty();
        let replayed = self.view.memtable.read();
        for &sequence in lost.keys() {
            let outcome = match replayed.get(Space::Body, &layout::body(sequence)) {
                Some(None) => Outcome::Removed,
                _ if has_all_commits && queued.contains(&sequence) => Outcome::Lost,
                _ => Outcome::Doubtful,
            };
            self.outcomes.insert(sequence, outcome);
        }
        Ok(())
    }

    /// Changes a message's outcome from `Lost` to `Doubtful` if it may have been delivered before
    /// its data was lost. Resending such a message could duplicate it.
    fn mark_doubtful(&mut self, suspects: &SuspectKeyspaces) -> Result<(), StoreError> {
        let doubts = Doubts::read(self.engine, &self.view, suspects.has(Space::State))?;
        for (sequence, queue) in &self.losses.messages {
            let queue = queue.and_then(|number| self.queues.get(&number));
            if self.outcomes[sequence] == Outcome::Lost
                && doubts.contains(*sequence, queue.map(|row| row.name.as_str()))?
            {
                self.outcomes.insert(*sequence, Outcome::Doubtful);
            }
        }
        Ok(())
    }

    /// Looks up the message groups of the unrecoverable messages. Returns a map from sequence
    /// number to group name, for those that the group index still lists.
    fn find_groups(&self) -> Result<BTreeMap<u64, String>, StoreError> {
        let mut groups = BTreeMap::new();
        for key in self.engine.keys(&self.view, Space::Group) {
            let key = match key {
                Err(StoreError::Corrupt(_)) => continue,
                key => key?,
            };
            if let Some((group, sequence)) = layout::group_of(&key)
                && self.losses.messages.contains_key(&sequence)
            {
                groups.insert(sequence, group.to_owned());
            }
        }
        Ok(groups)
    }

    /// Returns the store's id, unless the row that records it is unreadable.
    fn own_origin(&self) -> Option<u32> {
        let found = self.engine.get(&self.view, Space::Meta, layout::FORMAT_KEY);
        let record = found.ok().flatten()?;
        let format: FormatRow = record.decode(Space::Meta, layout::FORMAT_KEY).ok()?;
        Some(format.origin)
    }

    /// Returns whether `id` was issued by this store, and not by a moved queue's old home.
    fn is_own_id(&self, id: MessageId, own_origin: Option<u32>) -> bool {
        match self.origins.id(id.sequence.0) {
            Some(known) => known == id,
            None => self.outcomes.contains_key(&id.sequence.0) || own_origin == Some(id.origin),
        }
    }

    /// Returns whether a message may be lost to which no idempotency key refers.
    ///
    /// Such a message may be a copy that a queue move, a dead-letter exchange or a resend gave a
    /// new id. Its key then still holds the first id, and may belong to any queue. `listed` holds
    /// the findings of an interrupted repair, which may already have dropped keys.
    fn has_loss_without_key(&self, listed: &[String]) -> Result<bool, StoreError> {
        let lost = self.outcomes.iter().filter(|it| *it.1 != Outcome::Removed);
        let mut without_key = BTreeSet::from_iter(lost.map(|(sequence, _)| *sequence));
        for sequence in listed.iter().filter_map(|it| sequence_in(it, DROPPED_KEY)) {
            without_key.remove(&sequence);
        }
        let own_origin = self.own_origin();
        let visit = |_: &[u8], row: DedupRow| {
            if self.is_own_id(row.id, own_origin) {
                without_key.remove(&row.id.sequence.0);
            }
        };
        let keys = scan::tagged(layout::DEDUP_KEY);
        scan::scan_rows(self.engine, &self.view, Space::Dedup, keys, visit)?;
        Ok(!without_key.is_empty())
    }

    fn list_messages(&self, groups: &BTreeMap<u64, String>) -> Vec<String> {
        let own_origin = self.own_origin();
        let entry = |(&sequence, queue): (&u64, &Option<QueueNo>)| {
            let kind = self.outcomes[&sequence].kind();
            let mut line = format!("{kind} id={}", self.origins.describe(sequence));
            if let (None, Some(origin)) = (self.origins.id(sequence), own_origin) {
                // This guess is wrong if the store was restored or repaired since the put.
                let sequence = Sequence(sequence);
                line += &format!(" probably={}", MessageId { origin, sequence });
            }
            if let Some(queue) = queue {
                line += &format!(" queue={}", self.names.of(*queue));
            }
            if let Some(group) = groups.get(&sequence) {
                line += &format!(" group={}", serde_json::Value::from(group.as_str()));
            }
            line
        };
        self.losses.messages.iter().map(entry).collect()
    }

    fn find_keys(
        &mut self,
        has_doubts: bool,
        has_copy_loss: bool,
    ) -> Result<Vec<String>, StoreError> {
        let (mut entries, mut dropped, mut next_queue) = (Vec::new(), Vec::new(), 0);
        let own_origin = self.own_origin();
        let mut marks = Vec::new();
        let visit = |key: &[u8], row: DedupRow| {
            let Some(number) = layout::tagged_queue(key) else {
                return;
            };
            next_queue = next_queue.max(number + 1);
            let (id, sequence) = (row.id, row.id.sequence.0);
            let outcome = self.outcomes.get(&sequence);
            let is_ours = self.is_own_id(id, own_origin);
            if is_ours && self.intact.binary_search(&sequence).is_ok() {
                return;
            }
            let kind = match outcome.filter(|_| is_ours) {
                Some(Outcome::Lost) => {
                    dropped.push(key.to_vec());
                    DROPPED_KEY
                }
                Some(Outcome::Removed) if !has_copy_loss => return,
                None if !has_doubts && !has_copy_loss => return,
                _ => {
                    marks.extend(doubtful_keys::mark(key, row));
                    DOUBTFUL_KEY
                }
            };
            let text = layout::split_dedup(key).map_or("", |(_, text)| text);
            let (queue, text) = (self.names.of(number), serde_json::Value::from(text));
            entries.push(format!("{kind} id={id} queue={queue} key={text}"));
        };
        let keys = scan::tagged(layout::DEDUP_KEY);
        scan::scan_rows(self.engine, &self.view, Space::Dedup, keys, visit)?;
        (self.losses.keys, self.losses.next_queue) = (dropped, next_queue);
        self.losses.marks = marks;
        Ok(entries)
    }
}
