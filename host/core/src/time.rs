//! Points in time as plain values. Core never asks what time it is: `now` is always an argument.

use serde::{Deserialize, Serialize};

/// A duration in milliseconds.
pub type Millis = u64;

/// Milliseconds since the Unix epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The time `millis` later; saturates at the end of time instead of wrapping.
    #[must_use]
    pub fn after(self, millis: Millis) -> Self {
        Self(self.0.saturating_add(millis))
    }

    /// Milliseconds from `earlier` to `self`, zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Millis {
        self.0.saturating_sub(earlier.0)
    }
}

/// How far the wall clock is ahead of a host's steady time, in milliseconds: the sum of the steps
/// by which it was set. Zero on a host whose clock was never set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Skew(pub i64);

impl Skew {
    /// The skew at which `steady` is shown as `wall`.
    #[must_use]
    pub fn between(steady: Timestamp, wall: Timestamp) -> Self {
        Self(wall.0.wrapping_sub(steady.0).cast_signed())
    }

    /// What the wall clock shows at a steady time. The end of time, which means never, stays.
    #[must_use]
    pub fn to_wall(self, steady: Timestamp) -> Timestamp {
        match steady.0 {
            u64::MAX => steady,
            millis => Timestamp(millis.saturating_add_signed(self.0)),
        }
    }

    /// The steady time at which the wall clock shows `wall`.
    #[must_use]
    pub fn to_steady(self, wall: Timestamp) -> Timestamp {
        Self(self.0.saturating_neg()).to_wall(wall)
    }
}
