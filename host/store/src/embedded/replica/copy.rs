//! A host's copy of a shared store: tables without a log of their own. The database has all that
//! they have, so any doubt about them is answered by making them anew.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use oncue_core::canary::canary;

use crate::cluster::{Base, SharedLog, State};
use crate::disk::{is_shortage, unless_missing};
use crate::embedded::directory::{DataDir, Marker, TABLES_FOLDER};
use crate::embedded::engine::Engine;
use crate::embedded::engine::layers::Extent;
use crate::embedded::format::changes;
use crate::embedded::format::codec::{FoldRow, encode};
use crate::embedded::format::layout::{FOLD_KEY, Space};
use crate::embedded::maintenance::reclaim::GAIN_MIN;
use crate::embedded::open::recovery;
use crate::embedded::open::trees;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::log::Log as _;
use crate::panics::contain;
use crate::tables::{LsmTables, Tables};

/// A merge of tables on a thread of its own.
pub(crate) type Merge = JoinHandle<io::Result<()>>;

pub(crate) enum Stage {
    /// Whatever the tables hold must go.
    Void,
    Filling(Filling),
    Whole(Box<Engine>),
}

/// Tables that are given a base, part by part.
pub(crate) struct Filling {
    tables: Arc<dyn Tables>,
    pub(crate) base: Base,
    pub(crate) next_part: u32,
    pub(crate) checksum: u32,
    /// The next parts, read while the last ones were written.
    pub(crate) ahead: Vec<Vec<u8>>,
}

pub(crate) struct LocalCopy {
    pub(crate) stage: Stage,
    pub(crate) merge: Merging,
    pub(crate) log: Arc<SharedLog>,
    /// Tables that are not in the directory.
    lent: Option<Arc<dyn Tables>>,
    /// The last base that its size was compared with.
    compared: u64,
    pub(crate) options: EmbeddedOptions,
    /// Last, as it holds the lock.
    pub(crate) dir: DataDir,
}

impl LocalCopy {
    pub(crate) fn open(
        dir: DataDir,
        lent: Option<Arc<dyn Tables>>,
        log: Arc<SharedLog>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        let mut copy = Self {
            stage: Stage::Void,
            merge: Merging::default(),
            log,
            lent,
            compared: 0,
            options,
            dir,
        };
        match copy.resume() {
            Ok(Some(engine)) => copy.stage = Stage::Whole(Box::new(engine)),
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
        let is_void = dir
            .has(Marker::Rebuilding)
            .map_err(|error| dir.disk_error(error))?
            || self.log.member.memory.lock().distrusts_copy;
        let Some(mark) = self.log.mark().filter(|_| !is_void) else {
            return Ok(None);
        };
        let tables = match &self.lent {
            Some(tables) => tables.clone(),
            None => {
                let folder = dir.path().join(TABLES_FOLDER);
                Arc::new(trees::open_checked(dir, &folder, &self.options)?)
            }
        };
        let fits = |folded: &FoldRow| {
            let matches_mark = folded.salt == mark.origin && folded.newest <= mark.position.number;
            if canary("lost-table-trusted") {
                return matches_mark;
            }
            let mut versions = Space::ALL.into_iter().zip(&folded.versions);
            matches_mark && versions.all(|(space, version)| tables.version(space) >= *version)
        };
        let folded = recovery::stored(dir, tables.as_ref(), FOLD_KEY)?.filter(fits);
        let folded =
            folded.ok_or_else(|| dir.damaged("its files do not belong together".into()))?;
        Ok(Some(self.engine_on(tables, &folded)))
    }

    fn engine_on(&self, tables: Arc<dyn Tables>, folded: &FoldRow) -> Engine {
        self.log.reach(folded.position);
        Engine::new(self.log.clone(), tables, folded, self.options.layer_bytes)
    }

    pub(crate) fn engine(&self) -> Option<&Engine> {
        match &self.stage {
            Stage::Whole(engine) => Some(engine),
            _ => None,
        }
    }

    pub(crate) fn discard(&mut self, why: &str) {
        tracing::warn!("this host's copy of the store is made anew from the database: {why}");
        self.merge = Merging::default();
        self.stage = Stage::Void;
    }

    pub(crate) fn begin_fill(&mut self, base: Base) -> io::Result<()> {
        self.dir.set(Marker::Rebuilding)?;
        self.log.member.memory.lock().distrusts_copy = false;
        let tables = match &self.lent {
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
        self.stage = Stage::Filling(Filling {
            tables,
            base,
            next_part: 0,
            checksum: 0,
            ahead: Vec::new(),
        });
        Ok(())
    }

    /// Declares tables that have all parts to be a copy.
    pub(crate) fn end_fill(&mut self, origin: u32) -> io::Result<()> {
        let Stage::Filling(Filling { tables, base, .. }) = &self.stage else {
            return Ok(());
        };
        let folded = FoldRow {
            salt: origin,
            position: base.position,
            newest: base.position.number,
            versions: Space::ALL.map(|space| tables.version(space)).to_vec(),
        };
        let row = encode(Space::Meta, FOLD_KEY, &folded);
        tables.ingest(Space::Meta, &[(FOLD_KEY.into(), Some(row))])?;
        let engine = self.engine_on(tables.clone(), &folded);
        self.log.checkpoint()?;
        self.dir.clear(Marker::Rebuilding)?;
        self.stage = Stage::Whole(Box::new(engine));
        Ok(())
    }

    /// Folds what is due, and gives space back once the store has shrunk.
    pub(crate) fn tidy(&mut self, state: &State) -> io::Result<()> {
        let tidied = self.fold_and_merge(state);
        // A copy that cannot be folded would never come to the entries that shrink it.
        if tidied.as_ref().is_err_and(is_shortage)
            && let (Some(engine), Some(base)) = (self.engine(), state.base)
            && engine.end().number < base.position.number
            && base.bytes < engine.disk_used()
        {
            self.discard("its disk is full, and the store has shrunk");
        }
        tidied
    }

    fn fold_and_merge(&mut self, state: &State) -> io::Result<()> {
        let Stage::Whole(engine) = &self.stage else {
            return Ok(());
        };
        let is_crowded = engine.tables.needs_compaction();
        let is_merging = self.merge.is_running(is_crowded)?;
        let base = state.base.unwrap_or_default();
        let needed = base.bytes + state.end_offset.saturating_sub(base.offset);
        let reclaims = !is_merging
            && engine.end().number >= base.position.number
            && std::mem::replace(&mut self.compared, base.id) != base.id
            && engine.disk_used() > 2 * needed + GAIN_MIN;
        let extent = if reclaims { Extent::All } else { Extent::Old };
        let has_folded = engine.fold(extent, u64::MAX);
        if !is_merging && (reclaims || is_crowded || matches!(has_folded, Ok(true))) {
            self.merge
                .start(engine.tables.clone(), reclaims, self.options.stepped)?;
        }
        has_folded.map(drop).map_err(io::Error::from)
    }
}

impl Filling {
    /// False when a part is damaged. An error is the tables', and it may be given the parts again.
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

/// Merges tables beside the follower, so that a take-over need not wait for that.
#[derive(Default)]
pub(crate) struct Merging(Option<(Arc<dyn Tables>, Merge)>);

impl Merging {
    fn start(
        &mut self,
        tables: Arc<dyn Tables>,
        reclaims: bool,
        is_stepped: bool,
    ) -> io::Result<()> {
        let merged = tables.clone();
        let merge = move || {
            if reclaims {
                merged.reclaim(Space::Body)?;
                merged.reclaim(Space::Ready)?;
            }
            while merged.compact()? {}
            Ok(())
        };
        if is_stepped {
            return merge();
        }
        let thread = std::thread::Builder::new().name("oncue-compactor".to_owned());
        let contained = || contain(merge).unwrap_or_else(|_| Err(merge_panicked()));
        self.0 = Some((tables, thread.spawn(contained)?));
        Ok(())
    }

    /// Reports how a merge has ended, and `waits` for that if asked to.
    pub(crate) fn is_running(&mut self, waits: bool) -> io::Result<bool> {
        if let Some((_, merge)) = self.0.take_if(|(_, merge)| waits || merge.is_finished()) {
            merge.join().map_err(|_| merge_panicked())??;
        }
        Ok(self.0.is_some())
    }
}

fn merge_panicked() -> io::Error {
    io::Error::other("a merge of tables has panicked")
}

impl Drop for Merging {
    fn drop(&mut self) {
        if let Some((tables, _)) = &self.0 {
            tables.interrupt();
        }
        if let Err(error) = self.is_running(true) {
            tracing::debug!(%error, "a merge of tables was given up");
        }
    }
}
