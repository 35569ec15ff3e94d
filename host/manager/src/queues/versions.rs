//! Refuses to store data that an older host of a shared store would misread.

use oncue_core::code::Code;

use super::ManagerState;
use crate::contract::error::ApiError;

impl ManagerState {
    /// Checks that every host of the store understands exchanges, declared queues, encoded names
    /// and AMQP properties. Call it before storing any of them.
    ///
    /// # Errors
    /// `not-supported`, naming a host that must be upgraded first.
    pub(crate) fn require_amqp(&self) -> Result<(), ApiError> {
        let Some(host) = self.member().and_then(|member| member.host_without_amqp()) else {
            return Ok(());
        };
        let text = format!(
            "exchanges and AMQP cannot be used yet, because host \"{}\" of the shared store runs \
             oncue {}, which does not understand them; upgrade or stop that host",
            host.name, host.version
        );
        Err(ApiError::new(Code::NotSupported, text))
    }
}
