//! A bounded amount of something that requests hold (places, bytes), shared out among tokens.
//!
//! A token may hold three quarters of what the others leave. So an application that is alone has
//! most of the pool, and one that takes all it can still leaves room for the next. A host without
//! tokens cannot tell its clients apart: there only the total holds.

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
use crate::throttle::Throttle;

static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Whose share is charged: a token's, by a keyed hash of its name, or nobody's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holder(Option<u64>);

impl Holder {
    /// All clients together that only another host can name.
    pub const UNKNOWN: Self = Self(Some(0));

    /// The holder that stands for an identity.
    pub fn of(identity: &Identity) -> Self {
        Self::named(&identity.name)
    }

    /// Returns the holder for the identity with this name.
    #[inline]
    pub fn named(name: &str) -> Self {
        Self((name != LOCAL).then(|| KEY.hash_one(name)))
    }

    /// Returns the holder for the unauthenticated clients of one network.
    pub fn of_address(address: IpAddr) -> Self {
        Self(Some(KEY.hash_one(network_of(address))))
    }
}

/// Returns the network of an address. An IPv6 client usually controls a whole /64.
pub fn network_of(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address) >> 64 << 64,
    }
}

/// Returns how much one token may hold if the other tokens leave it `available`.
pub fn share_of(available: usize) -> usize {
    available - available.div_ceil(4)
}

/// The amount, and who holds how much of it.
#[derive(Debug)]
pub struct Pool {
    total: usize,
    /// What is counted, in the plural.
    unit: &'static str,
    /// The setting that raises the total, if one does.
    setting: Option<&'static str>,
    held: Mutex<PoolUsage>,
    freed: Notify,
    warnings: Throttle,
}

#[derive(Debug, Default)]
struct PoolUsage {
    all: usize,
    /// Only tokens that hold something.
    by_token: HashMap<u64, usize>,
    /// Somebody was turned away since the last release, and may be waiting for the next.
    is_wanted: bool,
}

/// Which bound a request has met.
#[derive(Clone, Copy, Debug)]
enum Full {
    Pool,
    /// That of its token, which holds so much.
    Token(usize),
}

impl Pool {
    /// A pool of `total` units. Refusals name the unit, and the setting if there is one.
    pub fn new(total: usize, unit: &'static str, setting: Option<&'static str>) -> Arc<Self> {
        Arc::new(Self {
            total,
            unit,
            setting,
            held: Mutex::default(),
            freed: Notify::new(),
            warnings: Throttle::default(),
        })
    }

    /// A share that holds nothing yet.
    pub fn share(self: &Arc<Self>, holder: Holder) -> Share {
        Share {
            pool: Arc::clone(self),
            holder,
            amount: 0,
        }
    }

    /// One unit, at once.
    ///
    /// # Errors
    /// `too-many-requests`.
    pub fn take_one(self: &Arc<Self>, holder: Holder) -> Result<Share, ApiError> {
        let mut share = self.share(holder);
        share.try_grow(1, 1).map_err(|full| self.refusal(full))?;
        Ok(share)
    }

    fn refusal(&self, full: Full) -> ApiError {
        let Self { total, unit, .. } = self;
        let fact = match full {
            Full::Pool => format!("the host's {total} {unit} are in use"),
            Full::Token(held) => {
                format!("one token holds {held} of the host's {total} {unit}, which is its share")
            }
        };
        let cure = self
            .setting
            .map(|name| format!(", or raise {name}"))
            .unwrap_or_default();
        if self.warnings.is_due() {
            tracing::warn!("requests are refused: {fact}; send fewer at once{cure}");
        }
        ApiError::new(Code::TooManyRequests, format!("{fact}; try again{cure}"))
    }
}

/// What one request holds of a pool, until it is dropped.
#[derive(Debug)]
pub struct Share {
    pool: Arc<Pool>,
    holder: Holder,
    amount: usize,
}

impl Share {
    /// Whose it is.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// Takes `more` once there is room for `rest`, all that the request may still need. Whoever
    /// grew last can thus finish, and half-read bodies never wait for each other in a circle.
    ///
    /// # Errors
    /// `too-many-requests` when there was no room within `wait_max`.
    pub async fn grow(
        &mut self,
        more: usize,
        rest: usize,
        wait_max: Duration,
    ) -> Result<(), ApiError> {
        match self.try_grow(more, rest) {
            Ok(()) => Ok(()),
            // Boxed: a timer would enlarge the future of every request.
            Err(_full) => Box::pin(self.wait_to_grow(more, rest, wait_max)).await,
        }
    }

    /// Takes `more` without waiting.
    ///
    /// # Errors
    /// `too-many-requests` when there is no room.
    pub fn grow_now(&mut self, more: usize) -> Result<(), ApiError> {
        self.try_grow(more, more)
            .map_err(|full| self.pool.refusal(full))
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
        self.try_grow(more, rest).map_err(|full| pool.refusal(full))
    }

    fn try_grow(&mut self, more: usize, rest: usize) -> Result<(), Full> {
        let total = self.pool.total;
        let mut held = self.pool.held.lock();
        // A request that is alone passes, in the pool as in its token's share, however small.
        if held.all > self.amount && held.all.saturating_add(rest) > total {
            held.is_wanted = true;
            return Err(Full::Pool);
        }
        if let Some(token) = self.holder.0 {
            let own = held.by_token.get(&token).copied().unwrap_or(0);
            let left = total.saturating_sub(held.all - own);
            if own > self.amount && own.saturating_add(rest) > share_of(left) {
                held.is_wanted = true;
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
        if std::mem::take(&mut held.is_wanted) {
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
        let pool = Pool::new(64, "places", None);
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
        let pool = Pool::new(25, "bytes", None);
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
