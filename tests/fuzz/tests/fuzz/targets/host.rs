//! A queue manager for the targets that need one.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::message::Header;
use oncue_core::time::Timestamp;
use oncue_manager::tasks::{StartError, TaskHost, TaskSession};
use oncue_manager::{Handle, ManagerConfig, ManualClock, QueueManager};
use oncue_store::memory::MemoryStore;
use tokio::runtime::{Builder, Runtime};

/// The timeout after which an operation is considered hung, even on a slow machine.
const BOUND: Duration = Duration::from_secs(120);

/// A task host that refuses to start tasks, for a manager without plugins.
pub(super) struct NoTasks;

impl TaskHost for NoTasks {
    fn start(&self, _session: Arc<TaskSession>) -> Result<(), StartError> {
        Err(StartError("there is no sandbox".to_owned()))
    }
}

/// A manager with an empty in-memory store and a frozen clock.
pub(super) struct Host {
    runtime: Runtime,
    pub(super) handle: Handle,
    manager: Option<QueueManager>,
}

impl Host {
    pub(super) fn start(tasks: Arc<dyn TaskHost>) -> Self {
        let config = ManagerConfig {
            seed: Some(66),
            ..ManagerConfig::default()
        };
        let store = Arc::new(MemoryStore::new(1, 64 << 20));
        let clock = Arc::new(ManualClock::with_real_timers(Timestamp(1_800_000_000_000)));
        let mut manager = QueueManager::start(config, store, clock, tasks).expect("a manager");
        drop(manager.take_plugin_commands());
        let runtime = Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("a runtime");
        Self {
            runtime,
            handle: manager.handle(),
            manager: Some(manager),
        }
    }

    pub(super) fn headers(&self, queue: &str) -> Vec<Header> {
        let page =
            self.handle
                .messages()
                .browse(&queue.parse().expect("a name"), None, 1000, false);
        let messages = page.expect("a page").messages.into_iter();
        messages.map(|found| found.message.header).collect()
    }

    pub(super) fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        let bounded = async { tokio::time::timeout(BOUND, work).await };
        self.runtime.block_on(bounded).expect("it ends")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(manager) = self.manager.take() {
            self.runtime.block_on(manager.shutdown(Duration::ZERO));
        }
    }
}
