//! Workers: their seats, what they may fetch, a look at them, and taking a machine out.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use super::Handle;
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::task::ComponentVersion;
use crate::contract::worker::{Offer, WorkerRights, WorkersView};
use crate::tasks::{TaskHost, WorkerSeat};

impl Handle {
    /// Lets a worker join, without waiting for the loop. Its tasks are started on `task_host`,
    /// which the loop keeps until the seat is closed and those tasks have ended.
    ///
    /// # Errors
    /// `invalid-worker`, `worker-name-taken`, `too-many-workers`, `store-moved`.
    pub fn seat_worker(
        &self,
        offer: Offer,
        rights: WorkerRights,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<WorkerSeat, ApiError> {
        self.check_owner()?;
        self.seats.seat(&self.shared, offer, rights, task_host)
    }

    /// The version of this digest, if a worker with these rights could be given a task of it.
    ///
    /// # Errors
    /// The manager is stopping.
    pub async fn worker_component(
        &self,
        rights: WorkerRights,
        digest: String,
    ) -> Result<Option<ComponentVersion>, ApiError> {
        self.ask(|answer| Command::WorkerComponent(rights, digest, answer))
            .await
    }

    /// The machines that run tasks.
    ///
    /// # Errors
    /// The manager is stopping.
    pub async fn workers(&self) -> Result<WorkersView, ApiError> {
        self.ask(Command::Workers).await
    }

    /// The names of the drained machines, and each change of them.
    #[must_use]
    pub fn drained(&self) -> watch::Receiver<BTreeSet<String>> {
        self.seats.drained.subscribe()
    }

    /// Takes a machine out, or back in: a worker, `host`, or a host of the shared store. Answers
    /// when that is durable; tasks end at their next boundary.
    ///
    /// # Errors
    /// `unknown-machine`, `too-many-workers`, or the store's refusal.
    pub async fn drain_machine(&self, name: String, on: bool) -> Result<WorkersView, ApiError> {
        self.try_ask(|answer| Command::Drain(name, on, answer))
            .await
    }
}
