//! A quick hash for what no sender chooses: sequences, numbers and owners, which the store or the
//! manager counts, and names, which operators define.
//!
//! Not for idempotency keys, groups or correlation ids: a sender could make those collide.

pub use rustc_hash::{FxHashMap as QuickMap, FxHashSet as QuickSet};
