//! Runs a message-style handler. The manager gets each message, calls the handler for it, and
//! commits.

use super::handler::Handler;
use super::mode::Mode as _;
use super::session::{TaskSession, dispatch};

/// Calls `handler` for the messages of the session's queue, until the queue is empty or the task
/// should end. The caller then finishes the session.
pub async fn drain<H: Handler>(session: &TaskSession, handler: &mut H) {
    dispatch!(session, drain(handler).await);
}
