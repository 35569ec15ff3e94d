//! Rate limits for requests per identity, failed authentications per address, and audit entries
//! about denied requests.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::IpAddr;
use std::num::NonZeroU32;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};

use crate::quota::network_of;

/// The burst size of an identity's rate limit, as a multiple of its requests per second.
const BURST: u32 = 2;

/// The number of failed requests that one client address may make in a burst before it is
/// rate-limited.
const FAILURE_BURST: NonZeroU32 = NonZeroU32::new(20).expect("above zero");

/// The number of failed requests per second that one client address may make after its initial
/// burst.
const FAILURES_PER_SECOND: NonZeroU32 = NonZeroU32::new(2).expect("above zero");

/// The number of counters that track failed requests. Each client address is hashed to one counter,
/// so memory use is fixed. Two addresses may share a counter. That cannot block a client with a
/// valid token, because successful requests never consult the counters.
const COUNTERS: usize = 1_024;

/// Creates the rate limiter for one identity.
pub(super) fn of_identity(rate: NonZeroU32) -> DefaultDirectRateLimiter {
    let burst = rate.saturating_mul(NonZeroU32::MIN.saturating_add(BURST - 1));
    RateLimiter::direct(Quota::per_second(rate).allow_burst(burst))
}

/// A rate limiter for failed requests, keyed by client address or identity name.
pub(super) struct Failures {
    counters: Vec<DefaultDirectRateLimiter>,
    hasher: RandomState,
}

impl Default for Failures {
    fn default() -> Self {
        let quota = Quota::per_second(FAILURES_PER_SECOND).allow_burst(FAILURE_BURST);
        let counters = std::iter::repeat_with(|| RateLimiter::direct(quota));
        Self {
            counters: counters.take(COUNTERS).collect(),
            hasher: RandomState::new(),
        }
    }
}

impl Failures {
    /// Counts a failure from an address. Returns false if the address has exceeded its limit.
    pub(super) fn count(&self, address: IpAddr) -> bool {
        self.count_of(network_of(address))
    }

    /// Counts a failure of a named identity. Returns false if the identity has exceeded its limit.
    pub(super) fn count_name(&self, name: &str) -> bool {
        self.count_of(name)
    }

    fn count_of(&self, whose: impl Hash) -> bool {
        let at = self.hasher.hash_one(whose) % COUNTERS as u64;
        let at = usize::try_from(at).unwrap_or_default();
        self.counters
            .get(at)
            .is_none_or(|counter| counter.check().is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_a_network_are_counted_together() {
        let failures = Failures::default();
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        let first = address("2001:db8::1");
        for _ in 0..FAILURE_BURST.get() {
            assert!(failures.count(first));
        }
        assert!(!failures.count(first));
        assert!(!failures.count(address("2001:db8::ffff:1")));
        // Two of a thousand counters: all three others share it only once in a thousand million.
        let others = ["127.0.0.1", "10.0.0.1", "2001:db8:1::1"];
        assert!(
            others
                .into_iter()
                .any(|other| failures.count(address(other)))
        );
    }

    #[test]
    fn an_identity_has_its_rate_and_a_burst() {
        let limit = of_identity(NonZeroU32::new(5).expect("above zero"));
        let passed = (0..100).filter(|_| limit.check().is_ok()).count();
        assert!((10..20).contains(&passed), "{passed}");
    }
}
