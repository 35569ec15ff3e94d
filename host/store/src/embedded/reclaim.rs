//! Gives the space of removed messages back to a full disk.
//!
//! The engine compacts as puts fill its memtables, and a full store takes no puts. So the disk
//! guard asks for a compaction. The committer makes it between two batches, because only there
//! the index's view, which keeps old files alive, may be renewed.

use super::engine::{Engine, WriteFault, is_damage, unavailable};
use super::layout::Space;
use super::shared::StoreState;
use crate::StopReason;

/// What a message takes on disk beside its body, about, in bytes.
const MESSAGE_BYTES: i64 = 256;

/// Less is not worth a compaction, in bytes.
const GAIN_MIN: u64 = 1024 * 1024;

/// Decides when a compaction is worth its while.
#[derive(Default)]
pub(super) struct Reclaim {
    /// Bytes of messages at the last one since the disk is full.
    live_before: Option<u64>,
}

impl Reclaim {
    /// True when an eighth is to be gained, and there is room to rewrite what stays.
    pub(super) fn is_due(&mut self, shared: &StoreState) -> bool {
        if shared.stop_reason() != Some(StopReason::Full) {
            self.live_before = None;
            return false;
        }
        let Some(size) = shared.engine.read().as_ref().map(Engine::body_size) else {
            return false;
        };
        let live = live_bytes(shared);
        // A compaction moves a quarter of the blob files at most.
        let rewritten = live.min(size.without_blobs + live / 4);
        let is_due = size.total.saturating_sub(live) >= GAIN_MIN.max(size.total / 8)
            && self
                .live_before
                .is_none_or(|before| live < before - before / 8)
            && shared
                .dir
                .free_bytes()
                .is_ok_and(|free| free / 2 > rewritten + GAIN_MIN);
        if is_due {
            self.live_before = Some(live);
        }
        is_due
    }
}

fn live_bytes(shared: &StoreState) -> u64 {
    let index = shared.index.lock();
    let counts = index.queues.values().map(|queue| &queue.durable);
    let bytes: i64 = counts
        .map(|counts| counts.bytes + counts.depth() * MESSAGE_BYTES)
        .sum();
    u64::try_from(bytes).unwrap_or(0)
}

/// Compacts. No batch may be under way or in doubt.
pub(super) fn run(shared: &StoreState) {
    let engine = shared.engine.read();
    let Some(engine) = engine.as_ref() else {
        return;
    };
    tracing::info!("the space of removed messages is reclaimed; commits wait for that");
    match compact(shared, engine) {
        Ok(()) => {}
        Err(WriteFault::Sync(error)) if is_damage(&error) => {
            engine.note(unavailable(&error));
        }
        Err(fault @ WriteFault::Sync(_)) => shared.stop_for_good(&fault),
        Err(fault) => tracing::warn!(%fault, "no space can be reclaimed"),
    }
}

fn compact(shared: &StoreState, engine: &Engine) -> Result<(), WriteFault> {
    engine.flush(Space::Body)?;
    // The first pass finds the blob files that nothing refers to, and the second drops them.
    for _ in 0..2 {
        delete_replaced_files(shared, engine)?;
        engine.compact(Space::Body)?;
    }
    delete_replaced_files(shared, engine)?;
    // A journal is deleted when every keyspace has flushed its part.
    for space in Space::ALL {
        engine.flush(space)?;
    }
    engine.compact(Space::Ready)?;
    delete_replaced_files(shared, engine)
}

/// The engine deletes them at a flush, if every view has seen a write that came after them.
fn delete_replaced_files(shared: &StoreState, engine: &Engine) -> Result<(), WriteFault> {
    engine.rewrite_format_row()?;
    shared.index.lock().view = engine.view();
    engine.flush(Space::Meta)
}
