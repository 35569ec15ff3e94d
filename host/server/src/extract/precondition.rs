//! Reads the header with which a client makes a change to a definition conditional.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use oncue_core::code::Code;
use oncue_core::definition::{Conditional, Fault, Precondition};

use crate::error::Problem;

/// The precondition in the header [`Precondition::HEADER`]. It is empty if the header is absent.
pub(crate) struct IfUnchanged(Precondition);

impl<S: Send + Sync> FromRequestParts<S> for IfUnchanged {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Problem> {
        let values = parts.headers.get_all(Precondition::HEADER).iter();
        let values = Vec::from_iter(values.map(|it| String::from_utf8_lossy(it.as_bytes())));
        if values.is_empty() {
            return Ok(Self(Precondition::default()));
        }
        values.join(",").parse().map(Self).map_err(|message| {
            let fault = Fault::new(Precondition::HEADER, message);
            Problem::with_faults(Code::InvalidParameter, vec![fault])
        })
    }
}

impl IfUnchanged {
    /// Attaches the precondition to `patch`.
    pub(crate) fn guard<P>(self, patch: P) -> Conditional<P> {
        Conditional {
            patch,
            precondition: self.0,
        }
    }
}
