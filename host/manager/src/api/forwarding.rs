//! Lets the code that forwards a client's request tell the channel what happened. A forwarded
//! request uses a channel's address and token, but not its task.

use std::fmt;
use std::sync::Arc;

use oncue_core::names::ManagerName;

use super::handle::Homes;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::channel::Channel;
use crate::tasks::channel::Sender;

/// Reports forwarded requests to their channel. Does nothing if the channel is not defined.
#[derive(Clone)]
pub struct ForwardReporter {
    shared: Arc<ManagerState>,
    channel: Option<Arc<Channel>>,
}

impl ForwardReporter {
    /// Reports that a request is about to be sent.
    pub fn sending(&self) {
        self.channel.iter().for_each(|it| it.note_forwarding());
    }

    /// Reports that the store with the id `origin` has executed a request. Await this before
    /// responding to the client, so that the channel can detect a restore that undoes the request.
    ///
    /// # Errors
    /// Fails if a new id cannot be stored. A put must then not be acknowledged.
    pub async fn succeeded(&self, origin: u32) -> Result<(), ApiError> {
        // A channel that was deleted during the request must not overwrite its successor's state.
        let is_current = |channel: &&Arc<Channel>| {
            let current = self.shared.channels.get(&channel.name);
            current.is_some_and(|it| Arc::ptr_eq(&it, channel))
        };
        match self.channel.as_ref().filter(is_current) {
            Some(channel) => Sender::new(&self.shared, channel).record_home(origin).await,
            None => Ok(()),
        }
    }

    /// Reports that the other manager could not be reached. The channel then tries to reach it,
    /// and raises `channel-retrying` if that keeps failing.
    pub fn failed(&self) {
        if let Some(channel) = &self.channel {
            let mut status = channel.status.lock();
            (status.is_in_step, status.wants_check) = (false, true);
        }
    }
}

impl fmt::Debug for ForwardReporter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ForwardReporter")
    }
}

impl Homes<'_> {
    /// Returns the id of the local store, for the response to a forwarded request.
    #[must_use]
    pub fn store_origin(self) -> u32 {
        self.shared.store.next_id().origin
    }

    /// Returns the reporter for requests that are forwarded to `manager`.
    #[must_use]
    pub fn reporter_for(self, manager: &ManagerName) -> ForwardReporter {
        ForwardReporter {
            shared: Arc::clone(self.shared),
            channel: self.shared.channels.get(manager),
        }
    }
}
