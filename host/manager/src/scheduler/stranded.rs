//! Finds failed messages that are ready for a retry, but cannot fire their queue's trigger.
//!
//! The message counts do not tell such a message from a new one, so the queue is searched, one page
//! per check. A search happens only after a failure or a restart, and is repeated only when the
//! message that it found is gone.

use std::collections::BTreeMap;

use oncue_core::alarm::progress::awaits_traffic;
use oncue_core::definition::TriggerType;
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_store::Browse;

use super::context::Context;
use crate::contract::original_put::IMPORTED_FROM;
use crate::queues::QueueState;

/// The number of messages to read per check. Reading blocks the scheduler's thread.
const PAGE: usize = 64;

/// Tracks the queues that may still hold a failed message.
#[derive(Default)]
pub(super) struct StrandedRetries {
    searches: BTreeMap<QueueName, Search>,
}

/// The progress of the search for a failed message on one queue.
#[derive(Default)]
struct Search {
    /// The cursor for the next page, or `None` to start at the head of the queue.
    cursor: Option<String>,
    /// The failed message, and the queue's removal counter when the message was last seen.
    found: Option<(MessageId, u64)>,
    /// The latest result. It applies until a repeated search ends, so that the alarm stays raised.
    is_stranded: bool,
    /// Whether a failure was seen on the queue. A restart alone also starts a search.
    is_suspect: bool,
}

impl StrandedRetries {
    /// Schedules a search of a recovered queue, if its trigger can leave ready messages waiting.
    pub(super) fn recover(&mut self, entry: &QueueEntry) {
        let attributes = &entry.attributes;
        let may_wait = attributes.trigger == TriggerType::Depth || attributes.trigger_priority > 0;
        if may_wait && entry.counts.depth() > 0 {
            self.searches.insert(entry.name.clone(), Search::default());
        }
    }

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
            let search = self.searches.entry(queue.clone()).or_default();
            (search.cursor, search.is_suspect) = (None, true);
        }
        let Some(search) = self.searches.get_mut(queue) else {
            return false;
        };
        if entry.counts.retrying > 0 || !awaits_traffic(&cx.catalog.facts(entry), now) {
            (search.cursor, search.found, search.is_stranded) = (None, None, false);
            return false;
        }
        if search.advance(cx, state, now) {
            return search.is_stranded;
        }
        self.forget(queue);
        false
    }

    pub(super) fn forget(&mut self, queue: &QueueName) {
        self.searches.remove(queue);
    }
}

impl Search {
    /// Reads at most one page. Returns false if the search has ended without a failed message.
    fn advance(&mut self, cx: &Context, state: &QueueState, now: Timestamp) -> bool {
        let (store, removals) = (&cx.shared.store, state.removals());
        let is_suspect = self.is_suspect;
        if let Some((id, seen_at)) = self.found.take()
            && (seen_at == removals || matches!(store.find(&state.name, id), Ok(Some(_))))
        {
            self.found = Some((id, removals));
            return true;
        }
        let browse = Browse {
            queue: state.name.clone(),
            cursor: self.cursor.take(),
            max: PAGE,
            now,
            ready_only: true,
        };
        let Ok(page) = store.browse(&browse) else {
            // An error does not show that the message is gone, so the next check starts again.
            return true;
        };
        let mut messages = page.messages.iter().map(|it| &it.message);
        if let Some(failed) = messages.find(|it| has_failed_here(cx, &state.name, it, is_suspect)) {
            self.found = Some((failed.header.id, removals));
            self.is_stranded = true;
            return true;
        }
        self.cursor = page.next;
        self.cursor.is_some()
    }
}

/// Returns whether an attempt may have failed on `queue`, which holds the message.
///
/// A dead letter arrives on a backout queue with the failed attempts from its previous queue. An
/// import or a redrive resets that count but may keep the record, so equal counts prove nothing.
fn has_failed_here(cx: &Context, queue: &QueueName, message: &Message, is_suspect: bool) -> bool {
    let failures = message.attempts.backout_count;
    if failures == 0 {
        return false;
    }
    let Some(record) = &message.dead_letter else {
        return true;
    };
    // Only an import or a redrive takes a dead letter to the queue that its record names.
    if failures != record.attempts || cx.shared.localized(&record.queue) == *queue {
        return true;
    }
    if let Some(last) = cx.shared.failing.last_errors.of(message.header.id) {
        return last.queue == *queue;
    }
    // A restart loses the last errors, so any sign of a failure or of a reset count is enough.
    let mut properties = message.header.properties.iter();
    is_suspect || properties.any(|(name, _)| name == IMPORTED_FROM)
}
