//! The on-disk format: keys, rows, and the encoding of a batch in the log.
//!
//! This module does no I/O. Rows are positional, so their fields must never be reordered.

pub(super) mod body_row;
pub(super) mod changes;
pub(super) mod codec;
mod evolution;
pub(super) mod layout;
mod stored_counts;
