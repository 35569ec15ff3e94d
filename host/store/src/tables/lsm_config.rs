//! How the trees are set up, and what they share.

use std::io;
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
        if space == Space::Body {
            // Without it the tree does not look whether blob files are missing.
            std::fs::create_dir_all(folder.join(files::BLOBS))?;
        }
        let separation = KvSeparationOptions::default().separation_threshold(SEPARATION_BYTES);
        Config::new(folder, self.next.clone(), self.visible.clone())
            .use_cache(self.cache.clone())
            .use_descriptor_table(Some(self.descriptors.clone()))
            .with_kv_separation((space == Space::Body).then_some(separation))
            .with_compaction_filter_factory(Some(Arc::new(self.interruption.clone())))
            .open()
            .map_err(to_io)
    }
}

/// Ends a compaction with an error. A filter is the one place where the trees ask us meanwhile.
#[derive(Clone, Default)]
pub(super) struct Interruption(Arc<AtomicBool>);

impl Interruption {
    pub(super) fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Factory for Interruption {
    fn name(&self) -> &str {
        "interruption"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Interruption {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(io::Error::from(io::ErrorKind::Interrupted).into()),
            false => Ok(Verdict::Keep),
        }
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
