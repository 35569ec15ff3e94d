//! The kinds of run.

use crate::Plan;
use crate::canaries::{
    CANARIES, CHANNEL_CANARIES, CONSUMER_CANARIES, DATABASE_CANARIES, SHARED_CANARIES,
    WORKER_CANARIES,
};

/// Which machines a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    OneHost,
    /// They share a store.
    ThreeHosts,
    /// Managers with a store each, and workers that are dealt out to them.
    Spread {
        managers: usize,
        workers: usize,
    },
    /// One manager, with or without workers and a shared store, whose handlers use a database.
    Database,
    /// One manager, with or without a shared store, whose queues are read by subscribed clients.
    Consumers,
}

impl Mode {
    pub const WORKERS: Self = Self::Spread {
        managers: 1,
        workers: 2,
    };
    pub const CHANNELS: Self = Self::Spread {
        managers: 2,
        workers: 0,
    };
    /// Between them they catch every canary.
    pub const BASIC: [Self; 6] = [
        Self::OneHost,
        Self::ThreeHosts,
        Self::WORKERS,
        Self::CHANNELS,
        Self::Database,
        Self::Consumers,
    ];

    #[must_use]
    pub fn plan(self, seed: u64, canary: Option<&'static str>) -> Plan {
        let plan = Plan::new(seed, canary);
        match self {
            Self::OneHost => plan,
            Self::ThreeHosts => plan.shared(),
            Self::Spread { managers, workers } => plan.spread(managers, workers),
            Self::Database => plan.payments(),
            Self::Consumers => plan.consumers(),
        }
    }

    /// The canaries that it is meant to catch.
    #[must_use]
    pub fn canaries(self) -> Vec<&'static str> {
        match self {
            Self::OneHost => CANARIES.to_vec(),
            Self::ThreeHosts => SHARED_CANARIES.to_vec(),
            Self::Database => DATABASE_CANARIES.to_vec(),
            Self::Consumers => CONSUMER_CANARIES.to_vec(),
            Self::Spread { managers: 1, .. } => WORKER_CANARIES.to_vec(),
            Self::Spread { workers: 0, .. } => CHANNEL_CANARIES.to_vec(),
            Self::Spread { .. } => [WORKER_CANARIES, CHANNEL_CANARIES].concat(),
        }
    }
}
