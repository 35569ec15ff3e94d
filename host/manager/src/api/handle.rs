//! The [`Handle`] through which front ends use a queue manager.
//!
//! The handle itself has the methods for puts and for operations on the whole host. All other
//! operations are grouped by kind of object into resource types that borrow the handle, as in
//! `handle.queues().define(..)`.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trace::TraceContext;
use oncue_store::StoreStatus;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use super::lease_locks::LeaseLocks;
use super::worker_protocol::Joined;
use crate::contract::command::{Answer, Command, PauseTarget};
use crate::contract::definition_set::{DefinitionChange, DefinitionSet};
use crate::contract::error::ApiError;
use crate::contract::plugin::{IgnoredFile, PluginCommand};
use crate::contract::status::{HostEvent, LedgerView, StatusView};
use crate::queues::event::InboxRefused;
use crate::queues::route::Route;
use crate::queues::{ManagerState, Phase, QueueState};
use crate::tasks::seats::Seats;

/// A handle for calling a queue manager. It is cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: Arc<ManagerState>,
    pub(super) plugins: mpsc::Sender<PluginCommand>,
    pub(crate) seats: Arc<Seats>,
    pub(super) joined: Arc<Joined>,
    /// Whether the host has a plugins directory. Without one, nothing receives plugin commands such
    /// as a rollback.
    pub(super) has_directory: bool,
    pub(super) ignored_files: Arc<parking_lot::Mutex<Vec<IgnoredFile>>>,
    pub(super) lease_locks: Arc<LeaseLocks>,
    /// The caller's trace context, to which spans are linked.
    pub(super) caller: Option<TraceContext>,
    /// A channel that closes when the waiting client disconnects.
    pub(super) client: Option<watch::Receiver<()>>,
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
            joined: Arc::new(Joined::new(worker_timeout)),
            has_directory,
            ignored_files: Arc::default(),
            lease_locks: Arc::default(),
            caller: None,
            client: None,
        }
    }

    /// Returns a handle that links the spans of its gets, acks and nacks to the caller's trace.
    #[must_use]
    pub fn called_from(&self, caller: Option<TraceContext>) -> Self {
        Self {
            caller,
            ..self.clone()
        }
    }

    pub(super) async fn ask<T>(
        &self,
        make: impl FnOnce(Answer<T>) -> Command,
    ) -> Result<T, ApiError> {
        let (answer, wait) = oneshot::channel();
        self.shared
            .inbox
            .command(make(answer))
            .map_err(|refused| match refused {
                InboxRefused::Full => ApiError::new(
                    Code::TooManyRequests,
                    "the queue manager has too many commands waiting, so this command was not run; \
                     try again",
                ),
                InboxRefused::Closed => self.refusal(stopping()),
            })?;
        wait.await.map_err(|_| stopping())
    }

    /// Sends a command to the scheduler like [`Self::ask`], for commands that can fail.
    pub(super) async fn try_ask<T>(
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

    /// Determines which local queue stores a message that is put to `queue`. For a queue on another
    /// queue manager, this is a transmission queue.
    #[inline]
    pub(super) fn route(&self, queue: &QueueName) -> Result<Route, ApiError> {
        self.check_owner()?;
        self.shared.route(queue).map_err(|error| match error.code {
            Code::UnknownQueue if !queue.is_remote() && !self.shared.has_home(queue) => {
                self.refusal(self.shared.unknown_queue(queue))
            }
            _ => self.refusal(*error),
        })
    }

    /// Prepares for a shutdown that has just been requested.
    pub fn stop_was_asked(&self) {
        // If the host is killed during the shutdown, the messages in flight are not to blame, so
        // they must return to their queues without a failed attempt. Unused queues (`x-expires`)
        // must not be deleted, because the shutdown is about to disconnect their clients.
        self.shared.declared.suspend_expiry();
        self.shared.in_flight.clear_suspects();
    }

    /// Returns the current wall-clock time. The handle reports all times by this clock.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.shared.wall()
    }

    /// Returns the most recent jump of the wall clock recorded for this data directory.
    #[must_use]
    pub fn last_clock_step(&self) -> Option<crate::contract::time::ClockStep> {
        self.shared.to_wall(self.shared.time.last_step())
    }

    /// Returns the host's status.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn status(&self) -> Result<StatusView, ApiError> {
        self.ask(Command::Status).await
    }

    /// Returns the total and used capacity for running tasks, across all machines.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn ledger(&self) -> Result<LedgerView, ApiError> {
        self.ask(Command::Ledger).await
    }

    /// Subscribes to the host's events. A subscriber that falls behind misses events and receives a
    /// lag error.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<HostEvent> {
        self.shared.events.subscribe()
    }

    /// Returns the store's health.
    #[must_use]
    pub fn store_status(&self) -> StoreStatus {
        self.shared.store_status()
    }

    /// Checks that the manager can accept work, which means that it is not stopping and its store
    /// accepts writes.
    ///
    /// # Errors
    /// A description of why the manager is not ready.
    pub fn is_ready(&self) -> Result<(), String> {
        if self.shared.phase() >= Phase::Draining {
            return Err("the queue manager is stopping".to_owned());
        }
        match self.store_status().stopped {
            None => Ok(()),
            Some(why) => Err(format!(
                "the store is not accepting writes, because its state is \"{state}\"",
                state = crate::contract::status::store_word(Some(why))
            )),
        }
    }

    /// Stops starting new tasks and waits until all running tasks have ended. Client requests are
    /// still served.
    pub async fn finish_tasks(&self) {
        self.shared.enter(Phase::HandingOver);
        self.shared.inbox.wake_loop();
        self.until_idle().await;
    }

    /// Stops starting new tasks, and makes all waiting get requests return.
    pub fn drain(&self) {
        self.shared.enter(Phase::Draining);
        self.shared.inbox.wake_loop();
    }

    /// Waits until no task is running.
    pub(crate) async fn until_idle(&self) {
        // An error means that the manager has stopped, so no task is running.
        let _ = self.ask(Command::UntilIdle).await;
    }

    /// Returns this queue manager's name.
    #[must_use]
    pub fn manager_name(&self) -> &str {
        &self.shared.name
    }

    /// Returns a copy of this handle that watches for a client disconnect. Operations that are
    /// waiting for a plugin to load then give up instead of starting their work.
    ///
    /// `client` is a watch channel. Drop its `Sender` to signal the disconnect.
    #[must_use]
    pub fn awaited_by(&self, client: Option<watch::Receiver<()>>) -> Self {
        Self {
            client,
            ..self.clone()
        }
    }

    /// Returns the changes that applying a set of definitions would make, without applying them.
    /// Objects that the set does not name are unaffected.
    ///
    /// # Errors
    /// `invalid-definition` with the validation errors of all definitions.
    pub async fn look_at_definitions(
        &self,
        set: DefinitionSet,
    ) -> Result<Vec<DefinitionChange>, ApiError> {
        self.try_ask(|answer| Command::Apply(set, None, answer))
            .await
    }

    /// Applies a set of definitions in one atomic write, provided that the resulting changes equal
    /// the changes that the caller approved (`agreed`).
    ///
    /// # Errors
    /// Those of [`Handle::look_at_definitions`], `definitions-changed` if the changes differ, or a
    /// failed write.
    pub async fn apply_definitions(
        &self,
        set: DefinitionSet,
        agreed: Vec<DefinitionChange>,
    ) -> Result<Vec<DefinitionChange>, ApiError> {
        self.try_ask(|answer| Command::Apply(set, Some(agreed), answer))
            .await
    }

    /// Waits until every change that was already requested has taken effect or failed.
    ///
    /// # Errors
    /// Fails if the manager has stopped or has too many commands waiting.
    pub async fn finish_commands(&self) -> Result<(), ApiError> {
        self.ask(Command::Barrier).await
    }

    /// Pauses or resumes all triggering.
    ///
    /// # Errors
    /// A failed write.
    pub async fn pause_host(&self, paused: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Pause(PauseTarget::Host, paused, answer))
            .await
    }
}

pub(super) fn stopping() -> ApiError {
    ApiError::new(Code::Draining, "the queue manager is stopping")
}

/// Defines a type for each area of the API, such as [`Queues`], and the [`Handle`] method that
/// returns it.
macro_rules! resources {
    ($($(#[$doc:meta])* $method:ident: $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy)]
        pub struct $name<'a> {
            pub(super) handle: &'a Handle,
            #[allow(dead_code, reason = "some resources only send commands to the loop")]
            pub(super) shared: &'a Arc<ManagerState>,
        }

        #[allow(dead_code, reason = "not every resource needs each of these")]
        impl $name<'_> {
            pub(super) async fn ask<T>(
                self,
                make: impl FnOnce(Answer<T>) -> Command,
            ) -> Result<T, ApiError> {
                self.handle.ask(make).await
            }

            pub(super) async fn try_ask<T>(
                self,
                make: impl FnOnce(Answer<Result<T, ApiError>>) -> Command,
            ) -> Result<T, ApiError> {
                self.handle.try_ask(make).await
            }

            pub(super) fn refusal(self, error: impl Into<ApiError>) -> ApiError {
                self.handle.refusal(error)
            }
        }

        impl Handle {
            $(#[$doc])*
            #[inline]
            #[must_use]
            pub fn $method(&self) -> $name<'_> {
                let (handle, shared) = (self, &self.shared);
                $name { handle, shared }
            }
        }
    )*};
}

resources! {
    /// The API for reading, searching, removing and resending messages.
    messages: Messages,
    /// The API for getting messages under a lease, and for settling those leases.
    leases: Leases,
    /// The API for listing and managing the consumers of queues.
    consumers: Consumers,
    /// Summarises, redrives, discards and imports dead letters.
    dead_letters: DeadLetters,
    /// Defines, controls and inspects queues.
    queues: Queues,
    /// The API for declaring, deleting and purging queues with AMQP semantics.
    declared: Declared,
    /// Changes and inspects exchanges and bindings.
    exchanges: Exchanges,
    /// The API for managing process definitions.
    processes: Processes,
    /// The API for inspecting plugins, and for promoting or rolling back their versions.
    plugins: Plugins,
    /// The API for reading and editing the key-value state of plugins.
    state: State,
    /// The API for managing channels, and for receiving messages from other queue managers.
    channels: Channels,
    /// The API for managing and testing the databases that handlers use.
    databases: Databases,
    /// The API for finding which queue manager stores a queue, and for moving queues between
    /// managers.
    homes: Homes,
    /// The API for backing up the running host.
    backups: Backups,
    /// Reads task records and the recordings of failures.
    tasks: Tasks,
    /// The API for inspecting and draining remote workers, and for handling their requests.
    workers: Workers,
    /// Inspects targets (the external services that handlers call) and operates their circuit
    /// breakers.
    targets: Targets,
    /// The API for reading the current metrics.
    metrics: Metrics,
    /// Lists and counts alarms.
    alarms: Alarms,
}

/// Returns the error for a get or a subscription on a queue that has `get=disabled`.
pub(super) fn get_disabled(queue: &QueueName) -> ApiError {
    let text = format!(
        "get is disabled for queue \"{queue}\"; enable it by setting the queue's attribute \
         get=enabled"
    );
    ApiError::new(Code::GetDisabled, text)
}
