//! Keeps forwarded requests and queue moves to one store of the receiver, until an operator accepts
//! another by resetting the channel.

use oncue_core::channel::{Finding, Stop, StopCause, describe_other_home};
use oncue_core::code::Code;
use oncue_core::unit_of_work::Unit;

use super::Sender;
use crate::contract::error::ApiError;
use crate::contract::link::LinkError;
use crate::contract::transfer::TransferAnswer;

impl Sender<'_> {
    /// Handles `origin`, the id of the store that has executed a forwarded request. The first id is
    /// stored, and any other is an error.
    pub(crate) async fn record_home(&self, origin: u32) -> Result<(), ApiError> {
        // Another request may store its id first, so the ids are compared afterwards.
        if self.channel.forwarded_to().is_none() {
            self.save_home(origin).await?;
        }
        if self.channel.forwarded_to() == Some(origin) {
            return Ok(());
        }
        self.stop_for_other_home(origin).await?;
        let text = "another store has executed earlier requests";
        Err(ApiError::new(Code::CommitUnknown, text))
    }

    async fn save_home(&self, origin: u32) -> Result<(), ApiError> {
        let held = self.channel.held.lock().await;
        let mut progress = self.channel.progress();
        if progress.forwarded_to.is_some() || progress.home_store().is_some_and(|it| it != origin) {
            return Ok(());
        }
        progress.forwarded_to = Some(origin);
        self.save(progress, Unit::default(), &held).await
    }

    /// Stops the channel if `origin` is not the store that may execute its forwarded requests. An
    /// existing stop is kept, and the next request after it ends finds the mismatch again.
    pub(crate) async fn stop_for_other_home(&self, origin: u32) -> Result<(), ApiError> {
        let must_stop = || {
            let progress = &self.channel.status.lock().progress;
            progress.stop.is_none() && progress.home_store().is_some_and(|it| it != origin)
        };
        if !must_stop() {
            return Ok(());
        }
        // With the receiver's position, one reset is enough. The token may lack the right to ask.
        let answer = self.exchange(None).await;
        let mut held = self.channel.held.lock().await;
        if !must_stop() {
            return Ok(());
        }
        if let Ok(TransferAnswer::Stands(theirs)) = answer
            && theirs.origin == origin
        {
            return self.compare(&mut held, &theirs).await.map(drop);
        }
        let detail = describe_other_home(&self.channel.name);
        let mut stop = Stop::new(StopCause::ReceiverRestored, detail, self.shared.now());
        stop.refused_by = Some(origin);
        self.stop(&held, stop).await
    }

    /// Does the same as [`Self::record_home`] for a queue's move, whose responses carry no id.
    pub(crate) async fn ask_for_home(&self) {
        if self.channel.forwarded_to().is_none()
            && let Ok(TransferAnswer::Stands(theirs)) = self.exchange(None).await
        {
            // After a failure, the move's next step tries again.
            drop(self.record_home(theirs.origin).await);
        }
    }

    /// Fails, and stops the channel, if the receiver's store is not the one that the channel knows.
    /// Call this before a move, because an idle channel has not noticed a restore.
    pub(crate) async fn check_receiver(&self) -> Result<(), String> {
        if self.channel.progress().home_store().is_none() {
            return Ok(());
        }
        let TransferAnswer::Stands(theirs) = self.exchange(None).await? else {
            return Ok(());
        };
        let mut held = self.channel.held.lock().await;
        let progress = self.channel.progress();
        let finding = progress.judge(self.channel.origin(), &theirs);
        if finding != Finding::Mismatch(StopCause::ReceiverRestored) {
            return Ok(());
        }
        if progress.stop.is_none() {
            (self.compare(&mut held, &theirs).await).map_err(|error| error.message)?;
        }
        let name = &self.channel.name;
        Err(format!(
            "channel \"{name}\" is stopped, because it leads to another store than before; see \
             \"oncue channel show {name}\""
        ))
    }

    /// Returns whether `error` only shows that a channel with nothing to send has a token for
    /// forwarded requests alone. Such a token lacks the right `transfer`, which is no outage.
    pub(super) fn only_forwards(&self, error: &LinkError) -> bool {
        matches!(error, LinkError::Refused { code, .. } if code == Code::NotPermitted.as_str())
            && self.shared.depth(&self.channel.queue) == 0
            && self.channel.status.lock().forwarding.has_forwarded()
    }
}
