//! What the ledger counts, and what can be short.

use serde::{Deserialize, Serialize};

use crate::trigger::hold::HoldReason;

/// What a task needs besides its slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Demand {
    /// Bytes.
    pub memory: u64,
    /// Units of fuel.
    pub fuel: u64,
}

/// An amount of all that the ledger counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Task slots.
    pub slots: u32,
    /// Bytes.
    pub memory: u64,
    /// Units of fuel.
    pub fuel: u64,
}

impl Resources {
    /// One task of such a demand.
    #[must_use]
    pub const fn of(demand: Demand) -> Self {
        Self {
            slots: 1,
            memory: demand.memory,
            fuel: demand.fuel,
        }
    }

    /// Raised where needed, so that at least one such task fits.
    #[must_use]
    pub fn at_least(self, demand: Demand) -> Self {
        Self {
            slots: self.slots.max(1),
            memory: self.memory.max(demand.memory),
            fuel: self.fuel.max(demand.fuel),
        }
    }

    pub(super) fn less(self, other: Self) -> Self {
        Self {
            slots: self.slots.saturating_sub(other.slots),
            memory: self.memory.saturating_sub(other.memory),
            fuel: self.fuel.saturating_sub(other.fuel),
        }
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            slots: self.slots.saturating_add(other.slots),
            memory: self.memory.saturating_add(other.memory),
            fuel: self.fuel.saturating_add(other.fuel),
        }
    }
}

/// Which resource lacked (step 52).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Shortage {
    /// Every slot is taken.
    Slots {
        /// How many there are.
        slots: u32,
    },
    /// Too little memory in the ledger.
    Memory {
        /// Bytes.
        wanted: u64,
        /// Bytes left for this queue.
        free: u64,
    },
    /// Too little fuel in the ledger.
    Fuel {
        /// Units of fuel.
        wanted: u64,
        /// Units of fuel left for this queue.
        free: u64,
    },
    /// Too little memory on the machine, whatever the ledger says. Sets nothing aside and ends no
    /// task's quantum, because no task's return is known to cure it.
    Headroom {
        /// Bytes.
        wanted: u64,
        /// Bytes.
        free: u64,
    },
}

impl From<Shortage> for HoldReason {
    fn from(refusal: Shortage) -> Self {
        match refusal {
            Shortage::Slots { slots } => Self::NoTaskSlot { slots },
            Shortage::Memory { wanted, free } => Self::InsufficientMemory { wanted, free },
            Shortage::Fuel { wanted, free } => Self::InsufficientFuel { wanted, free },
            Shortage::Headroom { wanted, free } => Self::InsufficientHostMemory { wanted, free },
        }
    }
}

/// How often step 50 stopped at 52, by the resource that lacked first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusalCounts {
    /// For want of a slot.
    pub slots: u64,
    /// For want of memory in the ledger.
    pub memory: u64,
    /// For want of fuel.
    pub fuel: u64,
    /// For want of real memory.
    pub headroom: u64,
}

impl RefusalCounts {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            slots: self.slots + other.slots,
            memory: self.memory + other.memory,
            fuel: self.fuel + other.fuel,
            headroom: self.headroom + other.headroom,
        }
    }

    pub(super) fn count(&mut self, refusal: Shortage) {
        match refusal {
            Shortage::Slots { .. } => self.slots += 1,
            Shortage::Memory { .. } => self.memory += 1,
            Shortage::Fuel { .. } => self.fuel += 1,
            Shortage::Headroom { .. } => self.headroom += 1,
        }
    }
}
