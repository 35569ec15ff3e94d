//! Imports exported dead letters together with their failure records.
//!
//! Each message gets a new id, because a store never reuses an id. A durable idempotency key,
//! derived from the old id and the body, prevents a repeated import from duplicating a message,
//! even after it was redriven and handled.

use std::collections::BTreeSet;

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{IdempotencyKey, Put, Unit};
use sha2::{Digest as _, Sha256};

use super::carried_records::{has_key, log_imported_keys, remove_imported_keys};
use super::earlier_imports::EarlierImports;
use super::handle::DeadLetters;
use super::resend::resend_target;
use crate::contract::error::ApiError;
use crate::contract::original_put::{FIRST_ID, FirstId, IMPORTED_FROM};
use crate::contract::port::{PutOptions, PutRequest};
use crate::contract::put::{IMPORT_KEY_PREFIX, MAX_DELAY};
use crate::contract::status::VisibleQueues;
use crate::queues::databases::identity::has_record_of;
use crate::queues::declared::{RedriveRoom, is_retry_queue};
use crate::queues::redriven::mark_redriven;
use crate::queues::{QueueState, lost_marks};

/// How long an imported message's idempotency key is kept (one year), in milliseconds.
const REMEMBERED: Millis = 366 * 24 * 3_600_000;

/// Separates the label from the caller's name in the keys of a caller who may not browse the queue.
const BY: &str = ":by:";

/// A dead letter from an export file. Its timestamps are wall-clock times.
#[derive(Clone, Debug)]
pub struct ExportedLetter {
    pub id: MessageId,
    pub body: Bytes,
    pub options: PutOptions,
    pub put_time: Option<Timestamp>,
    pub expires: Option<Timestamp>,
    pub hop_count: u8,
    pub record: DeadLetter,
}

/// The result of an import of dead letters, as counts by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct Imported {
    pub imported: u64,
    /// The number of dead letters that were not imported because the original message is still on
    /// this host.
    pub present: u64,
    /// The number skipped because an earlier import already added them.
    pub repeated: u64,
    pub expired: u64,
    /// The number of messages that were imported without a full check for duplicates. The caller
    /// may not browse all the queues involved, or a copy may exist under another id.
    pub unchecked: u64,
}

impl ExportedLetter {
    fn key(&self, label: &str) -> String {
        let digest = Sha256::digest(&self.body);
        let digest = Vec::from_iter(digest.iter().take(8).map(|byte| format!("{byte:02x}")));
        format!("{IMPORT_KEY_PREFIX}{}:{}:{label}", self.id, digest.concat())
    }

    /// Moves the letter's options into a put to `queue`, without the properties that the import
    /// replaces.
    fn take_request(&mut self, queue: &QueueName) -> PutRequest {
        let mut options = std::mem::take(&mut self.options);
        let properties = &mut options.properties;
        properties.retain(|(name, _)| name != IMPORTED_FROM && name != FIRST_ID);
        PutRequest {
            queue: queue.clone(),
            body: self.body.clone(),
            options,
        }
    }

    /// Returns the source queue if the original put had an idempotency key.
    fn keyed_queue(&self) -> Option<QueueName> {
        has_key(&self.record).then(|| self.record.queue.clone())
    }
}

impl DeadLetters<'_> {
    /// Puts previously exported dead letters on `queue`, in one unit of work.
    ///
    /// `label` identifies the import, so that repeating it with the same label creates no
    /// duplicates. `browsable` lists the queues whose messages the caller may read.
    ///
    /// # Errors
    /// `invalid-parameter` if a dead letter does not belong on `queue`, and the errors of
    /// [`crate::Handle::put`].
    pub async fn import(
        self,
        queue: &QueueName,
        letters: Vec<ExportedLetter>,
        label: &str,
        putter: Option<String>,
        browsable: &VisibleQueues,
    ) -> Result<Imported, ApiError> {
        // The check for duplicates compares bodies only on browsable queues. The returned counts
        // could otherwise reveal the body of a message that the caller may not read.
        let state = self.handle.queue_state(queue)?;
        // The home would refuse the import's reserved idempotency keys from a channel.
        self.shared.check_home(queue, &state.attributes.load())?;
        // A key contains the body's digest, so a caller who may not browse gets keys of its own.
        let label = match &putter {
            Some(putter) if !browsable.has(queue) => &format!("{label}{BY}{putter}"),
            _ => label,
        };
        let mut counts = Imported::default();
        let (mut puts, mut new, mut histories) = (Vec::new(), Vec::new(), Vec::new());
        let (backout_queues, mut is_unchecked) = (self.backout_queues(), Vec::new());
        let mut earlier = EarlierImports::default();
        for mut letter in letters {
            self.check_belongs_on(&state, &letter)?;
            let places = self.possible_holders(&letter.record.queue, &backout_queues);
            if letter.expires.is_some_and(|end| end <= self.shared.wall()) {
                counts.expired += 1;
            } else if self.has_original(queue, &places, &letter, browsable)? {
                counts.present += 1;
            } else if self.was_imported_elsewhere(queue, &places, &letter, label, browsable)? {
                counts.repeated += 1;
            } else {
                self.check_no_second_commit(&state.name, &letter)?;
                is_unchecked.push(self.may_have_other_id(&places, &letter));
                earlier.add(letter.key(label) + BY, places);
                let first_id = FirstId::of(letter.id, &letter.options.properties);
                histories.push((first_id, self.predates_loss(&letter)?));
                puts.push(letter.take_request(queue));
                new.push(letter);
            }
            self.handle.give_way().await?;
        }
        earlier.mark(self, browsable, &mut is_unchecked).await?;
        self.check_import_room(&state, &new, label)?;
        let keyed = Vec::from_iter(new.iter().map(ExportedLetter::keyed_queue));
        let mut new = new.into_iter().zip(histories);
        let restore = |put: &mut Put, unit: &mut Unit| {
            if let Some((letter, (first_id, predates_loss))) = new.next() {
                self.restore_letter(put, letter, first_id, label);
                if predates_loss {
                    lost_marks::flag(&mut put.header);
                }
                self.revive_on_own_queue(put, unit);
            }
        };
        let answers = self.handle.put_amended(puts, putter, restore).await?;
        log_imported_keys(&keyed, &answers);
        let repeated = answers.iter().filter(|answer| answer.repeated).count() as u64;
        counts.repeated += repeated;
        counts.imported = answers.len() as u64 - repeated;
        let outcomes = answers.iter().zip(is_unchecked);
        let unchecked = outcomes.filter(|(answer, is_unchecked)| !answer.repeated && *is_unchecked);
        counts.unchecked = unchecked.count() as u64;
        Ok(counts)
    }

    fn predates_loss(self, letter: &ExportedLetter) -> Result<bool, ApiError> {
        let (store, skew) = (&*self.shared.store, self.shared.time.skew());
        let put_time = letter.put_time.map(|it| skew.to_steady(it));
        let (put_time, properties) = (put_time.unwrap_or_default(), &letter.options.properties);
        Ok(lost_marks::export_predates_loss(
            store, letter.id, put_time, properties,
        )?)
    }

    /// Undoes the last failure of a message that is imported to the queue on which it failed, as a
    /// redrive would. Discarding that queue's dead letters would otherwise delete it.
    fn revive_on_own_queue(self, put: &mut Put, unit: &mut Unit) {
        let is_own =
            |record: &mut Box<DeadLetter>| self.shared.localized(&record.queue) == put.queue;
        if !put.queue.is_dead_letter()
            && let Some(record) = put.dead_letter.take_if(is_own)
        {
            put.dead_letter = record.first;
            mark_redriven(&mut put.header);
            let record = lost_marks::note_redrive(self.shared, [&put.header]);
            if let Some(write) = record {
                // One write stands for all the messages of the unit.
                unit.writes.retain(|it| it.key != write.key);
                unit.writes.push(write);
            }
        }
    }

    /// Fails if `letter` must not be imported to `queue`.
    fn check_belongs_on(self, queue: &QueueState, letter: &ExportedLetter) -> Result<(), ApiError> {
        // Another queue manager exports a local queue's name as `QUEUE@MANAGER`. Accepting that
        // name grants nothing, because the caller also needs the put right on `queue`.
        let origin = self.shared.localized(&letter.record.queue);
        self.check_holder(&queue.name, &origin)?;
        check_retention(queue, &origin)?;
        check_not_retry_queue(queue)?;
        check_expiry_mark(&queue.name, letter)?;
        check_pending(&queue.name, &origin, letter, self.shared.wall())?;
        check_resent_mark(&queue.name, &origin, letter)
    }

    /// Returns whether a copy of `letter` could be on one of `places` under another id. That is so
    /// if the message was imported before, or if a move may have renumbered its queue.
    fn may_have_other_id(self, places: &[QueueName], letter: &ExportedLetter) -> bool {
        let mut names = letter.options.properties.iter().map(|(name, _)| name);
        let mut queues = places.iter().filter_map(|it| self.shared.queue_state(it));
        names.any(|name| name == IMPORTED_FROM || name == FIRST_ID)
            || queues.any(|queue| queue.attributes.load().home.is_some())
    }

    /// Fails if importing `letter` to `queue` could run its handler's database transaction twice.
    fn check_no_second_commit(
        self,
        queue: &QueueName,
        letter: &ExportedLetter,
    ) -> Result<(), ApiError> {
        let (id, record) = (letter.id, &letter.record);
        if record.reason == DeadLetterReason::InDoubt
            && (record.task.is_some() || record.process.is_some())
        {
            // A redrive skips such a dead letter, but its own queue would deliver it at once.
            if *queue != self.shared.localized(&record.queue) || queue.is_dead_letter() {
                return Ok(());
            }
            let text = format!(
                "dead letter {id} cannot be imported to its original queue \"{queue}\", because \
                 its handler's database transaction may have committed and would run again. Import \
                 it to \"{dead_letter_queue}\", and follow the steps in its detail",
                dead_letter_queue = QueueName::dead_letter()
            );
            return Err(ApiError::new(Code::InvalidParameter, text));
        }
        // The ids of another host also have a different origin, but no restore is involved.
        if !self.shared.awaits_acceptance(id) || !has_record_of(self.shared, id.origin)? {
            return Ok(());
        }
        let fix = "An import gives it a new id, so the transaction could run again. Leave it out \
                   if the table oncue_inbox lists its id";
        self.shared.check_accepted(id, "imported", fix)
    }

    /// Returns every queue that could now hold a message that failed on `origin`.
    ///
    /// The result includes all of `backout_queues`, because `origin` may have been configured with
    /// a different backout queue in the past.
    fn possible_holders(
        self,
        origin: &QueueName,
        backout_queues: &BTreeSet<QueueName>,
    ) -> Vec<QueueName> {
        // Backout queues come first, in case the message is redriven during the search.
        let mut places = Vec::from_iter(backout_queues.iter().cloned());
        let origin = self.shared.localized(origin);
        places.extend(self.handle.messages().places_after(&origin));
        places
    }

    /// Fails if importing `letters` would exceed the queue's declared length limit. A `drop-head`
    /// queue would otherwise discard its oldest messages to make room.
    ///
    /// # Errors
    /// `queue-full` if not even the first dead letter fits. Otherwise `unit-too-large`, which tells
    /// the client to send smaller batches.
    fn check_import_room(
        self,
        queue: &QueueState,
        letters: &[ExportedLetter],
        label: &str,
    ) -> Result<(), ApiError> {
        if !queue
            .declaration()
            .is_some_and(|it| it.arguments.is_limited())
        {
            return Ok(());
        }
        let (name, now, mut room) = (&queue.name, self.shared.now(), RedriveRoom::default());
        for (accepted, letter) in letters.iter().enumerate() {
            let earlier = self.shared.store.key(name, &letter.key(label), now)?;
            if earlier.is_some() || room.reserve(self.shared, queue, letter.body.len() as u64) {
                continue;
            }
            let (code, fix) = match accepted {
                0 => (Code::QueueFull, "drain the queue, then import again"),
                _ => (Code::UnitTooLarge, "import fewer dead letters at a time"),
            };
            let text = format!(
                "dead letter {id} would exceed the length limit that queue \"{name}\" was declared \
                 with; {fix}",
                id = letter.id
            );
            return Err(ApiError::new(code, text));
        }
        Ok(())
    }

    /// Fails unless `queue` is `origin`, one of its backout queues, or the dead-letter queue. On
    /// any other queue, an unrelated handler could process the dead letters from `origin`.
    fn check_holder(self, queue: &QueueName, origin: &QueueName) -> Result<(), ApiError> {
        if self.handle.messages().places_after(origin).contains(queue) {
            return Ok(());
        }
        let text = format!(
            "these dead letters cannot be imported to queue \"{queue}\". They came from queue \
             \"{origin}\". Only that queue, its backout queues and the dead-letter queue can \
             accept them. Import them to \"{dead_letter_queue}\", then redrive them",
            dead_letter_queue = QueueName::dead_letter()
        );
        Err(ApiError::new(Code::InvalidParameter, text))
    }

    /// Returns whether the original of the exported dead letter `letter` is still on this host.
    ///
    /// Searches `queue`, and the queues in `places` that the caller may read (`browsable`).
    fn has_original(
        self,
        queue: &QueueName,
        places: &[QueueName],
        letter: &ExportedLetter,
        browsable: &VisibleQueues,
    ) -> Result<bool, ApiError> {
        // Ids alone are not enough, because two copies of a data directory can give the same id to
        // different messages. Bodies are compared too if the caller may browse them.
        // The importer may operate this queue, which already reveals the ids and origins in it.
        if !browsable.has(queue)
            && let Some(found) = self.shared.store.find(queue, letter.id)?
        {
            return Ok(*resend_target(queue, &found.message) == letter.record.queue);
        }
        let places = Vec::from_iter(std::iter::once(queue).chain(places).cloned());
        let Some((_, found)) = self
            .handle
            .messages()
            .find_among(places, letter.id, browsable)?
        else {
            return Ok(false);
        };
        let body = &found.message.body;
        Ok(body.len() == letter.body.len() as u64
            && self.handle.messages().body(body)? == letter.body)
    }

    /// Returns whether an earlier import with the same `label` put the dead letter on a queue other
    /// than `queue`.
    ///
    /// Searches the queues in `places` that the caller may read (`browsable`).
    fn was_imported_elsewhere(
        self,
        queue: &QueueName,
        places: &[QueueName],
        letter: &ExportedLetter,
        label: &str,
        browsable: &VisibleQueues,
    ) -> Result<bool, ApiError> {
        // The store cannot detect such a duplicate, because idempotency keys are scoped to one
        // queue.
        let (key, now) = (letter.key(label), self.shared.now());
        for place in places {
            if place != queue
                && browsable.has(place)
                && self.shared.store.key(place, &key, now)?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Copies an exported dead letter's timestamps, hop count and failure record to `put`.
    ///
    /// `label` identifies the import. It becomes part of the put's idempotency key, so that
    /// repeating the import creates no duplicate.
    fn restore_letter(self, put: &mut Put, letter: ExportedLetter, first_id: FirstId, label: &str) {
        let (now, skew) = (put.header.put_time, self.shared.time.skew());
        let past = |time| skew.to_steady(time).min(now);
        put.key = Some(IdempotencyKey {
            key: letter.key(label),
            body_digest: None,
            until: now.after(REMEMBERED),
        });
        let header = &mut put.header;
        header.put_time = letter.put_time.map_or(now, past);
        header.expires = letter.expires.map(|end| skew.to_steady(end));
        header.hop_count = letter.hop_count;
        // The requester matches the reply by the original's id. An AMQP publisher never learns it.
        if header.correlation_id.is_none() && header.reply_to.is_some() && header.amqp.is_none() {
            header.correlation_id = Some(letter.id.to_string());
        }
        // A redrive keeps the priority, so it must be on the scale that the source queue has here.
        let origin = self.shared.localized(&letter.record.queue);
        if let Some(source) = self.shared.queue_state(&origin) {
            source.apply_priority(header);
        }
        header
            .properties
            .push((IMPORTED_FROM.to_owned(), letter.id.to_string()));
        if letter
            .put_time
            .is_none_or(|time| skew.to_steady(time) > now)
        {
            first_id.with_inexact_time().store(header);
        } else {
            first_id.store(header);
        }
        let is_from_here = letter.id.origin == header.id.origin;
        let localize = |record: &mut DeadLetter| {
            record.time = past(record.time);
            if let Some(due) = record.pending.as_mut().and_then(|it| it.due.as_mut()) {
                *due = skew.to_steady(*due).min(now.after(MAX_DELAY));
            }
            // A task id from another host would refer to an unrelated task here. It is kept only
            // because a redrive recognizes a doubtful database transaction by its task.
            if !is_from_here && record.reason != DeadLetterReason::InDoubt {
                record.task = None;
            }
        };
        let mut record = Box::new(letter.record);
        remove_imported_keys(&mut record);
        localize(&mut record);
        if let Some(mut first) = record.first.take() {
            localize(&mut first);
            record.inherit(&first);
        }
        put.dead_letter = Some(record);
    }
}

/// Rejects the import of a dead letter to a queue that deletes messages automatically, such as an
/// auto-delete queue. The dead letter's own source queue is always accepted.
fn check_retention(queue: &QueueState, origin: &QueueName) -> Result<(), ApiError> {
    if queue.name == *origin || queue.keeps_dead_letters() {
        return Ok(());
    }
    let text = format!(
        "queue \"{queue}\" cannot hold dead letters. A client declared the queue with options that \
         delete messages. Import the dead letters to \"{dead_letter_queue}\" instead",
        queue = queue.name,
        dead_letter_queue = QueueName::dead_letter()
    );
    Err(ApiError::new(Code::InvalidParameter, text))
}

/// Rejects the import of dead letters to a retry queue that has no handler, because they would be
/// stuck there.
fn check_not_retry_queue(queue: &QueueState) -> Result<(), ApiError> {
    // Messages leave a retry queue when the queue's time to live expires, but that time to live
    // does not apply to imported messages.
    if !is_retry_queue(queue) || queue.attributes.load().process.is_some() {
        return Ok(());
    }
    let text = format!(
        "dead letters cannot be imported to queue \"{queue}\". It is a retry queue, where imported \
         messages would be stuck. Import them to \"{dead_letter_queue}\", then redrive them",
        queue = queue.name,
        dead_letter_queue = QueueName::dead_letter()
    );
    Err(ApiError::new(Code::InvalidParameter, text))
}

/// Rejects the import of an expired message to any queue except the dead-letter queue.
fn check_expiry_mark(queue: &QueueName, letter: &ExportedLetter) -> Result<(), ApiError> {
    // An expired dead letter is kept without an expiry time, so any other queue would deliver it as
    // a live message.
    if !letter.record.expired || queue.is_dead_letter() {
        return Ok(());
    }
    let text = format!(
        "dead letter {id} cannot be imported to queue \"{queue}\". The message has expired, and \
         only the dead-letter queue accepts expired messages. Import the message to \
         \"{dead_letter_queue}\" instead",
        id = letter.id,
        dead_letter_queue = QueueName::dead_letter()
    );
    Err(ApiError::new(Code::InvalidParameter, text))
}

/// Rejects the import of a dead letter to its source queue if it had an idempotency key or is not
/// due yet. The operator must first check for a duplicate, and only a redrive applies the delay.
fn check_pending(
    queue: &QueueName,
    origin: &QueueName,
    letter: &ExportedLetter,
    wall: Timestamp,
) -> Result<(), ApiError> {
    let record = &letter.record;
    let had_key = record.pending.as_ref().is_some_and(|it| it.key.is_some());
    let needs_redrive =
        had_key || super::pending_puts::has_lost_key(record) || record.due_after(wall).is_some();
    if !needs_redrive || queue != origin || queue.is_dead_letter() {
        return Ok(());
    }
    let text = format!(
        "dead letter {id} has a delay or an idempotency key, so importing it to its original queue \
         \"{queue}\" could deliver it early or twice. Import it to \"{dead_letter_queue}\", \
         check for a duplicate, then redrive it",
        id = letter.id,
        dead_letter_queue = QueueName::dead_letter()
    );
    Err(ApiError::new(Code::InvalidParameter, text))
}

/// Rejects the import of a dead letter to its source queue if an operator has already resent it.
/// The resent copy and the imported message would both be processed.
fn check_resent_mark(
    queue: &QueueName,
    origin: &QueueName,
    letter: &ExportedLetter,
) -> Result<(), ApiError> {
    if !letter.record.resent || queue != origin || queue.is_dead_letter() {
        return Ok(());
    }
    let text = format!(
        "dead letter {id} was already resent, so importing it to its original queue \"{queue}\" \
         would deliver the message twice. To keep it without delivering it, import it to \
         \"{dead_letter_queue}\" instead",
        id = letter.id,
        dead_letter_queue = QueueName::dead_letter()
    );
    Err(ApiError::new(Code::InvalidParameter, text))
}
