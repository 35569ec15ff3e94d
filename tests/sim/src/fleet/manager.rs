//! The process of a queue manager.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fastrand::Rng;
use oncue_core::definition::Pattern;
use oncue_core::time::{Millis, Timestamp};
use oncue_manager::contract::channel::SenderRights;
use oncue_manager::contract::worker::WorkerRights;
use oncue_manager::{Handle, Manager, ManagerConfig};
use oncue_store::embedded::EmbeddedStore;

use super::network::Request;
use super::seams::{Site, WatchedStore};
use super::shared_store::{Ownership, SharedStore};
use crate::host::drive;
use crate::machine::Machine;
use crate::plan::{Setup, Speeds, UNRESTRICTED};

pub(crate) struct ManagerProcess {
    pub(crate) main_loop: Manager,
    pub(crate) handle: Handle,
    /// Its disk does not answer.
    pub(crate) is_stalled: bool,
    watched: Arc<WatchedStore>,
    /// `None` with a local store.
    ownership: Option<Ownership>,
    speeds: Speeds,
    next_turn: Timestamp,
    fold_is_due: bool,
}

impl ManagerProcess {
    pub(super) fn start(
        site: Site,
        machine: &mut Machine,
        shared_store: Option<&SharedStore>,
        (setup, seed): (&Setup, u64),
    ) -> Result<Self, Box<dyn Error>> {
        let (store, ownership) = match shared_store {
            Some(shared) => {
                // The last owner's heartbeat carries the messages that were in flight.
                machine.in_flight.clear();
                let (store, ownership) = shared.claim(machine, (setup, seed))?;
                (store, Some(ownership))
            }
            None => (machine.open_store(setup, seed)?, None),
        };
        let watched = Arc::new(WatchedStore {
            store,
            site: site.clone(),
            has_units: false.into(),
        });
        let site = Arc::new(site);
        let mut config = ManagerConfig {
            name: site.layout.name(site.address),
            seed: Some(seed),
            sweep_period: setup.sweep_period,
            left_in_flight: Some(std::mem::take(&mut machine.in_flight)),
            member: ownership.as_ref().map(|it| Arc::clone(&it.member)),
            channel_link: Some(site.clone()),
            databases: site.workload.databases(&site),
            worker_timeout: site.layout.worker_timeout,
            ..ManagerConfig::default()
        };
        config.capacity.slots = setup.slots;
        let opening = Manager::opening(config, watched.clone(), site.clock.clone(), site.clone());
        let (main_loop, handle, _) = drive(opening, || while watched.store.step_committer() {})?;
        let serving = handle.clone();
        site.spawner
            .spawn(async move { serving.workers().serve().await });
        Ok(Self {
            next_turn: main_loop.now(),
            main_loop,
            handle,
            is_stalled: false,
            watched,
            ownership,
            speeds: setup.speeds,
            fold_is_due: false,
        })
    }

    pub(crate) fn store(&self) -> &EmbeddedStore {
        &self.watched.store
    }

    /// Has a client ask, among all else that goes on.
    pub(crate) fn spawn<F>(&self, client: impl FnOnce(Handle) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.watched.site.spawner.spawn(client(self.handle.clone()));
    }

    /// Returns a function that runs futures in this process.
    pub(crate) fn spawner(&self) -> oncue_manager::contract::consumer::Spawner {
        let spawner = self.watched.site.spawner.clone();
        Arc::new(move |task| spawner.spawn(task))
    }

    /// Asks, and moves only loop and committer until the answer is there.
    pub(crate) fn ask<T>(&mut self, question: impl AsyncFnOnce(&Handle) -> T) -> T {
        let handle = self.handle.clone();
        drive(question(&handle), || {
            self.turn();
            self.commit();
        })
    }

    pub(super) fn serve(&self, request: Request) {
        let Site {
            layout, network, ..
        } = self.watched.site.clone();
        let (from, bytes) = (request.from, request.bytes.clone());
        let route = move |handle: Handle| async move {
            let identity = layout.name(from);
            if layout.is_worker(from) {
                let mut rights = WorkerRights::all(&identity);
                if layout.is_restricted(from) {
                    rights.queues = UNRESTRICTED.into_iter().flat_map(Pattern::new).collect();
                }
                return handle.workers().exchange(None, rights, bytes).await;
            }
            let rights = SenderRights {
                identity: Some(identity),
                ..SenderRights::default()
            };
            handle.channels().receive(rights, bytes).await
        };
        self.spawn(|handle| request.serve(network, route(handle)));
    }

    pub(super) fn advance(&self, millis: Millis) {
        if let Some(ownership) = &self.ownership {
            ownership.clock.advance(millis);
        }
    }

    pub(super) fn until_next_timer(&self) -> Millis {
        let turn = self.until_next_turn();
        self.until_next_beat().map_or(turn, |beat| beat.min(turn))
    }

    fn until_next_turn(&self) -> Millis {
        self.next_turn.since(self.main_loop.now())
    }

    /// A stalled committer sends no heartbeats, so the lease lapses.
    fn until_next_beat(&self) -> Option<Millis> {
        let ownership = self.ownership.as_ref().filter(|_| !self.is_stalled);
        ownership.map(Ownership::until_next_beat)
    }

    /// Moves loop, committer or fold. False if none has work, or the lot falls on a woken future.
    pub(super) fn make_a_move(&mut self, woken: usize, chance: &mut Rng) -> bool {
        let wants_turn = self.main_loop.wants_turn() || self.until_next_turn() == 0;
        let has_work =
            self.watched.has_units.load(Ordering::Relaxed) || self.until_next_beat() == Some(0);
        let turn = self.speeds.main_loop * usize::from(wants_turn);
        let commit = turn + self.speeds.committer * usize::from(has_work && !self.is_stalled);
        let fold = commit + self.speeds.fold * usize::from(self.fold_is_due && !self.is_stalled);
        if fold == 0 {
            return false;
        }
        match chance.usize(..fold + self.speeds.futures * woken) {
            lot if lot < turn => self.turn(),
            lot if lot < commit => self.commit(),
            lot if lot < fold => self.fold_is_due = self.store().step_flush(),
            _ => return false,
        }
        true
    }

    fn turn(&mut self) {
        self.next_turn = self.main_loop.turn();
    }

    fn commit(&mut self) {
        let has_written = self.store().step_committer();
        self.watched.has_units.store(has_written, Ordering::Relaxed);
        self.fold_is_due |= has_written;
        if let Some(ownership) = &mut self.ownership
            && ownership.until_next_beat() == 0
        {
            ownership.beat(&self.watched.store);
        }
    }

    pub(crate) fn guard_disk(&mut self) {
        self.store().step_disk_guard();
        self.fold_is_due = true;
    }
}
