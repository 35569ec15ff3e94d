//! A shared store on a real database, without a host. The test performs each step manually.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_postgres::Postgres;
use oncue_store::clock::{Clock, Sleep, SystemClock};
use oncue_store::cluster::{Identity, Member};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, Follower, Step};
use oncue_store::random::Random;
use oncue_store::{CommitError, Store as _};

use crate::wait::until;

/// The value that every test unit writes, and that occurs nowhere else in the log.
pub const VALUE: &str = "a numbered unit";

const NAMESPACE: &str = "units";

/// The real time in which a lease expires unless the test advances the clock, in seconds. It is
/// long enough for a busy machine, but still lets the owner of a failed test give up.
const LEASE_SECONDS: f64 = 60.0;

#[derive(Debug)]
struct SlowClock {
    lease: Duration,
    skipped: Mutex<Duration>,
}

impl Clock for SlowClock {
    fn now(&self) -> Timestamp {
        SystemClock.now()
    }

    fn ran(&self) -> u64 {
        SystemClock.ran()
    }

    fn stopwatch(&self) -> Duration {
        let leases = SystemClock.stopwatch().as_secs_f64() / LEASE_SECONDS;
        *self.skipped.lock().unwrap() + self.lease.mul_f64(leases)
    }

    fn sleep(&self, time: Duration) -> Sleep<'_> {
        SystemClock.sleep(time)
    }
}

pub struct Machine {
    database: Postgres,
    member: Arc<Member>,
    clock: Arc<SlowClock>,
    directory: tempfile::TempDir,
    pub accept_loss: bool,
}

impl Machine {
    /// Connects to the database at `url`. Statement timeouts are fractions of `lease`, in real
    /// time.
    pub fn new(url: &str, lease: Duration) -> Self {
        let database = Postgres::new(url, lease).unwrap();
        database.prepare().unwrap();
        let skipped = Mutex::default();
        let clock = Arc::new(SlowClock { lease, skipped });
        Self {
            member: member(&database, &clock),
            database,
            clock,
            // Use memory if possible, because hundreds of opens would otherwise wait for the disk.
            directory: (tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())).unwrap(),
            accept_loss: false,
        }
    }

    /// Simulates a process restart that keeps the local copy of the store.
    pub fn restart(&mut self) {
        self.member = member(&self.database, &self.clock);
    }

    pub fn follow(&self) -> Follower {
        let options = EmbeddedOptions {
            accept_loss: self.accept_loss,
            reserve_bytes: 0,
            ballast_bytes: 0,
            stepped: true,
            ..EmbeddedOptions::default()
        };
        Follower::open(self.directory.path(), self.member.clone(), options).unwrap()
    }

    /// Advances the clock until the current lease has expired, and claims the lease.
    pub fn claim(&self, mut follower: Follower) -> Follower {
        until("the claim", || {
            *self.clock.skipped.lock().unwrap() += self.member.lease();
            follower.step().unwrap() == Step::Claimed
        });
        follower
    }

    /// Claims the lease repeatedly until this host is the owner.
    pub fn take_over(&self, follower: Follower) -> EmbeddedStore {
        let (mut first, mut store) = (Some(follower), None);
        until("the take-over", || {
            let follower = first.take().unwrap_or_else(|| self.follow());
            store = self.claim(follower).promote().unwrap();
            store.is_some()
        });
        store.unwrap()
    }

    pub fn own(&self) -> EmbeddedStore {
        self.take_over(self.follow())
    }

    /// Advances this host's monotonic clock by `time`.
    pub fn skip(&self, time: Duration) {
        *self.clock.skipped.lock().unwrap() += time;
    }

    /// Renews the lease now, so that the next statement is not a heartbeat.
    pub fn beat(&self, store: &EmbeddedStore) {
        *self.clock.skipped.lock().unwrap() += self.member.beat();
        store.step_committer();
    }
}

fn member(database: &Postgres, clock: &Arc<SlowClock>) -> Arc<Member> {
    let (database, random) = (Arc::new(database.clone()), Random::default());
    Member::new(
        database,
        Identity::default(),
        clock.lease,
        clock.clone(),
        &random,
    )
}

/// Steps a follower until its rows equal those of an owner that has just sent a heartbeat.
pub fn catch_up(follower: &mut Follower, owner: &EmbeddedStore) {
    let wanted = owner.digest().unwrap();
    until("a copy equal to the owner's", || {
        follower.step().unwrap();
        follower.digest() == Ok(wanted)
    });
}

pub fn commit(store: &EmbeddedStore, number: u64) -> Result<(), CommitError> {
    let write = StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: format!("{number:08}"),
        value: Some(VALUE.into()),
    };
    let mut commit = store.commit(Unit {
        writes: vec![write],
        ..Unit::default()
    });
    store.step_committer();
    commit.try_answer().expect("one step answers").map(drop)
}

/// Returns the numbers of the committed units, in order.
pub fn units(store: &EmbeddedStore) -> Vec<u64> {
    let keys = store.state_keys(NAMESPACE, None, 100_000).unwrap();
    keys.iter().map(|key| key.parse().unwrap()).collect()
}
