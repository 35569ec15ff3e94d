//! Which audit entries are written, and the entries that wait for the end of their request.

use std::net::IpAddr;
use std::sync::Arc;

use oncue_access::audit::{DONE, Entry, new_entry};
use oncue_core::code::{Class, Code};
use parking_lot::Mutex;

use crate::service::Service;

/// An operation that has ended, and its error code if it failed.
pub(crate) struct Record {
    pub(crate) entry: Entry,
    pub(crate) failure: Option<Code>,
}

impl Record {
    pub(crate) fn new(action: &str, object: &str, failure: Option<Code>) -> Self {
        let entry = new_entry(action, object, failure.map_or(DONE, Code::as_str));
        Self { entry, failure }
    }

    /// Writes the entry, unless the caller has caused too many of its kind.
    pub(crate) fn write(mut self, service: &Service, name: Option<&str>, address: Option<IpAddr>) {
        let config = &service.0.config;
        let Some(audit) = &config.audit else {
            return;
        };
        let unwritten = match self.failure {
            Some(code) if is_refusal(code) => config.access.refused(name, address),
            Some(Code::RateLimited) => None,
            Some(code) if is_callers_fault(code) => {
                service.0.failed_changes.check(name.unwrap_or_default())
            }
            // A fault of the host is always recorded, because part of the change may have been
            // made.
            _ => Some(0),
        };
        if let Some(unwritten) = unwritten {
            self.entry.unwritten = Some(unwritten).filter(|count| *count > 0);
            audit.note(&self.entry.by(name, address));
        }
    }
}

/// The audit state of one request for an audited operation.
pub(crate) type Journal = Arc<Mutex<Pending>>;

pub(crate) struct Pending {
    /// The object and the message that the request names, in case it fails before it is performed.
    pub(crate) object: String,
    pub(crate) message: Option<String>,
    /// The operations that were performed. They wait for the reply's status and id.
    pub(crate) performed: Vec<Record>,
}

/// Returns whether the code means that the caller was denied access.
pub(crate) fn is_refusal(code: Code) -> bool {
    matches!(
        code,
        Code::NotAuthorized | Code::NotPermitted | Code::ForeignOrigin
    )
}

/// Returns whether a caller can cause this failure at will, without anything being changed.
fn is_callers_fault(code: Code) -> bool {
    matches!(code, Code::StoreBusy | Code::TooManyLeases | Code::TimedOut)
        || !matches!(
            code.class(),
            Class::Unavailable | Class::Corrupt | Class::Internal
        )
}
