//! Three managers with a channel from each to each, stepped together.

mod away;
mod backouts;
mod blocked_groups;
mod cancels;
mod dead_lettering;
mod disturbed;
mod doubtful_keys;
mod late_parts;
mod moves;
mod outages;
mod pending_keys;
mod redrive_order;
mod redrives;
mod requests;
mod retries;
mod safeguards;

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use oncue_core::definition::ChannelAttributes;
use oncue_core::home::MovePhase;
use oncue_core::names::ManagerName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_manager::api::GetRequest;
use oncue_manager::contract::channel::{ChannelLink, ChannelTask, SenderRights};
use oncue_manager::contract::home::{HomeView, MoveOrder};
use oncue_manager::contract::link::{LinkError, Reply};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::Leased;
use oncue_manager::{ApiError, ManagerConfig, ManualClock};
use oncue_store::Store as _;
use oncue_store::memory::MemoryStore;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::rig::Rig;
use crate::values::{Pairs, name, plain};

const NAMES: [&str; 3] = ["a", "b", "c"];
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

#[derive(Default)]
struct Wire {
    tasks: Mutex<Vec<ChannelTask>>,
    requests: Mutex<Vec<(usize, Bytes, oneshot::Sender<Bytes>)>>,
}

impl ChannelLink for Wire {
    fn send(&self, to: &ManagerName, _: &ChannelAttributes, request: Bytes) -> Reply<'_> {
        let (answer, wait) = oneshot::channel();
        let to = NAMES.iter().position(|name| *name == to.as_str()).unwrap();
        self.requests.lock().push((to, request, answer));
        Box::pin(async {
            wait.await
                .map_err(|_| LinkError::Unanswered("line cut".to_owned()))
        })
    }

    fn spawn(&self, task: ChannelTask) {
        self.tasks.lock().push(task);
    }
}

#[derive(Default)]
struct Net {
    at: Vec<Rig>,
    wires: [Arc<Wire>; 3],
    rights: SenderRights,
    /// Requests from the one to the other are lost.
    cut: Option<(usize, usize)>,
    loses_answers: bool,
    /// Every request that has arrived, and where.
    heard: Vec<(usize, Bytes)>,
}

fn to(site: usize) -> MoveOrder {
    MoveOrder {
        to: NAMES[site].parse().unwrap(),
        leave_state: false,
        reuse_state: false,
        allow_reorder: false,
        force: false,
    }
}

/// Returns the order that cancels a move from `site`, even if messages have left.
fn cancel(site: usize) -> MoveOrder {
    MoveOrder {
        allow_reorder: true,
        ..to(site)
    }
}

fn write_state(rig: &Rig, namespace: &str, key: &str, value: impl Into<Bytes>) {
    let write = StateWrite {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        value: Some(value.into()),
    };
    let unit = Unit {
        writes: vec![write],
        ..Unit::default()
    };
    rig.memory.commit(unit).wait().unwrap();
}

fn keyed(key: &str) -> PutOptions {
    PutOptions {
        idempotency_key: Some(key.to_owned()),
        ..PutOptions::default()
    }
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, ApiError>, words: &str) {
    let message = result.unwrap_err().message;
    assert!(message.contains(words), "{message}");
}

/// A manager whose queue `q` has a message and moves, or was forced to another home.
pub(crate) fn held(force: bool) -> Rig {
    let mut net = Net::new();
    net.at[A].put("q", "m");
    net.order(A, MoveOrder { force, ..to(B) }).unwrap();
    net.at.remove(A)
}

impl Net {
    /// Each has the queue `q`, whose home is A. Their clocks are days apart.
    fn new() -> Self {
        let mut net = Self::default();
        for (site, origin) in [(A, 1), (B, 2), (C, 3)] {
            let memory = Arc::new(MemoryStore::new(origin, 1 << 30));
            let clock = Arc::new(ManualClock::new(Timestamp(u64::from(origin) * 86_400_000)));
            let mut rig = Rig::over(net.config(site), memory.clone(), memory, clock);
            for other in NAMES {
                let attributes = [("url", "https://peer.example"), ("retry-delay", "100ms")];
                crate::channels::define(&mut rig, other, &attributes).unwrap();
            }
            net.at.push(rig);
        }
        net.define("q", &[("home", "a")]);
        net
    }

    fn config(&self, site: usize) -> ManagerConfig {
        ManagerConfig {
            name: NAMES[site].to_owned(),
            channel_link: Some(self.wires[site].clone()),
            ..ManagerConfig::default()
        }
    }

    fn define(&mut self, queue: &str, attributes: Pairs<'_>) {
        for rig in &mut self.at {
            rig.define(queue, attributes);
        }
    }

    fn crash(&mut self, site: usize) {
        self.wires[site] = Arc::default();
        let rig = self.at.remove(site).reopen(self.config(site), Vec::new());
        self.at.insert(site, rig);
    }

    /// Replaces the manager at `site` by one that starts with `store`.
    fn start_over(&mut self, site: usize, store: MemoryStore) {
        self.wires[site] = Arc::default();
        let (store, clock) = (Arc::new(store), self.at[site].clock.clone());
        self.at[site] = Rig::over(self.config(site), store.clone(), store, clock);
    }

    fn deliver(&mut self, to: usize, request: Bytes) -> Result<Bytes, ApiError> {
        let handle = self.at[to].handle.clone();
        self.at[to].ask(handle.channels().receive(self.rights.clone(), request))
    }

    /// Polls each background task of `site` once, and then lets `millis` pass there.
    fn poll_tasks(&mut self, site: usize, millis: u64) {
        let mut context = Context::from_waker(Waker::noop());
        (self.wires[site].tasks.lock())
            .retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
        self.at[site].advance(millis);
    }

    /// A tenth of a second, in which each task gets one step further.
    fn step(&mut self) {
        for (from, wire) in self.wires.clone().into_iter().enumerate() {
            self.poll_tasks(from, 100);
            let requests = std::mem::take(&mut *wire.requests.lock());
            for (to, request, answer) in requests {
                if self.cut != Some((from, to)) {
                    self.heard.push((to, request.clone()));
                    if let (Ok(bytes), false) = (self.deliver(to, request), self.loses_answers) {
                        let _ = answer.send(bytes);
                    }
                }
            }
        }
    }

    fn run(&mut self, seconds: usize) {
        (0..seconds * 10).for_each(|_| self.step());
    }

    #[track_caller]
    fn until(&mut self, mut is_so: impl FnMut(&mut Self) -> bool) {
        for _ in 0..1_000 {
            if is_so(self) {
                return;
            }
            self.step();
        }
        panic!("it does not happen: {:?}, {:?}", self.home(A), self.home(B));
    }

    /// Until nothing moves, and nothing waits for a channel.
    #[track_caller]
    fn finish(&mut self) {
        self.until(|net| {
            [A, B, C].into_iter().all(|site| {
                let channels = net.at[site].handle.channels().list().unwrap().channels;
                net.phase(site).is_none() && channels.iter().all(|channel| channel.depth == 0)
            })
        });
    }

    fn order(&mut self, site: usize, order: MoveOrder) -> Result<HomeView, ApiError> {
        let handle = self.at[site].handle.clone();
        self.wait(handle.homes().move_queue(name("q"), order))
    }

    fn wait<T>(&mut self, request: impl Future<Output = T>) -> T {
        let mut asked = Box::pin(request);
        loop {
            match asked.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(answer) => return answer,
                Poll::Pending => self.step(),
            }
        }
    }

    fn home(&self, site: usize) -> HomeView {
        self.at[site].handle.homes().get(&name("q")).unwrap()
    }

    fn phase(&self, site: usize) -> Option<MovePhase> {
        Some(self.home(site).moving?.phase)
    }

    fn fill(&mut self, count: usize) -> Vec<String> {
        let bodies: Vec<_> = (0..count).map(|number| number.to_string()).collect();
        self.at[A]
            .put_all(bodies.iter().map(|body| plain("q", body)).collect())
            .unwrap();
        bodies
    }

    fn get(&mut self, site: usize) -> Result<Vec<Leased>, ApiError> {
        let handle = self.at[site].handle.clone();
        self.at[site].ask(handle.leases().get(GetRequest {
            queue: name("q"),
            wait: 0,
            max: 1,
            lease: 600_000,
            id: None,
            correlation_id: None,
        }))
    }
}
