//! Who asks, for routes that look at more than their path.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use oncue_access::WaitingCaller;
use oncue_access::identity::{Identity, Right};
use oncue_access::quota::Holder;
use oncue_core::code::Code;
use oncue_core::definition::Raw;
use oncue_core::names::QueueName;
use oncue_manager::contract::status::VisibleQueues;

use super::rights::Missing;
use crate::app::App;
use crate::error::Problem;

/// Who asks.
#[derive(Clone, Debug)]
pub(crate) struct Who(pub(crate) Arc<Identity>);

impl FromRequestParts<App> for Who {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Problem> {
        if let Some(identity) = parts.extensions.get::<Arc<Identity>>() {
            return Ok(Self(Arc::clone(identity)));
        }
        let access = &app.options.security.access;
        if access.is_enforced() {
            // The guard lets such a request pass to routes that need nothing, and this one does.
            let detail =
                "the request has no token; send the header \"authorization: Bearer TOKEN\"";
            return Err(Problem::new(Code::NotAuthorized, detail));
        }
        Ok(Self(access.local().identity))
    }
}

/// The CSRF token of the request's console session.
#[derive(Clone, Debug)]
pub(crate) struct Csrf(pub(crate) Arc<str>);

/// Returns whose share a request is charged to.
pub(crate) fn holder_of(extensions: &axum::http::Extensions) -> Holder {
    let identity = extensions.get::<Arc<Identity>>();
    identity
        .map(|identity| Holder::of(identity))
        .unwrap_or_default()
}

impl FromRequestParts<App> for WaitingCaller {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Self::Rejection> {
        let access = &app.options.security.access;
        let principal = parts.extensions.get().cloned();
        Ok(Self::new(
            access,
            &principal.unwrap_or_else(|| access.local()),
        ))
    }
}

impl Who {
    /// Holds the identity to a right on a queue.
    ///
    /// # Errors
    /// `not-permitted`.
    pub(crate) fn must(&self, right: Right, queue: &QueueName) -> Result<(), Problem> {
        self.must_any(&[right], queue)
    }

    /// Holds the identity to a right on every queue, or on the host.
    ///
    /// # Errors
    /// `not-permitted`.
    pub(crate) fn must_everywhere(&self, right: Right) -> Result<(), Problem> {
        if self.0.may(right) {
            return Ok(());
        }
        let on = "on the host".to_owned();
        Err(not_permitted(&self.0, &Missing { right, on }))
    }

    /// Holds the identity to one of these rights on a queue.
    ///
    /// # Errors
    /// `not-permitted`, naming the first.
    pub(crate) fn must_any(&self, rights: &[Right], queue: &QueueName) -> Result<(), Problem> {
        if rights.iter().any(|right| self.0.may_on(*right, queue)) {
            return Ok(());
        }
        let right = rights.first().copied().unwrap_or(Right::Admin);
        let on = format!("on queue \"{queue}\"");
        Err(not_permitted(&self.0, &Missing { right, on }))
    }

    /// Asks for the right that setting a queue's attribute needs beyond `define`; null resets it.
    /// Every route that takes attributes from a client asks here.
    ///
    /// # Errors
    /// `not-permitted`.
    pub(crate) fn must_set(
        &self,
        queue: &QueueName,
        attribute: &str,
        value: &Raw,
    ) -> Result<(), Problem> {
        match (attribute, value) {
            ("process", _) => self.must(Right::Bind, queue),
            // Requests go there under the token of a channel.
            ("home", _) => self.must_everywhere(Right::Define),
            // A target's limits and failures reach every queue that names it.
            _ if attribute.split('.').next() == Some("target") => {
                self.must_everywhere(Right::Define)
            }
            (_, Raw::Null) => Ok(()),
            (_, Raw::Text(text)) if text.is_empty() => Ok(()),
            ("backout-queue", Raw::Text(other)) => {
                self.must_any(&[Right::Put, Right::Define], &QueueName::new(other)?)
            }
            ("receives-alarms", Raw::Text(text)) if text == "on" => {
                self.must_everywhere(Right::Observe)
            }
            ("schedule", _) => self.must(Right::Put, queue),
            _ => Ok(()),
        }
    }

    /// The queues whose messages this one may look at.
    pub(crate) fn browsable(&self) -> VisibleQueues {
        let identity = Arc::clone(&self.0);
        VisibleQueues::by(move |queue| identity.may_on(Right::Browse, queue))
    }

    /// The putter of this one's messages; nobody when the host asks for no identity.
    pub(crate) fn putter(&self) -> Option<String> {
        (self.0.name != oncue_access::identity::LOCAL).then(|| self.0.name.clone())
    }
}

/// The problem of a right that is missing.
pub(crate) fn not_permitted(identity: &Identity, missing: &Missing) -> Problem {
    let (name, role) = (&identity.name, identity.role);
    let Missing { right, on } = missing;
    let detail = format!(
        "token \"{name}\" ({role}) lacks the right \"{right}\" {on}; an administrator can make one \
         that has it"
    );
    Problem::new(Code::NotPermitted, detail)
}
