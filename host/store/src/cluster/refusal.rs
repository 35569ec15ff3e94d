//! Remembers that the database has refused a batch, until a test write of that size succeeds.
//!
//! Real commits cannot show the recovery: a full store sends none, and a small one may fit into a
//! page of a database that has no room for anything else.

use std::io;

use parking_lot::Mutex;

use super::database::Connection;
use super::member::Member;
use super::roster::Condition;
use crate::disk::is_shortage;

/// Bounds for the size of a test write. The least is more than a page of the database holds.
const PROBE_BYTES: (usize, usize) = (16 * 1024, 1024 * 1024);

#[derive(Default)]
pub(crate) struct Refusal(Mutex<RefusalState>);

#[derive(Clone, Copy, Default)]
struct RefusalState {
    /// The size of the last batch whose append failed.
    bytes: usize,
    is_refused: bool,
    is_full: bool,
}

impl Refusal {
    pub(super) fn note_failed_append(&self, bytes: usize) {
        self.0.lock().bytes = bytes;
    }

    /// Records that the batch is given up, although this host still owns the store.
    pub(crate) fn begin(&self, member: &Member, error: &io::Error) {
        let mut state = self.0.lock();
        (state.is_refused, state.is_full) = (true, is_shortage(error));
        let cause = format!("the database refuses commits: {error}");
        member.report_cause(Condition::DatabaseRefusing, Some(cause));
    }

    pub(crate) fn is_database_full(&self) -> bool {
        self.0.lock().is_full
    }

    /// Ends the refusal, if there is one and the database accepts a test write.
    pub(crate) fn probe(&self, member: &Member, connection: &mut dyn Connection) {
        let before = *self.0.lock();
        let bytes = before.bytes.clamp(PROBE_BYTES.0, PROBE_BYTES.1);
        if before.is_refused && connection.probe(bytes).is_ok() {
            let mut state = self.0.lock();
            (state.is_refused, state.is_full) = (false, false);
            member.report_cause(Condition::DatabaseRefusing, None);
            tracing::info!("the database accepts writes again");
        }
    }
}
