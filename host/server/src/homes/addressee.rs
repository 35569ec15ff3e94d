//! Checks that a forwarded request has reached the queue manager and the store for which it was
//! meant, and tells the sender which store has handled it.
//!
//! A wrong URL can lead to another manager that has a queue of the same name, or to a restored copy
//! of the right one. Earlier releases neither send nor check these headers.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_manager::ApiError;
use oncue_service::{Need, Operation, Service};

use crate::reply::RouteResult;

/// The request header that names the queue manager that must handle the request.
pub(super) const TO: HeaderName = HeaderName::from_static("x-oncue-to");

/// The header that holds the id of a store, which changes at a restore or a repair. In a request,
/// it names the store that must handle the request.
pub(super) const STORE: HeaderName = HeaderName::from_static("x-oncue-store");

/// Returns the id of the store that has handled a forwarded request.
pub(super) fn store_of(response: &HeaderMap) -> Option<u32> {
    response.get(STORE)?.to_str().ok()?.parse().ok()
}

/// Whether a request names a queue manager, and if so, whether it is meant for this one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addressee {
    Unnamed,
    This,
    OtherManager,
    /// The request names another store than the local one, whose id this is.
    OtherStore(u32),
}

impl Addressee {
    #[inline]
    pub(crate) fn of(service: &Service, operation: Operation, headers: &HeaderMap) -> Self {
        // An anonymous client must not be able to guess the manager's name.
        let Some(name) = (headers.get(TO)).filter(|_| operation.need() != Need::Nothing) else {
            return Self::Unnamed;
        };
        let own = service.store_origin();
        if name != service.manager_name() {
            Self::OtherManager
        } else if store_of(headers).is_some_and(|expected| expected != own) {
            Self::OtherStore(own)
        } else {
            Self::This
        }
    }

    /// Adds the store's id to a successful response, if the request was forwarded here.
    #[inline]
    pub(crate) fn identify_store(self, service: &Service, response: &mut Response) {
        if self == Self::This && response.status().is_success() {
            service.note_forwarded_request();
            let id = HeaderValue::from(service.store_origin());
            response.headers_mut().insert(STORE, id);
        }
    }

    /// Fails if the request is meant for another queue manager or another store.
    #[inline]
    pub(crate) fn check(self) -> RouteResult<()> {
        let fault = match self {
            Self::Unnamed | Self::This => return Ok(()),
            Self::OtherManager => Fault::new(TO.as_str(), "names another queue manager"),
            // The sender reads the id from the fault.
            Self::OtherStore(own) => Fault::new(STORE.as_str(), own.to_string()),
        };
        let what =
            "the request was refused, because it is meant for another queue manager or store";
        Err(ApiError::with_faults(Code::HomeDisputed, what, vec![fault]).into())
    }
}
