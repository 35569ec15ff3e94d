//! Managers and workers on a network, each on a machine with its own disk and clock. Time passes
//! only when the caller says so, and then jumps to the next moment at which something is due.

mod clock;
mod executor;
mod manager;
mod network;
mod seams;
mod shared_store;
mod worker;

use std::error::Error;
use std::sync::Arc;

use fastrand::Rng;
use oncue_core::time::Millis;
use oncue_manager::contract::link::LinkError;
use oncue_manager::worker::Worker;
use oncue_manager::{Clock, ManualClock};
use oncue_store::Store;

use self::clock::TimerClock;
use self::executor::Executor;
pub(crate) use self::executor::Task;
pub(crate) use self::manager::ManagerProcess;
use self::network::{Network, SharedNetwork};
pub(crate) use self::seams::{Site, Workload};
use self::shared_store::SharedStore;
use crate::machine::Machine;
use crate::plan::{Address, End, Layout, Setup};

/// Two machines' clocks differ by up to so much.
const MAX_SKEW: Millis = 24 * 3_600_000;

enum Process {
    Manager(Box<ManagerProcess>),
    Worker(Worker),
}

pub(crate) struct Node {
    pub(crate) machine: Machine,
    pub(crate) is_frozen: bool,
    /// `None` for a worker, and for a manager with a local store.
    pub(crate) shared_store: Option<SharedStore>,
    clock: Arc<TimerClock>,
    executor: Executor,
    process: Option<Process>,
}

fn skewed_machine(chance: &mut Rng) -> Machine {
    let machine = Machine::new(chance.u64(..));
    machine.clock.advance(chance.u64(..MAX_SKEW));
    machine
}

impl Node {
    fn new(address: Address, layout: Layout, time: &Arc<ManualClock>, chance: &mut Rng) -> Self {
        let machine = skewed_machine(chance);
        let shared_store = (address < layout.shared_stores)
            .then(|| SharedStore::new(address, skewed_machine(chance), time));
        Self {
            clock: TimerClock::over(&machine.clock),
            machine,
            is_frozen: false,
            shared_store,
            executor: Executor::default(),
            process: None,
        }
    }

    /// Moves to the other host of a shared store if a failover is due, and returns whether it did.
    pub(crate) fn change_host(&mut self) -> bool {
        let store = self.shared_store.as_mut();
        let has_changed = store.is_some_and(|store| store.change_host(&mut self.machine));
        if has_changed {
            self.clock = TimerClock::over(&self.machine.clock);
        }
        has_changed
    }

    fn advance(&mut self, millis: Millis) {
        self.clock.advance(millis);
        if let Some(store) = &self.shared_store {
            store.advance(millis);
        }
        if let Some(manager) = self.manager() {
            manager.advance(millis);
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn manager(&mut self) -> Option<&mut ManagerProcess> {
        match &mut self.process {
            Some(Process::Manager(manager)) => Some(manager),
            _ => None,
        }
    }

    /// What SIGTERM does.
    pub(crate) fn ask_to_stop(&self) {
        match &self.process {
            Some(Process::Manager(manager)) => manager.main_loop.drain(),
            Some(Process::Worker(worker)) => worker.leave(),
            None => {}
        }
    }

    /// The process ends here: nothing that its destructors do reaches the disk.
    pub(crate) fn end(&mut self, end: End) {
        self.machine.disk.state().is_dead |= end != End::Stop;
        if let Some(Process::Manager(manager)) = &self.process {
            self.machine.in_flight = manager.main_loop.in_flight();
            manager.store().close();
        }
        self.executor = Executor::default();
        (self.process, self.is_frozen) = (None, false);
        if end == End::PowerCut {
            self.machine.cut_power();
        }
        self.machine.disk.state().is_dead = false;
    }

    fn make_a_move(&mut self, chance: &mut Rng) -> bool {
        if self.is_frozen {
            return false;
        }
        let woken = self.executor.woken();
        if self
            .manager()
            .is_some_and(|manager| manager.make_a_move(woken, chance))
        {
            return true;
        }
        if woken > 0 {
            self.executor.poll_one(chance);
        }
        woken > 0
    }
}

pub(crate) struct Fleet {
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: SharedNetwork,
    pub(crate) chance: Rng,
    /// True time, which no machine knows.
    time: Arc<ManualClock>,
    layout: Layout,
    setup: Setup,
    workload: Arc<dyn Workload>,
}

impl Fleet {
    /// Machines on which nothing runs yet.
    pub(crate) fn new(
        layout: Layout,
        (setup, seed): (Setup, u64),
        time: Arc<ManualClock>,
        workload: Arc<dyn Workload>,
    ) -> Self {
        let mut chance = Rng::with_seed(seed);
        let node = |address| Node::new(address, layout, &time, &mut chance);
        Self {
            nodes: layout.machines().map(node).collect(),
            network: Arc::new(Network::new(chance.fork(), time.ran()).into()),
            chance,
            time,
            layout,
            setup,
            workload,
        }
    }

    pub(crate) fn now(&self) -> Millis {
        self.time.ran()
    }

    /// A manager that is known to be up.
    pub(crate) fn manager(&mut self, address: Address) -> &mut ManagerProcess {
        self.nodes[address].manager().expect("the manager is up")
    }

    pub(crate) fn start(&mut self, address: Address) -> Result<(), Box<dyn Error>> {
        let (node, setup) = (&mut self.nodes[address], (&self.setup, self.chance.u64(..)));
        let site = Site {
            address,
            layout: self.layout,
            clock: Arc::clone(&node.clock),
            disk: node.machine.disk.clone(),
            spawner: node.executor.spawner(),
            network: Arc::clone(&self.network),
            workload: Arc::clone(&self.workload),
        };
        node.process = Some(match self.layout.is_worker(address) {
            true => Process::Worker(worker::start(site, setup)),
            false => {
                let shared = node.shared_store.as_ref();
                let manager = ManagerProcess::start(site, &mut node.machine, shared, setup)?;
                Process::Manager(manager.into())
            }
        });
        Ok(())
    }

    /// Moves one part of one process, and answers where. `None` when all are at rest.
    pub(crate) fn make_a_move(&mut self) -> Option<Address> {
        self.deliver();
        let (first, count) = (self.chance.usize(..self.nodes.len()), self.nodes.len());
        (first..count)
            .chain(0..first)
            .find(|at| self.nodes[*at].make_a_move(&mut self.chance))
    }

    fn deliver(&mut self) {
        let mut network = self.network.lock();
        while let Some(request) = network.next_request() {
            match self.nodes[request.to].manager() {
                Some(manager) => manager.serve(request),
                None => network.answer(request, Err(LinkError::NotSent("refused".to_owned()))),
            }
        }
    }

    /// Jumps to the next timer, turn or arrival, but not past `end`.
    pub(crate) fn advance_towards(&mut self, end: Millis) {
        let mut waits = Vec::from_iter(self.network.lock().arrivals().next());
        for node in self.nodes.iter_mut().filter(|node| !node.is_frozen) {
            waits.extend(node.clock.next_timer());
            waits.extend(node.manager().map(|manager| manager.until_next_timer()));
        }
        let millis = waits
            .into_iter()
            .fold(end.saturating_sub(self.now()), Millis::min);
        self.time.advance(millis);
        self.network.lock().now = self.now();
        self.nodes.iter_mut().for_each(|node| node.advance(millis));
    }

    pub(crate) fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.end(End::Kill));
    }
}
