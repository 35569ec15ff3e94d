//! Network plumbing for every protocol: bounded listeners, TLS, and connections to other hosts.
//!
//! This crate knows no route, credential or right. The [`listener`] parses no protocol: it yields
//! byte streams, and a front end supplies the bytes with which a connection is refused.

#![forbid(unsafe_code)]

pub mod client;
mod dial;
pub mod listener;
mod tls;

pub use dial::{DialError, Trust};
pub use tls::{Tls, TlsError};
