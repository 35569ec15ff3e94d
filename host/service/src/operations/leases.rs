//! Gets messages under leases, and settles them.

use oncue_access::WaitingCaller;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trace::TraceContext;
use oncue_core::unit_of_work::LeaseToken;
use oncue_manager::Handle;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::status::Leased;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Leases, leases, "leases");

/// The result of a get request. If it is dropped before [`Self::delivered`] is called, the leases
/// are released and the messages become available again.
pub struct Got {
    /// The messages that were leased to the caller.
    pub leased: Vec<Leased>,
    /// Whether the queue has a `home` attribute, which names the queue manager that stores it. If
    /// so, the client may acknowledge the messages through a different queue manager.
    pub has_home: bool,
    handle: Handle,
}

impl Got {
    /// Marks the messages as delivered to the caller, so that their leases are not released on
    /// drop.
    pub fn delivered(mut self) {
        self.leased.clear();
    }
}

impl Drop for Got {
    fn drop(&mut self) {
        self.handle
            .leases()
            .release(self.leased.iter().map(|one| one.token).collect());
    }
}

impl Leases<'_> {
    /// Gets messages under leases, waiting up to the request's wait time. `max_bytes` limits the
    /// total size of their bodies. `caller` is the caller's trace context.
    pub async fn get(
        self,
        mut request: GetRequest,
        max_bytes: u64,
        caller: Option<TraceContext>,
    ) -> Result<Got> {
        self.authorize(GetMessages, OnQueue(&request.queue))?;
        let handle = self.handle().called_from(caller);
        let has_home =
            handle.homes().in_use() && handle.homes().queue_with_home(&request.queue).is_some();
        let permit = (request.wait > 0).then(|| self.limits().waiting.take_one(self.holder()));
        let permit = permit.transpose();
        if permit.is_err() {
            // Only the waiting is refused: a message that is there is handed out.
            request.wait = 0;
        }
        let credentials = self.waiting_caller();
        let get = handle.leases().get_within(request, max_bytes);
        let leased = tokio::select! {
            // First, so that messages that are already leased are not dropped for a stop.
            biased;
            got = get => got.map_err(|it| self.redact(it))?,
            () = self.service.stopped() => Vec::new(),
            () = credentials.lost() => return Err(WaitingCaller::error()),
        };
        if leased.is_empty() {
            permit?;
        }
        Ok(Got {
            leased,
            has_home,
            handle,
        })
    }

    /// Acknowledges a leased message, which removes it permanently.
    pub async fn ack(self, token: LeaseToken, caller: Option<TraceContext>) -> Result<()> {
        let handle = self.handle().called_from(caller);
        self.perform(AckLease, OnHost, handle.leases().ack(token))
            .await
    }

    /// Puts a leased message back on its queue, and counts a failed attempt.
    pub async fn nack(
        self,
        token: LeaseToken,
        reason: Option<String>,
        delay: Option<Millis>,
        caller: Option<TraceContext>,
    ) -> Result<()> {
        let handle = self.handle().called_from(caller);
        let work = handle.leases().nack(token, reason, delay);
        self.perform(NackLease, OnHost, work).await
    }

    /// Extends a lease, counting from now, and returns its new expiry time.
    pub async fn extend(self, token: LeaseToken, lease: Millis) -> Result<Timestamp> {
        let work = self.handle().leases().extend(token, lease);
        self.perform(ExtendLease, OnHost, work).await
    }
}
