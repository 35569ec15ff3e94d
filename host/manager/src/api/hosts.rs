//! The handle on a shared store. `store-moved` promises that nothing was done, so whoever gets it
//! may repeat the request at the next owner.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_store::CommitError;

use super::handle::Handle;
use crate::contract::cluster::Member;
use crate::contract::error::ApiError;
use crate::contract::hosts::HostsView;

impl Handle {
    /// This host among those of a shared store.
    #[must_use]
    pub fn member(&self) -> Option<&Arc<Member>> {
        self.shared.member()
    }

    /// The hosts of the store, without asking the loop or the database.
    #[must_use]
    pub fn hosts(&self) -> HostsView {
        self.shared.hosts()
    }

    /// Refuses to go by a copy that another owner may have changed.
    #[inline]
    pub(super) fn check_owner(&self) -> Result<(), ApiError> {
        match self.shared.has_moved() {
            true => Err(CommitError::Moved.into()),
            false => Ok(()),
        }
    }

    /// The error of a request that has changed nothing, unless it says `commit-unknown`.
    #[cold]
    pub(super) fn refusal(&self, error: impl Into<ApiError>) -> ApiError {
        let error = error.into();
        let is_for_next_owner = match error.code {
            Code::CommitUnknown => false,
            Code::Draining => self.member().is_some(),
            // Another owner may have made it.
            Code::UnknownQueue | Code::UnknownLease if self.shared.is_lease_lapsed() => true,
            _ => self.shared.has_moved(),
        };
        if is_for_next_owner {
            CommitError::Moved.into()
        } else {
            error
        }
    }
}
