//! Reads a whole store that no host has open, and says what is wrong with it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;

use super::codec::is_genuine;
use super::data_dir::{DataDir, FORMAT, Marker, TABLES_FOLDER};
use super::engine::Engine;
use super::facts::Facts;
use super::layout::{PAST_ALL_KEYS, QueueNo, Space};
use super::options::{EmbeddedOptions, OpenError};
use super::{EmbeddedStore, legacy, look, opening, rebuild, recovery};
use crate::StoreError;
use crate::tables::{self, LsmTables};

/// Faults that are described.
const FAULTS_MAX: usize = 32;

/// What was found in a store.
#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    /// Empty for a sound store.
    pub faults: Vec<String>,
    /// What is worth knowing and is no fault.
    pub remarks: Vec<String>,
    pub queues: usize,
    /// Messages that were read whole.
    pub messages: u64,
    pub rows: u64,
}

impl EmbeddedStore {
    /// Checks every file and row of the store in `path`, and its counts against its messages. It
    /// changes no data; only tables that a crash has left unfinished are deleted.
    ///
    /// # Errors
    /// It is in use, of a later version, or cannot be read at all. Damage is no error.
    pub fn verify(path: &Path, options: &EmbeddedOptions) -> Result<Verdict, OpenError> {
        let dir = DataDir::enter(path, options)?;
        let mut verdict = Verdict::default();
        match verdict.check(&dir, options) {
            Err(OpenError::Damaged { what, .. } | OpenError::BeyondRepair { what, .. }) => {
                verdict.fault(what)
            }
            checked => checked?,
        }
        Ok(verdict)
    }

    /// What this opening has given up because a loss was accepted, in sentences.
    #[must_use]
    pub fn accepted_losses(&self) -> Vec<String> {
        self.shared.dir.archive.lines()
    }
}

impl Verdict {
    fn fault(&mut self, what: String) {
        if self.faults.len() < FAULTS_MAX && !self.faults.contains(&what) {
            self.faults.push(what);
        }
    }

    /// Damage becomes a fault.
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
        let is_unused = opening::is_log_unused(dir)?;
        if is_unused && !folder.exists() && legacy::is_there(dir).map_err(disk)? {
            self.remarks.push(format!(
                "only manifests and journals were read, as the store is older than format {FORMAT}"
            ));
            self.faults.extend(legacy::find_loss(dir)?);
            return Ok(());
        }
        for space in Space::ALL {
            let flaw = tables::inspect(&folder.join(space.name()), space, is_genuine);
            self.faults.extend(dir.describe(flaw.map_err(disk)?)?);
        }
        if dir.has(Marker::Rebuilding).map_err(disk)? {
            self.fault("a repair was interrupted; the next start or repair finishes it".to_owned());
        }
        if !self.faults.is_empty() {
            return Ok(());
        }
        let tables = LsmTables::open(&folder, options.cache_bytes).map_err(disk)?;
        let (engine, findings) = recovery::replay(dir, Arc::new(tables), options)?;
        self.faults.extend(findings.losses);
        self.remarks.extend(findings.remarks);
        self.check_rows(&engine)
            .and_then(|()| self.check_messages(&engine))
            .map_err(|error| dir.store_error(error))
    }

    fn check_rows(&mut self, engine: &Engine) -> Result<(), StoreError> {
        for space in Space::ALL {
            for row in engine.scan(&engine.view(), space, &[], PAST_ALL_KEYS) {
                self.rows += u64::from(self.read(row)?.is_some());
            }
        }
        Ok(())
    }

    /// Every message is whole and has its place, and every queue has as many as it counts.
    fn check_messages(&mut self, engine: &Engine) -> Result<(), StoreError> {
        let view = engine.view();
        let places = rebuild::read_places(engine, &view)?;
        let mut depths: BTreeMap<QueueNo, i64> = BTreeMap::new();
        for key in engine.keys(&view, Space::Body) {
            let Ok(sequence) = key?.try_into().map(u64::from_be_bytes) else {
                continue;
            };
            let Some(body) = self.read(rebuild::read_whole(engine, &view, sequence))? else {
                continue;
            };
            let queue = places
                .get(&sequence)
                .map_or(body.queue, |(queue, _)| *queue);
            let facts = Facts::new(queue, &body.header, body.parts);
            match self
                .read(look::read_placement(engine, &view, &facts))?
                .flatten()
            {
                Some(_) => *depths.entry(queue).or_default() += 1,
                None => self.fault(format!("message {} is in no queue's index", body.header.id)),
            }
            self.messages += 1;
        }
        for (number, row) in rebuild::read_queues(engine, &view)? {
            self.queues += 1;
            let (name, counted, found) = (
                row.name,
                row.counts.depth(),
                depths.remove(&number).unwrap_or(0),
            );
            if counted != found {
                self.fault(format!(
                    "queue \"{name}\" counts {counted} messages and has {found}"
                ));
            }
        }
        if !depths.is_empty() {
            self.fault(format!(
                "{} messages are of queues that are gone",
                depths.values().sum::<i64>()
            ));
        }
        Ok(())
    }
}
