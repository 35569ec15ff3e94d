//! Finds damage (`oncue verify`), and makes a store consistent after a loss (`oncue repair`).

mod doubtful_keys;
mod doubts;
pub(super) mod losses;
mod names;
pub(super) mod reappeared;
pub(super) mod rebuild;
mod scan;
mod states;
pub(super) mod verify;
