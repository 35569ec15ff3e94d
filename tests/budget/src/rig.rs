//! A manager that is stepped manually on one thread, with a manual clock and the memory store.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::{ProcessPatch, QueuePatch, Style};
use oncue_core::names::{PluginName, QueueName};
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::task::{CallReport, ComponentVersion, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, StartError, TaskHost, TaskSession, drain};
use oncue_manager::{Handle, Manager, ManagerConfig, ManualClock};
use oncue_store::memory::{MEMORY_STORE_MAX_BYTES, MemoryStore};
use parking_lot::Mutex;

use crate::values::{NOW, body, name};

/// The interval between two sweeps of the queues, in milliseconds.
pub const PERIOD: u64 = 1000;

/// The maximum number of loop iterations that the manager may need to become idle.
const TURNS_MAX: usize = 100;

/// A task host that collects started tasks, so that the rig can run them later.
#[derive(Default)]
pub struct Started(Mutex<VecDeque<Arc<TaskSession>>>);

impl TaskHost for Started {
    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError> {
        self.0.lock().push_back(session);
        Ok(())
    }
}

/// A handler that puts each message that it receives to another queue.
struct Echo {
    session: Arc<TaskSession>,
    to: QueueName,
}

impl Handler for Echo {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let size = message.message.header.size;
        let read = self.session.read_body(message, 0, size);
        let body = read.expect("a body").to_vec();
        let request = request(self.to.clone(), Bytes::from(body));
        self.session.put(request).expect("the put is granted");
        CallReport {
            end: CallEnd::Ok,
            fuel: 1000,
            log_tail: String::new(),
        }
    }
}

fn request(queue: QueueName, body: Bytes) -> PutRequest {
    PutRequest {
        queue,
        body,
        options: PutOptions::default(),
    }
}

/// Returns a plugin that moves messages from `orders` to `done`, and defines `idle` extra queues.
#[must_use]
pub fn plugin(idle: usize) -> PluginUpdate {
    let served = (name("orders"), QueuePatch::default());
    let flag = |name: &str, value: &str| [(name.to_owned(), value.to_owned())];
    let none = QueuePatch::parse_flags(&flag("trigger", "none")).expect("attributes");
    let grants = ProcessPatch::parse_flags(&flag("grants.put", "done")).expect("grants");
    let mut queues = vec![served, (name("done"), none)];
    for number in 0..idle {
        queues.push((name(&format!("idle.{number}")), QueuePatch::default()));
    }
    let plugin = PluginName::new("orders").expect("a plugin's name");
    PluginUpdate {
        name: plugin.clone(),
        file: "orders.wasm".to_owned(),
        state: PluginState::Ready(ComponentVersion {
            plugin,
            digest: "sha256:0".to_owned(),
            style: Style::Message,
        }),
        definitions: Some(PluginDefinitions {
            routing: Default::default(),
            process: grants,
            queues,
        }),
        previous: Vec::new(),
        facts: Vec::new(),
    }
}

/// A manually stepped manager, together with its store, clock and task host.
pub struct Rig {
    pub manager: Manager,
    /// The handle for sending requests to the manager.
    pub handle: Handle,
    pub clock: Arc<ManualClock>,
    tasks: Arc<Started>,
    pub(crate) runtime: tokio::runtime::Runtime,
    pub(crate) body: Bytes,
}

impl Rig {
    /// Creates a manager that moves messages from `orders` to `done`, and has `idle` empty queues.
    #[must_use]
    pub fn new(idle: usize) -> Self {
        let store = Arc::new(MemoryStore::new(1, MEMORY_STORE_MAX_BYTES));
        let clock = Arc::new(ManualClock::with_real_timers(NOW));
        let tasks = Arc::new(Started::default());
        let config = ManagerConfig {
            seed: Some(7),
            sweep_period: PERIOD,
            ..ManagerConfig::default()
        };
        let (manager, handle, _) =
            Manager::open(config, store, clock.clone(), tasks.clone()).expect("it opens");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        let mut rig = Self {
            manager,
            handle,
            clock,
            tasks,
            runtime,
            body: body(),
        };
        rig.define(idle);
        rig.turn();
        rig
    }

    fn define(&mut self, idle: usize) {
        let handle = self.handle.clone();
        let update = plugin(idle);
        self.ask(async move { handle.plugins().update(update).await })
            .expect("the plugin is taken");
    }

    /// Runs `future` to completion while stepping the manager's loop.
    fn ask<T>(&mut self, future: impl Future<Output = T>) -> T {
        let Self {
            runtime, manager, ..
        } = self;
        runtime.block_on(async {
            let mut future = std::pin::pin!(future);
            for _ in 0..TURNS_MAX {
                tokio::select! {
                    biased;
                    answer = &mut future => return answer,
                    () = tokio::task::yield_now() => { manager.turn(); }
                }
            }
            unreachable!("the manager answers within some turns")
        })
    }

    /// Steps the manager's loop until it has no more work.
    pub fn turn(&mut self) {
        for _ in 0..TURNS_MAX {
            self.manager.turn();
            if !self.manager.wants_turn() {
                return;
            }
        }
        unreachable!("the manager comes to rest");
    }

    /// Puts one message to `queue`.
    pub fn put(&mut self, queue: &str) {
        let put = request(name(queue), self.body.clone());
        let put = self.handle.put(vec![put], None);
        self.runtime.block_on(put).expect("the put is taken");
    }

    /// Runs `count` bursts. Each burst puts `messages` messages and runs the tasks that they
    /// trigger.
    pub fn bursts(&mut self, count: u32, messages: usize) {
        for _ in 0..count {
            for _ in 0..messages {
                self.put("orders");
            }
            self.turn();
            let started = || self.tasks.0.lock().pop_front();
            let session = started().expect("a task was started");
            let mut echo = Echo {
                session: session.clone(),
                to: name("done"),
            };
            self.runtime.block_on(drain::drain(&session, &mut echo));
            session.finish(TaskCost::default());
            self.turn();
        }
    }
}
