//! Decides when a follower may claim the lease, using only the follower's own monotonic clock.

use std::time::Duration;

use oncue_core::canary::canary;

use super::database::Lease;
use super::member::{MAX_LEASE, Member};
use super::roster::Reason;

const DAMAGED_LENGTH: &str = "the lease's length in the database is damaged, so a failover would \
     take an hour. In the table \"lease\", set length_ms to the store-lease setting of the host \
     that holds the lease, in milliseconds";

/// How many extra heartbeat intervals an unhealthy host waits before it tries to become the store's
/// owner. The delay lets a healthy host take over first.
const HEAD_START_BEATS: u32 = 2;

#[derive(Default)]
pub(crate) struct Candidate {
    /// The lease's epoch and heartbeat counter at the last poll.
    seen: (u64, u64),
    /// The time of the last poll, or `None` if that poll failed.
    last_poll: Option<Duration>,
    /// How long this host has been polling the database without seeing a new heartbeat from the
    /// store's owner.
    ///
    /// A failed poll resets the timer, because the outage may have blocked the owner too. The
    /// outage may also have been a database failover, after which a new heartbeat can have the same
    /// number as an old one.
    unchanged_for: Duration,
    /// Why this host has postponed taking over the store, and the monotonic time at which to check
    /// again.
    objection: Option<(String, Duration)>,
    /// The length of the owner's lease at the last poll, or zero if the store had no owner.
    length: Duration,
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

    /// Records the lease's length, and logs a warning once if it would delay a failover.
    pub(crate) fn check_length(&mut self, lease: &Lease, member: &Member) {
        let length = match lease.nonce {
            0 => Duration::ZERO,
            _ => lease.length,
        };
        if std::mem::replace(&mut self.length, length) == length {
            return;
        }
        if length > MAX_LEASE {
            tracing::warn!("{DAMAGED_LENGTH}");
        } else if length > member.lease() {
            tracing::warn!(
                "a failover would take {length:?}, because the owner's lease is longer than this \
                 host's store-lease setting. If the owner's setting is not that long, correct \
                 length_ms in the database's table \"lease\""
            );
        }
    }

    /// Returns whether the lease has gone without a heartbeat for its whole duration.
    pub(crate) fn has_expired(&self, lease: &Lease) -> bool {
        self.unchanged_for >= lease.length.min(MAX_LEASE)
    }

    pub(crate) fn objection(&self) -> Option<&str> {
        let objection = self.objection.as_ref().map(|(why, _)| why.as_str());
        objection.or((self.length > MAX_LEASE).then_some(DAMAGED_LENGTH))
    }

    /// Returns whether this host may try to become the store's owner, according to the callback
    /// that was registered with [`Member::check_claims_with`]. A refusal is cached for one
    /// heartbeat interval.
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
            tracing::warn!("this host will not try to take over the shared store, because {why}");
        }
        self.objection = why.map(|why| (why, member.clock.stopwatch() + member.beat()));
        self.objection.is_none()
    }

    /// Returns why this host may try to take over the store now, such as an expired lease. Returns
    /// `None` if the host must keep waiting.
    ///
    /// Set `is_hindered` if this host has a problem that makes it a poor choice as owner. It then
    /// waits longer, so that a healthy host can take over first. So does a host that has reported
    /// itself unfit.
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
            (0, Some(name)) if name == Reason::FAILURE_MARK => {
                (Reason::OwnerFailed, Duration::ZERO)
            }
            (0, Some(_)) => (Reason::Released, head_start),
            (nonce, _) if nonce == member.nonce() => return Some(Reason::Resumed),
            _ => (Reason::LeaseExpired, lease.length.min(MAX_LEASE)),
        };
        let yields = is_hindered || member.is_unfit();
        (self.unchanged_for >= wait + head_start * u32::from(yields)).then_some(reason)
    }
}
