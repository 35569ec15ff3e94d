//! When a follower may claim the lease. It goes by its own stopwatch alone.

use std::time::Duration;

use oncue_core::canary::canary;

use super::database::Lease;
use super::member::Member;
use super::roster::Reason;

/// A host that should not be next leaves the lease to the others for so many beats.
const HEAD_START_BEATS: u32 = 2;

#[derive(Default)]
pub(crate) struct Candidate {
    /// Epoch and beat at the last look.
    seen: (u64, u64),
    /// When that look was answered, unless one has failed since.
    looked: Option<Duration>,
    /// How long they were seen to stand still. An error starts it anew: the owner may not have
    /// reached the database either, and after a failover the same numbers can be a new beat.
    still: Duration,
}

impl Candidate {
    pub(crate) fn observe(&mut self, lease: Option<&Lease>, now: Duration) {
        let before = std::mem::replace(&mut self.looked, lease.map(|_| now));
        match lease.map(|lease| (lease.epoch, lease.beat)) {
            Some(seen) if seen != self.seen => (self.seen, self.still) = (seen, Duration::ZERO),
            Some(_) => self.still += now.saturating_sub(before.unwrap_or(now)),
            None if canary("silence-counted-over-failover") => {}
            None => self.still = Duration::ZERO,
        }
    }

    /// Why `member` may claim the lease that was observed last, if it may. One that `is_hindered`
    /// lets the others go first.
    pub(crate) fn reason(
        &self,
        lease: &Lease,
        member: &Member,
        is_hindered: bool,
    ) -> Option<Reason> {
        let head_start = member.beat() * HEAD_START_BEATS;
        let (reason, wait) = match (lease.nonce, &lease.successor) {
            _ if lease.epoch == 0 => (Reason::First, Duration::ZERO),
            (0, None) => (Reason::Released, Duration::ZERO),
            (0, Some(name)) if *name == member.identity().name => return Some(Reason::Handover),
            (0, Some(_)) => (Reason::Released, head_start),
            (nonce, _) if nonce == member.nonce() => return Some(Reason::Resumed),
            _ => (Reason::LeaseExpired, lease.length),
        };
        (self.still >= wait + head_start * u32::from(is_hindered)).then_some(reason)
    }
}
