//! Lists targets (the external services that handlers call) and operates their circuit breakers.

use oncue_core::names::TargetName;

use super::handle::Targets;
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::target::{CircuitAction, TargetView, TargetsView};

impl Targets<'_> {
    /// Returns all targets (external services that handlers call) that are configured on a queue.
    ///
    /// # Errors
    /// The manager is stopping.
    pub async fn list(self) -> Result<TargetsView, ApiError> {
        self.ask(Command::Targets).await
    }

    /// Probes or closes the circuit breaker of a target (an external service that handlers call).
    ///
    /// # Errors
    /// `unknown-target`.
    pub async fn operate_circuit(
        self,
        target: TargetName,
        action: CircuitAction,
    ) -> Result<TargetView, ApiError> {
        self.ask(|answer| Command::Circuit(target, action, answer))
            .await?
    }
}
