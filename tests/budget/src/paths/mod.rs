//! The code paths whose instructions are counted. Each is deterministic: it runs on one thread,
//! with fixed inputs and without a real clock or randomness.

mod embedded;
mod evaluate;
mod manager;
mod memory;
mod server;

/// A code path whose instructions are counted.
pub struct Path {
    /// The name of the path's entry in the budget file.
    pub name: &'static str,
    /// A description of one operation, printed as the unit of the cost.
    pub unit: &'static str,
    /// The number of operations in the first run. The second run has twice as many.
    pub count: u32,
    /// Performs the given number of operations.
    pub run: fn(u32),
}

/// Every code path that `cargo budget` measures.
pub const PATHS: &[Path] = &[
    evaluate::RULE,
    evaluate::PROCESS,
    memory::PUT,
    memory::MESSAGE,
    memory::BATCH,
    embedded::PUT,
    embedded::UNIT,
    embedded::MESSAGE,
    embedded::NON_PERSISTENT,
    manager::PUT,
    manager::MESSAGE,
    manager::BURST,
    manager::BESIDE,
    manager::SWEEP,
    server::PUT,
];
