//! Identifies one run of a host.

use oncue_store::cluster::{HostReport, Identity};

/// One run of a host, identified by the host's identity and a nonce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) identity: Identity,
    pub(super) nonce: u64,
}

impl From<&HostReport> for Process {
    fn from(report: &HostReport) -> Self {
        Self {
            identity: report.identity.clone(),
            nonce: report.nonce,
        }
    }
}
