//! Makes a channel compare its two ends after it has forwarded requests or moved a queue. Neither
//! sends a batch, so nothing else would detect a restore of the receiver.

use std::sync::Arc;

use oncue_core::time::Timestamp;

use super::homes::mover::beside_loop;
use crate::queues::ManagerState;
use crate::queues::channel::Channel;
use crate::tasks::channel::Sender;

/// Starts a comparison if `channel` has been used since the last one, and the next one is due.
pub(super) fn follow_forwarding(
    shared: &Arc<ManagerState>,
    channel: &Arc<Channel>,
    now: Timestamp,
) {
    let mut status = channel.status.lock();
    if !status.forwarding.take_due_comparison(now) {
        return;
    }
    (status.is_in_step, status.wants_check) = (false, true);
    // A pause or an operator's stop holds the channel's task, but not the forwarded requests. Only
    // the first contact cannot wait, because it records the receiver's id.
    let is_held = !status.may_send || status.progress.stop.is_some();
    let is_first = status.progress.origins.is_none() && !status.progress.has_fault();
    if is_held && is_first && !std::mem::replace(&mut status.forwarding.is_probing, true) {
        drop(status);
        let (state, channel) = (Arc::clone(shared), Arc::clone(channel));
        beside_loop(shared, async move {
            Sender::new(&state, &channel).probe().await;
        });
    }
}
