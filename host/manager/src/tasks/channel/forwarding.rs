//! Detects a restore of the receiver after it has executed forwarded requests or received a queue.

use oncue_core::channel::{Stop, StopCause, reset_hint};
use oncue_core::code::Code;
use oncue_core::unit_of_work::Unit;

use super::Sender;
use crate::contract::error::ApiError;
use crate::contract::link::LinkError;
use crate::contract::transfer::TransferAnswer;

impl Sender<'_> {
    /// Stores `origin` as the id of the store that executes the forwarded requests, unless an id is
    /// already stored. After a failure, the next request tries again.
    pub(crate) async fn record_home(&self, origin: u32) {
        {
            let mut status = self.channel.status.lock();
            status.forwarding.latest_home = Some(origin);
            if status.progress.forwarded_to.is_some() {
                return;
            }
        }
        let held = self.channel.held.lock().await;
        let mut progress = self.channel.progress();
        if progress.forwarded_to.is_none() {
            progress.forwarded_to = Some(origin);
            drop(self.save(progress, Unit::default(), &held).await);
        }
    }

    /// Does the same as [`Self::record_home`] for a queue's move, whose responses carry no id.
    pub(crate) async fn ask_for_home(&self) {
        let is_known = self.channel.status.lock().progress.forwarded_to.is_some();
        if !is_known && let Ok(TransferAnswer::Stands(theirs)) = self.exchange(None).await {
            self.record_home(theirs.origin).await;
        }
    }

    /// Returns whether `error` only shows that a channel with nothing to send has a token for
    /// forwarded requests alone. Such a token lacks the right `transfer`, which is no outage.
    pub(super) fn only_forwards(&self, error: &LinkError) -> bool {
        matches!(error, LinkError::Refused { code, .. } if code == Code::NotPermitted.as_str())
            && self.shared.depth(&self.channel.queue) == 0
            && self.channel.status.lock().forwarding.has_forwarded()
    }

    /// Stops the channel if a forwarded request was executed by another store than the earlier
    /// ones. This replaces the comparison for a channel whose token may not make one.
    pub(super) async fn check_latest_home(&self) -> Result<(), ApiError> {
        let held = self.channel.held.lock().await;
        let progress = self.channel.progress();
        let latest = self.channel.status.lock().forwarding.latest_home;
        let ids = progress.forwarded_to.zip(latest);
        if progress.stop.is_some() || ids.is_none_or(|(known, latest)| known == latest) {
            return Ok(());
        }
        let detail = format!(
            "because the receiver's store was restored, recreated or repaired. Requests that were \
             forwarded after its backup are lost. Repeat such a put with its ORIGINAL idempotency \
             key.{hint}",
            hint = reset_hint(self.channel.name.as_str())
        );
        let stop = Stop::new(StopCause::ReceiverRestored, detail, self.shared.now());
        self.stop(&held, stop).await
    }
}
