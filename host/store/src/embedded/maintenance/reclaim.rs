//! When to give the space of removed messages back.
//!
//! Tables are merged as folds add more of them. So a store that is quiet or full, or whose messages
//! go before a fold, would keep a drained backlog unless the disk guard asked for a rewrite.

use super::Reclaiming;
use crate::embedded::engine::Engine;
use crate::embedded::format::layout::Space;
use crate::embedded::state::StoreState;

/// What a message takes on disk beside its body, about, in bytes.
const MESSAGE_BYTES: i64 = 256;

/// Less is not worth a fold or a rewrite, in bytes.
pub(crate) const GAIN_MIN: u64 = 1024 * 1024;

/// What a slow disk rewrites in one period of the guard, in bytes.
const REWRITTEN_PER_PERIOD: u64 = 256 * 1024 * 1024;

/// Layers that may be written during a rewrite. No other tables are merged meanwhile, and commits
/// would wait at four times as many.
const LAYERS_MEANWHILE_MAX: u64 = 16;

/// A rewrite that gains one part in so many may be followed by another.
const WORTH_REPEATING: u64 = 64;

/// How the disk guard has found the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Full,
    Quiet,
    /// With the bytes written in the last period.
    Busy(u64),
}

/// What a rewrite needs beside its rows, for manifests and the ends of tables, in bytes.
const REWRITE_OVERHEAD: u64 = 32 * 1024;

#[derive(Default)]
pub(crate) struct Reclaim {
    /// Bytes of messages, and of their tables, when it was last asked for.
    asked_at: Option<(u64, u64)>,
    /// Bytes of messages when a full disk last had a fold in place of a rewrite.
    flushed_at: Option<u64>,
}

impl Reclaim {
    /// Asks for it when half is to be gained, on a full disk an eighth, and there is room to
    /// rewrite what stays.
    pub(crate) fn consider(&mut self, shared: &StoreState, engine: &Engine, load: Load) {
        self.flushed_at = self.flushed_at.filter(|_| load == Load::Full);
        match shared.maintenance.reclaiming() {
            Reclaiming::AfterFlush | Reclaiming::Now => return,
            Reclaiming::No => self.asked_at = None,
            Reclaiming::Done => {}
        }
        let size = engine.tables.size(Space::Body);
        self.asked_at = self
            .asked_at
            .filter(|&(_, total)| size.total >= total - total / WORTH_REPEATING);
        if let Some((_, total)) = &mut self.asked_at {
            *total = size.total.min(*total);
        }
        if size.total < GAIN_MIN || engine.damage().is_some() {
            return;
        }
        let live = live_bytes(shared);
        let share = if load == Load::Full { 8 } else { 2 };
        // A rewrite moves a quarter of the blob files at most.
        let rewritten = live.min(size.without_blobs + live / 4);
        if let Load::Busy(written) = load {
            let layer = shared.options.layer_bytes;
            let periods = (size.without_blobs + rewritten) / REWRITTEN_PER_PERIOD + 1;
            if size.total.saturating_sub(live) < layer
                || written.saturating_mul(periods) / LAYERS_MEANWHILE_MAX > layer
            {
                return;
            }
        }
        // The estimate knows nothing of large headers, so the gain may not have come true.
        let has_changed = self.asked_at.is_none_or(|(before, total)| {
            live < before - before / share || size.total > total + total / share
        });
        if !has_changed || size.total.saturating_sub(live) < GAIN_MIN.max(size.total / share) {
            return;
        }
        if shared
            .dir
            .free_bytes()
            .is_ok_and(|free| free / 2 > rewritten + REWRITE_OVERHEAD)
        {
            self.asked_at = Some((live, size.total));
            shared.maintenance.ask_to_reclaim();
        } else if load == Load::Full
            && self
                .flushed_at
                .is_none_or(|before| live + GAIN_MIN.max(before / share) <= before)
        {
            // Tables are dropped after a fold, and removing large bodies logs too little for one.
            self.flushed_at = Some(live);
            shared.maintenance.ask_to_flush_all();
        }
    }
}

fn live_bytes(shared: &StoreState) -> u64 {
    let stored = shared.index.lock().stored;
    let bytes = stored.bytes + stored.messages * MESSAGE_BYTES;
    u64::try_from(bytes).unwrap_or(0)
}
