//! Limits the granted sockets of all instances, so that handlers cannot exhaust the host's file
//! descriptors and one process cannot take all sockets.

use std::collections::HashMap;
use std::sync::Arc;

use oncue_core::names::ProcessName;
use parking_lot::Mutex;

/// The maximum number of sockets that the tasks of one process definition may have together.
pub(crate) const MAX_PROCESS_SOCKETS: usize = 128;
/// The host-wide limit on the sockets of handlers that have `grants.sockets`.
pub(crate) const MAX_HOST_SOCKETS: usize = 256;

/// The number of sockets that each process has reserved.
#[derive(Default)]
pub(crate) struct SocketQuota(Mutex<HashMap<ProcessName, usize>>);

/// The sockets that one instance has reserved. Dropping it releases them.
pub(crate) struct Reservation {
    quota: Arc<SocketQuota>,
    process: ProcessName,
    count: usize,
}

impl Reservation {
    pub(crate) fn new(quota: Arc<SocketQuota>, process: ProcessName) -> Self {
        Self {
            quota,
            process,
            count: 0,
        }
    }

    pub(crate) fn process(&self) -> &ProcessName {
        &self.process
    }

    /// Raises the reservation to at least `count` sockets. Returns false if a limit prevents that.
    pub(crate) fn cover(&mut self, count: usize) -> bool {
        let more = count.saturating_sub(self.count);
        if more == 0 {
            return true;
        }
        let mut used = self.quota.0.lock();
        let own = used.get(&self.process).copied().unwrap_or(0) + more;
        if own > MAX_PROCESS_SOCKETS || used.values().sum::<usize>() + more > MAX_HOST_SOCKETS {
            return false;
        }
        used.insert(self.process.clone(), own);
        self.count = count;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut used = self.quota.0.lock();
        let left = used.remove(&self.process).unwrap_or(0) - self.count;
        if left > 0 {
            used.insert(self.process.clone(), left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_gets_only_its_share_until_it_releases_sockets() {
        let quota = Arc::new(SocketQuota::default());
        let of = |name| Reservation::new(quota.clone(), ProcessName::new(name).expect("a name"));
        let (mut first, mut second) = (of("a"), of("b"));
        assert!(first.cover(MAX_PROCESS_SOCKETS) && first.cover(1));
        assert!(!of("a").cover(1));
        assert!(second.cover(MAX_HOST_SOCKETS - MAX_PROCESS_SOCKETS));
        assert!(!of("c").cover(1));
        drop(first);
        assert!(of("a").cover(1) && of("c").cover(1));
    }
}
