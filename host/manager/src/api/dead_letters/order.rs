//! Finds the dead letters that a redrive would place behind later messages of their group.
//!
//! A redriven message takes its place by its id. If a dead letter has a new id, for example after
//! an import, its [`OriginalPut`] must prove that this place is right.

use std::collections::BTreeMap;

use oncue_core::message::Sequence;
use oncue_core::names::QueueName;

use super::selection::{MessageGroup, Selection};
use crate::api::handle::DeadLetters;
use crate::api::scan::Scan;
use crate::contract::error::ApiError;
use crate::contract::original_put::OriginalPut;

/// The minimum number of pages to scan when a redrive searches a queue for newer messages of the
/// same message group.
///
/// Beyond this many pages, the scan stops at the first page with only higher ids than the dead
/// letters, unless one of them has a new id. This avoids reading the whole of a long backlog.
const UNCONDITIONAL_PAGES: usize = 100;

/// The dead letters to redrive to one source queue, as `group name -> sequence number -> original
/// put time and id`.
type Letters<'a> = BTreeMap<&'a str, BTreeMap<Sequence, OriginalPut>>;

impl DeadLetters<'_> {
    /// Finds the message groups whose messages would be delivered out of order if `selection` were
    /// redriven.
    ///
    /// Maps each such group to the lowest sequence number among its out-of-order dead letters.
    pub(super) async fn first_overtaken(
        self,
        queue: &QueueName,
        selection: &Selection,
    ) -> Result<BTreeMap<MessageGroup, Sequence>, ApiError> {
        let mut origins = BTreeMap::<&QueueName, Letters<'_>>::new();
        for (sequence, ((origin, group), put)) in &selection.grouped {
            let letters = origins.entry(origin).or_default();
            let members = letters.entry(group.as_str()).or_default();
            members.insert(*sequence, *put);
        }
        let mut overtaken = BTreeMap::<MessageGroup, Sequence>::new();
        let newest = selection.grouped.keys().next_back().copied();
        let newest = newest.unwrap_or_default();
        let has_new_ids = selection.grouped.values().any(|it| it.1.has_new_id());
        for (origin, letters) in origins {
            let (local, mut pages) = (self.shared.localized(origin), 0);
            let mut scan = Scan::new(self.handle, &local);
            while local != *queue
                && self.shared.depth(&local) > 0
                && let Some(page) = scan.next_page().await?
            {
                let mut has_lower_ids = false;
                for browsed in &page.messages {
                    let header = &browsed.message.header;
                    has_lower_ids |= header.id.sequence < newest;
                    // A message in flight counts too, because it may be backed out.
                    if let Some(group) = &header.group
                        && let Some(members) = letters.get(group.as_str())
                        && let waiting = OriginalPut::of(header)
                        && let mut later_ids = members.range(header.id.sequence..)
                        && let Some((behind, _)) = later_ids.find(|it| !waiting.precedes(*it.1))
                    {
                        let key = (origin.clone(), group.clone());
                        let first = overtaken.entry(key).or_insert(*behind);
                        *first = (*first).min(*behind);
                    }
                }
                pages += 1;
                if pages >= UNCONDITIONAL_PAGES && !has_lower_ids && !has_new_ids {
                    break;
                }
            }
        }
        Ok(overtaken)
    }
}
