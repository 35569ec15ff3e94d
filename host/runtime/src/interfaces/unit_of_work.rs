//! `oncue:handler/unit-of-work`: commits or backs out a unit of work during a task. The session
//! allows this only in trigger style.

use oncue_manager::contract::port::PortError;

use super::Guest;
use super::bindings::oncue::handler::types::Error;
use super::bindings::oncue::handler::unit_of_work::Host;
use super::types::refusal;

impl Host for Guest {
    async fn commit(&mut self) -> wasmtime::Result<Result<(), Error>> {
        match self.session()?.commit().await {
            Ok(()) => Ok(Ok(())),
            // The unit was backed out but the task continues. The next get begins a new unit.
            Err(PortError::Conflict(text)) => Ok(Err(Error::Other(text))),
            Err(error) => Ok(Err(refusal(error)?)),
        }
    }

    async fn backout(&mut self) -> wasmtime::Result<()> {
        self.session()?.backout().await;
        Ok(())
    }
}
