//! The part of the log that is not folded, measured in layers. Their number bounds the overlay's
//! memory and what a restart replays.

use std::collections::VecDeque;

use crate::log::Position;

/// What a row takes in memory beside its key and value, about, in bytes.
const ROW_BYTES: u64 = 128;

/// Full layers at which the older one is folded.
pub(crate) const LAYERS_TO_FLUSH: usize = 2;
/// Full layers at which commits wait for the fold.
pub(crate) const LAYERS_TO_WAIT: usize = 4;
/// Full layers at which all commits are refused. Until then gets go on when a fold has no room,
/// because they are what makes room.
pub(crate) const LAYERS_MAX: usize = 16;

/// How much to fold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// All but the newest full layer, whose messages may still be removed in time.
    Old,
    All,
}

/// A position, and the weight of all batches up to it since the opening, in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Boundary {
    pub(crate) position: Position,
    pub(crate) weight: u64,
}

pub(crate) struct Layers {
    layer_bytes: u64,
    flushed: Boundary,
    /// Where each full layer ends.
    full: VecDeque<Boundary>,
    pub(crate) end: Boundary,
}

impl Layers {
    pub(crate) fn new(layer_bytes: u64, position: Position) -> Self {
        let flushed = Boundary {
            position,
            weight: 0,
        };
        Self {
            layer_bytes,
            flushed,
            full: VecDeque::new(),
            end: flushed,
        }
    }

    pub(crate) fn add(&mut self, position: Position, bytes: usize, rows: usize) {
        let weight = self.end.weight + bytes as u64 + rows as u64 * ROW_BYTES;
        self.end = Boundary { position, weight };
        if weight - self.full.back().unwrap_or(&self.flushed).weight >= self.layer_bytes {
            self.full.push_back(self.end);
        }
    }

    pub(crate) fn full(&self) -> usize {
        self.full.len()
    }

    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.end.weight - self.flushed.weight
    }

    /// Up to where a fold goes; `None` when there is nothing to fold.
    pub(crate) fn boundary(&self, extent: Extent) -> Option<Boundary> {
        match extent {
            Extent::Old => self.full.iter().nth_back(1).copied(),
            Extent::All => (self.unflushed_bytes() > 0).then_some(self.end),
        }
    }

    pub(crate) fn mark_flushed(&mut self, boundary: Boundary) {
        self.flushed = boundary;
        self.full.retain(|end| end.weight > boundary.weight);
    }
}
