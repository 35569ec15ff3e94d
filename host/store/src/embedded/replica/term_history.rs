//! Records which process wrote which entries of the shared log.
//!
//! The history is a row of the store, so it is part of every copy and every base snapshot. It lets
//! a host detect lost commits after the log entries that contradict its copy have been pruned.

use std::cmp::Ordering;
use std::io;

use serde::{Deserialize, Serialize};

use crate::StoreError;
use crate::cluster::{BaseSnapshot, SharedLog};
use crate::embedded::engine::{Change, Engine};
use crate::embedded::format::changes;
use crate::embedded::format::codec::{Record, encode};
use crate::embedded::format::layout::{Space, TERMS_KEY};

/// The number of terms that the history keeps.
const TERMS_MAX: usize = 256;

/// The start of one process's term as the owner.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct TermStart {
    first_entry: u64,
    nonce: u64,
}

/// The most recent terms, oldest first. Owners of older versions do not add theirs.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct TermHistory(Vec<TermStart>);

impl TermHistory {
    /// Returns the row that the process `nonce` must write in the first log entry of its term.
    pub(super) fn next_row(engine: &Engine, nonce: u64) -> Result<Change, StoreError> {
        let Self(mut terms) = engine.meta::<Self>(TERMS_KEY)?;
        if terms.len() >= TERMS_MAX {
            terms.remove(0);
        }
        let first_entry = engine.end().number + 1;
        terms.push(TermStart { first_entry, nonce });
        let row = encode(Space::Meta, TERMS_KEY, &Self(terms));
        Ok(((Space::Meta, TERMS_KEY.into()), Some(row)))
    }

    /// Reads the history of a local copy. Returns `None` if it is damaged.
    pub(super) fn of_copy(engine: &Engine) -> io::Result<Option<Self>> {
        match engine.meta(TERMS_KEY) {
            Err(StoreError::Corrupt(_)) => Ok(None),
            read => read.map(Some).map_err(io::Error::other),
        }
    }

    /// Reads the history of a base snapshot. Returns `None` if a part is missing or damaged.
    pub(super) fn of_base(log: &SharedLog, base: &BaseSnapshot) -> io::Result<Option<Self>> {
        // The rows are sorted, and the history is among the last ones.
        for number in (0..base.parts).rev() {
            let part = log.connection.lock().read_part(base.id, number)?;
            let mut rows = Vec::new();
            if part.is_none_or(|part| changes::decode(&part, &mut rows).is_err()) {
                return Ok(None);
            }
            for ((space, key), row) in rows.into_iter().rev() {
                let Some(Ok(record)) = row.map(|row| Record::open(space, &key, row)) else {
                    return Ok(None);
                };
                match (space, &key[..]).cmp(&(Space::Meta, TERMS_KEY)) {
                    Ordering::Greater => {}
                    Ordering::Equal => return Ok(record.decode(space, &key).ok()),
                    Ordering::Less => return Ok(Some(Self::default())),
                }
            }
        }
        Ok(Some(Self::default()))
    }

    /// Returns whether the two histories certainly name different writers of log entry `entry`.
    pub(super) fn contradicts(&self, other: &Self, entry: u64) -> bool {
        self.covers(entry) && other.covers(entry) && self.term_of(entry) != other.term_of(entry)
    }

    fn term_of(&self, entry: u64) -> Option<&TermStart> {
        self.0.iter().rfind(|term| term.first_entry <= entry)
    }

    /// Returns `false` if the history is empty, or if it may have dropped the term of `entry`.
    fn covers(&self, entry: u64) -> bool {
        (1..TERMS_MAX).contains(&self.0.len()) || self.term_of(entry).is_some()
    }
}
