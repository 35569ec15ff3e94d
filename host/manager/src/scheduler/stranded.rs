//! Finds failed messages that are ready for a retry, but cannot fire their queue's trigger.
//!
//! The message counts do not tell such a message from a new one, so the head of the queue is read.
//! That happens only after a failure, and is repeated only when messages have left the queue.

use std::collections::BTreeMap;

use oncue_core::alarm::progress::awaits_traffic;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_store::Browse;

use super::context::Context;
use crate::queues::QueueState;

/// The number of messages to read. A failed message is usually among the oldest on its queue.
const MAX_READ: usize = 16;

/// Tracks the queues that may still hold a failed message.
#[derive(Default)]
pub(super) struct StrandedRetries {
    /// Each queue's removal counter when a failed message was last found on it, if one was.
    found_at: BTreeMap<QueueName, Option<u64>>,
}

impl StrandedRetries {
    /// Returns whether the queue holds a failed message that only further messages can get retried.
    /// `has_failed` says whether an attempt has failed since the last check.
    pub(super) fn check(
        &mut self,
        cx: &Context,
        state: &QueueState,
        has_failed: bool,
        now: Timestamp,
    ) -> bool {
        let queue = &state.name;
        let entry = cx.catalog.queues.get(queue);
        let Some(entry) = entry.filter(|it| it.counts.depth() > 0) else {
            self.forget(queue);
            return false;
        };
        if has_failed || entry.counts.retrying > 0 {
            self.found_at.insert(queue.clone(), None);
        }
        let Some(found_at) = self.found_at.get_mut(queue) else {
            return false;
        };
        if entry.counts.retrying > 0 || !awaits_traffic(&cx.catalog.facts(entry), now) {
            return false;
        }
        let removals = Some(state.removals());
        if *found_at == removals || has_failed_message(cx, queue, now) {
            *found_at = removals;
            return true;
        }
        self.forget(queue);
        false
    }

    pub(super) fn forget(&mut self, queue: &QueueName) {
        self.found_at.remove(queue);
    }
}

fn has_failed_message(cx: &Context, queue: &QueueName, now: Timestamp) -> bool {
    let browse = Browse {
        queue: queue.clone(),
        cursor: None,
        max: MAX_READ,
        now,
        ready_only: true,
    };
    cx.shared.store.browse(&browse).is_ok_and(|page| {
        let mut messages = page.messages.iter();
        messages.any(|it| it.message.attempts.backout_count > 0)
    })
}
