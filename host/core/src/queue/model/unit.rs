//! Applies a unit of work to the model. All checks run before any change is made.

use std::cell::Cell;

use super::contents::{Contents, Remembered};
use super::entry::{Location, MessageEntry};
use super::laid_out::{LaidOut, LaidPut};
use super::{KnownKey, Model, TASK_ROWS_MAX_BYTES};
use crate::message::{Attempts, Sequence};
use crate::names::QueueName;
use crate::queue::checks::{Lookup, RefusedUnit, check_unit};
use crate::time::Timestamp;
use crate::unit_of_work::{
    Disposition, KeepTasks, OwnerId, Receipt, RecordChange, RecordKind, Revision, Settle,
    StateRead, StateWrite, TaskRow, Unit, UsedKey,
};

/// The in-memory store's implementation of [`Lookup`], used to validate one unit of work.
/// Validation looks up the queue of each put three times, so the most recently found queue is
/// cached.
struct ModelLookup<'a> {
    model: &'a Model,
    recent: Cell<Option<(&'a QueueName, &'a Contents)>>,
}

impl<'a> ModelLookup<'a> {
    fn contents(&self, queue: &QueueName) -> Option<&'a Contents> {
        if let Some((name, contents)) = self.recent.get()
            && name == queue
        {
            return Some(contents);
        }
        let (name, contents) = self.model.queues.get_key_value(queue)?;
        self.recent.set(Some((name, contents)));
        Some(contents)
    }
}

impl Lookup for ModelLookup<'_> {
    type Error = RefusedUnit;

    fn holds(&mut self, owner: OwnerId, settle: &Settle) -> bool {
        self.model.holds(owner, &settle.queue, settle.sequence)
    }

    fn revision(&self, read: &StateRead) -> Result<Option<Revision>, RefusedUnit> {
        Ok(self
            .model
            .state(&read.namespace, &read.key)
            .map(|(_, revision)| *revision))
    }

    fn has_queue(&self, queue: &QueueName) -> bool {
        self.contents(queue).is_some()
    }

    fn depth(&self, queue: &QueueName) -> u64 {
        self.contents(queue)
            .map_or(0, |contents| contents.len() as u64)
    }

    fn known_key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, RefusedUnit> {
        Ok(self.model.key(queue, key, now))
    }

    fn is_used(&self, queue: &QueueName, sequence: Sequence) -> Result<bool, RefusedUnit> {
        let contents = self.contents(queue);
        Ok(contents.is_some_and(|contents| contents.get(sequence).is_some()))
    }
}

/// Drains `list`, calling `each` on every element. It returns early for an empty list, which is the
/// common case, to avoid the cost of creating and dropping a `Drain`.
fn drain<T>(list: &mut Vec<T>, each: impl FnMut(T)) {
    if !list.is_empty() {
        list.drain(..).for_each(each);
    }
}

impl Model {
    /// Applies a unit of work atomically.
    ///
    /// # Errors
    /// Returns a [`RefusedUnit`] for the first check that fails.
    pub fn commit(&mut self, unit: Unit) -> Result<Receipt, RefusedUnit> {
        self.commit_laid_out(&mut LaidOut::from(unit))
    }

    /// Applies a unit of work atomically, like [`Model::commit`], using the memory preallocated in
    /// `laid`.
    ///
    /// Removed messages are moved into `laid`. Drop it only after unlocking the store, so that they
    /// are not freed under the lock.
    ///
    /// # Errors
    /// The same as [`Model::commit`].
    pub fn commit_laid_out(&mut self, laid: &mut LaidOut) -> Result<Receipt, RefusedUnit> {
        let applied = self.apply(laid);
        if let (Err(_), Some(chain)) = (&applied, &laid.unit.chain) {
            chain.cut();
        }
        applied
    }

    fn apply(&mut self, laid: &mut LaidOut) -> Result<Receipt, RefusedUnit> {
        let puts = laid.puts.iter().map(LaidPut::view);
        let mut lookup = ModelLookup {
            model: self,
            recent: Cell::new(None),
        };
        check_unit(&mut lookup, &laid.unit, puts, &mut laid.answers)?;
        self.check_room(laid)?;

        self.commit += 1;
        drain(&mut laid.unit.records, |change| self.change_record(change));
        drain(&mut laid.unit.settles, |settle| {
            laid.gone
                .extend(self.settle(settle, &laid.unit.made_persistent));
        });
        if let Some(adopted) = laid.unit.adopted.take() {
            self.adopt(*adopted, &mut laid.puts);
        }
        for (put, answer) in laid.puts.drain(..).zip(&laid.answers) {
            if !answer.repeated {
                self.store(put);
            }
        }
        drain(&mut laid.unit.writes, |write| self.write_state(write));
        if let Some(row) = laid.unit.task.take() {
            self.keep_task(row);
        }
        if let Some(keep) = laid.unit.keep_tasks {
            self.trim_tasks(keep);
        }
        Ok(Receipt {
            commit: self.commit,
            puts: std::mem::take(&mut laid.answers),
        })
    }

    fn check_room(&self, laid: &LaidOut) -> Result<(), RefusedUnit> {
        let answered = laid.puts.iter().zip(&laid.answers);
        let stored = answered.filter(|(_, answer)| !answer.repeated);
        let bytes: u64 = stored.map(|(put, _)| put.entry.message.body.len()).sum();
        if bytes > 0 && self.bytes.saturating_add(bytes) > self.max_bytes {
            return Err(RefusedUnit::Full);
        }
        Ok(())
    }

    fn change_record(&mut self, change: RecordChange) {
        if change.kind == RecordKind::Queue {
            if change.value.is_none() {
                self.queues.remove(change.name.as_str());
            } else if let Ok(queue) = change.name.parse::<QueueName>() {
                self.queues.entry(queue).or_default();
            }
        }
        let row = (change.kind, change.name);
        match change.value {
            Some(value) => drop(self.records.insert(row, value)),
            None => drop(self.records.remove(&row)),
        }
    }

    /// Applies the action in `settle` to one message, and returns the message if it was removed.
    ///
    /// A message that moves to another queue becomes persistent if it is listed in
    /// `made_persistent`.
    fn settle(
        &mut self,
        settle: Settle,
        made_persistent: &[Sequence],
    ) -> Option<Box<MessageEntry>> {
        let mut entry = self.lift(&settle.queue, settle.sequence);
        entry.holder = None;
        let mut queue = settle.queue;
        let mut member_state = |location: Location, attempts: Attempts| {
            entry.location = location;
            entry.message.attempts = attempts;
        };
        match settle.disposition {
            Disposition::Remove => return Some(entry),
            Disposition::Requeue(attempts) => member_state(Location::Free, attempts),
            Disposition::Park(attempts) => member_state(Location::Parked, attempts),
            Disposition::Later {
                until,
                wait,
                attempts,
            } => member_state(Location::Waiting(wait, until), attempts),
            Disposition::Lease {
                until,
                token,
                selective,
                attempts,
            } => {
                member_state(
                    Location::Leased {
                        until,
                        token,
                        selective,
                    },
                    attempts,
                );
            }
            Disposition::Move {
                to,
                record,
                attempts,
            } => {
                member_state(Location::Free, attempts);
                if record.as_ref().is_some_and(|record| record.expired) {
                    entry.message.header.expires = None;
                }
                entry.message.header.persistent |= made_persistent.contains(&settle.sequence);
                entry.message.dead_letter = record;
                queue = to;
            }
        }
        self.set_down(&queue, entry);
        None
    }

    fn store(&mut self, put: LaidPut) {
        let id = put.id();
        if let Some(key) = put.key {
            let is_durable = put.entry.message.header.persistent;
            self.remember(
                &put.queue,
                UsedKey {
                    key,
                    id,
                    is_durable,
                },
            );
        }
        self.set_down(&put.queue, put.entry);
    }

    pub(super) fn remember(&mut self, queue: &QueueName, used: UsedKey) {
        let key = used.key;
        let known = Remembered {
            stands_for: (used.id, key.body_digest),
            is_durable: used.is_durable,
            until: key.until,
        };
        self.key_ends
            .insert((key.until, queue.clone(), key.key.clone()));
        self.contents(queue).keys.insert(key.key, known);
    }

    fn write_state(&mut self, write: StateWrite) {
        let rows = self.states.entry(write.namespace.clone()).or_default();
        match write.value {
            Some(value) => drop(rows.insert(write.key, (value, Revision(self.commit)))),
            None => drop(rows.remove(&write.key)),
        }
        if rows.is_empty() {
            self.states.remove(&write.namespace);
        }
    }

    fn keep_task(&mut self, row: TaskRow) {
        self.task_bytes += row.value.len() as u64;
        if let Some(old) = self.tasks.insert(row.id, row.value) {
            self.task_bytes -= old.len() as u64;
        }
        self.trim_tasks(KeepTasks {
            bytes: TASK_ROWS_MAX_BYTES,
            from: 0,
        });
    }

    fn trim_tasks(&mut self, keep: KeepTasks) {
        for _ in 0..KeepTasks::MAX_DROPPED {
            let Some((id, _)) = self.tasks.first_key_value() else {
                return;
            };
            let too_many = self.task_bytes > keep.bytes && self.tasks.len() > 1;
            if *id >= keep.from && !too_many {
                return;
            }
            if let Some((_, oldest)) = self.tasks.pop_first() {
                self.task_bytes -= oldest.len() as u64;
            }
        }
    }
}
