//! Tasks on several machines. Each worker is a seat with a scripted host.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::definition::Pattern;
use oncue_manager::contract::worker::{Offer, WorkerRights, WorkerView};
use oncue_manager::tasks::{TaskSession, WorkerSeat};
use oncue_manager::{ApiError, ManagerConfig};

use crate::rig::{Rig, ScriptedHost};
use crate::values::{Pairs, plain};

mod fitting;
mod leaving;
mod load;
mod versions;

const ON_WORKERS: Pairs<'_> = &[("runs-on", "worker")];

struct Worker {
    seat: WorkerSeat,
    host: Arc<ScriptedHost>,
    offer: Offer,
    rights: WorkerRights,
}

fn offer(name: &str) -> Offer {
    Offer::new(name.parse().unwrap(), ManagerConfig::default().capacity, 1)
}

fn patterns(pattern: &str) -> Vec<Pattern> {
    vec![Pattern::new(pattern).unwrap()]
}

impl Worker {
    /// It has all rights and has loaded nothing.
    fn seat(rig: &mut Rig, offer: Offer) -> Result<Self, ApiError> {
        let (host, rights) = (Arc::<ScriptedHost>::default(), WorkerRights::all("fleet"));
        let seat = rig
            .handle
            .workers()
            .register(offer.clone(), rights.clone(), host.clone())?;
        rig.settle();
        Ok(Self {
            seat,
            host,
            offer,
            rights,
        })
    }

    /// It has loaded what it was told to.
    fn join(rig: &mut Rig, name: &str) -> Self {
        let mut worker = Self::seat(rig, offer(name)).unwrap();
        worker.load(rig);
        worker
    }

    fn change(&mut self, rig: &mut Rig, change: impl FnOnce(&mut Self)) {
        change(self);
        self.seat
            .update(self.offer.clone(), self.rights.clone())
            .unwrap();
        rig.settle();
    }

    fn ordered(&self) -> Vec<String> {
        let components = self.seat.orders().components;
        components.into_iter().map(|it| it.digest).collect()
    }

    fn load(&mut self, rig: &mut Rig) {
        let loaded = self.ordered().into_iter().map(|digest| (digest, Ok(())));
        self.change(rig, |it| it.offer.components = loaded.collect());
    }

    fn tasks(&self) -> usize {
        self.host.started.lock().len()
    }

    fn next_task(&self) -> Arc<TaskSession> {
        self.host.started.lock().pop_front().expect("a task")
    }
}

/// A host of one thread with the plugin and queue `q`.
fn served(process: Pairs<'_>, queue: Pairs<'_>) -> Rig {
    let (mut rig, _) = Rig::hosted(ScriptedHost::of(1, Duration::ZERO));
    rig.plugin("q", process, &[("q", queue)]);
    rig
}

/// A message on `q` waits for a machine with the label `gpu`.
pub(crate) fn unplaced() -> Rig {
    let mut rig = served(&[("runs-on", "gpu")], &[]);
    rig.put("q", "m");
    rig
}

fn fill(rig: &mut Rig, messages: usize) {
    rig.put_all((0..messages).map(|_| plain("q", "m")).collect())
        .unwrap();
}

#[track_caller]
fn explains(rig: &mut Rig, wanted: &str) {
    let said = rig.explain("q").sentence;
    assert!(said.contains(wanted), "{said}");
}

fn view(rig: &mut Rig, name: &str) -> Option<WorkerView> {
    let handle = rig.handle.clone();
    let workers = rig.ask(handle.workers().list()).unwrap().workers;
    workers.into_iter().find(|worker| worker.name == name)
}
