//! Bounded pools of permits or bytes, shared fairly among tokens.
//!
//! A token may hold three quarters of what the other tokens leave free. A single application can
//! therefore use most of a pool, but always leaves room for the next. A host without tokens cannot
//! tell its clients apart, so only the total limit applies there.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use oncue_core::code::Code;
use oncue_manager::ApiError;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::identity::{Identity, LOCAL};
use crate::overload::Overload;
use crate::throttle::Throttle;

static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A key that identifies a client for per-client quotas.
///
/// The value is a keyed hash of the client's token name or network address. A client with the value
/// `None` is exempt from per-client quotas, but the overall limit still applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Holder(Option<u64>);

impl Holder {
    /// The quota key for clients that this host cannot authenticate and whose requests it forwards
    /// to another host. All such clients share one quota.
    pub const UNKNOWN: Self = Self(Some(0));

    /// Returns the key under which the resource usage of `identity` is counted.
    pub fn of(identity: &Identity) -> Self {
        Self::named(&identity.name)
    }

    /// Returns the quota key of the identity with this name.
    #[inline]
    pub fn named(name: &str) -> Self {
        Self((name != LOCAL).then(|| KEY.hash_one(name)))
    }

    /// Returns the quota key for an unauthenticated client at `address`. Clients on the same
    /// network share one key.
    pub fn of_address(address: IpAddr) -> Self {
        Self(Some(KEY.hash_one(network_of(address))))
    }
}

/// Returns the key by which clients are grouped for limits: the whole address for IPv4, and the /64
/// prefix for IPv6. One IPv6 client usually controls a whole /64.
pub fn network_of(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address) >> 64 << 64,
    }
}

/// Returns how much of a shared resource one client may use, given the amount that other clients
/// have left `available`.
///
/// The limit is three quarters, so that some is always left for the next client.
pub fn share_of(available: usize) -> usize {
    available - available.div_ceil(4)
}

/// A limited resource, such as request permits or bytes, that all clients share. It tracks how much
/// each token is using.
#[derive(Debug)]
pub struct Pool {
    total: usize,
    /// The plural noun by which error messages refer to the pool's units, such as "bytes".
    unit: &'static str,
    /// The name of the setting that controls the pool's size, if there is one.
    setting: Option<&'static str>,
    held: Mutex<PoolUsage>,
    freed: Notify,
    warnings: Throttle,
    overload: Overload,
}

#[derive(Debug, Default)]
struct PoolUsage {
    all: usize,
    /// How much of the pool's capacity each client has reserved, keyed by the hash in its
    /// [`Holder`]. Clients without a reservation have no entry.
    by_token: HashMap<u64, usize>,
    /// Whether a request may be waiting for free capacity. It is set when a request does not fit,
    /// and cleared when capacity is next released.
    has_waiters: bool,
}

/// The limit that a request has hit.
#[derive(Clone, Copy, Debug)]
enum Full {
    Pool,
    /// The client has reached its per-client limit. The value is the amount that the client already
    /// holds.
    Token(usize),
}

impl Pool {
    /// Creates a pool of `total` units. When the pool is full, the error message calls the units
    /// `unit` and suggests raising `setting`. Refusals are recorded in `overload`.
    pub fn new(
        total: usize,
        unit: &'static str,
        setting: Option<&'static str>,
        overload: &Overload,
    ) -> Arc<Self> {
        Arc::new(Self {
            total,
            unit,
            setting,
            held: Mutex::default(),
            freed: Notify::new(),
            warnings: Throttle::default(),
            overload: overload.clone(),
        })
    }

    /// Creates a reservation of size zero for the client `holder`. Use [`Share::resize`] to reserve
    /// capacity from the pool.
    pub fn share(self: &Arc<Self>, holder: Holder) -> Share {
        Share {
            pool: Arc::clone(self),
            holder,
            amount: 0,
        }
    }

    /// Reserves one unit of the pool's capacity, such as one request permit, for the client
    /// `holder`. Does not wait.
    ///
    /// # Errors
    /// Returns `too-many-requests` if the pool is full or the client has reached its quota.
    pub fn take_one(self: &Arc<Self>, holder: Holder) -> Result<Share, ApiError> {
        let mut share = self.share(holder);
        share
            .try_grow(1, 1)
            .map_err(|full| self.refusal(full, holder, 1))?;
        Ok(share)
    }

    fn refusal(self: &Arc<Self>, full: Full, holder: Holder, wanted: usize) -> ApiError {
        let Self { total, unit, .. } = &**self;
        let fact = match full {
            Full::Pool => format!("all of the host's {total} {unit} are in use"),
            Full::Token(held) => {
                format!(
                    "one access token already holds {held} of the host's {total} {unit} and has \
                     reached the per-token limit"
                )
            }
        };
        let hint = self
            .setting
            .map(|name| format!(", or raise {name}"))
            .unwrap_or_default();
        if self.warnings.is_due() {
            tracing::warn!("requests are refused: {fact}; send fewer concurrent requests{hint}");
        }
        let setting = self.setting.map(|name| format!(" (see {name})"));
        let reason = format!("{fact}{}", setting.unwrap_or_default());
        let pool = Arc::downgrade(self);
        let is_exhausted = move || {
            let pool = pool.upgrade();
            pool.is_some_and(|pool| pool.share(holder).try_grow(0, wanted).is_err())
        };
        (self.overload).note_lockout(unit, &reason, holder, is_exhausted);
        ApiError::new(Code::TooManyRequests, format!("{fact}; try again{hint}"))
    }
}

/// The units that one request has reserved from a pool. They are released on drop.
#[derive(Debug)]
pub struct Share {
    pool: Arc<Pool>,
    holder: Holder,
    amount: usize,
}

impl Share {
    /// Returns the client whose quota this reservation counts against.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// Reserves `more` additional bytes from the pool for a request body that is being read.
    ///
    /// Partly read bodies could fill the pool and deadlock, each waiting for more room. To prevent
    /// this, the call first waits until the whole remainder of the body would fit, so that at least
    /// one request can always finish. `rest` is the maximum size of that remainder.
    ///
    /// # Errors
    /// Returns `too-many-requests` if no room became free within `wait_max`.
    pub async fn grow(
        &mut self,
        more: usize,
        rest: usize,
        wait_max: Duration,
    ) -> Result<(), ApiError> {
        match self.try_grow(more, rest) {
            Ok(()) => Ok(()),
            // The future is boxed because its timer would enlarge the future of every request.
            Err(_full) => Box::pin(self.wait_to_grow(more, rest, wait_max)).await,
        }
    }

    /// Grows this reservation by `more` permits or bytes, without waiting.
    ///
    /// # Errors
    /// Returns `too-many-requests` if the pool or the client's quota has too little room.
    pub fn grow_now(&mut self, more: usize) -> Result<(), ApiError> {
        self.try_grow(more, more)
            .map_err(|full| self.pool.refusal(full, self.holder, more))
    }

    /// Returns the number of permits or bytes that this reservation holds.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Changes the reservation to `amount` units without waiting. Returns `false`, and changes
    /// nothing, if there is no room.
    pub fn resize(&mut self, amount: usize) -> bool {
        if let Some(more) = amount.checked_sub(self.amount) {
            return more == 0 || self.try_grow(more, more).is_ok();
        }
        let mut surplus = self.pool.share(self.holder);
        surplus.amount = self.amount - amount;
        self.amount = amount;
        true
    }

    async fn wait_to_grow(
        &mut self,
        more: usize,
        rest: usize,
        wait_max: Duration,
    ) -> Result<(), ApiError> {
        let pool = Arc::clone(&self.pool);
        let mut late = std::pin::pin!(tokio::time::sleep(wait_max));
        loop {
            let freed = pool.freed.notified();
            if self.try_grow(more, rest).is_ok() {
                return Ok(());
            }
            tokio::select! {
                () = freed => {}
                () = &mut late => break,
            }
        }
        self.try_grow(more, rest)
            .map_err(|full| pool.refusal(full, self.holder, rest))
    }

    fn try_grow(&mut self, more: usize, rest: usize) -> Result<(), Full> {
        let total = self.pool.total;
        let mut held = self.pool.held.lock();
        // The only request in the pool, or in its token's share, is admitted whatever the limit.
        if held.all > self.amount && held.all.saturating_add(rest) > total {
            held.has_waiters = true;
            return Err(Full::Pool);
        }
        if let Some(token) = self.holder.0 {
            let own = held.by_token.get(&token).copied().unwrap_or(0);
            let left = total.saturating_sub(held.all - own);
            if own > self.amount && own.saturating_add(rest) > share_of(left) {
                held.has_waiters = true;
                return Err(Full::Token(own));
            }
            if more > 0 {
                held.by_token.insert(token, own + more);
            }
        }
        held.all += more;
        self.amount += more;
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.amount == 0 {
            return;
        }
        let mut held = self.pool.held.lock();
        held.all -= self.amount;
        if let Some(token) = self.holder.0
            && let Some(own) = held.by_token.get_mut(&token)
        {
            *own -= self.amount;
            if *own == 0 {
                held.by_token.remove(&token);
            }
        }
        if std::mem::take(&mut held.has_waiters) {
            drop(held);
            self.pool.freed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_token_leaves_room_for_the_next() {
        let pool = Pool::new(64, "places", None, &Overload::default());
        let all_of = |token| -> Vec<Share> {
            std::iter::from_fn(|| pool.take_one(Holder(token)).ok()).collect()
        };
        let taken = [1, 2, 3, 4, 5].map(Some).map(all_of);
        assert_eq!(taken.each_ref().map(Vec::len), [48, 12, 3, 1, 0]);
        drop(taken);
        assert!(pool.held.lock().by_token.is_empty());
        assert_eq!(all_of(None).len(), 64);
    }

    #[test]
    fn bodies_that_arrive_side_by_side_all_finish() {
        let pool = Pool::new(25, "bytes", None, &Overload::default());
        let mut bodies: Vec<_> = (0..40).map(|n| pool.share(Holder(Some(n % 3)))).collect();
        while !bodies.is_empty() {
            let grown = bodies
                .iter_mut()
                .filter_map(|body| body.try_grow(1, 10 - body.amount).ok());
            assert!(grown.count() > 0, "all wait for each other");
            assert!(pool.held.lock().all <= 25);
            bodies.retain(|body| body.amount < 10);
        }
    }
}
