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
use super::session::TaskSession;
use crate::contract::port::PortError;

/// Bytes that all tasks together may hold beyond their grants.
const RESERVE_BYTES: u64 = 256 << 20;

/// Bytes of puts and state writes in one unit, unless the task's `memory` is larger. The messages
/// that a unit has got, and what stands behind a guest's handles, have the same limit each.
const UNIT_BYTES: u64 = 256 << 20;

/// A task borrows nothing for one part in so many of its grant: a guest that fills its memory can
/// make small puts whatever others do.
const SPARE_PART: u64 = 8;

/// A task's account. Only the task itself changes it.
#[derive(Debug, Default)]
pub(crate) struct MemoryAccount {
    /// Bytes in the sandbox, as last reported.
    sandbox: AtomicU64,
    /// Its part of the reserve, in bytes.
    borrowed: AtomicU64,
}

impl TaskSession {
    /// The limit in bytes of what one unit writes, of what it gets, and of what handles hold.
    #[must_use]
    pub fn byte_limit(&self) -> u64 {
        UNIT_BYTES.max(self.spec.attributes.memory)
    }

    /// Accounts for `more` bytes of puts or state that are about to join the unit.
    pub(crate) fn admit_output(&self, unit: &OpenUnit, more: u64) -> Result<(), PortError> {
        let (output, limit) = (unit.output_bytes + more, self.byte_limit());
        if output > limit {
            return Err(PortError::OutputLimit(format!(
                "the unit of work would hold {output} bytes of puts and state of {limit}; write \
                 less for one message, or commit earlier [output-limit]"
            )));
        }
        self.account(unit.bytes() + more)
    }

    /// The sandbox reports the bytes of the guest's memory and behind its handles.
    ///
    /// # Errors
    /// [`PortError::Cancelled`] when that exceeds the grant and other tasks have the reserve.
    pub fn sandbox_holds(&self, bytes: u64) -> Result<(), PortError> {
        self.memory.sandbox.store(bytes, Ordering::Relaxed);
        let unit = self.unit.lock().bytes();
        self.account(unit)
    }

    /// Borrows or returns so much that an open unit of that size is covered.
    pub(crate) fn account(&self, unit_bytes: u64) -> Result<(), PortError> {
        let grant = self.spec.attributes.memory;
        let held = self.memory.sandbox.load(Ordering::Relaxed) + unit_bytes;
        let wanted = held.saturating_sub(grant + grant / SPARE_PART);
        let mine = self.memory.borrowed.load(Ordering::Relaxed);
        if wanted == mine {
            return Ok(());
        }
        let change = |all: u64| {
            let others = all - mine;
            let fits = wanted < mine || others == 0 || others + wanted <= RESERVE_BYTES;
            fits.then_some(others + wanted)
        };
        let reserve = &self.shared.borrowed_bytes;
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
        self.memory.borrowed.store(wanted, Ordering::Relaxed);
        Ok(())
    }

    /// A unit has ended. What the task still needs it borrows again with its next call or report.
    pub(crate) fn return_borrowed(&self) {
        if self.memory.borrowed.load(Ordering::Relaxed) > 0 {
            let mine = self.memory.borrowed.swap(0, Ordering::Relaxed);
            self.shared
                .borrowed_bytes
                .fetch_sub(mine, Ordering::Relaxed);
        }
    }
}
