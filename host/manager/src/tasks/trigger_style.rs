//! Supports trigger-style handlers, which get their messages themselves and may commit during their
//! call.

use super::mode::Mode as _;
use super::session::{TaskSession, dispatch};
use crate::contract::task::CallReport;

/// Ends the open unit of work when the handler's call has ended: commits it after a success, and
/// backs it out otherwise. The caller then finishes the session.
pub async fn end(session: &TaskSession, report: CallReport) {
    dispatch!(session, end_call(report).await);
}
