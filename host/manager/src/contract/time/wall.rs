//! Converts timestamps from the host's internal steady time to wall-clock time as they leave the
//! manager.

use oncue_core::message::Message;
use oncue_core::time::{Skew, Timestamp};
use oncue_core::trigger::TriggerMessage;
use oncue_store::{Browsed, MessageState, Page};

use super::ClockStep;
use crate::contract::status::{HostEvent, Leased};
use crate::contract::task_record::TaskRecord;

/// A value whose timestamps use the host's internal monotonic clock. They must be converted to
/// wall-clock time before users or handlers see them.
pub(crate) trait ToWall {
    /// Converts each timestamp in the value from monotonic to wall-clock time by adding the offset
    /// `skew`.
    fn shift(&mut self, skew: Skew);
}

impl ToWall for Timestamp {
    fn shift(&mut self, skew: Skew) {
        *self = skew.to_wall(*self);
    }
}

impl<T: ToWall> ToWall for Option<T> {
    fn shift(&mut self, skew: Skew) {
        if let Some(value) = self {
            value.shift(skew);
        }
    }
}

impl<T: ToWall> ToWall for Vec<T> {
    fn shift(&mut self, skew: Skew) {
        for value in self {
            value.shift(skew);
        }
    }
}

impl ToWall for Message {
    /// Converts the message's timestamps from monotonic to wall-clock time.
    fn shift(&mut self, skew: Skew) {
        // `attempts` is left unchanged, because its timestamps are never displayed and are written
        // back to the store.
        self.header.put_time.shift(skew);
        self.header.expires.shift(skew);
        if let Some(record) = &mut self.dead_letter {
            record.time.shift(skew);
        }
    }
}

/// Converts the timestamps of a message that is returned to a client, including the due times in
/// its dead-letter record. A task's message keeps those, because its record can be stored again.
fn shift_for_client(message: &mut Message, skew: Skew) {
    message.shift(skew);
    if let Some(record) = message.dead_letter.as_deref_mut() {
        let first = record.first.as_mut().and_then(|it| it.pending.as_mut());
        for pending in record.pending.iter_mut().chain(first) {
            pending.due.shift(skew);
        }
    }
}

impl ToWall for Browsed {
    fn shift(&mut self, skew: Skew) {
        shift_for_client(&mut self.message, skew);
        if let MessageState::Leased(until) | MessageState::Waiting(_, until) = &mut self.state {
            until.shift(skew);
        }
    }
}

impl ToWall for Page {
    fn shift(&mut self, skew: Skew) {
        self.messages.shift(skew);
    }
}

impl ToWall for Leased {
    fn shift(&mut self, skew: Skew) {
        self.until.shift(skew);
        shift_for_client(&mut self.message, skew);
    }
}

impl ToWall for TriggerMessage {
    fn shift(&mut self, skew: Skew) {
        self.fired_at.shift(skew);
    }
}

impl ToWall for TaskRecord {
    fn shift(&mut self, skew: Skew) {
        self.started.shift(skew);
        self.ended.shift(skew);
    }
}

impl ToWall for ClockStep {
    fn shift(&mut self, skew: Skew) {
        self.at.shift(skew);
    }
}

impl ToWall for HostEvent {
    fn shift(&mut self, skew: Skew) {
        match self {
            Self::Alarm { since, time, .. } => {
                since.shift(skew);
                time.shift(skew);
            }
            Self::TaskStarted { time, .. }
            | Self::TaskEnded { time, .. }
            | Self::Held { time, .. }
            | Self::Parked { time, .. }
            | Self::Plugin { time, .. }
            | Self::Defined { time, .. }
            | Self::Store { time, .. } => time.shift(skew),
        }
    }
}
