//! Identifies one run of a host.

use oncue_store::cluster::{HostReport, Identity};

/// A running host process. A random nonce distinguishes it from earlier and later processes of the
/// same host.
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
