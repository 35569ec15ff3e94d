//! Registers, lists and drains workers, and authorizes their component downloads.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use super::handle::Workers;
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::task::ComponentVersion;
use crate::contract::worker::{Offer, WorkerRights, WorkersView};
use crate::tasks::{TaskHost, WorkerSeat};

impl Workers<'_> {
    /// Registers a worker without waiting for the scheduler. Its tasks are started on `task_host`,
    /// which the scheduler keeps until the session is closed and those tasks have ended.
    ///
    /// # Errors
    /// `invalid-worker`, `worker-name-taken`, `too-many-workers`, `store-moved`.
    pub fn register(
        self,
        offer: Offer,
        rights: WorkerRights,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<WorkerSeat, ApiError> {
        self.handle.check_owner()?;
        self.handle
            .seats
            .seat(self.shared, offer, rights, task_host)
    }

    /// Returns the component version with this digest, if the worker's rights allow it to run that
    /// component.
    ///
    /// # Errors
    /// The manager is stopping.
    pub async fn component(
        self,
        rights: WorkerRights,
        digest: String,
    ) -> Result<Option<ComponentVersion>, ApiError> {
        self.ask(|answer| Command::WorkerComponent(rights, digest, answer))
            .await
    }

    /// Returns the machines that run tasks.
    ///
    /// # Errors
    /// The manager is stopping.
    pub async fn list(self) -> Result<WorkersView, ApiError> {
        self.ask(Command::Workers).await
    }

    /// Subscribes to the names of the drained machines.
    #[must_use]
    pub fn drained(self) -> watch::Receiver<BTreeSet<String>> {
        self.handle.seats.drained.subscribe()
    }

    /// Drains a machine or returns it to service, and waits until the change is durable. `name` is
    /// a worker, `host`, or a host of the shared store. A drained machine's tasks end after their
    /// current unit of work.
    ///
    /// # Errors
    /// `unknown-machine`, `too-many-workers`, or a failed write.
    pub async fn drain(self, name: String, on: bool) -> Result<WorkersView, ApiError> {
        self.try_ask(|answer| Command::Drain(name, on, answer))
            .await
    }
}
