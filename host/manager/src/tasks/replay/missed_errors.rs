//! Finds recorded errors that a replayed handler avoided, perhaps only by the order of its calls.
//!
//! A recording has no payloads, so calls to one destination are matched by position. If a version
//! drops an earlier call, the call that failed receives the earlier call's success.

use std::collections::BTreeSet;

use crate::contract::recording::{Call, Entry};
use crate::contract::replay::{AlteredInput, is_error};

/// The kinds of calls that a replayed handler has made.
#[derive(Default)]
pub(super) struct CallKinds(BTreeSet<&'static str>);

impl CallKinds {
    pub(super) fn add(&mut self, call: &Call) {
        self.0.extend(kind_of(call));
    }

    /// Returns the first error in `calls` that the handler did not receive, although it made calls
    /// of that kind. `used` says which of the recorded results it received.
    pub(super) fn missed_error(&self, calls: &[Entry], used: &[bool]) -> Option<AlteredInput> {
        let entries = || calls.iter().zip(used);
        // A version that stops retrying a call has still received its error.
        let ended_in_error = |call: &Call| {
            entries()
                .rfind(|(entry, used)| **used && entry.call == *call)
                .is_some_and(|(entry, _)| is_error(&entry.answer))
        };
        entries().zip(1..).find_map(|((entry, used), number)| {
            let kind = kind_of(&entry.call).filter(|kind| self.0.contains(kind))?;
            let is_missed = !*used && is_error(&entry.answer) && !ended_in_error(&entry.call);
            is_missed.then_some(AlteredInput::MissedError { kind, number })
        })
    }
}

fn kind_of(call: &Call) -> Option<&'static str> {
    match call {
        Call::Put { .. } | Call::Publish { .. } | Call::Request { .. } => {
            Some("put, publish or request")
        }
        Call::State { .. } | Call::StateKeys { .. } => Some("state"),
        Call::Http { .. } => Some("HTTP"),
        Call::Sql { .. } => Some("SQL"),
        Call::Get { .. }
        | Call::Browse { .. }
        | Call::Depth { .. }
        | Call::Commit
        | Call::Backout => None,
    }
}
