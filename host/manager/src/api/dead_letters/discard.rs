//! Removes dead letters permanently.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::code::Code;
use oncue_core::message::{DeadLetterReason, MessageId};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Disposition;

use super::selection::{MessageGroup, Selection, group_of};
use super::{DeadLetterFilter, DeadLettersDone, Listing};
use crate::api::handle::DeadLetters;
use crate::api::pending_puts::{Retry, retry_of};
use crate::api::scan::Scan;
use crate::contract::error::ApiError;

impl DeadLetters<'_> {
    /// Permanently removes the dead letters that match the filter.
    ///
    /// # Errors
    /// - `unknown-queue`.
    /// - `invalid-parameter` if the matching dead letters have changed since the caller listed them
    ///   (see [`DeadLetterFilter::listing`]).
    /// - `message-in-use` if a dead letter predates a restore or repair that is not yet accepted,
    ///   or keeps the rest of its group in order.
    /// - A failed write.
    pub async fn discard(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<DeadLettersDone, ApiError> {
        let marked_too = DeadLetterFilter {
            include_expired: true,
            include_resent: true,
            ..filter.clone()
        };
        let selected = self.select_dead_letters(queue, &marked_too).await?;
        if let Some(listed @ Listing::Complete(_)) = filter.listing
            && listed != Listing::of(selected.oldest.keys().copied())
        {
            let text = "nothing was done: dead letters were added or removed after the page was \
                loaded; check the list, export it again if you need a copy, and then discard the \
                dead letters again";
            return Err(ApiError::new(Code::InvalidParameter, text));
        }
        self.check_none_restored(queue, &selected).await?;
        self.check_order_is_kept(queue, &selected).await?;
        self.settle_dead_letters(queue, &marked_too, selected, |_, _| {
            Some(Disposition::Remove)
        })
        .await
    }

    /// Fails if a selected dead letter is the only record that a repeated put belongs before the
    /// dead letters that remain of its group.
    async fn check_order_is_kept(
        self,
        queue: &QueueName,
        selected: &Selection,
    ) -> Result<(), ApiError> {
        let groups = selected.oldest.values().filter_map(|it| it.2.clone());
        let mut newest_kept = BTreeMap::from_iter(groups.map(|group| (group, None)));
        if newest_kept.is_empty() {
            return Ok(());
        }
        let mut duplicates = Vec::new();
        let mut scan = Scan::new(self.handle, queue);
        while let Some(page) = scan.next_page().await? {
            for message in page.messages.iter().map(|it| &it.message) {
                if let Some(record) = message.dead_letter.as_deref()
                    && let Some(group) = group_of(message, record)
                    && let Some(newest) = newest_kept.get_mut(&group)
                {
                    let id = message.header.id;
                    if !selected.oldest.contains_key(&id.sequence) {
                        *newest = Some(id.sequence).max(*newest);
                    } else if let Some(retry) = retry_of(self.shared, message, record)? {
                        duplicates.push((id, group, retry));
                    }
                }
            }
        }
        duplicates.retain(|(id, group, _)| newest_kept[group] > Some(id.sequence));
        let Some(id) = self.first_with_waiting_retry(duplicates).await? else {
            return Ok(());
        };
        let text = format!(
            "nothing was discarded: dead letter {id} keeps the later dead letters of its group \
             behind a possible retry of its put. Repeat the discard when the group's other \
             messages have been handled. If the order does not matter, delete the dead letter \
             with \"oncue message remove\""
        );
        Err(ApiError::new(Code::MessageInUse, text))
    }

    /// Returns one of `duplicates` whose retry may still be waiting. Without a key, any newer
    /// message of the same group may be that retry.
    async fn first_with_waiting_retry(
        self,
        duplicates: Vec<(MessageId, MessageGroup, Retry)>,
    ) -> Result<Option<MessageId>, ApiError> {
        let mut oldest = BTreeMap::new();
        for (id, (queue, name), retry) in duplicates {
            if retry == Retry::Unhandled {
                return Ok(Some(id));
            }
            let known = oldest
                .entry((self.shared.localized(&queue), name))
                .or_insert(id);
            *known = std::cmp::min_by_key(*known, id, |it| it.sequence);
        }
        let mut queues = BTreeSet::from_iter(oldest.keys().map(|it| it.0.clone()));
        queues.retain(|it| self.shared.depth(it) > 0);
        for queue in queues {
            let mut scan = Scan::new(self.handle, &queue);
            while let Some(page) = scan.next_page().await? {
                for browsed in &page.messages {
                    let header = &browsed.message.header;
                    if let Some(name) = &header.group
                        && let Some(id) = oldest.get(&(queue.clone(), name.clone()))
                        && id.sequence < header.id.sequence
                    {
                        return Ok(Some(*id));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Fails if a selected dead letter may have been redriven and committed before a restore.
    async fn check_none_restored(
        self,
        queue: &QueueName,
        selected: &Selection,
    ) -> Result<(), ApiError> {
        let fix = "Nothing was discarded. Redrive the message, which recreates the handler's \
                   output messages if the transaction committed. If the table oncue_inbox does \
                   not list its id, you can delete it with \"oncue message remove\"";
        for (id, ..) in selected.oldest.values() {
            if !self.shared.awaits_acceptance(*id) {
                continue;
            }
            let found = self.shared.store.find(queue, *id)?;
            let record = found.and_then(|it| it.message.dead_letter);
            // The detail of an in-doubt dead letter says when to discard it.
            if record.is_some_and(|it| it.reason != DeadLetterReason::InDoubt) {
                return self.shared.check_accepted(*id, "discarded", fix);
            }
            self.handle.give_way().await?;
        }
        Ok(())
    }
}
