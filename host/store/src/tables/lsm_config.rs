//! How the trees are set up, and what they share.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Verdict};
use lsm_tree::{
    AnyTree, Cache, Config, DescriptorTable, KvSeparationOptions, SequenceNumberCounter,
};
use rustix::process::{Resource, getrlimit};

use super::{Space, files};
use crate::disk::{sync_folder, unless_missing};

/// Bodies from this length on are kept apart from their keys, so that compaction does not move
/// them, in bytes.
const SEPARATION_BYTES: u32 = 16 * 1024;

/// Files that are kept open.
const DESCRIPTORS_MAX: usize = 256;

/// A quarter of what the process may open, at most: they are not closed when others run short.
fn descriptors_kept() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(limit / 4).map_or(DESCRIPTORS_MAX, |share| share.min(DESCRIPTORS_MAX))
}

pub(super) struct Shared {
    /// Numbers rows and versions of all trees.
    pub(super) next: SequenceNumberCounter,
    /// Above the number of every finished version.
    pub(super) visible: SequenceNumberCounter,
    pub(super) interruption: Interruption,
    cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
}

impl Shared {
    pub(super) fn new(cache_bytes: u64) -> Self {
        Self {
            next: SequenceNumberCounter::new(1),
            visible: SequenceNumberCounter::new(1),
            interruption: Interruption::default(),
            cache: Arc::new(Cache::with_capacity_bytes(cache_bytes)),
            descriptors: Arc::new(DescriptorTable::new(descriptors_kept())),
        }
    }

    /// Opens a tree, or makes it where there is none.
    pub(super) fn open(&self, folder: &Path, space: Space) -> io::Result<AnyTree> {
        // Opening deletes what the newest manifest replaced, so that one has to last.
        unless_missing(sync_folder(folder))?;
        let mut hooks = CompactionHooks {
            interruption: self.interruption.clone(),
            blobs: None,
        };
        if space == Space::Body {
            // Without it the tree does not look whether blob files are missing.
            std::fs::create_dir_all(folder.join(files::BLOBS))?;
            hooks.blobs = Some(Arc::new(File::open(folder.join(files::BLOBS))?));
        }
        let separation = KvSeparationOptions::default().separation_threshold(SEPARATION_BYTES);
        Config::new(folder, self.next.clone(), self.visible.clone())
            .use_cache(self.cache.clone())
            .use_descriptor_table(Some(self.descriptors.clone()))
            .with_kv_separation((space == Space::Body).then_some(separation))
            .with_compaction_filter_factory(Some(Arc::new(hooks)))
            .open()
            .map_err(to_io)
    }
}

/// Ends compactions with an error once it is raised.
#[derive(Clone, Default)]
pub(super) struct Interruption(Arc<AtomicBool>);

impl Interruption {
    pub(super) fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Our part in a compaction. A filter is the only code of ours that the trees call meanwhile.
#[derive(Clone)]
struct CompactionHooks {
    interruption: Interruption,
    /// The folder of blob files. It is kept open, so that a sync needs no descriptor.
    blobs: Option<Arc<File>>,
}

impl Factory for CompactionHooks {
    fn name(&self) -> &str {
        "hooks"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for CompactionHooks {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        match self.interruption.0.load(Ordering::Relaxed) {
            true => Err(io::Error::from(io::ErrorKind::Interrupted).into()),
            false => Ok(Verdict::Keep),
        }
    }

    /// Syncs the folder of the blob files that the compaction has created, which the tree does not
    /// do. This runs before the tree writes its manifest and deletes the originals.
    fn finish(self: Box<Self>) {
        if let Some(Err(error)) = self.blobs.map(|folder| folder.sync_all()) {
            // This hook cannot return an error, and the compaction must not go on.
            resume_unwind(Box::new(FailedSync(error)));
        }
    }
}

struct FailedSync(io::Error);

/// Runs a write to a tree, and turns a failed sync in a compaction into an error. That error never
/// counts as a lack of room, because the tree cannot be compacted again until it is reopened.
pub(super) fn catch_failed_sync(write: impl FnOnce() -> lsm_tree::Result<()>) -> io::Result<()> {
    match catch_unwind(AssertUnwindSafe(write)).map_err(|panic| panic.downcast::<FailedSync>()) {
        Ok(written) => written.map_err(to_io),
        Err(Ok(failed)) => Err(io::Error::other(format!(
            "fsync of the folder \"{}\" failed: {}",
            files::BLOBS,
            failed.0
        ))),
        Err(Err(panic)) => resume_unwind(panic),
    }
}

/// Whatever is not the system's error is damage.
pub(crate) fn to_io(error: lsm_tree::Error) -> io::Error {
    let what = match error {
        lsm_tree::Error::Io(error) => return error,
        lsm_tree::Error::ChecksumMismatch { .. } => "a wrong checksum".to_owned(),
        lsm_tree::Error::Unrecoverable => "a file is missing or has lost its end".to_owned(),
        other => format!("{other:?}"),
    };
    io::Error::new(io::ErrorKind::InvalidData, what)
}
