//! The queue manager as an application or an operator sees it. Every door (HTTP now, others later)
//! is a thin adapter over this.
//!
//! Messages go straight to the store ([`messages`], [`leases`], [`dead_letters`]); definitions and
//! questions about triggering go through the loop, which owns them.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trace::TraceContext;
use oncue_store::StoreStatus;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;
use crate::contract::plugin::{
    IgnoredFile, PluginCommand, PluginRefusal, PluginUpdate, PluginView,
};
use crate::contract::status::{
    AlarmsView, Explanation, HostEvent, LedgerView, ProcessView, QueueFilter, QueuePage, QueueView,
    StatusView, VisibleQueues,
};
use crate::observe::alarm_counts::AlarmCount;
use crate::queues::event::InboxRefused;
use crate::queues::route::Route;
use crate::queues::{ManagerState, Phase, QueueState};
use crate::tasks::seats::Seats;

mod arrivals;
mod backups;
mod bulk;
mod channels;
mod dead_letter_counts;
mod dead_letters;
mod definitions;
mod exchange;
mod failures;
mod homes;
mod hosts;
mod import;
mod lease_commit;
mod leases;
mod lineage;
mod loading;
mod messages;
mod metrics;
mod overflow;
mod receive;
mod recordings;
mod repeatable;
mod resend;
mod retry;
mod search;
mod targets;
mod tasks;
mod versions;
mod workers;

pub use dead_letters::{DeadLetterFilter, DeadLettersDone, MAX_DEAD_LETTERS, MAX_REDRIVE};
pub use failures::Failure;
pub use leases::{DEFAULT_LEASE, GetRequest};

pub use homes::SWITCH_WAIT;
pub use import::{ExportedLetter, Imported};
pub use leases::{MAX_GET, MAX_LEASE, MIN_LEASE};
pub use lineage::{Lineage, Relative};
pub use loading::MAX_LOAD_WAIT;
pub use messages::{MAX_PAGE, MAX_UNIT_PUTS};
pub use oncue_store::{Browsed, MessageState, Page};
pub use repeatable::Repeatable;
pub use resend::{Edit, resend_target};
pub use search::{Search, SearchPage};
pub use tasks::{MAX_TASKS, TaskFilter};

/// A queue manager to talk to. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: Arc<ManagerState>,
    plugins: mpsc::Sender<PluginCommand>,
    pub(crate) seats: Arc<Seats>,
    joined: Arc<exchange::Joined>,
    /// Whether a plugins directory answers those commands.
    has_directory: bool,
    ignored_files: Arc<parking_lot::Mutex<Vec<IgnoredFile>>>,
    lease_locks: Arc<lease_commit::LeaseLocks>,
    /// The place in its own trace from which the caller asks.
    caller: Option<TraceContext>,
    /// Closed when the client that waits for the answer has left.
    client: Option<watch::Receiver<()>>,
}

/// What came to a queue, and what is there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFlow {
    pub queue: QueueName,
    /// Messages that applications and handlers put since the host started.
    pub puts: u64,
    /// Failed attempts since the host started.
    pub failed: u64,
    /// Messages that are there.
    pub depth: u64,
}

impl Handle {
    pub(crate) fn new(
        shared: Arc<ManagerState>,
        plugins: mpsc::Sender<PluginCommand>,
        has_directory: bool,
        worker_timeout: Millis,
    ) -> Self {
        Self {
            shared,
            plugins,
            seats: Arc::default(),
            joined: Arc::new(exchange::Joined::new(worker_timeout)),
            has_directory,
            ignored_files: Arc::default(),
            lease_locks: Arc::default(),
            caller: None,
            client: None,
        }
    }

    /// The same for a caller who asks from that place in a trace of its own: what it gets and
    /// settles is linked to it.
    #[must_use]
    pub fn called_from(&self, caller: Option<TraceContext>) -> Self {
        Self {
            caller,
            ..self.clone()
        }
    }

    async fn ask<T>(&self, make: impl FnOnce(Answer<T>) -> Command) -> Result<T, ApiError> {
        let (answer, wait) = oneshot::channel();
        self.shared
            .inbox
            .command(make(answer))
            .map_err(|refused| match refused {
                InboxRefused::Full => ApiError::new(
                    Code::TooManyRequests,
                    "the queue manager has too many commands waiting; try again",
                ),
                InboxRefused::Closed => self.refusal(stopping()),
            })?;
        wait.await.map_err(|_| stopping())
    }

    /// As [`Self::ask`], for what the loop may refuse.
    async fn try_ask<T>(
        &self,
        make: impl FnOnce(Answer<Result<T, ApiError>>) -> Command,
    ) -> Result<T, ApiError> {
        self.ask(make).await?.map_err(|error| self.refusal(error))
    }

    pub(crate) fn queue_state(&self, queue: &QueueName) -> Result<Arc<QueueState>, ApiError> {
        self.check_owner()?;
        self.shared
            .look_up(queue, Arc::clone)
            .ok_or_else(|| self.refusal(self.shared.unknown_queue(queue)))
    }

    /// The way of a put to that name.
    #[inline]
    fn route(&self, queue: &QueueName) -> Result<Route, ApiError> {
        self.check_owner()?;
        self.shared.route(queue).map_err(|error| match error.code {
            Code::UnknownQueue if !queue.is_remote() && !self.shared.has_home(queue) => {
                self.refusal(self.shared.unknown_queue(queue))
            }
            _ => self.refusal(*error),
        })
    }

    /// All queues, by name.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn queues(&self) -> Result<Vec<QueueView>, ApiError> {
        let all = self.queue_page(QueueFilter::default()).await?;
        Ok(all.queues)
    }

    /// Some of the queues, and how many there are.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn queue_page(&self, filter: QueueFilter) -> Result<QueuePage, ApiError> {
        self.ask(|answer| Command::Queues(filter, answer)).await
    }

    /// What came to each queue since the host started, and what is there; in no order. Cheap: the
    /// loop is not asked.
    #[must_use]
    pub fn flows(&self) -> Vec<QueueFlow> {
        let mut flows = Vec::new();
        self.shared.each_queue_state(|queue_state| {
            flows.push(QueueFlow {
                queue: queue_state.name.clone(),
                puts: queue_state.puts(),
                failed: self.shared.failing.total(&queue_state.name),
                depth: queue_state.depth(),
            });
        });
        flows
    }

    /// Somebody asked the host to stop. Should it be killed before it has, the messages that
    /// handlers work on come back as they were.
    pub fn stop_was_asked(&self) {
        self.shared.in_flight.excuse_all();
    }

    /// The wall clock, by which every moment is given that a handle answers.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.shared.wall()
    }

    /// The last time that the wall clock was set under this data directory.
    #[must_use]
    pub fn last_clock_step(&self) -> Option<crate::contract::time::ClockStep> {
        self.shared.to_wall(self.shared.time.last_step())
    }

    /// One queue.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn queue(&self, name: QueueName) -> Result<QueueView, ApiError> {
        self.try_ask(|answer| Command::Queue(name, answer)).await
    }

    /// All process definitions, by name.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn processes(&self) -> Result<Vec<ProcessView>, ApiError> {
        self.processes_after(None, usize::MAX).await
    }

    /// Process definitions, by name: those that come after a name, at most `max`.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn processes_after(
        &self,
        after: Option<ProcessName>,
        max: usize,
    ) -> Result<Vec<ProcessView>, ApiError> {
        self.ask(|answer| Command::Processes(after, max, answer))
            .await
    }

    /// One process definition.
    ///
    /// # Errors
    /// `unknown-process`.
    pub async fn process(&self, name: ProcessName) -> Result<ProcessView, ApiError> {
        self.try_ask(|answer| Command::Process(name, answer)).await
    }

    /// Why a queue does or does not trigger.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn explain(&self, name: QueueName) -> Result<Explanation, ApiError> {
        self.explain_to(name, VisibleQueues::default()).await
    }

    /// The same for somebody who may see only some queues: no other is named.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub async fn explain_to(
        &self,
        name: QueueName,
        seen: VisibleQueues,
    ) -> Result<Explanation, ApiError> {
        self.try_ask(|answer| Command::Explain(name, seen, answer))
            .await
    }

    /// Applies a plugin's update; answers when it is durable and in force.
    ///
    /// # Errors
    /// [`PluginRefusal`]: the directory quarantines the plugin with that reason.
    pub async fn plugin_changed(&self, update: PluginUpdate) -> Result<(), PluginRefusal> {
        self.ask(|answer| Command::Plugin(Box::new(update), answer))
            .await
            .unwrap_or_else(|error| Err(PluginRefusal(error.message)))
    }

    /// Says that the plugins directory has been read for the first time: what it has not told of is
    /// not there. See [`awaits_plugins`](crate::ManagerConfig::awaits_plugins).
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn plugins_read(&self) -> Result<(), ApiError> {
        self.ask(Command::PluginsRead).await
    }

    /// All plugins, by name.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn plugins(&self) -> Result<Vec<PluginView>, ApiError> {
        self.plugins_after(None, usize::MAX).await
    }

    /// Plugins, by name: those that come after a name, at most `max`.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn plugins_after(
        &self,
        after: Option<PluginName>,
        max: usize,
    ) -> Result<Vec<PluginView>, ApiError> {
        self.ask(|answer| Command::Plugins(after, max, answer))
            .await
    }

    /// Files in the plugins directory whose names no plugin can have.
    #[must_use]
    pub fn ignored_files(&self) -> Vec<IgnoredFile> {
        self.ignored_files.lock().clone()
    }

    /// The plugins directory tells them.
    pub fn set_ignored_files(&self, files: Vec<IgnoredFile>) {
        *self.ignored_files.lock() = files;
    }

    /// One plugin.
    ///
    /// # Errors
    /// `unknown-plugin`.
    pub async fn plugin(&self, name: PluginName) -> Result<PluginView, ApiError> {
        self.try_ask(|answer| Command::PluginOne(name, answer))
            .await
    }

    /// The host in numbers.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn status(&self) -> Result<StatusView, ApiError> {
        self.ask(Command::Status).await
    }

    /// The ledger.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn ledger(&self) -> Result<LedgerView, ApiError> {
        self.ask(Command::Ledger).await
    }

    /// Alarms that are raised, the newest first.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn alarms(&self) -> Result<AlarmsView, ApiError> {
        self.ask(Command::Alarms).await
    }

    /// Raises the alarm `tokens-unusable` with that reason, or clears it.
    ///
    /// # Errors
    /// Only when the manager has ended.
    pub async fn report_tokens(&self, fault: Option<String>) -> Result<(), ApiError> {
        self.ask(|answer| Command::TokensFault(fault, answer)).await
    }

    /// Every alarm in numbers, without asking the loop: for metrics.
    #[must_use]
    pub fn alarm_counts(&self) -> Vec<AlarmCount> {
        self.shared.alarm_counts.all()
    }

    /// What happens from now on. A reader that lags behind skips events and is told so.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<HostEvent> {
        self.shared.events.subscribe()
    }

    /// The store's health.
    #[must_use]
    pub fn store_status(&self) -> StoreStatus {
        self.shared.store_status()
    }

    /// Whether work can be taken on: recovered, writing, not stopping.
    ///
    /// # Errors
    /// What is missing, in a sentence.
    pub fn is_ready(&self) -> Result<(), String> {
        if self.shared.phase() >= Phase::Draining {
            return Err("the queue manager is stopping".to_owned());
        }
        match self.store_status().stopped {
            None => Ok(()),
            Some(why) => Err(format!(
                "the store does not write: {}",
                crate::contract::status::store_word(Some(why))
            )),
        }
    }

    /// Starts no more tasks, and answers when none runs. Clients notice nothing.
    pub async fn finish_tasks(&self) {
        self.shared.enter(Phase::HandingOver);
        self.shared.inbox.wake_loop();
        self.until_idle().await;
    }

    /// Starts no more tasks, and ends the waits of clients.
    pub fn drain(&self) {
        self.shared.enter(Phase::Draining);
        self.shared.inbox.wake_loop();
    }

    /// Answered when no task runs.
    pub(crate) async fn until_idle(&self) {
        // An ended manager runs no task.
        let _ = self.ask(Command::UntilIdle).await;
    }
}

fn stopping() -> ApiError {
    ApiError::new(Code::Draining, "the queue manager is stopping")
}
