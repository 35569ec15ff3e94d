//! Translates a validated unit of work into the rows and in-memory changes of its batch.
//!
//! Nothing here can refuse a unit. Validation belongs in [`super::check`].

use oncue_core::canary::canary;
use oncue_core::message::{Attempts, MessageId};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{
    Disposition, IdempotencyKey, OwnerId, Past, Put, Receipt, RecordChange, RecordKind, Revision,
    StateWrite, Unit, Wait,
};

use super::check::Checked;
use super::{Batch, Effect, Planned, persisting};
use crate::embedded::engine::Engine;
use crate::embedded::format::body_row::{EncodedBody, parts_of};
use crate::embedded::format::codec::{DedupRow, Location, seal};
use crate::embedded::format::layout::{self, QueueNo, Space};
use crate::embedded::index::Index;
use crate::embedded::index::cache::MessageCache;
use crate::embedded::index::message::{HeldMessage, MessageInfo, Placement};

impl Batch {
    /// Adds a validated unit of work to the batch.
    ///
    /// `encoded` holds any message bodies that were encoded in advance. If the unit puts a message
    /// that a task has already received, `uncommitted` is that task.
    ///
    /// This method must not fail, because rows cannot be removed from the batch. Any read whose
    /// result could reject the unit belongs in [`Self::check`].
    pub(crate) fn plan(
        &mut self,
        engine: &Engine,
        index: &Index,
        unit: Unit,
        checked: Checked,
        uncommitted: Option<OwnerId>,
        encoded: Vec<Option<EncodedBody>>,
    ) -> Receipt {
        self.progress.commit += 1;
        let commit = self.progress.commit;
        for change in unit.records {
            self.plan_record(change, index);
        }
        for (held, mut settle) in checked.held.into_iter().zip(unit.settles) {
            let to = match &mut settle.disposition {
                Disposition::Move {
                    to,
                    record,
                    attempts,
                } => {
                    if let Some(record) = record.as_mut().filter(|record| record.expired) {
                        // The record's flag and the header must agree, so neither changes without
                        // the other.
                        record.expired = self.plan_no_expiry(engine, index, &held.info);
                    }
                    if persisting::applies(&held, &unit.made_persistent) {
                        self.plan_persisting_move(index, held, to, record.take(), *attempts);
                        continue;
                    }
                    self.number(index, to)
                }
                _ => Some(held.info.queue),
            };
            self.plan_settle(held, settle.disposition, to);
        }
        let mut puts = unit.puts;
        if let Some(adopted) = unit.adopted {
            self.plan_adopted(index, *adopted, std::mem::take(&mut puts), &checked.answers);
        }
        let mut encoded = encoded.into_iter();
        for (put, answer) in puts.into_iter().zip(&checked.answers) {
            let encoded = encoded.next().flatten();
            if !answer.repeated {
                let number = self
                    .number(index, &put.queue)
                    .expect("the check has found the queue");
                match uncommitted {
                    Some(owner) => self.defer(put, number, owner),
                    None => self.plan_put(put, number, encoded, None),
                }
            }
        }
        for write in unit.writes {
            self.plan_state(write, Revision(commit));
        }
        if let Some(row) = unit.task {
            self.plan_task(engine, index, row, checked.replaced_task_bytes);
        }
        if let Some(keep) = unit.keep_tasks {
            self.trim_tasks(engine, index, keep);
        }
        Receipt {
            commit,
            puts: checked.answers,
        }
    }

    fn plan_record(&mut self, change: RecordChange, index: &Index) {
        let key = layout::record(change.kind, &change.name);
        if change.kind == RecordKind::Queue
            && let Ok(name) = change.name.parse::<QueueName>()
        {
            match (self.number(index, &name), change.value.is_some()) {
                (None, true) => {
                    let number = self.progress.next_queue;
                    self.progress.next_queue += 1;
                    self.names.insert(name.clone(), Some(number));
                    self.queues.entry(number).or_default();
                    self.effects.push(Effect::MakeQueue(number, name));
                }
                (Some(number), false) => {
                    self.names.insert(name.clone(), None);
                    self.queues.remove(&number);
                    self.delete(Space::Meta, layout::queue(number));
                    self.effects.push(Effect::DeleteQueue(name));
                }
                _ => {}
            }
        }
        match change.value {
            Some(value) => {
                let row = seal(Space::Meta, &key, &[&value]);
                self.set(Space::Meta, key, Planned::Encoded(row));
            }
            None => self.delete(Space::Meta, key),
        }
    }

    pub(super) fn plan_settle(
        &mut self,
        held: HeldMessage,
        disposition: Disposition,
        to: Option<QueueNo>,
    ) {
        let HeldMessage {
            info, placement, ..
        } = held;
        if self.deferred.remove(&info.sequence).is_some() {
            *self.depths.entry(info.queue).or_default() -= 1;
            self.removed.push(info.sequence);
            return;
        }
        let placed_at = |location: Location, attempts: Attempts| Placement {
            location,
            attempts,
            placed: true,
            ..placement
        };
        let mut dead_record = None;
        let new = match disposition {
            Disposition::Remove => None,
            Disposition::Requeue(attempts) => Some(placed_at(Location::Free, attempts)),
            Disposition::Park(attempts) => Some(placed_at(Location::Parked, attempts)),
            Disposition::Later {
                until,
                wait,
                attempts,
            } => Some(placed_at(Location::Waiting(wait, until), attempts)),
            Disposition::Lease {
                until,
                token,
                selective,
                attempts,
            } => Some(placed_at(
                Location::Leased {
                    until,
                    token,
                    selective,
                },
                attempts,
            )),
            Disposition::Move {
                record, attempts, ..
            } => {
                let dead = record.is_some();
                dead_record = Some(record);
                Some(Placement {
                    dead,
                    ..placed_at(Location::Free, attempts)
                })
            }
        };
        let sequence = info.sequence;
        let to = new.zip(to).map(|(placement, queue)| (queue, placement));
        if info.persistent {
            let record = dead_record.as_ref().map(Option::as_deref);
            self.plan_move(&info, &placement, to, record);
        }
        self.count_move(info.queue, to.map(|(queue, _)| queue));
        let dead_letter = if info.persistent { None } else { dead_record };
        self.effects.push(Effect::Settled {
            sequence,
            to,
            dead_letter,
        });
    }

    /// Updates the depths for a message of `source` that ends on `target`, or is removed.
    #[inline]
    fn count_move(&mut self, source: QueueNo, target: Option<QueueNo>) {
        if target != Some(source) {
            *self.depths.entry(source).or_default() -= 1;
            if let Some(queue) = target {
                *self.depths.entry(queue).or_default() += 1;
            }
        }
    }

    pub(crate) fn plan_put(
        &mut self,
        put: Put,
        number: QueueNo,
        encoded: Option<EncodedBody>,
        past: Option<&Past>,
    ) {
        let mut header = put.header;
        header.size = put.body.len() as u64;
        let id = header.id;
        let parts = parts_of(header.size);
        let info = MessageInfo::new(number, &header, parts);
        // A delay that has already ended at the time of the put is ignored.
        let location = match put.due {
            _ if canary("delay-ignored") => Location::Free,
            Some(until) if until > header.put_time => Location::Waiting(Wait::Delay, until),
            _ => Location::Free,
        };
        let mut placement = Placement {
            location,
            attempts: Attempts::default(),
            placed: location != Location::Free,
            dead: put.dead_letter.is_some(),
        };
        if let Some(past) = past {
            placement.adopt(past);
        }
        *self.depths.entry(number).or_default() += 1;
        self.ids.insert(id.sequence.0);

        if let Some(key) = put.key {
            self.plan_key(number, key, id, info.persistent);
        }
        if !info.persistent {
            self.non_persistent_bytes += header.size;
            let header = Box::new(header);
            let (body, dead_letter) = (put.body, put.dead_letter);
            self.effects.push(Effect::PutNonPersistent {
                info,
                placement,
                header,
                body,
                dead_letter,
            });
            return;
        }
        let row = self.plan_body(number, &header, &put.body, parts, encoded);
        if let Some(id) = &info.correlation {
            let key = layout::correlation(number, id, info.priority, info.sequence);
            self.set_exclusive(Space::Correlation, key, Planned::KeyOnly);
        }
        self.plan_enter(&info, &placement);
        self.plan_dead_letter(info.sequence, put.dead_letter.as_deref().map(Some), false);
        let is_plain = parts == 0 && !placement.placed && !placement.dead;
        let cached = is_plain.then(|| MessageCache::of(header, row)).flatten();
        self.effects.push(Effect::Put {
            info,
            placement,
            cached,
        });
    }

    pub(crate) fn plan_key(
        &mut self,
        queue: QueueNo,
        key: IdempotencyKey,
        id: MessageId,
        mut durable: bool,
    ) {
        let row_key = layout::dedup(queue, &key.key);
        let row = DedupRow {
            id,
            digest: key.body_digest,
            until: key.until,
        };
        if !canary("batch-blind-to-own-keys") {
            self.keys.insert(row_key.clone(), row);
        }
        if canary("key-not-durable") {
            durable = false;
        }
        if durable {
            self.progress.dedup_low = self.progress.dedup_low.min(key.until.0);
            self.put_row(Space::Dedup, row_key.clone(), &row);
            self.set(
                Space::Dedup,
                layout::dedup_until(key.until.0, &row_key),
                Planned::KeyOnly,
            );
        } else {
            self.effects
                .push(Effect::NonPersistentKey { queue, key, id });
        }
    }

    fn plan_state(&mut self, write: StateWrite, revision: Revision) {
        let key = layout::state(&write.namespace, &write.key);
        self.states
            .insert(key.clone(), write.value.is_some().then_some(revision));
        match write.value {
            Some(value) => {
                let row = seal(Space::State, &key, &[&revision.0.to_le_bytes(), &value]);

                self.set(Space::State, key, Planned::Encoded(row));
            }
            None => self.delete(Space::State, key),
        }
    }
}
