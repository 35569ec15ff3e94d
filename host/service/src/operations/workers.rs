//! What operators do with machines, and what workers ask of the host.

use std::sync::Arc;

use bytes::Bytes;
use oncue_access::WaitingCaller;
use oncue_access::identity::{Identity, Right};
use oncue_core::code::Code;
use oncue_manager::ApiError;
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::contract::worker::{WorkerRights, WorkersView};

use super::facet::facet;
use crate::blocking::run_blocking;
use crate::entrance::{AuditedEntrance, WorkerAssets};
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Workers, workers, "workers");

fn rights(identity: &Identity) -> WorkerRights {
    WorkerRights {
        identity: identity.name.clone(),
        queues: identity.queues(Right::Work),
        secrets: identity.grants.secrets.clone(),
    }
}

impl Workers<'_> {
    /// Returns the machines that run tasks.
    pub async fn list(self) -> Result<WorkersView> {
        let work = self.handle().workers().list();
        self.perform(ListWorkers, OnHost, work).await
    }

    /// Takes a machine out of service, or returns it to service.
    pub async fn drain(self, machine: &str, drain: bool) -> Result<WorkersView> {
        let operation = if drain { DrainMachine } else { UndoDrain };
        let work = async {
            // The machine could be the only one that can run a queue's tasks.
            if drain {
                self.check_host_stop()?;
            }
            let workers = self.handle().workers();
            workers.drain(machine.to_owned(), drain).await
        };
        self.perform(operation, OnObject(machine), work).await
    }

    /// Accepts a worker's encoded results and returns new work for it, also encoded. Waits briefly
    /// if no work is available.
    pub async fn exchange(self, request: &Bytes) -> Result<Bytes> {
        let work = async {
            self.service.0.serving_workers.call_once(|| {
                let handle = self.handle().clone();
                tokio::spawn(async move { handle.workers().serve().await });
            });
            let mut credentials = self.waiting_caller();
            let mut worker = Arc::clone(&self.principal.identity);
            loop {
                let entrance =
                    AuditedEntrance::new(&self.service, Arc::clone(&worker), self.address);
                let exchange = self.handle().workers().exchange(
                    Some(Arc::new(entrance)),
                    rights(&worker),
                    request.clone(),
                );
                tokio::select! {
                    biased;
                    () = credentials.lost() => {}
                    answer = self.unless_stopping(exchange) => return answer,
                }
                // An exchange may be repeated, so a token that was only altered costs no task.
                worker = credentials.renew().ok_or_else(WaitingCaller::error)?;
            }
        };
        self.perform(Exchange, OnHost, work).await
    }

    /// Returns up to `length` bytes of a plugin's file, starting at `offset`.
    pub async fn component(self, digest: String, offset: u64, length: u64) -> Result<Vec<u8>> {
        let work = async {
            let (version, supplies) = self.version(digest).await?;
            let piece = run_blocking(move || (supplies.piece)(&version, offset, length)).await?;
            piece.map_err(|error| {
                let detail = format!(
                    "the host cannot read its copy of the plugin ({error}); copy the \
                         plugin to the plugins directory again"
                );
                ApiError::new(Code::UnknownPlugin, detail)
            })
        };
        self.perform(ReadComponent, OnHost, work).await
    }

    /// Returns the signatures that the host has for a plugin's file.
    pub async fn signatures(self, digest: String) -> Result<Vec<String>> {
        let work = async {
            let (version, supplies) = self.version(digest).await?;
            run_blocking(move || (supplies.signatures)(&version)).await
        };
        self.perform(ReadSignatures, OnHost, work).await
    }

    /// Finds the plugin version with this digest, if the caller may run it. An unknown version and
    /// a forbidden version give the same error.
    async fn version(self, digest: String) -> Result<(ComponentVersion, WorkerAssets)> {
        let unknown = |detail| ApiError::new(Code::UnknownPlugin, detail);
        let version = self
            .handle()
            .workers()
            .component(rights(self.identity()), digest)
            .await?;
        let detail = "no plugin version with that digest is available to this token";
        let supplies = self.config().supplies.clone();
        Ok((
            version.ok_or_else(|| unknown(detail))?,
            supplies.ok_or_else(|| {
                unknown(
                    "the host has no plugins directory, so it cannot send \
                plugins to workers",
                )
            })?,
        ))
    }
}
