//! Network plumbing for every protocol: bounded listeners, TLS, and connections to other hosts.
//!
//! This crate knows nothing about routes, credentials or permissions. The [`listener`] parses no
//! protocol. It yields byte streams, and a front end supplies the response sent to a rejected
//! connection.

#![forbid(unsafe_code)]

pub mod client;
mod dial;
pub mod listener;
mod tls;
pub mod tunnel;

pub use dial::{DialError, Trust};
pub use tls::{Tls, TlsError};
