//! Limits the sockets of guests that have no socket grant. Such a guest can never connect, but it
//! may create a few sockets so that the host learns which address it wanted.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum number of sockets that one instance may create if it has no permission to use
/// sockets.
const MAX_SOCKETS: usize = 4;

/// The maximum total number of sockets of all guests that have no permission to use sockets. Each
/// socket uses a file descriptor.
const MAX_ALL_SOCKETS: usize = 128;

static ALL_SOCKETS: AtomicUsize = AtomicUsize::new(0);

/// Counts the sockets that one instance has created. They count against the global limit until the
/// instance is dropped, even if the guest closes them.
#[derive(Debug, Default)]
pub(super) struct Ungranted(usize);

impl Ungranted {
    /// Counts one more socket. Returns false if a limit is reached.
    pub(super) fn may_create(&mut self) -> bool {
        let next = |all: usize| (all < MAX_ALL_SOCKETS).then_some(all + 1);
        let take = || ALL_SOCKETS.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        let is_free = self.0 < MAX_SOCKETS && take().is_ok();
        self.0 += usize::from(is_free);
        is_free
    }
}

impl Drop for Ungranted {
    fn drop(&mut self) {
        ALL_SOCKETS.fetch_sub(self.0, Ordering::Relaxed);
    }
}
