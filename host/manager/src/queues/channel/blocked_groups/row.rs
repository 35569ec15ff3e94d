//! Stores the list of dead letters that block one message group.
//!
//! The group's record holds the newest ids. Older ids move to pages that are never rewritten, so
//! that the cost of adding an id does not grow with the list.

use oncue_core::message::MessageId;
use oncue_core::unit_of_work::{Revision, StateRead, StateWrite, Unit};
use oncue_store::StoreError;
use sha2::{Digest as _, Sha256};

use super::{Blocker, NAMESPACE, blocker_of};
use crate::queues::ManagerState;
use crate::queues::channel::write_row;

/// The state namespace that stores the pages of older ids. No plugin can have this name.
const PAGES: &str = "oncue/blocked-group-pages";

/// The maximum number of ids in a record or a page.
const MAX_LISTED: usize = 32;

/// The maximum number of a group's outdated pages that one commit deletes.
const DELETED_PER_COMMIT: usize = 256;

/// The dead letters that block one message group, with the changes that are not yet stored.
#[derive(Default)]
pub(super) struct Row {
    revision: Option<Revision>,
    /// The ids in the pages that were read and that still block the group.
    paged: Vec<MessageId>,
    /// The ids that are in no page, oldest first.
    listed: Vec<MessageId>,
    /// The keys of pages that no longer block the group, and that the next commit deletes.
    outdated_pages: Vec<String>,
    has_more_outdated_pages: bool,
    /// The oldest dead letter that still blocks the group.
    pub(super) blocker: Option<Blocker>,
    has_grown: bool,
}

impl Row {
    pub(super) fn read(shared: &ManagerState, key: &str) -> Result<Self, StoreError> {
        let Some((listed, revision)) = read_ids(shared, NAMESPACE, key)? else {
            return Ok(Self::default());
        };
        let mut row = Self {
            revision: Some(revision),
            listed,
            ..Self::default()
        };
        row.blocker = skip_to_blocker(shared, &mut row.listed)?;
        row.read_pages(shared, &page_prefix(key))?;
        Ok(row)
    }

    /// Reads every page that may have an older blocking dead letter than those found so far.
    ///
    /// The pages' keys sort by their lowest id. Their ranges can overlap, because a redriven
    /// message can fail again under its old id.
    fn read_pages(&mut self, shared: &ManagerState, prefix: &str) -> Result<(), StoreError> {
        let mut after = prefix.to_owned();
        while let Some(key) = shared.store.state_keys(PAGES, Some(&after), 1)?.pop()
            && key.starts_with(prefix)
        {
            let page = read_ids(shared, PAGES, &key)?;
            let mut ids = page.map(|(ids, _)| ids).unwrap_or_default();
            if ids.first().is_some_and(|id| !self.would_be_oldest(*id)) {
                break;
            }
            match skip_to_blocker(shared, &mut ids)? {
                Some(blocker) => self.note(blocker),
                None if self.outdated_pages.len() < DELETED_PER_COMMIT => {
                    self.outdated_pages.push(key.clone());
                }
                None => self.has_more_outdated_pages = true,
            }
            self.paged.extend(ids);
            after = key;
        }
        Ok(())
    }

    fn would_be_oldest(&self, id: MessageId) -> bool {
        self.blocker.is_none_or(|it| id.sequence <= it.id.sequence)
    }

    fn note(&mut self, letter: Blocker) {
        if self.would_be_oldest(letter.id) {
            self.blocker = Some(letter);
        }
    }

    pub(super) fn add(&mut self, letter: Blocker) {
        // At the sending end a redriven message keeps its id, so it can be older than the others.
        let sequence = letter.id.sequence;
        if let Err(index) = (self.listed).binary_search_by_key(&sequence, |id| id.sequence) {
            self.listed.insert(index, letter.id);
        }
        self.note(letter);
        self.has_grown = true;
    }

    /// Returns the ids in the oldest pages that block the group, followed by those in no page.
    pub(super) fn oldest_and_newest(&self) -> impl Iterator<Item = MessageId> {
        self.paged.iter().chain(&self.listed).copied()
    }

    /// Adds the changes to `unit`, together with a check that the record `key` is unchanged.
    pub(super) fn write_to(mut self, shared: &ManagerState, key: String, unit: &mut Unit) {
        let deletions = self.outdated_pages.into_iter();
        unit.writes.extend(deletions.map(|it| deletion(PAGES, it)));
        // Only the record leads to the pages, so it must be deleted last.
        let is_unused = self.blocker.is_none() && !self.has_more_outdated_pages;
        if self.has_grown {
            while self.listed.len() > MAX_LISTED {
                let page = Vec::from_iter(self.listed.drain(..MAX_LISTED));
                let (prefix, lowest) = (page_prefix(&key), page[0].sequence.0);
                let unique = shared.store.next_id().sequence.0;
                let page_key = format!("{prefix}{lowest:016x}/{unique:016x}");
                unit.writes.push(write_row(PAGES, &page_key, &page));
            }
            unit.writes.push(write_row(NAMESPACE, &key, &self.listed));
        } else if self.revision.is_some() && is_unused {
            unit.writes.push(deletion(NAMESPACE, key.clone()));
        } else {
            return;
        }
        unit.reads.push(StateRead {
            namespace: NAMESPACE.to_owned(),
            key,
            revision: self.revision,
        });
    }
}

/// Returns the start of the page keys for the record `key`. It is a hash, because one record's key
/// can be a prefix of another's.
fn page_prefix(key: &str) -> String {
    let digest = Sha256::digest(key.as_bytes());
    String::from_iter(digest.iter().map(|byte| format!("{byte:02x}"))) + "/"
}

fn deletion(namespace: &str, key: String) -> StateWrite {
    StateWrite {
        namespace: namespace.to_owned(),
        key,
        value: None,
    }
}

fn read_ids(
    shared: &ManagerState,
    namespace: &str,
    key: &str,
) -> Result<Option<(Vec<MessageId>, Revision)>, StoreError> {
    let Some((bytes, revision)) = shared.store.state(namespace, key)? else {
        return Ok(None);
    };
    let corrupt = |error| StoreError::Corrupt(format!("\"{namespace}/{key}\": {error}"));
    let ids = serde_json::from_slice(&bytes).map_err(corrupt)?;
    Ok(Some((ids, revision)))
}

/// Removes the leading `ids` that no longer block their group, and returns the first that does.
fn skip_to_blocker(
    shared: &ManagerState,
    ids: &mut Vec<MessageId>,
) -> Result<Option<Blocker>, StoreError> {
    while let Some(id) = ids.first() {
        if let Some(blocker) = blocker_of(shared, *id)? {
            return Ok(Some(blocker));
        }
        ids.remove(0);
    }
    Ok(None)
}
