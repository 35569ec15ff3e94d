//! Managers that take turns on a shared store. Stores are stepped, and all clocks are manual.

mod backouts;
mod damage;
mod database;
mod grace;
mod lapses;
mod poison;
mod roster;
mod time;
mod transactions;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Unit;
use oncue_manager::contract::database::simulated::SimulatedDatabase;
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::cluster::{Identity, LEASE, Member};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, Follower, Step};
use oncue_store::memory::MemoryStore;
use oncue_store::random::Random;
use oncue_store::wrapper::Wrapper;
use oncue_store::{Commit, Store, StoreError};

use self::database::MemoryDatabase;
use crate::rig::Rig;

const HOUR: i64 = 3_600_000;

/// A full hour.
const START: Timestamp = Timestamp(1_800_000_000_000);

struct World {
    database: MemoryDatabase,
    /// The database that handlers use.
    ledger: SimulatedDatabase,
    directory: tempfile::TempDir,
}

/// A process that follows.
struct Host {
    member: Arc<Member>,
    clock: Arc<ManualClock>,
    follower: Follower,
}

struct Owner {
    member: Arc<Member>,
    store: Arc<Stepped>,
    rig: Rig,
}

/// Steps the committer for each commit, which also beats when that is due. While the flag is set,
/// reads report damage.
struct Stepped(EmbeddedStore, AtomicBool);

impl Wrapper for Stepped {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    fn before_read(&self) -> Result<(), StoreError> {
        match self.1.load(Ordering::SeqCst) {
            true => Err(StoreError::Corrupt("a bit has flipped".to_owned())),
            false => Ok(()),
        }
    }

    fn on_commit(&self, unit: Unit) -> Commit {
        let commit = self.0.commit(unit);
        self.0.step_committer();
        commit
    }
}

impl World {
    fn new() -> Self {
        let database = MemoryDatabase::default();
        database.0.lock().roster.state.origin = 1;
        database.0.lock().roster.state.now = START;
        Self {
            database,
            ledger: SimulatedDatabase::default(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn now(&self) -> Timestamp {
        self.database.0.lock().roster.state.now
    }

    /// Time passes, and nobody runs.
    fn freeze(&self, millis: u64) {
        self.database.0.lock().advance(millis);
    }

    /// The in-flight file of a machine.
    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A new process on a machine whose clock is `ahead` by so many milliseconds.
    fn join(&self, name: &str, ahead: i64) -> Host {
        let wall = Timestamp(self.now().0.saturating_add_signed(ahead));
        let clock = Arc::new(ManualClock::new(wall));
        self.database.0.lock().clocks.push(clock.clone());
        let number = self.database.0.lock().clocks.len() as u64;
        let identity = Identity {
            name: name.to_owned(),
            url: format!("http://{name}:{number}"),
            version: "1".to_owned(),
        };
        let (database, random) = (Arc::new(self.database.clone()), Random::new(Some(number)));
        let member = Member::new(database, identity, LEASE, clock.clone(), &random);
        let options = EmbeddedOptions {
            reserve_bytes: 0,
            ballast_bytes: 0,
            clock: clock.clone(),
            stepped: true,
            ..EmbeddedOptions::default()
        };
        let copy = self.directory.path().join(number.to_string());
        let follower = Follower::open(&copy, member.clone(), options).unwrap();
        Host {
            member,
            clock,
            follower,
        }
    }

    /// A new process becomes the owner, after five seconds if the last one has not released.
    fn own(&self, name: &str, ahead: i64) -> Owner {
        self.promote(self.join(name, ahead), || ())
    }

    fn promote(&self, mut host: Host, each_second: impl Fn()) -> Owner {
        while host.follow() != Step::Claimed {
            self.freeze(1_000);
            each_second();
        }
        let Host {
            member,
            clock,
            follower,
        } = host;
        let store = follower.promote().unwrap().unwrap();
        let store = Arc::new(Stepped(store, AtomicBool::new(false)));
        let config = ManagerConfig {
            member: Some(member.clone()),
            databases: Some(Arc::new(self.ledger.clone())),
            lease_grace: 3_000,
            in_flight: Some(self.file(&member.identity().name)),
            ..ManagerConfig::default()
        };
        let rig = Rig::over(
            config,
            store.clone(),
            Arc::new(MemoryStore::new(1, 0)),
            clock,
        );
        Owner { member, store, rig }
    }

    /// Seconds pass in which the owner runs, and `others` too.
    fn pass(&self, seconds: u64, owner: &mut Owner, mut others: impl FnMut()) {
        for _ in 0..seconds {
            self.freeze(1_000);
            owner.store.0.step_committer();
            others();
            let _ = owner.member.refresh();
            owner.rig.settle();
        }
    }
}

impl Host {
    fn follow(&mut self) -> Step {
        let mut steps = std::iter::repeat_with(|| self.follower.step().unwrap());
        let step = steps.find(|step| *step != Step::Busy).unwrap();
        self.member.refresh().unwrap();
        step
    }
}

impl Owner {
    fn kill(self) {
        std::mem::forget(self);
    }
}
