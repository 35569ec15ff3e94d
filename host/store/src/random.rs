//! The seam to chance: every random number of store and manager, from the system or from a seed.

#![expect(
    clippy::disallowed_methods,
    reason = "the one place that asks the system"
)]

use std::sync::Arc;

use fastrand::Rng;
use parking_lot::Mutex;

/// A source of random numbers; clones share it. The default is the system's, which takes no lock.
#[derive(Clone, Debug, Default)]
pub struct Random(Option<Arc<Mutex<Rng>>>);

impl Random {
    /// With a seed, the same numbers in every run, secrets included: for tests only.
    #[must_use]
    pub fn new(seed: Option<u64>) -> Self {
        Self(seed.map(|seed| Arc::new(Mutex::new(Rng::with_seed(seed)))))
    }

    /// A generator for the caller alone.
    #[must_use]
    pub fn fork(&self) -> Rng {
        self.0
            .as_ref()
            .map_or_else(Rng::new, |rng| rng.lock().fork())
    }

    /// A number that nobody can guess, unless there is a seed.
    #[must_use]
    pub fn secret(&self) -> u128 {
        if let Some(rng) = &self.0 {
            return rng.lock().u128(..);
        }
        let mut bytes = [0_u8; 16];
        getrandom::fill(&mut bytes).expect("the operating system gives random bytes");
        u128::from_le_bytes(bytes)
    }
}
