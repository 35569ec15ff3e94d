//! Recognises failed requests that are caused by a wrong URL or certificate, and that therefore
//! fail again if they are retried.

use oncue_manager::contract::link::LinkError;
use tokio_rustls::rustls::{Error as TlsError, InvalidMessage};

use crate::dial::{DialError, HandshakeError};

/// A difference between what the client is configured for and what the host offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The host's certificate was rejected.
    Certificate,
    /// The host's response to the handshake was not TLS.
    NotTls,
    /// The host's response was not HTTP.
    NotHttp,
}

impl Mismatch {
    pub(super) fn of_dial(error: &DialError) -> Option<Self> {
        match error.downcast_ref::<HandshakeError>()?.tls_error()? {
            TlsError::InvalidCertificate(_) => Some(Self::Certificate),
            TlsError::InvalidMessage(InvalidMessage::InvalidContentType) => Some(Self::NotTls),
            _ => None,
        }
    }

    pub(super) fn of_response(error: &hyper::Error) -> Option<Self> {
        // hyper has no method that identifies this parse error, so its own text is compared.
        let is_not_http = error.is_parse() && error.to_string().starts_with("invalid HTTP version");
        is_not_http.then_some(Self::NotHttp)
    }
}

/// The error of a failed request. `mismatch` is set if the client's configuration does not fit the
/// server, for example if the server does not speak TLS.
#[derive(Debug)]
pub struct CallError {
    pub error: LinkError,
    pub mismatch: Option<Mismatch>,
}

impl From<LinkError> for CallError {
    fn from(error: LinkError) -> Self {
        Self {
            error,
            mismatch: None,
        }
    }
}
