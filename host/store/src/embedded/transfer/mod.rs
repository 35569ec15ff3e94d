//! Copies data out of a store and into another: backup, restore, and the move of one queue.

pub(super) mod backup;
mod queue_move;
mod restore;
