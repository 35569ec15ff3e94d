//! A host's local copy of a shared store: tables without a local log. The database holds all of
//! their data, so a copy that may be inconsistent is simply rebuilt.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use oncue_core::canary::canary;

use crate::cluster::{BaseSnapshot, SharedLog, State};
use crate::disk::{is_shortage, unless_missing};
use crate::embedded::directory::{DataDir, Marker, TABLES_FOLDER};
use crate::embedded::engine::Engine;
use crate::embedded::engine::layers::Extent;
use crate::embedded::format::changes;
use crate::embedded::format::codec::{FlushRow, encode};
use crate::embedded::format::layout::{FLUSH_KEY, Space};
use crate::embedded::maintenance::reclaim::GAIN_MIN;
use crate::embedded::open::recovery;
use crate::embedded::open::trees;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::log::Log as _;
use crate::panics::contain;
use crate::tables::{LsmTables, Tables};

/// The handle of a thread that compacts tables.
pub(crate) type CompactionThread = JoinHandle<io::Result<()>>;

pub(crate) enum CopyState {
    /// This host has no usable replica of the shared store. Any rows in its local tables must be
    /// discarded.
    Empty,
    Filling(Filling),
    Complete(Box<Engine>),
}

/// An incomplete replica of a shared store. It is being loaded from a snapshot in the database, one
/// part at a time.
pub(crate) struct Filling {
    tables: Arc<dyn Tables>,
    pub(crate) base: BaseSnapshot,
    pub(crate) next_part: u32,
    pub(crate) checksum: u32,
    /// The parts of the snapshot that have been prefetched from the database but not yet written to
    /// the local replica.
    pub(crate) ahead: Vec<Vec<u8>>,
}

pub(crate) struct LocalCopy {
    pub(crate) stage: CopyState,
    pub(crate) compaction: BackgroundCompaction,
    pub(crate) log: Arc<SharedLog>,
    /// The caller's own storage backend for the replica, if any. It replaces the LSM trees in the
    /// data directory.
    external_tables: Option<Arc<dyn Tables>>,
    /// The id of the last snapshot for which the replica's disk usage was checked.
    ///
    /// The check runs once per snapshot. If the replica is much larger than the snapshot, it has
    /// disk space to reclaim.
    compared: u64,
    pub(crate) options: EmbeddedOptions,
    /// The locked data directory. It is the last field, so that the lock is released last.
    pub(crate) dir: DataDir,
}

impl LocalCopy {
    pub(crate) fn open(
        dir: DataDir,
        external_tables: Option<Arc<dyn Tables>>,
        log: Arc<SharedLog>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        let mut copy = Self {
            stage: CopyState::Empty,
            compaction: BackgroundCompaction::default(),
            log,
            external_tables,
            compared: 0,
            options,
            dir,
        };
        match copy.resume() {
            Ok(Some(engine)) => copy.stage = CopyState::Complete(Box::new(engine)),
            Ok(None) => {}
            Err(OpenError::Damaged { what, .. } | OpenError::BeyondRepair { what, .. }) => {
                copy.discard(&what);
            }
            Err(error) => return Err(error),
        }
        Ok(copy)
    }

    fn resume(&self) -> Result<Option<Engine>, OpenError> {
        let dir = &self.dir;
        let must_refill = dir
            .has(Marker::Rebuilding)
            .map_err(|error| dir.disk_error(error))?
            || self.log.member.host_state.lock().distrusts_copy;
        let Some(mark) = self.log.mark().filter(|_| !must_refill) else {
            return Ok(None);
        };
        let tables = match &self.external_tables {
            Some(tables) => tables.clone(),
            None => {
                let folder = dir.path().join(TABLES_FOLDER);
                Arc::new(trees::open_checked(dir, &folder, &self.options)?)
            }
        };
        let fits = |flushed: &FlushRow| {
            let matches_mark =
                flushed.salt == mark.origin && flushed.newest <= mark.position.number;
            if canary("lost-table-trusted") {
                return matches_mark;
            }
            let mut versions = Space::ALL.into_iter().zip(&flushed.versions);
            matches_mark && versions.all(|(space, version)| tables.version(space) >= *version)
        };
        let flushed = recovery::stored(dir, tables.as_ref(), FLUSH_KEY)?.filter(fits);
        let flushed = flushed.ok_or_else(|| {
            dir.damaged(
                "the files of this host's copy of the store are \
                inconsistent"
                    .into(),
            )
        })?;
        Ok(Some(self.engine_on(tables, &flushed)))
    }

    fn engine_on(&self, tables: Arc<dyn Tables>, flushed: &FlushRow) -> Engine {
        self.log.reach(flushed.position);
        Engine::new(self.log.clone(), tables, flushed, self.options.layer_bytes)
    }

    pub(crate) fn engine(&self) -> Option<&Engine> {
        match &self.stage {
            CopyState::Complete(engine) => Some(engine),
            _ => None,
        }
    }

    pub(crate) fn discard(&mut self, why: &str) {
        tracing::warn!("rebuilding this host's copy of the store from the database: {why}");
        self.compaction = BackgroundCompaction::default();
        self.stage = CopyState::Empty;
    }

    pub(crate) fn begin_fill(&mut self, base: BaseSnapshot) -> io::Result<()> {
        self.dir.set(Marker::Rebuilding)?;
        self.log.member.host_state.lock().distrusts_copy = false;
        let tables = match &self.external_tables {
            Some(tables) if canary("fill-keeps-old-rows") => tables.clone(),
            Some(tables) => {
                Space::ALL
                    .into_iter()
                    .try_for_each(|space| tables.clear(space))?;
                tables.clone()
            }
            None => {
                let folder = self.dir.path().join(TABLES_FOLDER);
                unless_missing(std::fs::remove_dir_all(&folder))?;
                self.dir.write_format()?;
                Arc::new(LsmTables::open(&folder, self.options.cache_bytes)?)
            }
        };
        self.stage = CopyState::Filling(Filling {
            tables,
            base,
            next_part: 0,
            checksum: 0,
            ahead: Vec::new(),
        });
        Ok(())
    }

    /// Marks the copy as complete, after all parts of the base snapshot have been loaded.
    pub(crate) fn end_fill(&mut self, origin: u32) -> io::Result<()> {
        let CopyState::Filling(Filling { tables, base, .. }) = &self.stage else {
            return Ok(());
        };
        let flushed = FlushRow {
            salt: origin,
            position: base.position,
            newest: base.position.number,
            versions: Space::ALL.map(|space| tables.version(space)).to_vec(),
        };
        let row = encode(Space::Meta, FLUSH_KEY, &flushed);
        tables.ingest(Space::Meta, &[(FLUSH_KEY.into(), Some(row))])?;
        let engine = self.engine_on(tables.clone(), &flushed);
        self.log.checkpoint()?;
        self.dir.clear(Marker::Rebuilding)?;
        self.stage = CopyState::Complete(Box::new(engine));
        Ok(())
    }

    /// Flushes and compacts the copy as needed, and reclaims disk space if the store has shrunk.
    pub(crate) fn maintain(&mut self, state: &State) -> io::Result<()> {
        let maintained = self.flush_and_compact(state);
        // A copy that has no room to flush would never reach the entries that shrink it.
        if maintained.as_ref().is_err_and(is_shortage)
            && let (Some(engine), Some(base)) = (self.engine(), state.base)
            && engine.end().number < base.position.number
            && base.bytes < engine.disk_used()
        {
            self.discard(
                "this host's disk is full, and the database's snapshot of the store is smaller \
                 than the local copy that it will replace",
            );
        }
        maintained
    }

    fn flush_and_compact(&mut self, state: &State) -> io::Result<()> {
        let CopyState::Complete(engine) = &self.stage else {
            return Ok(());
        };
        let is_crowded = engine.tables.needs_compaction();
        let is_compacting = self.compaction.is_running(is_crowded)?;
        let base = state.base.unwrap_or_default();
        let grown = state.end_offset.saturating_sub(base.offset);
        let needed = base.bytes.saturating_add(grown);
        let reclaims = !is_compacting
            && engine.end().number >= base.position.number
            && std::mem::replace(&mut self.compared, base.id) != base.id
            && engine.disk_used() > needed.saturating_mul(2).saturating_add(GAIN_MIN);
        let extent = if reclaims { Extent::All } else { Extent::Old };
        let has_flushed = engine.flush(extent, u64::MAX);
        if !is_compacting && (reclaims || is_crowded || matches!(has_flushed, Ok(true))) {
            self.compaction
                .start(engine.tables.clone(), reclaims, self.options.stepped)?;
        }
        has_flushed.map(drop).map_err(io::Error::from)
    }
}

impl Filling {
    /// Writes the next parts of the snapshot to the replica's on-disk tables. Returns `false` if a
    /// part is damaged.
    ///
    /// After an I/O error, the call can be retried with the same parts.
    pub(crate) fn add(&mut self, parts: &[Vec<u8>]) -> io::Result<bool> {
        let mut rows = Vec::new();
        if parts
            .iter()
            .any(|part| changes::decode(part, &mut rows).is_err())
            || !rows.is_sorted_by(|(before, _), (after, _)| before < after)
        {
            return Ok(false);
        }
        for rows in rows.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
            let items = rows
                .iter()
                .map(|((_, key), row)| (key.clone(), row.clone()));
            self.tables
                .ingest(rows[0].0.0, &items.collect::<Vec<_>>())?;
        }
        while self.tables.compact()? {}
        for part in parts {
            self.checksum = crc32c::crc32c_append(self.checksum, part);
            self.next_part += 1;
        }
        Ok(true)
    }
}

/// Compacts a follower's tables on a background thread, so that a failover does not wait for it.
#[derive(Default)]
pub(crate) struct BackgroundCompaction(Option<(Arc<dyn Tables>, CompactionThread)>);

impl BackgroundCompaction {
    fn start(
        &mut self,
        tables: Arc<dyn Tables>,
        reclaims: bool,
        is_stepped: bool,
    ) -> io::Result<()> {
        let merged = tables.clone();
        let compaction = move || {
            if reclaims {
                merged.reclaim(Space::Body)?;
                merged.reclaim(Space::Ready)?;
            }
            while merged.compact()? {}
            Ok(())
        };
        if is_stepped {
            return compaction();
        }
        let thread = std::thread::Builder::new().name("oncue-compactor".to_owned());
        let contained = || contain(compaction).unwrap_or_else(|_| Err(compaction_panicked()));
        self.0 = Some((tables, thread.spawn(contained)?));
        Ok(())
    }

    /// Returns whether a compaction is still running, or the error of one that has failed. If
    /// `waits` is set, blocks until the compaction ends.
    pub(crate) fn is_running(&mut self, waits: bool) -> io::Result<bool> {
        if let Some((_, compaction)) = self
            .0
            .take_if(|(_, compaction)| waits || compaction.is_finished())
        {
            compaction.join().map_err(|_| compaction_panicked())??;
        }
        Ok(self.0.is_some())
    }
}

fn compaction_panicked() -> io::Error {
    io::Error::other("a compaction panicked")
}

impl Drop for BackgroundCompaction {
    fn drop(&mut self) {
        if let Some((tables, _)) = &self.0 {
            tables.interrupt();
        }
        if let Err(error) = self.is_running(true) {
            tracing::debug!(%error, "a compaction was abandoned");
        }
    }
}
