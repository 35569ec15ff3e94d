//! What a process of the product is given in place of sandbox, network and store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use oncue_core::definition::ChannelAttributes;
use oncue_core::names::ManagerName;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Unit;
use oncue_manager::contract::channel::{ChannelLink, ChannelTask};
use oncue_manager::contract::database::Databases;
use oncue_manager::contract::link::Reply;
use oncue_manager::tasks::{StartError, TaskHost, TaskSession};
use oncue_manager::worker::OwnerLink;
use oncue_store::embedded::EmbeddedStore;
use oncue_store::wrapper::Wrapper;
use oncue_store::{Commit, Store};

use super::clock::TimerClock;
use super::executor::{Spawner, Task};
use super::network::SharedNetwork;
use crate::machine::SimulatedDisk;
use crate::plan::{Address, Layout};

pub(super) const THREADS: u32 = 2;

/// What a fleet is used for.
pub(crate) trait Workload: Send + Sync {
    /// Stands for the sandbox.
    fn task(self: Arc<Self>, site: Site, session: Arc<TaskSession>) -> Task;

    /// Sees each unit on its way to a manager's store.
    fn submitted(&self, _manager: Address, _unit: &Unit) {}

    /// Returns a manager's connections to its handlers' databases.
    fn databases(&self, _site: &Site) -> Option<Arc<dyn Databases>> {
        None
    }
}

/// The surroundings of one process.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) address: Address,
    pub(crate) layout: Layout,
    pub(crate) clock: Arc<TimerClock>,
    pub(super) disk: SimulatedDisk,
    pub(super) spawner: Spawner,
    pub(super) network: SharedNetwork,
    pub(super) workload: Arc<dyn Workload>,
}

impl Site {
    /// The process ends after this move.
    pub(crate) fn exit(&self) {
        self.disk.state().is_dead = true;
    }

    /// For so long no request of a worker arrives.
    pub(crate) fn lose_owner(&self, millis: Millis) {
        self.network
            .lock()
            .cut(self.address, self.layout.owner(self.address), millis);
    }
}

impl TaskHost for Site {
    fn workers(&self) -> usize {
        THREADS as usize
    }

    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError> {
        self.spawner
            .spawn(Arc::clone(&self.workload).task(self.clone(), session));
        Ok(())
    }
}

impl OwnerLink for Site {
    fn exchange(&self, request: Bytes) -> Reply<'_> {
        self.network
            .lock()
            .call(self.address, self.layout.owner(self.address), request)
    }
}

impl ChannelLink for Site {
    fn send(&self, to: &ManagerName, _: &ChannelAttributes, request: Bytes) -> Reply<'_> {
        let to = self
            .layout
            .managers()
            .find(|one| self.layout.name(*one) == to.as_str());
        self.network
            .lock()
            .call(self.address, to.expect("a manager of the fleet"), request)
    }

    fn spawn(&self, task: ChannelTask) {
        self.spawner.spawn(task);
    }
}

/// A store that tells when its committer has work.
pub(super) struct WatchedStore {
    pub(super) store: EmbeddedStore,
    pub(super) site: Site,
    pub(super) has_units: AtomicBool,
}

impl Wrapper for WatchedStore {
    fn inner(&self) -> &dyn Store {
        &self.store
    }

    fn on_commit(&self, unit: Unit) -> Commit {
        self.site.workload.submitted(self.site.address, &unit);
        self.has_units.store(true, Ordering::Relaxed);
        self.store.commit(unit)
    }
}
