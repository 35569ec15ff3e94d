//! Fast hash maps for keys that clients cannot choose, such as sequence numbers, owner ids and
//! names defined by operators.
//!
//! Do not use them for idempotency keys, groups or correlation ids, because a client could cause
//! collisions.

pub use rustc_hash::{FxHashMap as QuickMap, FxHashSet as QuickSet};
