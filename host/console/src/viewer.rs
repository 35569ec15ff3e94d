//! The caller of a page, and the actions that the page offers to that caller.
//!
//! The rights are consulted here only to choose links and buttons. The service enforces them.

use std::ops::Deref;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use oncue_access::identity::Right;
use oncue_core::names::QueueName;
use oncue_server::web::{App, Problem};
use oncue_service::{Operation, Session};

use super::state::ConsoleState;

/// The caller's session, together with the console's state.
#[derive(Clone)]
pub(crate) struct Viewer {
    session: Session,
    pub(super) console: Arc<ConsoleState>,
}

/// The caller's permissions on a queue, which decide the buttons that a page shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct AllowedActions {
    pub(super) browse: bool,
    pub(super) put: bool,
    pub(super) operate: bool,
    pub(super) define: bool,
}

impl FromRequestParts<App> for Viewer {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Problem> {
        Ok(Self {
            session: Session::from_request_parts(parts, app).await?,
            console: parts
                .extensions
                .get()
                .cloned()
                .ok_or_else(Problem::internal)?,
        })
    }
}

impl Deref for Viewer {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl Viewer {
    /// Returns whether the caller has a right on the whole host.
    pub(super) fn may(&self, right: Right) -> bool {
        self.identity().may(right)
    }

    /// Returns whether the caller has a right on a queue.
    pub(super) fn may_on(&self, right: Right, queue: &QueueName) -> bool {
        self.identity().may_on(right, queue)
    }

    /// Returns whether the caller may open the console page that performs `operation`.
    pub(super) fn may_open(&self, operation: Operation) -> bool {
        operation.is_open_to(self.identity())
    }

    /// Returns what the caller may do with a queue.
    pub(super) fn allowed(&self, queue: &QueueName) -> AllowedActions {
        AllowedActions {
            browse: self.may_on(Right::Browse, queue),
            put: self.may_on(Right::Put, queue),
            operate: self.may_on(Right::Operate, queue),
            define: self.may_on(Right::Define, queue),
        }
    }
}
