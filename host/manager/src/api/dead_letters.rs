//! Dead letters: what there is, by groups; back to where they came from; away for good.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::cause::fingerprint;
use oncue_core::message::{Attempts, DeadLetter, DeadLetterReason, MessageId, Sequence};
use oncue_core::names::{PluginName, QueueName};
use oncue_core::unit_of_work::Disposition;
use oncue_store::Browsed;

use super::bulk::{BULK_PAGE, MAX_BULK_PAGES, interrupted, is_being_cleared};
use super::handle::DeadLetters;
use super::messages::MAX_PAGE;
use crate::contract::error::ApiError;
use crate::contract::status::{DeadLetterGroup, DeadLettersView};

/// Dead letters of one redrive or discard.
pub const MAX_REDRIVE: usize = 100_000;

/// Messages that one summary of dead letters looks at.
pub const MAX_DEAD_LETTERS: usize = 10_000;

/// Longest detail of a group, in characters.
const DETAIL_LENGTH: usize = 400;

/// Which dead letters are meant. Messages without a dead-letter record are never among them.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterFilter {
    /// Only these; all when empty.
    pub ids: Vec<MessageId>,
    /// Only those that came from this queue.
    pub from: Option<QueueName>,
    /// Only those whose cause has this [`fingerprint`].
    pub cause: Option<u64>,
    /// Only those with this reason, or whose last attempt ended so: `rejected`, `trapped`.
    pub reason: Option<String>,
    /// Only those whose detail contains this text.
    pub detail: Option<String>,
    /// At most this many, the oldest first; 0 means [`MAX_REDRIVE`].
    pub max: usize,
    /// A redrive also takes those that are marked as expired.
    pub include_expired: bool,
    /// A redrive also takes those that are marked as resent.
    pub include_resent: bool,
}

impl DeadLetterFilter {
    /// Returns whether a message is a dead letter that matches the filter.
    #[must_use]
    pub fn wants(&self, browsed: &Browsed) -> bool {
        let Some(record) = &browsed.message.dead_letter else {
            return false;
        };
        let (reason, outcome) = record.reason.words();
        let id = browsed.message.header.id;
        (self.ids.is_empty() || self.ids.contains(&id))
            && self.from.as_ref().is_none_or(|from| record.queue == *from)
            && self
                .cause
                .is_none_or(|cause| fingerprint(&record.detail) == cause)
            && self
                .reason
                .as_deref()
                .is_none_or(|word| word == reason || Some(word) == outcome)
            && self
                .detail
                .as_ref()
                .is_none_or(|text| record.detail.contains(text))
    }

    /// Whether a redrive may take one that is meant. What a sender was forbidden to put must not
    /// reach that queue with a redrive of something else.
    fn frees(&self, record: &DeadLetter) -> bool {
        record.reason != DeadLetterReason::NotPermitted
            || self.reason.is_some()
            || !self.ids.is_empty()
    }

    /// Returns whether a dead letter is left out because of a mark.
    fn skips(&self, record: &DeadLetter) -> bool {
        (record.expired && !self.include_expired) || (record.resent && !self.include_resent)
    }

    fn max(&self) -> usize {
        match self.max {
            0 => MAX_REDRIVE,
            max => max.min(MAX_REDRIVE),
        }
    }
}

/// What became of the dead letters that were meant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLettersDone {
    /// Redriven, or discarded.
    pub done: u64,
    /// Still there: the queue they came from is gone or being cleared, somebody holds them, or
    /// they are `not-permitted`.
    pub stayed: u64,
    /// Skipped by a redrive because they have expired.
    pub expired: u64,
    /// Skipped by a redrive because they were resent.
    pub resent: u64,
    /// Plugins of the queues to which messages went back, of which a next version is being
    /// compiled that came during the redrive: until it is ready, the version before it gets them.
    pub compiling: Vec<PluginName>,
    /// Plugins of those queues whose latest file was refused: the version before it gets them.
    pub quarantined: Vec<PluginName>,
}

impl DeadLetters<'_> {
    /// Groups the dead letters of a queue, largest group first, optionally also by cause. At most
    /// [`MAX_DEAD_LETTERS`] messages are read.
    ///
    /// # Errors
    /// `unknown-queue`, or a failed read.
    pub fn summary(self, queue: &QueueName, by_cause: bool) -> Result<DeadLettersView, ApiError> {
        let mut groups = Groups::default();
        let mut view = DeadLettersView {
            queue: queue.clone(),
            groups: Vec::new(),
            scanned: 0,
            without_record: 0,
            more: false,
            now: self.shared.wall(),
            backout_queues: Default::default(),
        };
        let mut cursor = None;
        loop {
            let left = MAX_DEAD_LETTERS - view.scanned as usize;
            let messages = self.handle.messages();
            let page = messages.browse(queue, cursor, left.min(MAX_PAGE), false)?;
            view.scanned += page.messages.len() as u64;
            for browsed in &page.messages {
                match &browsed.message.dead_letter {
                    Some(record) => groups.add(browsed, record, by_cause),
                    None => view.without_record += 1,
                }
            }
            cursor = page.next;
            if cursor.is_none() || view.scanned as usize >= MAX_DEAD_LETTERS {
                break;
            }
        }
        view.more = cursor.is_some();
        view.groups = groups.0.into_values().collect();
        view.groups
            .sort_by_key(|group| std::cmp::Reverse(group.count));
        Ok(view)
    }

    /// Puts dead letters back on the queue that each came from, with attempts at zero. Waits first
    /// until new files of those queues' plugins serve or are refused.
    ///
    /// # Errors
    /// `unknown-queue`, `plugin-loading`, or a store that does not write. Those whose queue is gone
    /// or being cleared stay; so do those that are `not-permitted`, unless reason or id names them,
    /// and those that are marked as expired or resent, unless the filter includes them.
    pub async fn redrive(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<DeadLettersDone, ApiError> {
        let plugins = self.handle.plugins();
        plugins
            .handlers_current(self.origins(queue, filter))
            .await?;
        let mut origins = BTreeSet::new();
        let settled = self.settle_dead_letters(queue, filter, |record| {
            let local = self.shared.look_up(&record.queue, std::sync::Arc::clone);
            let routed = || Some(self.shared.route(&record.queue).ok()?.queue);
            let origin = local.or_else(|| record.queue.is_remote().then(routed)?)?;
            if is_being_cleared(&origin) || !filter.frees(record) {
                return None;
            }
            if !origins.contains(&record.queue) {
                origins.insert(record.queue.clone());
            }
            Some(Disposition::Move {
                to: self.shared.localized(&record.queue),
                record: None,
                attempts: Attempts::default(),
            })
        });
        let mut answer = settled.await?;
        // The messages have moved, which must be told even if the manager does not answer.
        let handlers = plugins.handlers(Some(origins)).await.unwrap_or_default();
        for (name, plugin) in handlers.plugins {
            if plugin.awaits_next() {
                answer.compiling.push(name);
            } else if plugin.reason.is_some() && plugin.digest.is_some() {
                answer.quarantined.push(name);
            }
        }
        Ok(answer)
    }

    /// The queues to which a redrive would put messages.
    async fn origins(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<BTreeSet<QueueName>, ApiError> {
        if let Some(from) = &filter.from {
            return Ok(BTreeSet::from([from.clone()]));
        }
        let selection = self.select_dead_letters(queue, filter).await?;
        let selected = selection.oldest.into_values();
        Ok(selected.map(|(_, origin)| origin).collect())
    }

    /// Selects the oldest dead letters that match the filter. The whole queue is scanned, because
    /// a browse is ordered by priority, and a redrive in that order would reorder groups.
    async fn select_dead_letters(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<Selection, ApiError> {
        let (began, mut selection, mut cursor) = (self.shared.now(), Selection::default(), None);
        for _ in 0..MAX_BULK_PAGES {
            let page = self.handle.bulk_page(queue, cursor)?;
            let meanwhile = self.handle.wall_period_since(began);
            for Browsed { message, .. } in page.messages.iter().filter(|it| filter.wants(it)) {
                let record = message.dead_letter.as_deref();
                if let Some(record) = record.filter(|_| !meanwhile.covers(record)) {
                    selection.add(message.header.id, record, filter);
                }
            }
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
            self.handle.give_way().await?;
        }
        Ok(selection)
    }

    /// Removes dead letters for good.
    ///
    /// # Errors
    /// `unknown-queue`, or a store that does not write.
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
        self.settle_dead_letters(queue, &marked_too, |_| Some(Disposition::Remove))
            .await
    }

    /// Settles those that are meant, a unit for each page; `None` leaves one where it is. Those
    /// that fail meanwhile are not meant: nobody has seen them.
    async fn settle_dead_letters(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        mut decide: impl FnMut(&DeadLetter) -> Option<Disposition> + Send,
    ) -> Result<DeadLettersDone, ApiError> {
        let began = self.shared.now();
        let Selection { oldest, mut answer } = self.select_dead_letters(queue, filter).await?;
        let ids = Vec::from_iter(oldest.into_values().map(|(id, _)| id));
        for (index, ids) in ids.chunks(BULK_PAGE).enumerate() {
            let settle = async {
                if index > 0 {
                    self.handle.give_way().await?;
                }
                // A message may have been removed, marked or replaced since it was selected.
                let (mut page, meanwhile) = (Vec::new(), self.handle.wall_period_since(began));
                for id in ids {
                    let found = self.shared.to_wall(self.shared.store.find(queue, *id)?);
                    page.extend(found.filter(|found| filter.wants(found)));
                }
                let settles = page.iter().filter_map(|browsed| {
                    let record = browsed.message.dead_letter.as_deref()?;
                    let has_changed = filter.skips(record) || meanwhile.covers(Some(record));
                    Some((browsed, (!has_changed).then(|| decide(record))??))
                });
                let done = self.handle.settle_page(queue, settles).await?;
                Ok::<_, ApiError>((done, page.len() as u64 - done))
            };
            let settled = settle.await;
            let (done, stayed) = settled.map_err(|error| interrupted(error, queue, answer.done))?;
            answer.done += done;
            answer.stayed += stayed;
        }
        Ok(answer)
    }
}

/// The dead letters that a redrive or discard will settle.
#[derive(Default)]
struct Selection {
    /// At most [`MAX_REDRIVE`] messages, each with the queue that it came from.
    oldest: BTreeMap<Sequence, (MessageId, QueueName)>,
    /// Counts the dead letters that were skipped.
    answer: DeadLettersDone,
}

impl Selection {
    fn add(&mut self, id: MessageId, record: &DeadLetter, filter: &DeadLetterFilter) {
        // Skipped messages do not count toward `max`, or they would hide all behind them.
        if !filter.skips(record) {
            self.oldest.insert(id.sequence, (id, record.queue.clone()));
            if self.oldest.len() > filter.max() {
                self.oldest.pop_last();
            }
        } else if self.oldest.len() < filter.max() {
            self.answer.expired += u64::from(record.expired && !filter.include_expired);
            self.answer.resent += u64::from(record.resent && !filter.include_resent);
        }
    }
}

/// By origin, reason, outcome and process: at most one group for each message looked at.
#[derive(Default)]
struct Groups(BTreeMap<GroupKey, DeadLetterGroup>);

type GroupKey = (
    QueueName,
    &'static str,
    Option<&'static str>,
    Option<String>,
    Option<u64>,
);

impl Groups {
    fn add(&mut self, browsed: &Browsed, record: &DeadLetter, by_cause: bool) {
        let cause = by_cause.then(|| fingerprint(&record.detail));
        let (reason, outcome) = record.reason.words();
        let header = &browsed.message.header;
        let key = (
            record.queue.clone(),
            reason,
            outcome,
            record.process.clone(),
            cause,
        );
        let group = self.0.entry(key).or_insert_with(|| DeadLetterGroup {
            reason,
            outcome,
            queue: record.queue.clone(),
            process: record.process.clone(),
            cause,
            count: 0,
            oldest: header.put_time,
            newest: header.put_time,
            last: record.time,
            message: header.id,
            detail: String::new(),
        });
        group.count += 1;
        group.oldest = group.oldest.min(header.put_time);
        group.newest = group.newest.max(header.put_time);
        if group.count == 1 || record.time >= group.last {
            group.last = record.time;
            group.message = header.id;
            group.detail = record.detail.chars().take(DETAIL_LENGTH).collect();
        }
    }
}
