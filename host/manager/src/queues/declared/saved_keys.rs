//! Keeps the idempotency keys of the messages that are saved from a queue's deletion, so that a
//! redrive notices if a sender has repeated its put.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use oncue_core::message::MessageId;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, IdempotencyKey, PendingPut};

use crate::contract::put::LOST_KEY;
use crate::queues::ManagerState;

/// The maximum number of a queue's idempotency keys that are read.
const MAX_KEYS: usize = 10_000;

/// One queue's idempotency keys by message, read at first use. The value is `None` if they are too
/// many or cannot be read.
#[derive(Default)]
pub(crate) struct SavedKeys(OnceCell<Option<BTreeMap<MessageId, IdempotencyKey>>>);

impl SavedKeys {
    /// Adds the key of message `id` and the end of its delay to `disposition`, if that saves the
    /// message as a dead letter.
    pub(crate) fn add_to(
        &self,
        shared: &ManagerState,
        disposition: &mut Disposition,
        id: MessageId,
        due: Option<Timestamp>,
    ) {
        let Disposition::Move {
            record: Some(record),
            ..
        } = disposition
        else {
            return;
        };
        let keys = self.0.get_or_init(|| {
            let keys = shared.store.keys(&record.queue, "", MAX_KEYS + 1).ok()?;
            (keys.len() <= MAX_KEYS).then(|| keys.into_iter().map(|it| (it.id, it.key)).collect())
        });
        if keys.is_none() {
            record.detail = format!(
                "{LOST_KEY}, if it had one, because its queue's keys were too many or unreadable. \
                 Its error: {detail}",
                detail = record.detail
            );
        }
        let key = keys.as_ref().and_then(|it| it.get(&id)).cloned();
        record.pending =
            (due.is_some() || key.is_some()).then(|| Box::new(PendingPut { due, key }));
    }
}
