//! Keeps time in the network, such as a wait for a suspended receiver, from extending the lifetime
//! or the delay of a message.
//!
//! Only a known lower bound of that time is deducted. An estimate could be too long and destroy
//! live messages, so it only makes the receiver ask for the batch again.

use oncue_core::time::{Millis, Timestamp};

use super::home::{HomeRequest, MoveStep};
use super::transfer::{Batch, Carried, Transfer};

/// The longest transit time that is ignored.
const USUAL_TRANSIT: Millis = 2_000;

fn unusual_transit(sent: Option<Timestamp>, now: Timestamp) -> Option<Millis> {
    sent.map(|it| now.since(it))
        .filter(|it| *it > USUAL_TRANSIT)
}

fn deduct(message: &mut Carried, sent_by: Option<Timestamp>, now: Timestamp) {
    if let Some(transit) = unusual_transit(sent_by, now) {
        for left in message.expiry.iter_mut().chain(&mut message.delay) {
            *left = left.saturating_sub(transit);
        }
    }
}

impl Carried {
    /// Returns whether the message has an expiry or a delay that has not elapsed.
    pub(crate) fn has_countdown(&self) -> bool {
        self.expiry > Some(0) || self.delay > Some(0)
    }
}

impl Transfer {
    /// Deducts the known transit time from the expiry and the delay of each message.
    pub(crate) fn deduct_transit(&mut self, now: Timestamp) {
        if let Some(batch) = &mut self.batch {
            for message in &mut batch.messages {
                deduct(message, batch.sent_by, now);
            }
        }
        if let Some(HomeRequest::Step(_, _, MoveStep::Part(_, cargo))) = &mut self.home {
            for moved in &mut cargo.messages {
                deduct(&mut moved.message, cargo.sent_by, now);
            }
        }
    }
}

impl Batch {
    /// Returns whether the batch must be sent again, because its durations may be out of date.
    pub(crate) fn is_outdated(&self, now: Timestamp) -> bool {
        self.sent_by.is_none()
            && unusual_transit(self.sent_at, now).is_some()
            && self.messages.iter().any(Carried::has_countdown)
    }
}
