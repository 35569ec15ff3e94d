//! The benchmark scenarios, one per file. [`SCENARIOS`] lists them.

mod backlog;
#[cfg(feature = "peers")]
mod bloat;
mod classic;
mod cold;
mod cores;
mod floor;
mod idle;
#[cfg(feature = "peers")]
mod languages;
mod latency;
mod mixed;
mod peers;
mod puts;
mod reload;
#[cfg(feature = "peers")]
mod routing;
#[cfg(feature = "peers")]
mod shared;
mod smoke;
mod soak;
#[cfg(feature = "peers")]
mod sql;
mod store;
mod trigger;
mod waiting;

use crate::run::Run;

pub(crate) struct Scenario {
    /// The scenario's name on the command line, which is also the prefix of its figures' names.
    pub(crate) name: &'static str,
    /// A one-line description of what the scenario measures.
    pub(crate) what: &'static str,
    /// The function that runs the scenario and records its samples.
    pub(crate) run: fn(&mut Run) -> anyhow::Result<()>,
}

/// Every scenario, in the order in which `all` runs them.
pub(crate) const SCENARIOS: &[Scenario] = &[
    smoke::SCENARIO,
    floor::SCENARIO,
    store::SCENARIO,
    #[cfg(feature = "peers")]
    shared::SCENARIO,
    #[cfg(feature = "peers")]
    bloat::SCENARIO,
    #[cfg(feature = "peers")]
    sql::SCENARIO,
    trigger::SCENARIO,
    latency::SCENARIO,
    puts::SCENARIO,
    classic::SCENARIO,
    peers::SCENARIO,
    #[cfg(feature = "peers")]
    routing::SCENARIO,
    #[cfg(feature = "peers")]
    languages::SCENARIO,
    idle::SCENARIO,
    backlog::SCENARIO,
    reload::SCENARIO,
    cold::SCENARIO,
    cores::SCENARIO,
    mixed::SCENARIO,
    waiting::SCENARIO,
    soak::SCENARIO,
];
