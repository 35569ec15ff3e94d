//! Who does a store's work: threads of its own, or the caller, step by step.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;

use super::batch::Progress;
use super::commit::committer::Committer;
use super::maintenance::disk_guard::DiskGuard;
use super::replica::base_snapshot::BaseSnapshotWriter;
use super::replica::copy::BackgroundCompaction;
use super::state::StoreState;

pub(super) enum Drivers {
    /// The committer, and the others.
    Threads(JoinHandle<Progress>, Vec<JoinHandle<()>>),
    Caller(Arc<Stepped>),
}

/// Each has a lock of its own, so that one can be stepped while another waits for the database.
pub(super) struct Stepped {
    pub(super) committer: Mutex<Option<Committer>>,
    pub(super) guard: Mutex<DiskGuard>,
    pub(super) base: Option<Mutex<BaseSnapshotWriter>>,
}

impl Drivers {
    /// `merge` is what a follower has left running.
    pub(super) fn start(
        shared: &Arc<StoreState>,
        progress: Progress,
        mut compaction: BackgroundCompaction,
    ) -> io::Result<Self> {
        let committer = Committer::new(shared.clone(), progress);
        let (guard, base) = (
            DiskGuard::new(shared.clone()),
            BaseSnapshotWriter::of(shared),
        );
        if shared.options.stepped {
            return Ok(Self::Caller(Arc::new(Stepped {
                committer: Mutex::new(Some(committer)),
                guard: Mutex::new(guard),
                base: base.map(Mutex::new),
            })));
        }
        let named = |name: &str| std::thread::Builder::new().name(name.to_owned());
        let (flusher, compactor) = (shared.clone(), shared.clone());
        let mut others = vec![
            named("oncue-folder").spawn(move || {
                if let Some(engine) = &*flusher.engine.read() {
                    flusher.run_flusher(engine);
                }
            })?,
            named("oncue-compactor").spawn(move || {
                if let Some(engine) = &*compactor.engine.read() {
                    let merged = || Ok(compaction.is_running(true)?);
                    compactor.attempt(engine, "tables cannot be merged", merged);
                    compactor.run_compactor(engine);
                }
            })?,
            named("oncue-disk-guard").spawn(move || guard.run())?,
        ];
        if let Some(base) = base {
            others.push(named("oncue-base").spawn(move || base.run())?);
        }
        let committer = named("oncue-committer").spawn(move || committer.run())?;
        Ok(Self::Threads(committer, others))
    }
}
