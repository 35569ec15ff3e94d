//! What a task makes the host hold counts against its memory grant: the guest's own memory, what
//! stands behind its handles, and the messages, puts and state writes of its open unit.
//!
//! A small guest may forward a body larger than itself, so a task may exceed its grant. The excess
//! is borrowed from one reserve for the whole host. A task that finds the reserve taken by others
//! is undone and tried again, uncharged. A lone borrower is never refused, so one of them always
//! gets on; only the limits of one unit end it.

use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::quantity::format_bytes;

use super::open_unit::OpenUnit;
use crate::contract::port::PortError;
use crate::queues::ManagerState;

/// Bytes that all tasks together may hold beyond their grants.
const RESERVE_BYTES: u64 = 256 << 20;

/// Bytes of puts and state writes in one unit, unless the task's `memory` is larger. The messages
/// that a unit has got, and what stands behind a guest's handles, have the same limit each.
const UNIT_BYTES: u64 = 256 << 20;

/// A task borrows nothing for one part in so many of its grant: a guest that fills its memory can
/// make small puts whatever others do.
const SPARE_PART: u64 = 8;

/// A task's account. Only the task itself changes it.
#[derive(Debug)]
pub(super) struct MemoryAccount {
    /// The `memory` attribute of the task's process, in bytes.
    grant: u64,
    /// Bytes in the sandbox, as last reported.
    pub(super) sandbox: AtomicU64,
    /// Its part of the reserve, in bytes.
    borrowed: AtomicU64,
}

impl MemoryAccount {
    pub(super) fn new(grant: u64) -> Self {
        Self {
            grant,
            sandbox: AtomicU64::new(0),
            borrowed: AtomicU64::new(0),
        }
    }

    /// The limit in bytes of what one unit writes, of what it gets, and of what handles hold.
    pub(super) fn byte_limit(&self) -> u64 {
        UNIT_BYTES.max(self.grant)
    }

    /// Accounts for `more` bytes of puts or state that are about to join the unit.
    pub(super) fn admit_output(
        &self,
        shared: &ManagerState,
        unit: &OpenUnit,
        more: u64,
    ) -> Result<(), PortError> {
        let (output, limit) = (unit.output_bytes + more, self.byte_limit());
        if output > limit {
            return Err(PortError::OutputLimit(format!(
                "the unit of work would hold {output} bytes of puts and state of {limit}; write \
                 less for one message, or commit earlier [output-limit]"
            )));
        }
        self.cover(shared, unit.bytes() + more)
    }

    /// Borrows or returns so much that an open unit of that size is covered.
    pub(super) fn cover(&self, shared: &ManagerState, unit_bytes: u64) -> Result<(), PortError> {
        let grant = self.grant;
        let held = self.sandbox.load(Ordering::Relaxed) + unit_bytes;
        let wanted = held.saturating_sub(grant + grant / SPARE_PART);
        let mine = self.borrowed.load(Ordering::Relaxed);
        if wanted == mine {
            return Ok(());
        }
        let change = |all: u64| {
            let others = all - mine;
            let fits = wanted < mine || others == 0 || others + wanted <= RESERVE_BYTES;
            fits.then_some(others + wanted)
        };
        let reserve = &shared.borrowed_bytes;
        let changed = reserve.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change);
        if changed.is_err() {
            return Err(PortError::Cancelled(format!(
                "the task would hold {} with its puts and state, its memory is {}, and other \
                 tasks use the host's reserve; it is tried again, uncharged; raise memory \
                 [insufficient-resources]",
                format_bytes(held),
                format_bytes(grant)
            )));
        }
        self.borrowed.store(wanted, Ordering::Relaxed);
        Ok(())
    }

    /// A unit has ended. What the task still needs it borrows again with its next call or report.
    pub(super) fn return_borrowed(&self, shared: &ManagerState) {
        if self.borrowed.load(Ordering::Relaxed) > 0 {
            let mine = self.borrowed.swap(0, Ordering::Relaxed);
            shared.borrowed_bytes.fetch_sub(mine, Ordering::Relaxed);
        }
    }
}
