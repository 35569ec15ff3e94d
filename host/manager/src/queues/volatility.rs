//! Tracks whether another queue manager depends on this host although its store is in memory.

use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the store loses all data when the host stops, and whether that affects another manager.
#[derive(Debug)]
pub(crate) struct Volatility {
    pub(crate) is_volatile: bool,
    has_sender: AtomicBool,
}

impl Volatility {
    pub(crate) fn new(is_volatile: bool) -> Self {
        Self {
            is_volatile,
            has_sender: AtomicBool::new(false),
        }
    }

    /// Records that another queue manager has entrusted messages to this host.
    pub(crate) fn note_sender(&self) {
        if self.is_volatile {
            self.has_sender.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the text of the alarm `volatile-receiver`, if the alarm applies.
    pub(crate) fn alarm(&self) -> Option<String> {
        let text = "this host is volatile, so a restart loses the messages that it stores for \
                    other queue managers";
        (self.has_sender.load(Ordering::Relaxed)).then(|| text.to_owned())
    }
}
