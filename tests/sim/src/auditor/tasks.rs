//! Starts, takes and calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::definition::TriggerType;
use oncue_core::message::{Message, Sequence};
use oncue_core::time::Millis;

use super::{Auditor, Wish};
use crate::oracle::{Cause, Entry, Place, Standing};
use crate::plan::{Act, Letter, Queue};

pub(super) struct Task {
    pub(super) queue: Queue,
    trigger: TriggerType,
    pub(super) working_on: Vec<Sequence>,
    /// Calls that have ended, how and when, until they are part of a unit.
    pub(super) ended: BTreeMap<Sequence, (Call, Cause, Millis)>,
    refusals_at_start: u64,
}

/// What a handler did with one message.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) sequence: Sequence,
    pub(crate) before: Standing,
    /// Each with its hop count and its time.
    pub(crate) puts: Vec<(Arc<Letter>, u8, Millis)>,
    pub(crate) counted: bool,
}

impl Auditor {
    pub(super) fn running(&self, queue: Queue) -> u32 {
        let tasks = self.process.tasks.values();
        tasks.map(|task| u32::from(task.queue == queue)).sum()
    }

    pub(crate) fn tasks(&self) -> usize {
        self.process.tasks.len()
    }

    pub(super) fn has_free_slot(&self) -> bool {
        self.tasks() < self.setup.slots as usize
    }

    pub(crate) fn task_starts(&mut self, id: u64, queue: Queue, trigger: TriggerType) {
        self.note(format_args!("  task {id} starts on {queue}"));
        let running = self.running(queue);
        let is_allowed = self
            .possible_rules(queue)
            .any(|rules| rules.allow_a_start() && running < rules.max_tasks);
        let rules = self.rules[queue];
        ensure!(
            self,
            is_allowed,
            Limits,
            "a task starts beside {running} under {rules:?}"
        );
        ensure!(
            self,
            self.has_free_slot(),
            Limits,
            "a task starts without a slot"
        );
        ensure!(
            self,
            !self.process.is_draining,
            Limits,
            "a task starts while the host stops"
        );
        let has_cause = self.possible_rules(queue).any(|rules| {
            let mut messages = self.oracle.on(queue);
            messages.any(|entry| entry.letter.priority >= rules.trigger_priority)
        });
        ensure!(
            self,
            has_cause,
            Limits,
            "a task starts on {queue}, where nothing counts"
        );
        let task = Task {
            queue,
            trigger,
            working_on: Vec::new(),
            ended: BTreeMap::new(),
            refusals_at_start: self.process.refusals,
        };
        self.process.tasks.insert(id, task);
        self.served(queue);
    }

    pub(crate) fn start_fails(&mut self, queue: Queue) {
        self.note(format_args!("  a start on {queue} fails"));
        self.process.last_end.insert(queue, self.now());
        self.served(queue);
    }

    pub(crate) fn task_ends(&mut self, id: u64, was_lost: bool) {
        self.note(format_args!("  task {id} ends"));
        let task = self.process.tasks.remove(&id).expect("it was started");
        self.process.last_end.insert(task.queue, self.now());
        let is_excused = was_lost || task.refusals_at_start != self.process.refusals;
        for (sequence, (_, cause, _)) in &task.ended {
            let label = self.label(*sequence);
            ensure!(
                self,
                is_excused,
                Attempts,
                "{label} was {cause:?}, and nothing came of it"
            );
        }
    }

    /// The store hands messages out. `is_held` says whether some unit has a message.
    pub(crate) fn taken(&mut self, messages: &[Message], is_held: &dyn Fn(&Entry) -> bool) {
        let mut ranks = Vec::new();
        for message in messages {
            let Some(entry) = self.oracle.messages.get(&message.header.id.sequence) else {
                let label = self.label(message.header.id.sequence);
                let is_new = self.oracle.committed.get(label) != Some(&message.header.id);
                ensure!(
                    self,
                    is_new,
                    NothingTwice,
                    "{label} is taken after it was removed"
                );
                self.reach("taken before it was durable");
                continue;
            };
            let (label, expected) = (&entry.letter.label, entry.standing);
            let shown = Standing::new(expected.queue, Place::Free, message.attempts);
            ensure!(
                self,
                shown == expected,
                Attempts,
                "{label} comes {shown:?}, is {expected:?}"
            );
            ensure!(
                self,
                !entry.has_expired(self.now()),
                Attempts,
                "{label} comes expired"
            );
            self.check_turn(entry, is_held);
            ranks.push(entry.rank(self.setup.fifo));
            self.served(expected.queue);
        }
        ensure!(
            self,
            ranks.is_sorted(),
            Order,
            "the messages of one take are out of order"
        );
    }

    fn check_turn(&self, entry: &Entry, is_held: &dyn Fn(&Entry) -> bool) {
        let (oracle, label, now) = (&self.oracle, &entry.letter.label, self.now());
        let is_first = oracle
            .group_of(entry)
            .all(|other| other.id > entry.id || is_held(other));
        ensure!(
            self,
            is_first && oracle.is_ready(entry, now),
            Order,
            "{label} passes its group"
        );
        if matches!(self.wish(), Some((Wish::GetById(_), _))) {
            return;
        }
        let fifo = self.setup.fifo;
        for other in oracle.on(entry.standing.queue) {
            let is_passed = other.rank(fifo) < entry.rank(fifo)
                && oracle.is_ready(other, now)
                && !is_held(other)
                && oracle
                    .group_of(other)
                    .all(|third| third.id > other.id && !is_held(third));
            ensure!(
                self,
                !is_passed,
                Order,
                "{label} passes {}",
                other.letter.label
            );
        }
    }

    /// A handler has a message. Answers what its script says for this call.
    pub(crate) fn call_begins(&mut self, id: u64, sequence: Sequence, body: &[u8]) -> Option<Act> {
        ensure!(
            self,
            self.letters.contains_key(&sequence),
            NothingLost,
            "nobody put {sequence:?}"
        );
        let (letter, calls) = self.letters.get_mut(&sequence)?;
        let act = letter.script.get(*calls).or(letter.script.last());
        let (act, letter) = (act.copied().unwrap_or(Act::Succeed), Arc::clone(letter));
        *calls += 1;
        let label = &letter.label;
        self.note(format_args!("  task {id} has {label}: {act:?}"));
        ensure!(
            self,
            body == letter.body(),
            NothingLost,
            "{label} comes with another body"
        );
        let task = &self.process.tasks[&id];
        let others = self.process.tasks.iter();
        let others = others.filter(|(other, its)| **other != id && its.queue == task.queue);
        for other in others.flat_map(|(_, its)| &its.working_on) {
            ensure!(
                self,
                *other != sequence,
                NothingTwice,
                "{label} is in two tasks"
            );
            let is_apart = letter.group.is_none() || self.letters[other].0.group != letter.group;
            ensure!(
                self,
                is_apart,
                Order,
                "the group of {label} is in two tasks"
            );
        }
        let task = self.process.tasks.get_mut(&id)?;
        task.working_on.push(sequence);
        let is_due = task.ended.remove(&sequence).is_none()
            || task.refusals_at_start != self.process.refusals;
        ensure!(
            self,
            is_due,
            Attempts,
            "nothing came of the last call for {label}"
        );
        Some(act)
    }

    /// The calls of one unit have ended so; `None` is a failure of the host.
    pub(crate) fn calls_end(&mut self, id: u64, calls: Vec<Call>, cause: Option<Cause>) {
        let now = self.now();
        let task = self.process.tasks.get_mut(&id).expect("it runs");
        task.working_on.clear();
        // Of several that fail together nobody is charged, except under a depth trigger.
        let is_blamed = calls.len() == 1 || task.trigger == TriggerType::Depth;
        let Some(cause) = cause.filter(|cause| *cause == Cause::Done || is_blamed) else {
            return;
        };
        let most = calls.iter().map(|call| call.before.backouts).max();
        for mut call in calls {
            call.before.backouts = most.unwrap_or(0);
            task.ended.insert(call.sequence, (call, cause, now));
        }
    }
}
