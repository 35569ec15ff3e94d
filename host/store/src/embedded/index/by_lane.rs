//! The on-disk indexes that sort a queue's messages by priority and sequence number, and the keys
//! and rows of each index.

use oncue_core::message::MAX_PRIORITY;

use crate::StoreError;
use crate::embedded::format::codec::{IndexRow, Location, PlaceRow, Record};
use crate::embedded::format::layout::{self, Key, QueueNo, Space};

/// The sort key of a message in a queue's listing. It consists of the priority, inverted so that
/// high priorities sort first, and the sequence number.
pub(super) type Rank = (u8, u64);

/// Identifies an on-disk index of messages. Each of these indexes is sorted by queue, priority and
/// sequence number.
#[derive(Clone, Copy)]
pub(crate) enum ByLane {
    Ready,
    Requeued,
    Member,
    Place,
    Parked,
}

impl ByLane {
    pub(crate) fn space(self) -> Space {
        match self {
            Self::Ready => Space::Ready,
            Self::Requeued => Space::Requeued,
            Self::Member => Space::Group,
            Self::Place => Space::Place,
            Self::Parked => Space::Parked,
        }
    }

    pub(crate) fn key(self, number: QueueNo, (inverse, sequence): Rank) -> Key {
        let priority = MAX_PRIORITY.saturating_sub(inverse);
        match self {
            Self::Ready | Self::Requeued | Self::Parked => {
                layout::ordered(number, priority, sequence).to_vec()
            }
            Self::Member => layout::member(number, priority, sequence),
            Self::Place => layout::place(number, priority, sequence),
        }
    }

    pub(super) fn range(
        self,
        number: QueueNo,
        after: Option<Rank>,
        low: Option<Rank>,
    ) -> (Key, Key) {
        let after = after.map(|(inverse, sequence)| (inverse, sequence.saturating_add(1)));
        let start = after.max(low).unwrap_or((0, 0));
        (
            self.key(number, start),
            self.key(number, (MAX_PRIORITY, u64::MAX)),
        )
    }

    pub(super) fn split(self, key: &[u8]) -> Option<(QueueNo, u8, u64)> {
        match self {
            Self::Ready | Self::Requeued | Self::Parked => layout::split_ordered(key),
            Self::Member => layout::split_member(key),
            Self::Place => layout::split_place(key),
        }
    }

    pub(super) fn read(
        self,
        key: &[u8],
        record: &Record,
    ) -> Result<(Location, Option<std::sync::Arc<str>>), StoreError> {
        Ok(match self {
            Self::Place => (record.decode::<PlaceRow>(Space::Place, key)?.location, None),
            Self::Parked => (Location::Parked, None),
            Self::Ready | Self::Requeued | Self::Member => (
                Location::Free,
                record.decode::<IndexRow>(self.space(), key)?.group,
            ),
        })
    }
}
