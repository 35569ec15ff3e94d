//! Managers on disk, and between them a link on which the test carries each request by hand.

mod amqp;
mod definitions;
mod delivery;
mod forwarding;
mod groups;
mod late_batches;
mod mismatches;
mod names;
mod pending;
mod redrives;
mod refusals;
mod restored_senders;
mod set_aside;
mod shortages;
mod targets;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use oncue_core::definition::{ChannelAttributes, ChannelPatch};
use oncue_core::names::ManagerName;
use oncue_core::time::Timestamp;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::channel::{
    ChannelLink, ChannelTask, ChannelView, ResetChoice, SenderRights,
};
use oncue_manager::contract::link::{LinkError, Reply};
use oncue_manager::{ApiError, ManagerConfig, ManualClock};
use oncue_store::Store;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::faulty::Faulty;
use oncue_store::memory::MemoryStore;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::rig::Rig;
use crate::values::{Pairs, name, owned};

pub(crate) const DEAD: &str = "oncue.dead-letter";
const URL: (&str, &str) = ("url", "https://peer.example");

/// A request, and where its answer goes. Dropped, it is a cut line.
type Request = (Bytes, oneshot::Sender<Bytes>);

#[derive(Default)]
struct Wire {
    tasks: Mutex<Vec<ChannelTask>>,
    requests: Mutex<Vec<Request>>,
    /// Requests above this size are refused with this code.
    limit: Mutex<Option<(usize, &'static str)>>,
}

impl ChannelLink for Wire {
    fn send(&self, _: &ManagerName, _: &ChannelAttributes, request: Bytes) -> Reply<'_> {
        if let Some((_, code)) = self.limit.lock().filter(|(max, _)| request.len() > *max) {
            let (code, message) = (code.to_owned(), "refused".to_owned());
            return Box::pin(async { Err(LinkError::Refused { code, message }) });
        }
        let (answer, wait) = oneshot::channel();
        self.requests.lock().push((request, answer));
        Box::pin(async {
            wait.await
                .map_err(|_| LinkError::Unanswered("line cut".to_owned()))
        })
    }

    fn spawn(&self, task: ChannelTask) {
        self.tasks.lock().push(task);
    }
}

/// One manager with its end of the link.
pub(crate) struct Site {
    pub(crate) rig: Rig,
    /// What it grants to whoever sends.
    pub(crate) rights: SenderRights,
    store: Arc<Faulty>,
    wire: Arc<Wire>,
    home: Arc<TempDir>,
}

/// In memory where the system has that: nothing here depends on a real sync.
fn new_home() -> Arc<TempDir> {
    Arc::new(
        TempDir::new_in("/dev/shm")
            .or_else(|_| TempDir::new())
            .unwrap(),
    )
}

fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        ..EmbeddedOptions::default()
    }
}

fn berlin() -> ManagerName {
    "berlin".parse().unwrap()
}

fn patch(attributes: Pairs<'_>) -> ChannelPatch {
    ChannelPatch::parse_flags(&owned(attributes)).unwrap()
}

pub(crate) fn define(rig: &mut Rig, to: &str, attributes: Pairs<'_>) -> Result<(), ApiError> {
    let handle = rig.handle.clone();
    rig.ask(
        handle
            .channels()
            .define(to.parse().unwrap(), patch(attributes)),
    )
    .map(drop)
}

/// Paris with a channel to Berlin, which has the queue `orders`.
pub(crate) fn pair() -> (Site, Site) {
    let (mut paris, mut berlin) = (Site::new("paris"), Site::new("berlin"));
    define(&mut paris.rig, "berlin", &[URL]).unwrap();
    berlin.rig.define("orders", &[]);
    (paris, berlin)
}

/// A manager whose transmission queue `q` is held for that reason.
pub(crate) fn held(reason: &str) -> Rig {
    let mut rig = Rig::new();
    if reason == "no-channel" {
        rig.define("q", &[]);
        rig.put("q", "m");
        rig.define("q", &[("usage", "transmission")]);
        return rig;
    }
    define(&mut rig, "berlin", &[URL, ("transmission-queue", "q")]).unwrap();
    rig.put("orders@berlin", "m");
    if reason == "channel-stopped" {
        rig.ask(rig.handle.clone().channels().stop(berlin()))
            .unwrap();
    }
    rig
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_folder(&from, &to);
        } else {
            std::fs::copy(from, to).unwrap();
        }
    }
}

impl Site {
    pub(crate) fn new(manager: &str) -> Self {
        Self::open(manager, new_home(), options())
    }

    fn open(manager: &str, home: Arc<TempDir>, options: EmbeddedOptions) -> Self {
        static STARTS: AtomicU64 = AtomicU64::new(0);
        let store = Arc::new(Faulty::new(Arc::new(
            EmbeddedStore::open(home.path(), options).unwrap(),
        )));
        let wire = Arc::new(Wire::default());
        let config = ManagerConfig {
            name: manager.to_owned(),
            channel_link: Some(wire.clone()),
            seed: Some(STARTS.fetch_add(1, Ordering::Relaxed)),
            ..ManagerConfig::default()
        };
        // The clocks of Paris and Berlin are a day apart.
        let clock = Arc::new(ManualClock::new(Timestamp(
            manager.len() as u64 * 86_400_000,
        )));
        let rig = Rig::over(
            config,
            store.clone(),
            Arc::new(MemoryStore::new(1, 0)),
            clock,
        );
        Self {
            rig,
            rights: SenderRights::default(),
            store,
            wire,
            home,
        }
    }

    pub(crate) fn restart(self) -> Self {
        self.restart_with(options())
    }

    fn restart_with(self, options: EmbeddedOptions) -> Self {
        self.store.close();
        Self::open(self.rig.handle.manager_name(), self.home.clone(), options)
    }

    /// Itself after a restart, and another on a copy of its data directory.
    fn fork(self) -> (Self, Self) {
        self.store.close();
        let copy = new_home();
        copy_folder(self.home.path(), copy.path());
        let manager = self.rig.handle.manager_name();
        (
            Self::open(manager, self.home.clone(), options()),
            Self::open(manager, copy, options()),
        )
    }

    /// Runs until a channel makes a request, or none runs.
    pub(crate) fn request(&mut self) -> Option<Request> {
        let (begun, mut context) = (Instant::now(), Context::from_waker(Waker::noop()));
        while begun.elapsed() < Duration::from_secs(60) {
            self.rig.settle();
            let mut tasks = self.wire.tasks.lock();
            let request = self.wire.requests.lock().pop();
            if request.is_some() || (tasks.is_empty() && !self.rig.manager.has_channel_actions()) {
                return request;
            }
            tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            std::thread::yield_now();
        }
        panic!("the channel does not come to rest");
    }

    pub(crate) fn receive(&mut self, request: Bytes) -> Bytes {
        let handle = self.rig.handle.clone();
        self.rig
            .drive(handle.channels().receive(self.rights.clone(), request))
            .unwrap()
    }

    /// Carries requests and answers until the channel rests.
    pub(crate) fn send_to(&mut self, other: &mut Self) {
        for _ in 0..100 {
            let Some((request, answer)) = self.request() else {
                return;
            };
            answer.send(other.receive(request)).unwrap();
        }
        panic!("the channel sends without end");
    }

    fn order(&mut self, body: &str, berlin: &mut Self) {
        self.rig.put("orders@berlin", body);
        self.send_to(berlin);
    }

    /// The next request, whose line is cut.
    fn cut(&mut self) -> Bytes {
        let request = self.request().unwrap().0;
        assert!(self.request().is_none(), "it waits before it tries again");
        request
    }

    fn channel(&self) -> ChannelView {
        self.rig.handle.channels().get(&berlin()).unwrap()
    }

    fn stop(&mut self) {
        self.rig
            .ask(self.rig.handle.clone().channels().stop(berlin()))
            .unwrap();
    }

    fn start(&mut self) {
        self.rig
            .ask(self.rig.handle.clone().channels().start(berlin()))
            .unwrap();
    }

    fn reset(&mut self, choice: ResetChoice) -> u64 {
        self.rig
            .ask(self.rig.handle.clone().channels().reset(berlin(), choice))
            .unwrap()
            .set_aside
    }

    fn redrive(&mut self) -> u64 {
        let (handle, all) = (self.rig.handle.clone(), DeadLetterFilter::default());
        self.rig
            .ask(handle.dead_letters().redrive(&name(DEAD), &all))
            .unwrap()
            .done
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.store.close();
    }
}
