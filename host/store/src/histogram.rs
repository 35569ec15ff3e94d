//! Histograms of durations with fixed buckets, for metrics.
//!
//! Recording takes one search of the bucket bounds and two lock-free additions, so it is cheap
//! enough for the path of every message. A reading is not atomic: a duration may be in the sum but
//! not yet in its bucket, which is harmless for monitoring.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::count::{CachePadded, SHARDS, shard};

/// The inclusive upper bound of each histogram bucket, in microseconds. One more bucket holds all
/// longer durations.
pub const BOUNDS: [u64; 18] = [
    25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000, 60_000_000,
];

/// The number of histogram buckets.
pub const CLASSES: usize = BOUNDS.len() + 1;

/// A histogram of durations that many threads can update without contention.
#[derive(Debug, Default)]
pub struct Histogram([CachePadded<Times>; SHARDS]);

#[derive(Debug, Default)]
struct Times {
    classes: [AtomicU64; CLASSES],
    micros: AtomicU64,
}

impl Histogram {
    /// Records a duration.
    pub fn record(&self, time: Duration) {
        self.record_micros(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// Records a duration that is given in microseconds.
    pub fn record_micros(&self, micros: u64) {
        let Some(CachePadded(times)) = self.0.get(shard()) else {
            return;
        };
        let class = BOUNDS.partition_point(|bound| *bound < micros);
        if let Some(class) = times.classes.get(class) {
            class.fetch_add(1, Ordering::Relaxed);
        }
        times.micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Returns the current bucket counts and the sum of all durations.
    #[must_use]
    pub fn read(&self) -> Distribution {
        let mut sum = Distribution::default();
        for CachePadded(times) in &self.0 {
            for (sum, class) in sum.classes.iter_mut().zip(&times.classes) {
                *sum += class.load(Ordering::Relaxed);
            }
            let micros = times.micros.load(Ordering::Relaxed);
            sum.micros = sum.micros.wrapping_add(micros);
        }
        sum
    }
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distribution {
    /// The number of durations in each bucket of [`BOUNDS`], followed by the number above all
    /// bounds.
    pub classes: [u64; CLASSES],
    /// The sum of all recorded durations, in microseconds.
    pub micros: u64,
}

impl Distribution {
    /// Returns the number of recorded durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.classes.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_falls_into_the_first_class_that_holds_it() {
        let histogram = Histogram::default();
        for micros in [0, 25, 26, 60_000_000, 60_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        let read = histogram.read();
        let counted: Vec<(usize, u64)> = read
            .classes
            .iter()
            .copied()
            .enumerate()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(counted, [(0, 2), (1, 1), (17, 1), (18, 1)]);
        assert_eq!(read.count(), 5);
        assert_eq!(read.micros, 120_000_052);
    }
}
