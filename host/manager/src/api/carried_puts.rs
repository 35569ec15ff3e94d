//! Converts one message from another queue manager to a put. The caller decides whether its queue
//! accepts the put.

use oncue_core::definition::QueueAttributes;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Put;

use super::carried_records::sanitize;
use super::channel_sender::ChannelSender;
use super::salvage::{Salvaged, salvage};
use crate::contract::error::ApiError;
use crate::contract::port::PutRequest;
use crate::contract::transfer::Carried;
use crate::contract::{death_history, put};

impl ChannelSender<'_> {
    /// Converts a message received from another queue manager to a local put. The message's
    /// delay and expiry are measured from `now`.
    ///
    /// Invalid header fields do not fail the conversion. They are removed or repaired, and the
    /// returned string describes the problems.
    pub(super) fn put_of(
        &self,
        carried: &Carried,
        now: Timestamp,
    ) -> Result<(Put, Option<String>), ApiError> {
        // Queue defaults are not applied, because the sender has applied its own.
        let shared = self.shared;
        let mut options = carried.options();
        options.reply_to = options
            .reply_to
            .map(|queue| shared.name_here(&queue, self.from));
        crate::queues::reply_addresses::localize_reply_address(&mut options, self.from);
        if let Some(publication) = options.amqp.take() {
            let to = shared.localized(&carried.to);
            let permitted = self.with_permitted_keys(publication, &to);
            options.amqp = permitted.map(|it| self.with_qualified_user(it));
        }
        if options.uses_amqp() {
            shared.require_amqp()?;
        }
        let salvaged = salvage(&mut options);
        options.persistent = Some(carried.persistent);
        let request = PutRequest {
            queue: shared.localized(&carried.to),
            body: carried.body.clone(),
            options,
        };
        let (id, by) = (shared.store.next_id(), format!("channel/{}", self.from));
        let mut put = put::build(request, &QueueAttributes::default(), now, id, Some(by))?;
        crate::queues::lost_marks::accept_flag(&carried.properties, &mut put.header);
        put.header.put_time = Timestamp(now.0.saturating_sub(carried.age));
        // A deferred time to live starts on arrival, but an idempotency key must be
        // checked against the time of the original put.
        if carried.ttl.is_some() && carried.key.is_none() {
            put.header.put_time = now;
        }
        put.header.expires = carried.expiry.or(carried.ttl).map(|left| now.after(left));
        if let Some(branches) = carried.branches {
            death_history::adopt(&mut put.header, branches, |it| {
                shared.name_here(it, self.from)
            });
        }
        put.header.hop_count = carried.hop_count;
        put.header.persistent = carried.persistent;
        let delay = carried.delay.filter(|left| *left > 0);
        put.due = delay.map(|left| now.after(left.min(put::MAX_DELAY)));
        if let Some((mut record, age)) = carried.dead_letter.clone() {
            let sent = Timestamp(record.time.0.saturating_add(age));
            record.time = Timestamp(now.0.saturating_sub(age));
            record.queue = self.redrive_target(&record.queue);
            sanitize(&mut record, id, sent, now);
            if let Some(mut first) = record.first.take() {
                (first.queue, first.first) = (self.redrive_target(&first.queue), None);
                sanitize(&mut first, id, sent, now);
                record.inherit(&first);
            }
            put.dead_letter = Some(record);
        }
        let faults = salvaged.map(|Salvaged { faults, properties }| {
            put.header.properties = properties;
            faults
        });
        Ok((put, faults))
    }
}
