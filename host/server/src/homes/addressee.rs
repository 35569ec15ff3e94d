//! Checks that a forwarded request has reached the queue manager for which it was meant.
//!
//! A wrong URL can lead to another manager that has a queue of the same name. Earlier releases
//! neither send nor check these headers.

use axum::http::{HeaderMap, HeaderName};
use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_manager::ApiError;
use oncue_service::{Need, Operation, Service};

use crate::reply::RouteResult;

/// The request header that names the queue manager that must handle the request.
pub(super) const TO: HeaderName = HeaderName::from_static("x-oncue-to");

/// Whether a request names a queue manager, and if so, whether it names this one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addressee {
    Unnamed,
    This,
    Other,
}

impl Addressee {
    #[inline]
    pub(crate) fn of(service: &Service, operation: Operation, headers: &HeaderMap) -> Self {
        match headers.get(TO) {
            // An anonymous client must not be able to guess the manager's name.
            Some(name) if operation.need() != Need::Nothing => match name == service.manager_name()
            {
                true => Self::This,
                false => Self::Other,
            },
            _ => Self::Unnamed,
        }
    }

    /// Fails if the request is meant for another queue manager.
    #[inline]
    pub(crate) fn check(self) -> RouteResult<()> {
        if self != Self::Other {
            return Ok(());
        }
        let faults = vec![Fault::new(TO.as_str(), "names another queue manager")];
        let what = "the request was not carried out";
        Err(ApiError::with_faults(Code::HomeDisputed, what, faults).into())
    }
}
