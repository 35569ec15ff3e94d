//! Authentication, rights, per-caller quotas and the audit log.
//!
//! This crate knows no protocol: no request, path, header or status code. It does not know the
//! operations either; the service layer decides which right each one needs.

#![forbid(unsafe_code)]

pub mod audit;
mod authentication;
pub mod files;
pub mod identity;
pub mod overload;
mod owner;
pub mod quota;
pub mod throttle;
pub mod tokens;

pub use authentication::{
    Access, AccessError, Credential, Mode, Principal, SESSION_LIFETIME, WaitingCaller, random_id,
};
pub use owner::Owner;
