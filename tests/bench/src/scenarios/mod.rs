//! The scenarios, one a file; [`SCENARIOS`] is their index.

mod backlog;
mod classic;
mod cold;
mod cores;
mod floor;
mod idle;
mod latency;
mod mixed;
mod peers;
mod puts;
mod reload;
#[cfg(feature = "peers")]
mod shared;
mod smoke;
mod soak;
mod store;
mod trigger;
mod waiting;

use crate::run::Run;

pub(crate) struct Scenario {
    /// Its name on the command line, and before the dot of its figures.
    pub(crate) name: &'static str,
    /// What it measures, in a line.
    pub(crate) what: &'static str,
    /// Measures.
    pub(crate) run: fn(&mut Run) -> anyhow::Result<()>,
}

/// All of them, in the order of `all`.
pub(crate) const SCENARIOS: &[Scenario] = &[
    smoke::SCENARIO,
    floor::SCENARIO,
    store::SCENARIO,
    #[cfg(feature = "peers")]
    shared::SCENARIO,
    trigger::SCENARIO,
    latency::SCENARIO,
    puts::SCENARIO,
    classic::SCENARIO,
    peers::SCENARIO,
    idle::SCENARIO,
    backlog::SCENARIO,
    reload::SCENARIO,
    cold::SCENARIO,
    cores::SCENARIO,
    mixed::SCENARIO,
    waiting::SCENARIO,
    soak::SCENARIO,
];
