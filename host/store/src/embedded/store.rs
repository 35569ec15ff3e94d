//! Implements the [`Store`] trait for the embedded store. Longer operations are delegated to the
//! other modules.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use oncue_core::message::{Body, Message, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Chain, LeaseToken, OwnerId, Revision, Unit, UsedKey};

use super::commit::encode;
use super::commit::inbox::{QueuedUnit, persisted_bytes, weight};
use super::engine::{Engine, WriteFault};
use super::format::codec::{self, Address};
use super::format::layout::{self, Space};
use super::index::Index;
use super::index::backlog::BacklogSearch;
use super::index::lookup::read_parts;
use super::replica::owner::oversize_refusal;
use super::transfer::backup::BackupSnapshot;
use super::{EmbeddedStore, closed};
use crate::backup::Snapshot;
use crate::{
    Browse, Browsed, ChangeSink, Commit, Due, KnownKey, Page, Recovered, StopReason, Store,
    StoreError, StoreStatus, Take,
};

impl Store for EmbeddedStore {
    fn attach(&self, sink: Arc<dyn ChangeSink>) {
        let stopped = self.shared.stop_reason();
        let mut index = self.shared.index.lock();
        if stopped.is_some() {
            sink.stopped(stopped);
        }
        index.sink = Some(sink);
    }

    fn recovered(&self) -> Recovered {
        self.recovered.lock().clone()
    }

    fn take_recovered(&self) -> Recovered {
        let mut recovered = self.recovered.lock();
        let left = Recovered {
            origin: recovered.origin,
            unclean: recovered.unclean,
            first_sequence: recovered.first_sequence,
            ..Recovered::default()
        };
        std::mem::replace(&mut *recovered, left)
    }

    fn next_id(&self) -> MessageId {
        MessageId {
            origin: self.shared.origin,
            sequence: Sequence(self.shared.next_sequence()),
        }
    }

    fn take(&self, take: &Take) -> Result<Vec<Message>, StoreError> {
        self.take_with(take, None)
    }

    fn take_uncommitted(&self, take: &Take, chain: &Chain) -> Result<Vec<Message>, StoreError> {
        self.take_with(take, Some(chain))
    }

    fn has_uncommitted(&self, owner: OwnerId) -> bool {
        self.shared.is_tracking.load(Ordering::Acquire)
            && self.shared.uncommitted.lock().has_taken(owner)
    }

    fn release(&self, owner: OwnerId, messages: &[(QueueName, Sequence)]) {
        let Some(engine) = &*self.shared.engine.read() else {
            return;
        };
        let mut index = self.shared.index.lock();
        for place in messages {
            self.shared.give_back(engine, &mut index, owner, place);
        }
        index.emit_changes();
    }

    fn commit(&self, mut unit: Unit) -> Commit {
        if let Some(log) = &self.shared.shared_log
            && let Some(refusal) = oversize_refusal(log, &unit)
        {
            return Commit::refused(&unit, refusal);
        }
        let rows = self.shared.encode_bodies(&mut unit);
        let (answer, commit) = Commit::pending(&unit);
        let mut bytes = weight(&unit) + encode::weight(&rows);
        if !unit.made_persistent.is_empty() {
            bytes += persisted_bytes(&unit, &self.shared.index.lock());
        }
        let mut inbox = self.shared.inbox.lock();
        if inbox.closing {
            return Commit::refused(&unit, self.shared.closed_refusal());
        }
        if unit.refuse_when_busy
            && let Some(busy) = inbox.refuses(bytes, self.shared.options.waiting_bytes_max)
        {
            return Commit::refused(&unit, busy);
        }
        inbox.bytes += bytes;
        // Track the puts while the inbox is locked, so that the tracked puts match the waiting
        // ones.
        let tracked = match self.shared.is_tracking.load(Ordering::Acquire) {
            true => self.shared.uncommitted.lock().track(&unit),
            false => Vec::new(),
        };
        inbox.units.push_back(QueuedUnit {
            unit,
            answer,
            bytes,
            tracked,
            encoded: rows,
            waited: false,
        });
        drop(inbox);
        self.shared.arrived.notify_one();
        commit
    }

    fn pipelines(&self) -> bool {
        true
    }

    fn claim_due(
        &self,
        owner: OwnerId,
        now: Timestamp,
        max: usize,
    ) -> Result<Vec<Due>, StoreError> {
        self.with(|engine, index| {
            // A retry that waits for a slow disk must still find the key of its first attempt.
            let waiting = self.shared.inbox.lock().first_uncommitted_put();
            index.expire_keys(waiting.map_or(now, |time| time.min(now)));
            index.claim_due(engine, owner, now, max)
        })
    }

    fn mark_suspects_overdue(&self) {
        let mut index = self.shared.index.lock();
        index.suspects_overdue = index.suspects_in_flight;
    }

    fn has_suspect_in_flight(&self) -> bool {
        let index = self.shared.index.lock();
        index.suspects_in_flight > index.suspects_overdue
    }

    fn next_due(&self) -> Option<Timestamp> {
        let first = self.with(|engine, index| index.first_due(engine, None));
        match first {
            Ok(first) => first.map(|(time, _, _)| Timestamp(time)),
            Err(error) => {
                tracing::warn!(%error, "messages may be delivered or expired late. The host could \
                    not read when the next delay, lease or time to live ends");
                None
            }
        }
    }

    fn take_leased(
        &self,
        owner: OwnerId,
        token: LeaseToken,
    ) -> Result<(QueueName, Message), StoreError> {
        self.with(|engine, index| {
            let address = index
                .leased(engine, token)?
                .ok_or(StoreError::UnknownLease)?;
            let found = index.locate(engine, address.queue, address.sequence)?;
            let found = found.filter(|found| {
                let location = found.placement.location;
                let same =
                    matches!(location, codec::Location::Leased { token: its, .. } if its == token);
                same && found.holder.is_none()
            });
            let found = found.ok_or(StoreError::UnknownLease)?;
            index.hold(engine, owner, found.info, found.placement)?;
            Ok((index.queue(address.queue).name.clone(), found.message))
        })
    }

    fn take_any(
        &self,
        owner: OwnerId,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Option<Message>, StoreError> {
        self.with(|engine, index| {
            let Some(number) = index.number(queue) else {
                return Ok(None);
            };
            let found = index.locate_requested(engine, number, id.sequence.0)?;
            let found =
                found.filter(|found| found.holder.is_none() && found.message.header.id == id);
            let Some(found) = found else { return Ok(None) };
            index.hold(engine, owner, found.info, found.placement)?;
            Ok(Some(found.message))
        })
    }

    fn browse(&self, browse: &Browse) -> Result<Page, StoreError> {
        self.with(|engine, index| index.browse(engine, browse))
    }

    fn find(&self, queue: &QueueName, id: MessageId) -> Result<Option<Browsed>, StoreError> {
        self.with(|engine, index| {
            crate::fail_point::hang_at(crate::fail_point::FIND_HANG);
            let Some(number) = index.number(queue) else {
                return Ok(None);
            };
            let found = index.locate_requested(engine, number, id.sequence.0)?;
            let Some(found) = found.filter(|found| found.message.header.id == id) else {
                return Ok(None);
            };
            let held = found.holder.is_some();
            let state = index.state_of(engine, &found.info, found.placement.location, held)?;
            Ok(Some(Browsed {
                message: found.message,
                state,
            }))
        })
    }

    fn has_message(&self, Sequence(sequence): Sequence) -> Result<bool, StoreError> {
        self.with(|engine, index| {
            let key = layout::body(sequence);
            Ok(index.non_persistent.messages.contains_key(&sequence)
                || engine.get(&index.view, Space::Body, &key)?.is_some())
        })
    }

    fn read_body(&self, body: &Body, offset: u64, length: u64) -> Result<Bytes, StoreError> {
        let (sequence, size) = match body {
            Body::Whole(bytes) => {
                let size = bytes.len() as u64;
                let start = offset.min(size);
                let end = start.saturating_add(length).min(size);
                let cut = usize::try_from(start).ok().zip(usize::try_from(end).ok());
                return Ok(cut.map_or_else(Bytes::new, |(start, end)| bytes.slice(start..end)));
            }
            Body::Stored { sequence, size } => (sequence.0, *size),
        };
        if offset >= size {
            return Ok(Bytes::new());
        }
        let engine = self.shared.engine.read();
        let engine = engine.as_ref().ok_or_else(closed)?;
        let view = engine.view();
        let _timed = (self.shared.body_reads).begin(self.shared.options.clock.stopwatch());
        let read = read_parts(engine, &view, sequence, offset, length);
        if matches!(read, Err(StoreError::Corrupt(_))) {
            // A take does not read a large body, so it could not find this damage.
            let mut index = self.shared.index.lock();
            if let Some(queue) = index.held.get(&sequence).map(|held| held.info.queue) {
                index.damaged.skip(queue, sequence);
            }
        }
        read
    }

    fn oldest(&self, queue: &QueueName, priority: u8) -> Option<Timestamp> {
        let oldest = self.with(|engine, index| match index.number(queue) {
            Some(number) => index.oldest(engine, number, priority),
            None => Ok(None),
        });
        oldest.unwrap_or_else(|error| {
            tracing::warn!(%error, "could not read a queue's oldest message to determine its age; \
                treating the age as unknown");
            None
        })
    }

    fn key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, StoreError> {
        self.with(|engine, index| {
            let Some(number) = index.number(queue) else {
                return Ok(None);
            };
            let row = index.stored_key(engine, number, key)?;
            let row = row.filter(|row| index.is_key_live(row.until, now));
            Ok(row.map(|row| KnownKey {
                id: row.id,
                body_digest: row.digest,
            }))
        })
    }

    fn oldest_in_backlog(&self, queue: &QueueName) -> Result<Option<Timestamp>, StoreError> {
        let mut search = BacklogSearch::new();
        while !self.with(|engine, index| search.step(engine, index, queue))? {}
        Ok(search.oldest)
    }

    fn earliest(
        &self,
        queue: &QueueName,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Browsed>, StoreError> {
        self.with(|engine, index| index.earliest(engine, queue, max, max_bytes))
    }

    fn keys(&self, queue: &QueueName, after: &str, max: usize) -> Result<Vec<UsedKey>, StoreError> {
        self.with(|engine, index| index.used_keys(engine, queue, after, max))
    }

    fn state(&self, namespace: &str, key: &str) -> Result<Option<(Bytes, Revision)>, StoreError> {
        self.with(|engine, index| {
            let key = layout::state(namespace, key);
            let Some(record) = engine.get(&index.view, Space::State, &key)? else {
                return Ok(None);
            };
            let (revision, value) = codec::split_state(&key, record.payload())?;
            let end = record.payload().len();
            let start = end - value.len();
            Ok(Some((record.share(start..end), revision)))
        })
    }

    fn state_keys(
        &self,
        namespace: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<String>, StoreError> {
        self.with(|engine, index| {
            let prefix = layout::state_prefix(namespace);
            let after = after.map(|after| layout::state(namespace, after));
            let start = after.clone().unwrap_or_else(|| prefix.clone());
            let end = layout::after_prefix(&prefix);
            let mut keys = Vec::new();
            for row in engine.scan(&index.view, Space::State, &start, &end) {
                if keys.len() >= max {
                    break;
                }
                let (key, _) = row?;
                if Some(&key) != after.as_ref() {
                    let name = key.get(prefix.len()..).unwrap_or_default();
                    keys.push(String::from_utf8_lossy(name).into_owned());
                }
            }
            Ok(keys)
        })
    }

    fn tasks(&self, before: Option<u64>, max: usize) -> Result<Vec<(u64, Bytes)>, StoreError> {
        self.with(|engine, index| {
            let start = layout::task(self.shared.task_low.load(Ordering::Acquire));
            let end = before.map_or_else(|| layout::PAST_ALL_KEYS.to_vec(), layout::task);
            let mut rows = Vec::new();
            for row in engine
                .scan(&index.view, Space::Tasks, &start, &end)
                .rev()
                .take(max)
            {
                let (key, record) = row?;
                let id = layout::first_number(&key)
                    .ok_or_else(|| codec::corrupt(Space::Tasks, &key, "has no id"))?;
                let length = record.payload().len();
                rows.push((id, record.share(0..length)));
            }
            Ok(rows)
        })
    }

    fn snapshot(&self) -> Result<Option<Box<dyn Snapshot>>, StoreError> {
        Ok(Some(Box::new(BackupSnapshot::of(self)?)))
    }

    fn damage(&self) -> Option<String> {
        let found = self.shared.engine.read().as_ref()?.damage();
        let is_local = self.shared.shared_log.is_none();
        found.or_else(|| self.shared.dir.marked_damage().filter(|_| is_local))
    }

    fn damaged_messages(&self, queue: &QueueName) -> u64 {
        let index = self.shared.index.lock();
        index.number(queue).map_or(0, |it| index.damaged.count(it))
    }

    fn is_stalled(&self) -> bool {
        let (shared, options) = (&self.shared, &self.shared.options);
        let clock = options.clock.as_ref();
        // Without threads, the caller decides how long a commit takes.
        !options.stepped
            && shared.shared_log.is_none()
            && (shared.disk_wait.is_overdue(clock) || shared.body_reads.is_overdue(clock))
    }

    fn commit_wait(&self) -> u64 {
        let options = &self.shared.options;
        match options.stepped {
            true => 0,
            false => self.shared.disk_wait.seconds(options.clock.as_ref()),
        }
    }

    fn failing_reads(&self) -> Option<String> {
        self.shared.read_failures.persistent()
    }

    fn status(&self) -> StoreStatus {
        let shared = &self.shared;
        StoreStatus {
            stopped: shared.stop_reason(),
            disk_used: shared.engine.read().as_ref().map_or(0, Engine::disk_used),
            disk_free: shared.dir.free_bytes().ok(),
            commits: shared.commits.load(Ordering::Relaxed),
            syncs: shared.syncs.load(Ordering::Relaxed),
            volatile_bytes: shared.volatile_bytes.load(Ordering::Relaxed),
            sync_times: shared.sync_times.read(),
        }
    }

    fn close(&self) {
        let Some(progress) = self.end_threads() else {
            return;
        };
        self.shared.index.lock().warn_of_discarded();
        let engine = self.shared.engine.write().take();
        if let Some(engine) = &engine {
            // This also retries a flush that failed when the periodic check found the loss.
            self.shared.stop_if_log_lost(engine);
        }
        let is_sound = !self.shared.stop_if_displaced(engine.as_ref())
            && !engine
                .as_ref()
                .is_some_and(|engine| self.shared.stop_if_tables_lost(engine, usize::MAX))
            && self.shared.stop_reason() != Some(StopReason::SyncFailed);
        if let (Some(log), Some(engine)) = (&self.shared.shared_log, &engine) {
            // The periodic check may not have seen the damage yet, for example if a failed recovery
            // closes the store.
            if engine.damage().is_some() {
                self.shared.watch_lease(engine);
            }
            self.hand_over(log, engine, progress);
        } else if let Some(engine) = engine.as_ref().filter(|_| is_sound) {
            if engine.damage().is_some() {
                self.shared.dir.mark_damage();
            }
            match self.end_cleanly(engine, progress) {
                Ok(()) => {}
                Err(fault @ WriteFault::Sync(_)) => self.shared.stop_permanently(&fault),
                Err(error) => {
                    tracing::warn!(%error, "could not record in the store that the host shut down \
                        cleanly; the next start may treat this shutdown as a crash")
                }
            }
        }
        if let Some(engine) = &engine {
            self.shared.witness.record(engine, true);
        }
        drop(engine);
        self.shared.dir.unlock();
        self.shared.stop(StopReason::Closed);
        // The sink refers to the store, so keeping it would form a reference cycle.
        self.shared.index.lock().sink = None;
    }
}

impl Index {
    /// Returns the queue, priority and sequence number of the message with this lease token.
    fn leased(&self, engine: &Engine, token: LeaseToken) -> Result<Option<Address>, StoreError> {
        if let Some(sequence) = self.non_persistent.tokens.get(&token.0) {
            return Ok(self
                .non_persistent
                .messages
                .get(sequence)
                .map(|non_persistent| non_persistent.info.address()));
        }
        let key = layout::token(token.0);
        let record = engine.get(&self.view, Space::Place, &key)?;
        record
            .map(|record| record.decode(Space::Place, &key))
            .transpose()
    }
}
