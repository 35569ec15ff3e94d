//! Tracks where a grouped message belongs after the host has given it a new id.
//!
//! A group is delivered in order of id. A message that gets a new id therefore keeps its first id
//! in a property. The property also names the message's current id, so it has no effect on another
//! message to which an application copies it.

use oncue_core::channel::envelope;
use oncue_core::message::{Header, MessageId};
use oncue_core::time::Timestamp;

use crate::contract::put::{MAX_PROPERTIES, MAX_PROPERTY_BYTES};

/// The message property in which an imported dead letter keeps the id that it had before its
/// export.
pub(crate) const IMPORTED_FROM: &str = "oncue-imported-from";

/// The property that stores a [`FirstId`], as `CURRENT-ID KIND [FIRST-ID]`.
pub(crate) const FIRST_ID: &str = "oncue-first-id";

/// The id with which a message entered its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstId {
    /// The message has never had another id.
    Current(MessageId),
    /// The message has a new id, and its put time was preserved.
    Exact(MessageId),
    /// The message has a new id, and its put time was estimated, for example from its age.
    Inexact(MessageId),
    Unknown,
}

impl FirstId {
    /// Returns the first id of the message that has the given `id` and `properties`.
    pub(crate) fn of(id: MessageId, properties: &[(String, String)]) -> Self {
        let value = |name: &str| properties.iter().find(|it| it.0 == name).map(|it| &it.1);
        let stored = value(FIRST_ID).and_then(|text| Self::parse(text, id));
        // Without `FIRST_ID`, an application may have copied this property from another message.
        let imported = || value(IMPORTED_FROM).map(|_| Self::Unknown);
        stored.or_else(imported).unwrap_or(Self::Current(id))
    }

    /// Records in `copy`, which replaces `original` under a new id, where the message belongs in
    /// its group.
    pub(crate) fn carry_over(original: &Header, copy: &mut Header) {
        Self::of(original.id, &original.properties).store(copy);
    }

    /// Parses the property's value. Returns `None` unless it describes the message `current`.
    fn parse(text: &str, current: MessageId) -> Option<Self> {
        let mut words = text.split(' ');
        if words.next()?.parse::<MessageId>().ok()? != current {
            return None;
        }
        let kind = words.next();
        let first = words.next().and_then(|it| it.parse::<MessageId>().ok());
        Some(match (kind, first) {
            (Some("exact"), Some(id)) => Self::Exact(id),
            (Some("inexact"), Some(id)) => Self::Inexact(id),
            _ => Self::Unknown,
        })
    }

    pub(crate) fn id(self) -> Option<MessageId> {
        match self {
            Self::Current(id) | Self::Exact(id) | Self::Inexact(id) => Some(id),
            Self::Unknown => None,
        }
    }

    fn has_exact_time(self) -> bool {
        matches!(self, Self::Current(_) | Self::Exact(_))
    }

    /// Returns the value for a message whose put time has been replaced with an estimate.
    pub(crate) fn with_inexact_time(self) -> Self {
        self.id().map_or(Self::Unknown, Self::Inexact)
    }

    /// Stores this value in `header`, which has the message's new id. Does nothing if the message
    /// has no group.
    pub(crate) fn store(self, header: &mut Header) {
        if header.group.is_none() && envelope::group(header).is_none() {
            return;
        }
        let current = header.id;
        let value = match self {
            Self::Current(id) | Self::Exact(id) => format!("{current} exact {id}"),
            Self::Inexact(id) => format!("{current} inexact {id}"),
            Self::Unknown => format!("{current} unknown"),
        };
        let property = (FIRST_ID.to_owned(), value);
        header.properties.retain(|(name, _)| name != FIRST_ID);
        let all = header.properties.iter().chain([&property]);
        let bytes: usize = all.map(|(name, value)| name.len() + value.len()).sum();
        // A channel or an import would refuse a message that exceeds the limits.
        if header.properties.len() < MAX_PROPERTIES && bytes <= MAX_PROPERTY_BYTES {
            // The last properties may be a channel's envelope.
            header.properties.insert(0, property);
        }
    }
}

/// The evidence of a message's position in its group.
#[derive(Clone, Copy)]
pub(crate) struct OriginalPut {
    time: Timestamp,
    first: FirstId,
    /// Whether a channel delivered the message, and so estimated its put time.
    is_from_channel: bool,
}

impl OriginalPut {
    pub(crate) fn of(header: &Header) -> Self {
        let sender = header.put_by.as_deref();
        Self {
            time: header.put_time,
            first: FirstId::of(header.id, &header.properties),
            is_from_channel: sender.is_some_and(|it| it.starts_with("channel/")),
        }
    }

    /// Returns whether the message has had another id.
    pub(crate) fn has_new_id(self) -> bool {
        !matches!(self.first, FirstId::Current(_))
    }

    /// Returns whether a channel brought the message here, with no earlier position in its group.
    pub(crate) fn is_new_arrival(self) -> bool {
        self.is_from_channel && !self.has_new_id()
    }

    /// Returns whether this message provably belongs before `next`, whose current id is higher.
    pub(crate) fn precedes(self, next: Self) -> bool {
        if !next.has_new_id() {
            // `next` entered the group when this message already existed. The times can still
            // reveal a move that left no property, such as one by an earlier release.
            return next.is_from_channel || self.time <= next.time;
        }
        let (Some(id), Some(next_id)) = (self.first.id(), next.first.id()) else {
            return false;
        };
        let is_exact = |put: Self| put.first.has_exact_time() && !put.is_from_channel;
        let are_times_exact = is_exact(self) && is_exact(next);
        if id.origin == next_id.origin {
            id.sequence <= next_id.sequence && (!are_times_exact || self.time <= next.time)
        } else {
            are_times_exact && self.time < next.time
        }
    }
}

#[cfg(test)]
mod tests {
    use oncue_core::message::Sequence;

    use super::FirstId::{Current, Exact, Inexact, Unknown};
    use super::*;

    fn id(origin: u32, sequence: u64) -> MessageId {
        let sequence = Sequence(sequence);
        MessageId { origin, sequence }
    }

    #[test]
    fn a_message_with_a_new_id_follows_another_only_with_proof() {
        let put = |(first, time): (FirstId, u64)| OriginalPut {
            time: Timestamp(time),
            first,
            is_from_channel: false,
        };
        for (lower, higher, is_proven) in [
            ((Exact(id(1, 1)), 5), (Exact(id(1, 2)), 5), true),
            ((Current(id(1, 2)), 5), (Exact(id(1, 1)), 5), false),
            ((Inexact(id(1, 1)), 6), (Inexact(id(1, 2)), 5), true),
            ((Current(id(1, 2)), 5), (Inexact(id(1, 1)), 6), false),
            ((Current(id(2, 9)), 5), (Exact(id(1, 1)), 6), true),
            ((Current(id(2, 1)), 5), (Exact(id(1, 9)), 5), false),
            ((Current(id(2, 1)), 5), (Inexact(id(1, 9)), 6), false),
            ((Current(id(1, 1)), 5), (Unknown, 6), false),
            ((Unknown, 5), (Current(id(1, 1)), 5), true),
        ] {
            let precedes = put(lower).precedes(put(higher));
            assert_eq!(precedes, is_proven, "{lower:?} {higher:?}");
        }
    }

    #[test]
    fn a_property_that_was_copied_to_another_message_is_ignored() {
        let (first, own, other) = (id(1, 1), id(2, 1), id(2, 2));
        let properties = [(FIRST_ID.to_owned(), format!("{own} inexact {first}"))];
        assert_eq!(FirstId::of(own, &properties), Inexact(first));
        assert_eq!(FirstId::of(other, &properties), Current(other));
        let imported = [(IMPORTED_FROM.to_owned(), first.to_string())];
        assert_eq!(FirstId::of(other, &imported), Unknown);
    }
}
