//! Alarms in numbers, readable without asking the loop.

use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::alarm::Alarm;

/// How many alarms there are, readable without asking the loop.
#[derive(Debug)]
pub struct AlarmCounts {
    active: [AtomicU64; Alarm::ALL.len()],
    raised: [AtomicU64; Alarm::ALL.len()],
}

/// One alarm in numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlarmCount {
    pub alarm: Alarm,
    /// Queues, plugins or hosts for which it is raised now.
    pub active: u64,
    /// How often it was raised since the start of the host.
    pub raised: u64,
}

impl Default for AlarmCounts {
    fn default() -> Self {
        Self {
            active: [const { AtomicU64::new(0) }; Alarm::ALL.len()],
            raised: [const { AtomicU64::new(0) }; Alarm::ALL.len()],
        }
    }
}

impl AlarmCounts {
    /// Every alarm, in the order of the documentation.
    #[must_use]
    pub fn all(&self) -> Vec<AlarmCount> {
        let rows = Alarm::ALL.iter().zip(&self.active).zip(&self.raised);
        rows.map(|((alarm, active), raised)| AlarmCount {
            alarm: *alarm,
            active: active.load(Ordering::Relaxed),
            raised: raised.load(Ordering::Relaxed),
        })
        .collect()
    }

    /// All that are raised now.
    #[must_use]
    pub fn active(&self) -> u64 {
        let active = self.active.iter();
        active.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn raise(&self, alarm: Alarm) {
        if let Some(count) = self.active.get(alarm as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.count_event(alarm);
    }

    pub(crate) fn count_event(&self, alarm: Alarm) {
        if let Some(count) = self.raised.get(alarm as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn clear(&self, alarm: Alarm) {
        if let Some(count) = self.active.get(alarm as usize) {
            // Only the loop changes it, and it clears nothing that it has not raised.
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
