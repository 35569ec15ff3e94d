//! Detects a restore of the receiver after it has executed forwarded requests or received a queue.

use oncue_core::channel::{Progress, Stop, StopCause, reset_hint};
use oncue_core::code::Code;
use oncue_core::unit_of_work::Unit;

use super::Sender;
use crate::contract::error::ApiError;
use crate::contract::link::LinkError;
use crate::contract::transfer::TransferAnswer;

impl Sender<'_> {
    /// Handles `origin`, the id of the store that has executed a forwarded request. The first id is
    /// stored, and any other stops the channel.
    pub(crate) async fn record_home(&self, origin: u32) -> Result<(), ApiError> {
        // Another request may store its id first, so the ids are compared afterwards.
        if self.channel.status.lock().progress.forwarded_to.is_none() {
            self.save_home(origin).await?;
        }
        let (known, cause) = {
            let progress = &self.channel.status.lock().progress;
            let cause = progress.stop.as_ref().map(|stop| stop.cause);
            (progress.forwarded_to, cause)
        };
        match cause {
            _ if known == Some(origin) => Ok(()),
            Some(StopCause::ReceiverRestored) => Ok(()),
            None | Some(StopCause::Operator) => self.stop_for_other_home(origin).await,
            // The stop cannot be replaced, because its own cause would be lost.
            Some(_) => Err(ApiError::new(
                Code::CommitUnknown,
                "the store has changed while the channel is stopped for another cause",
            )),
        }
    }

    async fn save_home(&self, origin: u32) -> Result<(), ApiError> {
        let held = self.channel.held.lock().await;
        let mut progress = self.channel.progress();
        if progress.forwarded_to.is_some() {
            return Ok(());
        }
        progress.forwarded_to = Some(origin);
        self.save(progress, Unit::default(), &held).await
    }

    /// Stops the channel at once, because the store `origin` may be gone by the next comparison.
    async fn stop_for_other_home(&self, origin: u32) -> Result<(), ApiError> {
        // With the receiver's position, one reset is enough. The token may lack the right to ask.
        let answer = self.exchange(None).await;
        let mut held = self.channel.held.lock().await;
        let progress = self.channel.progress();
        if progress.has_fault() || progress.forwarded_to.is_none_or(|known| known == origin) {
            return Ok(());
        }
        if let Ok(TransferAnswer::Stands(theirs)) = answer
            && theirs.origin == origin
        {
            return self.compare(&mut held, &theirs).await.map(drop);
        }
        let detail = format!(
            "because a forwarded request reached a store that was restored, recreated or repaired. \
             Requests that only the other store has executed are lost. Repeat such a put with its \
             ORIGINAL idempotency key.{hint}",
            hint = reset_hint(self.channel.name.as_str())
        );
        // The reset cannot ask for the id, and must not leave the channel without one.
        let progress = Progress {
            stop: Some(Stop::new(
                StopCause::ReceiverRestored,
                detail,
                self.shared.now(),
            )),
            forwarded_to: Some(origin),
            ..progress
        };
        self.save(progress, Unit::default(), &held).await
    }

    /// Does the same as [`Self::record_home`] for a queue's move, whose responses carry no id.
    pub(crate) async fn ask_for_home(&self) {
        let is_known = self.channel.status.lock().progress.forwarded_to.is_some();
        if !is_known && let Ok(TransferAnswer::Stands(theirs)) = self.exchange(None).await {
            // After a failure, the move's next step tries again.
            drop(self.record_home(theirs.origin).await);
        }
    }

    /// Returns whether `error` only shows that a channel with nothing to send has a token for
    /// forwarded requests alone. Such a token lacks the right `transfer`, which is no outage.
    pub(super) fn only_forwards(&self, error: &LinkError) -> bool {
        matches!(error, LinkError::Refused { code, .. } if code == Code::NotPermitted.as_str())
            && self.shared.depth(&self.channel.queue) == 0
            && self.channel.status.lock().forwarding.has_forwarded()
    }
}
