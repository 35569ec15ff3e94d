//! Measures the CPU time of this process's threads, grouped by thread name.
//!
//! On a shared machine, CPU time is less noisy than wall time. It also separates the system under
//! test from the load generator. The time of a thread that exits between two snapshots is not
//! counted.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The name of the load generator's threads.
pub(crate) const LOAD: &str = "bench-load";

/// A snapshot of each thread's name and CPU time in nanoseconds, by thread id.
#[derive(Clone, Default)]
pub(crate) struct Cpu(BTreeMap<u64, (String, u64)>);

/// The CPU time used between two snapshots, in nanoseconds per kind of thread.
#[derive(Clone, Default)]
pub(crate) struct Spent(BTreeMap<String, u64>);

impl Cpu {
    /// Takes a snapshot. The snapshot is empty if `/proc` is not available.
    pub(crate) fn now() -> Self {
        let mut threads = BTreeMap::new();
        let Ok(folder) = std::fs::read_dir("/proc/self/task") else {
            return Self::default();
        };
        for entry in folder.flatten() {
            let path = entry.path();
            let read = |file: &str| std::fs::read_to_string(path.join(file)).ok();
            let number = entry
                .file_name()
                .to_str()
                .and_then(|name| name.parse().ok());
            let spent =
                read("schedstat").and_then(|text| text.split_whitespace().next()?.parse().ok());
            if let (Some(number), Some(spent), Some(name)) = (number, spent, read("comm")) {
                threads.insert(number, (kind(name.trim()), spent));
            }
        }
        Self(threads)
    }

    /// Returns the CPU time used since the snapshot `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Spent {
        let mut spent = BTreeMap::new();
        for (number, (name, now)) in &self.0 {
            let before = earlier.0.get(number).map_or(0, |(_, nanos)| *nanos);
            *spent.entry(name.clone()).or_default() += now.saturating_sub(before);
        }
        Spent(spent)
    }
}

impl Spent {
    /// Returns the CPU time of all threads except the load generator's, in microseconds.
    #[expect(clippy::cast_precision_loss, reason = "figures are not exact")]
    pub(crate) fn system_us(&self) -> f64 {
        let all = self.0.iter().filter(|(name, _)| *name != LOAD);
        all.map(|(_, nanos)| *nanos).sum::<u64>() as f64 / 1e3
    }

    /// Returns the load generator's CPU time, in microseconds.
    #[expect(clippy::cast_precision_loss, reason = "figures are not exact")]
    pub(crate) fn load_us(&self) -> f64 {
        self.0.get(LOAD).copied().unwrap_or_default() as f64 / 1e3
    }

    /// Formats the CPU microseconds per message for each kind of thread, largest first.
    #[expect(clippy::cast_precision_loss, reason = "figures are not exact")]
    pub(crate) fn by_thread(&self, messages: f64) -> String {
        let mut kinds: Vec<_> = self.0.iter().collect();
        kinds.sort_by_key(|(_, nanos)| std::cmp::Reverse(**nanos));
        let mut text = String::new();
        for (name, nanos) in kinds {
            let each = *nanos as f64 / 1e3 / messages;
            if each >= 0.05 {
                let _ = write!(text, "{name} {each:.2} ");
            }
        }
        text.push_str("us/message of cpu");
        text
    }
}

/// Removes the trailing number from a thread's name, so that all worker threads form one group.
fn kind(name: &str) -> String {
    name.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-')
        .to_owned()
}
