//! The errors of HTTP requests in a recording: the name of the code that the guest saw, as in
//! `wasi:http`, then a space and its value if it has one.

use std::io::ErrorKind;

use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::{Error, WasiHttpHooks as _};

use super::Gate;

/// What the library tells a guest of a name that is not found, and of one that is no name.
const NOT_FOUND: &str = "DNS-error address not available";
const INVALID_NAME: &str = "DNS-error invalid dns name";

/// Lists the codes that requests end with here: without a value, then with a size.
macro_rules! codes {
    ($($plain:ident = $name:literal),+; $($sized:ident = $sized_name:literal),+) => {
        fn code_of(error: &Error) -> ErrorCode {
            match error {
                $(Error::$plain => ErrorCode::$plain,)+
                $(Error::$sized(size) => ErrorCode::$sized(*size),)+
                _ => ErrorCode::HttpProtocolError,
            }
        }

        fn name_of(code: &ErrorCode) -> String {
            match code {
                $(ErrorCode::$plain => $name.to_owned(),)+
                $(ErrorCode::$sized(None) => $sized_name.to_owned(),)+
                $(ErrorCode::$sized(Some(size)) => format!("{} {size}", $sized_name),)+
                _ => "HTTP-protocol-error".to_owned(),
            }
        }

        /// An error that a guest sees as the recorded one.
        pub(super) fn read(text: &str) -> Error {
            let (name, value) = text.split_once(' ').unwrap_or((text, ""));
            match name {
                $($name => Error::$plain,)+
                $($sized_name => Error::$sized(value.parse().ok()),)+
                "DNS-error" => Error::DnsError { rcode: Some(value.to_owned()), info_code: None },
                _ => Error::HttpProtocolError,
            }
        }
    };
}

codes! {
    ConnectionRefused = "connection-refused",
    ConnectionTerminated = "connection-terminated",
    ConnectionTimeout = "connection-timeout",
    ConnectionReadTimeout = "connection-read-timeout",
    ConnectionLimitReached = "connection-limit-reached",
    DestinationUnavailable = "destination-unavailable",
    DestinationIpUnroutable = "destination-IP-unroutable",
    TlsProtocolError = "TLS-protocol-error",
    TlsCertificateError = "TLS-certificate-error",
    HttpResponseIncomplete = "HTTP-response-incomplete",
    HttpResponseTimeout = "HTTP-response-timeout";
    HttpRequestBodySize = "HTTP-request-body-size",
    HttpResponseBodySize = "HTTP-response-body-size",
    HttpResponseHeaderSectionSize = "HTTP-response-header-section-size"
}

/// An error as it is recorded.
pub(super) fn write(error: &Error) -> String {
    let mut gate = Gate::default();
    name_of(&match error {
        Error::Connect(error) if is_not_found(error) => return NOT_FOUND.to_owned(),
        Error::InvalidDnsNameError(_) => return INVALID_NAME.to_owned(),
        Error::Connect(error) => gate.p2_error_from_connect(error),
        Error::Hyper(error) => gate.p2_error_from_hyper(error),
        Error::Tls(error) => gate.p2_error_from_tls(error),
        error => code_of(error),
    })
}

/// The library decides so before it asks the gate; a failed look-up has no kind of its own.
fn is_not_found(error: &std::io::Error) -> bool {
    error.kind() == ErrorKind::AddrNotAvailable || error.to_string().starts_with("failed to lookup")
}
