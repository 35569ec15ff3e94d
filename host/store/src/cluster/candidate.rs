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
    last_poll: Option<Duration>,
    /// How long they were seen to stand still. An error starts it anew: the owner may not have
    /// reached the database either, and after a failover the same numbers can be a new beat.
    unchanged_for: Duration,
    /// Why the member's check has postponed the claim of this lease, and when to ask it again.
    objection: Option<(String, Duration)>,
}

impl Candidate {
    pub(crate) fn observe(&mut self, lease: Option<&Lease>, now: Duration) {
        let before = std::mem::replace(&mut self.last_poll, lease.map(|_| now));
        match lease.map(|lease| (lease.epoch, lease.beat)) {
            Some(seen) if seen != self.seen => {
                (self.seen, self.unchanged_for, self.objection) = (seen, Duration::ZERO, None);
            }
            Some(_) => self.unchanged_for += now.saturating_sub(before.unwrap_or(now)),
            None if canary("silence-counted-over-failover") => {}
            None => self.unchanged_for = Duration::ZERO,
        }
    }

    /// Returns whether the lease that was observed last has stood still for its whole length.
    pub(crate) fn has_expired(&self, lease: &Lease) -> bool {
        self.unchanged_for >= lease.length
    }

    pub(crate) fn objection(&self) -> Option<&str> {
        self.objection.as_ref().map(|(why, _)| why.as_str())
    }

    /// Returns whether the member's check allows a claim. A refusal is kept for a beat.
    pub(crate) fn may_claim(&mut self, lease: &Lease, member: &Member) -> bool {
        let Some(check) = member.host_state.lock().claim_check.clone() else {
            return true;
        };
        let now = member.clock.stopwatch();
        if self.objection.as_ref().is_some_and(|(_, end)| now < *end) {
            return false;
        }
        let why = check(lease).err();
        if let Some(why) = why.as_deref().filter(|why| self.objection() != Some(*why)) {
            tracing::warn!("this host does not claim the store: {why}");
        }
        self.objection = why.map(|why| (why, member.clock.stopwatch() + member.beat()));
        self.objection.is_none()
    }

    /// Why `member` may claim the lease that was observed last, if it may. One that `is_hindered`
    /// or is unfit lets the others go first.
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
        let yields = is_hindered || member.is_unfit();
        (self.unchanged_for >= wait + head_start * u32::from(yields)).then_some(reason)
    }
}
