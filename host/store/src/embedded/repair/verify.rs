//! Verifies a store that no host has open, and reports any damage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oncue_core::names::QueueName;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::scan::{self, INDEXES, Origins};
use crate::StoreError;
use crate::embedded::EmbeddedStore;
use crate::embedded::directory::{DataDir, FORMAT, Marker, TABLES_FOLDER};
use crate::embedded::engine::Engine;
use crate::embedded::format::codec::{FormatRow, has_valid_checksum};
use crate::embedded::format::layout::{FORMAT_KEY, PAST_ALL_KEYS, QueueNo, Space};
use crate::embedded::legacy;
use crate::embedded::open::recovery;
use crate::embedded::open::trees;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::tables::{self, LsmTables};

/// The maximum number of faults that a verification reports.
const FAULTS_MAX: usize = 32;

const MORE_FAULTS: &str = "there are more faults than are listed here";

/// The block cache size for a verification, in bytes. Each block is read once, so a larger cache
/// would only waste memory.
const CACHE_BYTES_MAX: u64 = 1024 * 1024;

/// The number of hash buckets in a [`Balance`], which checks in constant memory that every message
/// body has exactly one index entry.
const BUCKETS: usize = 1 << 16;

/// The result of verifying a store.
#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    /// Descriptions of the damage found. The list is empty if the store is intact.
    pub faults: Vec<String>,
    /// Observations that are not damage but may interest the operator.
    pub remarks: Vec<String>,
    /// Whether the verification found a queue that has no stored definition. The queue is named in
    /// `remarks`.
    pub lacks_definition: bool,
    /// The folders in which repairs have left their reports.
    #[serde(skip)]
    pub repair_folders: Vec<PathBuf>,
    pub queues: usize,
    /// The number of messages that were read completely.
    pub messages: u64,
    pub rows: u64,
}

impl EmbeddedStore {
    /// Verifies every file and row of the store in `path`, and compares the queue counts with the
    /// messages. It changes no data, but deletes tables that a crash left unfinished. It also
    /// marks the store as damaged, or removes that mark if the store is intact.
    ///
    /// # Errors
    /// Fails if the store is in use, has a newer format or cannot be read at all. Damage is
    /// reported in the result instead.
    pub fn verify(path: &Path, options: &EmbeddedOptions) -> Result<Verdict, OpenError> {
        let dir = DataDir::acquire(path, options)?;
        let mut verdict = Verdict::default();
        match verdict.check(&dir, options) {
            Err(OpenError::Damaged { what, .. } | OpenError::BeyondRepair { what, .. }) => {
                verdict.fault(what)
            }
            checked => checked?,
        }
        if verdict.faults.is_empty() {
            dir.clear_damage_mark();
        } else {
            dir.mark_damage();
        }
        let repairs = dir.archive.folders();
        verdict.repair_folders = repairs.map_err(|error| dir.disk_error(error))?;
        Ok(verdict)
    }

    /// Returns the report of the data that was lost, if the store was repaired when it was opened.
    #[must_use]
    pub fn accepted_losses(&self) -> Vec<String> {
        self.shared.dir.archive.lines()
    }

    /// Returns the folder with the repair report and the damaged files, if the store was repaired
    /// when it was opened.
    #[must_use]
    pub fn repair_folder(&self) -> Option<PathBuf> {
        let archive = &self.shared.dir.archive;
        archive.folder().filter(|_| !archive.lines().is_empty())
    }

    /// Returns whether a repair at startup may have lost data. Damage to indexes alone does not
    /// count, because they can be rebuilt.
    #[must_use]
    pub fn may_have_lost_data(&self) -> bool {
        self.shared.dir.archive.may_have_lost_data()
    }
}

impl Verdict {
    fn fault(&mut self, what: String) {
        let what = match self.faults.len() < FAULTS_MAX {
            true => what,
            false => MORE_FAULTS.to_owned(),
        };
        if !self.faults.contains(&what) {
            self.faults.push(what);
        }
    }

    /// Adds a corruption error to the verification report and returns `Ok(None)`, so that
    /// verification can continue. Other results are passed through.
    fn read<T>(&mut self, result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match result {
            Err(StoreError::Corrupt(what)) => {
                self.fault(what);
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn check(&mut self, dir: &DataDir, options: &EmbeddedOptions) -> Result<(), OpenError> {
        let disk = |error| dir.disk_error(error);
        let folder = dir.path().join(TABLES_FOLDER);
        let is_unused = trees::is_log_unused(dir)?;
        if is_unused && !folder.exists() && legacy::exists(dir).map_err(disk)? {
            self.remarks.push(format!(
                "the messages were not checked, because the store has not yet been upgraded to \
                 format {FORMAT}. Only its file lists and journal files were checked"
            ));
            self.faults.extend(legacy::find_loss(dir)?);
            return Ok(());
        }
        for space in Space::ALL {
            let flaw = tables::inspect(&folder.join(space.name()), space, has_valid_checksum);
            self.faults.extend(dir.describe(flaw.map_err(disk)?)?);
        }
        if dir.has(Marker::Rebuilding).map_err(disk)? {
            self.fault(
                "an earlier repair was interrupted; to finish it, run the repair again or \
                start the host"
                    .to_owned(),
            );
        }
        if !self.faults.is_empty() {
            let remark = "the write-ahead log and the messages were not checked, because of the \
                errors found in the store's table files";
            self.remarks.push(remark.to_owned());
            return Ok(());
        }
        let cache_bytes = options.cache_bytes.min(CACHE_BYTES_MAX);
        let tables = LsmTables::open(&folder, cache_bytes).map_err(disk)?;
        let (engine, findings, _) = recovery::replay(dir, Arc::new(tables), options)?;
        self.faults.extend(findings.losses);
        self.remarks.extend(findings.remarks);
        // A host cannot start without this row.
        recovery::stored::<FormatRow>(dir, engine.tables.as_ref(), FORMAT_KEY)?;
        self.check_rows(&engine)
            .and_then(|()| self.check_messages(&engine))
            .map_err(|error| dir.store_error(error))
    }

    /// Verifies the checksums of all rows except message bodies.
    fn check_rows(&mut self, engine: &Engine) -> Result<(), StoreError> {
        for space in Space::ALL.into_iter().filter(|it| *it != Space::Body) {
            for row in engine.scan(&engine.view(), space, &[], PAST_ALL_KEYS) {
                self.rows += u64::from(self.read(row)?.is_some());
            }
        }
        Ok(())
    }

    /// Checks that every message is intact and has one index entry, and that the counts agree.
    fn check_messages(&mut self, engine: &Engine) -> Result<(), StoreError> {
        let view = engine.view();
        let mut balance = Balance(vec![0; BUCKETS]);
        self.rows += scan::scan_bodies(engine, &view, |sequence, body| {
            balance.add(sequence, 1);
            match body {
                Ok(_) => self.messages += 1,
                Err(what) => self.fault(what),
            }
            Ok(())
        })?;
        let mut depths: BTreeMap<QueueNo, i64> = BTreeMap::new();
        for space in INDEXES {
            scan::scan_entries(engine, &view, space, |queue, sequence| {
                balance.add(sequence, -1);
                *depths.entry(queue).or_default() += 1;
            })?;
        }
        for (number, row) in scan::read_queues(engine, &view)? {
            self.queues += 1;
            let (name, counted) = (row.name, row.counts.depth());
            let found = depths.remove(&number).unwrap_or(0);
            if counted != found {
                self.fault(format!(
                    "queue \"{name}\" has a recorded depth of {counted}, but contains {found} \
                     messages"
                ));
            }
            if !scan::is_defined(engine, &view, &name)? && self.remarks.len() < FAULTS_MAX {
                let remark = missing_definition(&name);
                self.lacks_definition |= remark.is_some();
                self.remarks.extend(remark);
            }
        }
        if !depths.is_empty() {
            self.fault(format!(
                "{} messages belong to unknown queues",
                depths.values().sum::<i64>()
            ));
        }
        self.name_unmatched(engine, &balance)
    }

    /// Reports each message that lacks a body, lacks an index entry, or has several index entries.
    ///
    /// `balance` holds the totals from an earlier scan, which show whether such messages exist.
    fn name_unmatched(&mut self, engine: &Engine, balance: &Balance) -> Result<(), StoreError> {
        // `balance` counts messages per hash bucket, so it cannot identify them. Scan the store
        // again, looking only at the buckets whose bodies and index entries do not add up.
        let uneven = (0..BUCKETS).filter(|bucket| balance.0[*bucket] != 0);
        let uneven: BTreeSet<usize> = uneven.take(FAULTS_MAX + 1).collect();
        if uneven.is_empty() {
            return Ok(());
        }
        let (view, mut origins) = (engine.view(), Origins::default());
        let mut tally: BTreeMap<u64, (u32, u32)> = BTreeMap::new();
        scan::scan_bodies(engine, &view, |sequence, body| {
            if let Ok(body) = body {
                origins.learn(body.header.id);
            }
            if uneven.contains(&Balance::bucket(sequence)) {
                tally.entry(sequence).or_default().0 += 1;
            }
            Ok(())
        })?;
        for space in INDEXES {
            scan::scan_entries(engine, &view, space, |_, sequence| {
                if uneven.contains(&Balance::bucket(sequence)) {
                    tally.entry(sequence).or_default().1 += 1;
                }
            })?;
        }
        for (sequence, bodies_and_entries) in tally {
            let what = match bodies_and_entries {
                (1, 1) => continue,
                (0, _) => "is in a queue's index, but its body is missing",
                (_, 0) => "is in no queue's index",
                _ => "is in the indexes more than once",
            };
            self.fault(format!("message {} {what}", origins.describe(sequence)));
        }
        Ok(())
    }
}

/// Returns the verification report's note that queue `name` has no stored definition. Returns
/// `None` for a built-in queue, because the host supplies its definition.
fn missing_definition(name: &str) -> Option<String> {
    let built_in = [QueueName::dead_letter(), QueueName::replies()];
    if built_in.iter().any(|it| it.as_str() == name) {
        return None;
    }
    // Defining a queue stores nothing unless an attribute changes, but resuming it always does.
    Some(format!(
        "queue \"{name}\" has no definition, so the host pauses it; start the host, define the \
         queue with the attributes that it had, then run: oncue resume --queue {name}"
    ))
}

/// Checks in constant memory that the message bodies and the index entries have the same sequence
/// numbers.
///
/// Sequence numbers are spread over a fixed array of counters. A body adds a hash of its sequence
/// number to its counter, and an index entry subtracts the same hash. A nonzero counter therefore
/// shows a mismatch.
struct Balance(Vec<i64>);

impl Balance {
    fn hash(sequence: u64) -> u64 {
        xxh3_64(&sequence.to_le_bytes())
    }

    fn bucket(sequence: u64) -> usize {
        Self::hash(sequence) as usize % BUCKETS
    }

    fn add(&mut self, sequence: u64, sign: i64) {
        let sum = &mut self.0[Self::bucket(sequence)];
        *sum = sum.wrapping_add(Self::hash(sequence).cast_signed().wrapping_mul(sign));
    }
}

#[cfg(test)]
mod tests {
    use super::missing_definition;

    #[test]
    fn a_missing_definition_is_fixed_by_a_resume_unless_the_queue_is_built_in() {
        let remark = missing_definition("s").expect("a remark");
        assert!(remark.contains("has no definition"), "{remark}");
        assert!(remark.ends_with("oncue resume --queue s"), "{remark}");
        assert_eq!(missing_definition("oncue.dead-letter"), None);
        assert_eq!(missing_definition("oncue.replies"), None);
    }
}
