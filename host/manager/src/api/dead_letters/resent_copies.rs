//! Finds the dead letters that a redrive would place ahead of a resent copy of an earlier message
//! of their group.
//!
//! A redriven message keeps its id, but a resent copy has a new id, so the copy is delivered last.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::{Header, MessageId, Sequence};
use oncue_core::names::QueueName;

use super::selection::{MessageGroup, Selection};
use crate::api::bulk::MAX_BULK_PAGES;
use crate::api::handle::DeadLetters;
use crate::contract::error::ApiError;
use crate::queues::redriven::RESENT_FROM;

/// Returns where a message belongs in its group. That is the sequence number of its original if the
/// message is a resent copy, and otherwise its own.
pub(super) fn position_of(header: &Header) -> Sequence {
    let original = header.properties.iter().find(|it| it.0 == RESENT_FROM);
    let original = original.and_then(|it| it.1.parse::<MessageId>().ok());
    let own = header.id.sequence;
    original.map_or(own, |id| id.sequence.min(own))
}

/// A selected dead letter.
struct Member {
    position: Sequence,
    /// The lowest position among the copies that would be delivered after this dead letter, up to
    /// and including the group's next selected dead letter.
    earliest_copy: Option<Sequence>,
}

/// The selected dead letters of one message group, by sequence number.
#[derive(Default)]
struct Members(BTreeMap<Sequence, Member>);

impl Members {
    /// Records a message of the group. Does nothing unless the message is a resent copy.
    fn note(&mut self, sequence: Sequence, position: Sequence) {
        if position < sequence
            && let Some((_, member)) = self.0.range_mut(..sequence).next_back()
        {
            let known = member.earliest_copy.unwrap_or(position);
            member.earliest_copy = Some(known.min(position));
        }
    }

    /// Returns the lowest position among the dead letters that would overtake an earlier copy.
    fn first_overtaking(&self) -> Option<Sequence> {
        let mut earliest = Sequence(u64::MAX);
        let overtaking = self.0.values().rev().filter_map(|member| {
            earliest = earliest.min(member.earliest_copy.unwrap_or(earliest));
            (earliest < member.position).then_some(member.position)
        });
        overtaking.min()
    }
}

impl DeadLetters<'_> {
    /// Maps each message group to the position from which its selected dead letters must wait for a
    /// resent copy. The copy is on the source queue, or is itself in `selection`.
    pub(super) async fn first_awaiting_copy(
        self,
        queue: &QueueName,
        selection: &Selection,
    ) -> Result<BTreeMap<MessageGroup, Sequence>, ApiError> {
        let mut groups = BTreeMap::<MessageGroup, Members>::new();
        for (sequence, (group, put)) in &selection.grouped {
            let members = groups.entry(group.clone()).or_default();
            members.note(*sequence, put.position);
            let member = Member {
                position: put.position,
                earliest_copy: None,
            };
            members.0.insert(*sequence, member);
        }
        let origins: BTreeSet<QueueName> = groups.keys().map(|it| it.0.clone()).collect();
        for origin in origins {
            let (local, mut cursor) = (self.shared.localized(&origin), None);
            // A copy is at the end of a backlog, so this scan cannot stop early.
            for _ in 0..MAX_BULK_PAGES {
                if local == *queue || self.shared.depth(&local) == 0 {
                    break;
                }
                let page = self.handle.bulk_page(&local, cursor)?;
                // A copy in flight counts too, because it may be backed out.
                for browsed in &page.messages {
                    let header = &browsed.message.header;
                    let position = position_of(header);
                    if position < header.id.sequence
                        && let Some(name) = &header.group
                        && let Some(members) = groups.get_mut(&(origin.clone(), name.clone()))
                    {
                        members.note(header.id.sequence, position);
                    }
                }
                cursor = page.next;
                if cursor.is_none() {
                    break;
                }
                self.handle.give_way().await?;
            }
        }
        let firsts = groups
            .into_iter()
            .filter_map(|(group, members)| Some((group, members.first_overtaking()?)));
        Ok(firsts.collect())
    }
}
