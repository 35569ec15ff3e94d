//! A guest's looks at a queue, which take nothing from it.

use oncue_core::names::QueueName;
use oncue_store::{Browse, Page};

use super::session::{MAX_BROWSE, TaskSession};
use crate::contract::port::PortError;
use crate::contract::probe::SessionCall;

impl TaskSession {
    /// [`Self::browse`] on a host.
    pub(super) async fn browse_live(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
        max: u32,
    ) -> Result<Page, PortError> {
        self.probe(SessionCall::Browse(queue))?;
        self.granted("browse", self.may_browse(queue), queue)?;
        self.guest_catches_up().await?;
        self.unit.lock().seen.browsed = true;
        let browse = Browse {
            queue: queue.clone(),
            cursor,
            max: max.min(MAX_BROWSE) as usize,
            now: self.shared.now(),
            ready_only: true,
        };
        self.shared
            .store
            .browse(&browse)
            .map(|page| self.shared.to_wall(page))
            .map_err(|error| PortError::Other(error.to_string()))
    }

    /// [`Self::depth`] on a host.
    pub(super) async fn depth_live(&self, queue: &QueueName) -> Result<u64, PortError> {
        self.probe(SessionCall::Depth(queue))?;
        let queue_state = self.may_count(queue)?;
        self.guest_catches_up().await?;
        self.unit.lock().seen.browsed = true;
        Ok(queue_state.depth())
    }
}
