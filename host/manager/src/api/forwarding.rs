//! Lets the code that forwards a client's request tell the channel what happened. A forwarded
//! request uses a channel's address and token, but not its task.

use std::fmt;
use std::sync::Arc;

use oncue_core::names::{ManagerName, QueueName};

use super::handle::Homes;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::channel::Channel;
pub use crate::queues::forward_failures::ForwardKind;
use crate::tasks::channel::Sender;

/// Reports a forwarded request to its channel, if that is defined, and to its queue's alarm.
#[derive(Clone)]
pub struct ForwardReporter {
    shared: Arc<ManagerState>,
    home: ManagerName,
    channel: Option<Arc<Channel>>,
    request: Option<(QueueName, ForwardKind)>,
}

impl ForwardReporter {
    /// Makes the request's result count for the alarm `forwarding-failing` of `queue`.
    pub fn track(&mut self, queue: &QueueName, kind: ForwardKind) {
        self.request = Some((queue.clone(), kind));
    }

    /// Reports that the request has succeeded.
    pub fn succeeded(&self) {
        if let Some(request) = &self.request {
            self.shared.homes.forward_failures.clear(request);
        }
    }

    /// Reports that the request has failed for a `cause` that the client cannot fix.
    pub fn failed(&self, cause: &str) {
        if let Some(request) = &self.request {
            let failures = &self.shared.homes.forward_failures;
            failures.record(request, &self.home, cause, self.shared.now());
        }
    }

    /// Reports that a request is about to be sent. Returns the id of the only store that may
    /// execute it, once that id is known.
    #[must_use]
    pub fn sending(&self) -> Option<u32> {
        let channel = self.channel.as_ref()?;
        channel.note_forwarding();
        channel.status.lock().progress.home_store()
    }

    /// Reports that the store with the id `origin` has executed a request. Await this before
    /// responding to the client, so that the channel can detect a restore that undoes the request.
    ///
    /// # Errors
    /// Fails if the id cannot be stored or another is known. A put must then not be acknowledged.
    pub async fn executed_by(&self, origin: u32) -> Result<(), ApiError> {
        match self.sender() {
            Some(sender) => sender.record_home(origin).await,
            None => Ok(()),
        }
    }

    /// Reports that the store with the id `origin` has refused a request that was meant for another
    /// store. This stops the channel.
    pub async fn refused_by(&self, origin: u32) {
        if let Some(sender) = self.sender() {
            // If the stop cannot be stored, the next request is refused too and tries again.
            drop(sender.stop_for_other_home(origin).await);
        }
    }

    /// Returns `None` if the channel was deleted during the request, because the request must not
    /// overwrite the state of the channel's successor.
    fn sender(&self) -> Option<Sender<'_>> {
        let channel = self.channel.as_ref()?;
        let current = self.shared.channels.get(&channel.name)?;
        Arc::ptr_eq(&current, channel).then(|| Sender::new(&self.shared, channel))
    }

    /// Reports that the request has failed because the other manager could not be reached. The
    /// channel then tries to reach it, and raises `channel-retrying` if that keeps failing.
    pub fn unreachable(&self, cause: &str) {
        self.failed(cause);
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
    /// Records that this manager has executed a request that another manager forwarded to it.
    pub fn note_forwarded_request(self) {
        self.shared.volatility.note_sender();
    }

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
            home: manager.clone(),
            channel: self.shared.channels.get(manager),
            request: None,
        }
    }
}
