//! Recognizes the repeat of a resend that has removed its original.

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::PutAnswer;

use super::handle::Messages;
use super::resend::Edit;
use crate::contract::error::ApiError;
use crate::contract::idempotency::scope_to_original;
use crate::contract::port::PutOptions;
use crate::contract::put::valid_key;

impl Messages<'_> {
    /// Returns the queue and id of the copy that an earlier resend of `original` put with the
    /// idempotency key of `edit`. Returns `None` if there is no such copy, or if the original is
    /// still on a queue. Blocks while reading the store.
    ///
    /// # Errors
    /// A failed read.
    pub fn earlier_resend(
        self,
        original: MessageId,
        edit: &Edit,
    ) -> Result<Option<(QueueName, PutAnswer)>, ApiError> {
        let mut options = PutOptions {
            idempotency_key: edit.options.idempotency_key.clone(),
            ..PutOptions::default()
        };
        scope_to_original(&mut options, original, false);
        let Some(key) = valid_key(&options) else {
            return Ok(None);
        };
        let mut queues = Vec::new();
        self.shared
            .each_queue_state(|state| queues.push(state.name.clone()));
        // Only the original named the default destination, so any queue may have the key.
        let destinations = edit.to.as_ref().map_or(&queues[..], std::slice::from_ref);
        let (store, now) = (&self.shared.store, self.shared.now());
        for to in destinations {
            let Ok(route) = self.shared.route(to) else {
                continue;
            };
            let Some(known) = store.key(&route.queue.name, &route.key(key), now)? else {
                continue;
            };
            // A resend that only marks its original uses the same key.
            for queue in &queues {
                if store.find(queue, original)?.is_some() {
                    return Ok(None);
                }
            }
            let (id, repeated) = (known.id, true);
            return Ok(Some((to.clone(), PutAnswer { id, repeated })));
        }
        Ok(None)
    }
}
