//! The store of a manager that has two hosts and a database, so that it can fail over.
//!
//! The database answers at once and never fails, and only one host runs at a time. Database faults
//! and competing hosts are left to the `cluster` module.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::{Clock, ManualClock};
use oncue_store::cluster::{Identity, Member};
use oncue_store::embedded::{EmbeddedStore, Step};
use oncue_store::random::Random;

use crate::database::{Client, Server, SharedServer, Tables};
use crate::machine::Machine;
use crate::plan::{Address, STORE_LEASE, Setup, Sharing};

/// The number of a follower's steps within which it must own an abandoned store.
const MAX_STEPS: usize = 10_000;

pub(crate) struct SharedStore {
    /// Whether the manager's next process starts on the other host.
    pub(crate) is_failover_due: bool,
    server: SharedServer,
    /// The number of the host that runs the manager, 0 or 1.
    host: usize,
    /// The other host. Its copy is empty, or as its last process left it.
    standby: Machine,
}

impl SharedStore {
    pub(super) fn new(manager: Address, standby: Machine, time: &Arc<ManualClock>) -> Self {
        let sharing = Sharing {
            timeout: 0,
            slow_percent: 0,
        };
        let mut server = Server::new(sharing, Arc::clone(time), Rng::with_seed(0));
        server.tables.number = manager as u32;
        Self {
            is_failover_due: false,
            server: Arc::new(server.into()),
            host: 0,
            standby,
        }
    }

    /// Exchanges `machine` with the standby if a failover is due, and returns whether it did.
    pub(super) fn change_host(&mut self, machine: &mut Machine) -> bool {
        let is_due = std::mem::take(&mut self.is_failover_due);
        if is_due {
            std::mem::swap(machine, &mut self.standby);
            self.host = 1 - self.host;
        }
        is_due
    }

    pub(super) fn advance(&self, millis: Millis) {
        self.standby.clock.advance(millis);
    }

    pub(crate) fn dump(&self) -> Tables {
        self.server.lock().tables.clone()
    }

    /// Sets the database back, and deletes both hosts' copies, which are now ahead of it.
    pub(crate) fn restore(&mut self, dump: Tables, machine: &mut Machine, chance: &mut Rng) {
        self.server.lock().restore(dump);
        machine.replace_disk(chance.u64(..));
        self.standby.replace_disk(chance.u64(..));
    }

    /// Follows the store on `machine` until it can be claimed, and opens it. The wait for the last
    /// owner's lease passes on the new process's clock only, because that owner has ended.
    pub(super) fn claim(
        &self,
        machine: &Machine,
        (setup, seed): (&Setup, u64),
    ) -> Result<(EmbeddedStore, Ownership), Box<dyn Error>> {
        let clock = Arc::new(ManualClock::new(machine.clock.now()));
        let client = Client {
            server: Arc::clone(&self.server),
            host: self.host,
            clock: Arc::clone(&clock),
            disk: machine.disk.clone(),
            claimed: Arc::default(),
            is_synchronous: true,
        };
        let identity = Identity {
            name: format!("host-{}", self.host),
            ..Identity::default()
        };
        let (lease, random) = (Duration::from_millis(STORE_LEASE), Random::new(Some(seed)));
        let member = Member::new(Arc::new(client), identity, lease, clock.clone(), &random);
        let mut follower = machine.open_copy(Arc::clone(&member), setup, seed)?;
        for _ in 0..MAX_STEPS {
            match follower.step()? {
                Step::Busy => {}
                Step::Idle => clock.advance(member.beat().as_millis() as Millis),
                Step::Claimed => {
                    let store = follower
                        .promote()?
                        .ok_or("the claimed store does not open")?;
                    member.refresh()?;
                    let next_beat = clock.ran();
                    return Ok((
                        store,
                        Ownership {
                            member,
                            clock,
                            next_beat,
                        },
                    ));
                }
            }
        }
        Err(format!("the store is never claimed: {:?}", member.report().trouble).into())
    }
}

/// What a process needs in order to remain the owner of a shared store.
pub(super) struct Ownership {
    pub(super) member: Arc<Member>,
    pub(super) clock: Arc<ManualClock>,
    next_beat: Millis,
}

impl Ownership {
    pub(super) fn until_next_beat(&self) -> Millis {
        self.next_beat.saturating_sub(self.clock.ran())
    }

    /// Does the periodic work of the owner's threads. The caller has just stepped the committer,
    /// which renews the lease.
    pub(super) fn beat(&mut self, store: &EmbeddedStore) {
        store.step_disk_guard();
        store.step_base();
        self.next_beat = self.clock.ran() + self.member.beat().as_millis() as Millis;
    }
}
