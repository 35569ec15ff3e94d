//! Checks that a forwarded request has reached the queue manager for which it was meant, and tells
//! the sender which store has handled it.
//!
//! A wrong URL can lead to another manager that has a queue of the same name. Earlier releases
//! neither send nor check these headers.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_manager::ApiError;
use oncue_service::{Need, Operation, Service};

use crate::reply::RouteResult;

/// The request header that names the queue manager that must handle the request.
pub(super) const TO: HeaderName = HeaderName::from_static("x-oncue-to");

/// The response header that holds the id of the store, which changes at a restore or a repair.
const STORE: HeaderName = HeaderName::from_static("x-oncue-store");

/// Returns the id of the store that has handled a forwarded request.
pub(super) fn store_of(response: &HeaderMap) -> Option<u32> {
    response.get(STORE)?.to_str().ok()?.parse().ok()
}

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

    /// Adds the store's id to a successful response, if the request was forwarded here.
    #[inline]
    pub(crate) fn identify_store(self, service: &Service, response: &mut Response) {
        if self == Self::This && response.status().is_success() {
            let id = HeaderValue::from(service.store_origin());
            response.headers_mut().insert(STORE, id);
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
