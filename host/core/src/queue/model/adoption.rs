//! Support for moving a queue between stores: exporting its messages and keys, and importing them.

use std::ops::Bound;

use super::entry::Location;
use super::laid_out::LaidPut;
use super::order::key;
use super::{Model, State};
use crate::message::{MAX_PRIORITY, Message, Sequence};
use crate::names::QueueName;
use crate::unit_of_work::{Adopted, IdempotencyKey, UsedKey};

impl Model {
    /// Returns the first `max` messages in arrival order, in any state.
    pub fn earliest(&mut self, queue: &QueueName, max: usize) -> Vec<(&Message, State)> {
        let Some(contents) = self.queues.get_mut(queue) else {
            return Vec::new();
        };
        contents.line_up();
        let (contents, mut sequences) = (&*contents, Vec::new());
        for priority in 0..=MAX_PRIORITY {
            let first = key(priority, Sequence(0));
            let keys = contents.behind(Bound::Included(first)).take(max);
            sequences.extend(keys.take_while(|key| key.0 == first.0).map(|key| key.1));
        }
        sequences.sort_unstable();
        let entries = sequences.into_iter().take(max).map(|it| contents.entry(it));
        entries
            .map(|entry| (&entry.message, contents.state(entry)))
            .collect()
    }

    /// Returns up to `max` idempotency keys that sort after `after`, in order.
    #[must_use]
    pub fn keys(&self, queue: &QueueName, after: &str, max: usize) -> Vec<UsedKey> {
        let all = self.queues.get(queue).into_iter().flat_map(|it| &it.keys);
        let mut later: Vec<_> = all.filter(|(text, _)| text.as_str() > after).collect();
        later.sort_unstable_by_key(|(text, _)| *text);
        let used = later.into_iter().take(max).map(|(text, known)| UsedKey {
            key: IdempotencyKey {
                key: text.clone(),
                body_digest: known.stands_for.1,
                until: known.until,
            },
            id: known.stands_for.0,
            is_durable: known.is_durable,
        });
        used.collect()
    }

    #[cold]
    pub(super) fn adopt(&mut self, adopted: Adopted, puts: &mut [LaidPut]) {
        for (put, past) in puts.iter_mut().zip(adopted.pasts) {
            put.entry.message.attempts = past.attempts;
            put.entry.location = match past.waits {
                _ if past.is_parked => Location::Parked,
                Some((wait, until)) => Location::Waiting(wait, until),
                None => Location::Free,
            };
        }
        for (queue, used) in adopted.keys {
            if self.queues.contains_key(&queue) {
                self.remember(&queue, used);
            }
        }
    }
}
