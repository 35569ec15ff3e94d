//! Where tasks run, and what their calls are given.

use std::sync::{Arc, Weak};

use oncue_core::message::{Attempts, MessageId};
use oncue_core::outcome::{CallEnd, Failure};
use oncue_manager::Clock;
use oncue_manager::contract::task::{Delivered, TaskSpec};

use super::{Label, Ledger};
use crate::plan::{Address, Conduct, HOMED, ONLINE, PROTECTED, Parcel, Queue, TRIGGER_STYLE};

pub(super) struct Call {
    pub(super) machine: Address,
    pub(super) queue: Queue,
    pub(super) input: Label,
    id: MessageId,
    running: Weak<()>,
    pub(super) end: Option<CallEnd>,
    /// The sum and the receipt's id, as it was told them.
    pub(super) counted: Option<(i64, MessageId)>,
    /// It was told that a put had succeeded which cannot.
    pub(super) was_misled: bool,
    /// The next version of a rollout made it, so its failure must not be charged.
    pub(super) is_trial: bool,
}

/// What a call is to do. The call runs until this is dropped.
pub(in crate::spread) struct Assignment {
    pub(crate) number: usize,
    pub(crate) parcel: Parcel,
    pub(crate) conduct: Conduct,
    pub(in crate::spread) onward: Label,
    _running: Arc<()>,
}

impl Ledger {
    /// The task runs until the answer is dropped.
    pub(crate) fn task_starts(&self, machine: Address, spec: &TaskSpec) -> Arc<()> {
        let (queue, name) = (spec.queue.as_str(), self.layout.name(machine));
        self.note(machine, format_args!("task {} of {queue} starts", spec.id));
        let is_covered = queue != TRIGGER_STYLE || !self.layout.is_restricted(machine);
        ensure!(
            self,
            is_covered,
            Limits,
            "the token of {name} does not cover {queue}"
        );
        ensure!(
            self,
            !self.layout.is_spared(machine),
            Limits,
            "{name} lacks the label for {queue}"
        );
        let drained = self.drains.get(&machine).and_then(|(_, since)| *since);
        let is_in_time = drained.is_none_or(|since| spec.trigger.fired_at <= since);
        ensure!(
            self,
            is_in_time,
            Limits,
            "{name} is drained, and gets a task of {queue}"
        );
        self.check_not_paused(machine, spec);
        Arc::clone(&self.tasks[machine])
    }

    /// For a machine at rest, where tasks that were told to end have.
    pub(crate) fn check_slots(&self, machine: Address) {
        let tasks = Arc::strong_count(&self.tasks[machine]) - 1;
        let fits = tasks <= self.setup.slots as usize;
        ensure!(
            self,
            fits,
            Limits,
            "{} runs {tasks} tasks",
            self.layout.name(machine)
        );
    }

    pub(in crate::spread) fn call_begins(
        &mut self,
        machine: Address,
        delivered: &Delivered,
        body: &[u8],
    ) -> Option<Assignment> {
        let (message, number) = (&delivered.message, self.calls.len());
        let (input, id) = (self.identify(message, body)?, message.header.id);
        self.note(
            machine,
            format_args!("call {number} for {input}, {:?}", message.attempts),
        );
        let parcel = self.entries[&input.parcel].parcel.clone();
        let (queue, manager) = parcel.stops[input.calls.len()];
        let is_here = queue == HOMED || manager == self.layout.owner(machine);
        ensure!(
            self,
            is_here && delivered.queue.as_str() == queue,
            NothingLost,
            "{input} has gone astray"
        );
        self.check_attempts(&input, message.attempts);
        let overlaps = self
            .calls_for(&input)
            .any(|it| it.id == id && it.running.strong_count() > 0);
        let may_overlap = queue != ONLINE || self.time.ran() <= self.overlaps_until;
        ensure!(
            self,
            may_overlap || !overlaps,
            NothingTwice,
            "{input} is in two calls at once"
        );
        let is_repeat = self.calls_for(&input).next().is_some();
        let outage = self.outages.get(&self.layout.owner(machine));
        let is_down = outage.is_some_and(|until| self.time.ran() < *until);
        let conduct = match parcel.script[input.calls.len()] {
            _ if is_down && PROTECTED.contains(&queue) => Conduct::RetryOnce,
            Conduct::LoseLink | Conduct::RetryOnce | Conduct::DeferOnce if is_repeat => {
                Conduct::Succeed
            }
            conduct => conduct,
        };
        let (mut onward, _running) = (input.clone(), Arc::new(()));
        onward.calls.push(number);
        let running = Arc::downgrade(&_running);
        self.calls.push(Call {
            machine,
            queue,
            input,
            id,
            running,
            end: None,
            counted: None,
            was_misled: false,
            is_trial: false,
        });
        Some(Assignment {
            number,
            parcel,
            conduct,
            onward,
            _running,
        })
    }

    pub(super) fn calls_for(&self, input: &Label) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(move |call| call.input == *input)
    }

    /// Only its own failures are charged to a message, and interruptions after the first.
    pub(super) fn check_attempts(&self, input: &Label, attempts: Attempts) {
        let has_failed = |call: &&Call| match &call.end {
            _ if call.is_trial => false,
            None | Some(CallEnd::Ok | CallEnd::HostFailed(_)) => false,
            Some(end) => !matches!(end, CallEnd::Failed(Failure::Defer(_))),
        };
        let failures = self.calls_for(input).filter(has_failed).count() as u32;
        if attempts.interrupted_count > 0 {
            self.reach("call interrupted");
        }
        let is_fair =
            attempts.backout_count <= failures + attempts.interrupted_count.saturating_sub(1);
        ensure!(
            self,
            is_fair,
            Attempts,
            "{input} has failed {failures} times, and has {attempts:?}"
        );
    }

    pub(crate) fn call_counts(&mut self, number: usize, sum: i64, receipt: MessageId) {
        self.calls[number].counted = Some((sum, receipt));
    }

    pub(crate) fn call_is_trial(&mut self, number: usize) {
        self.calls[number].is_trial = true;
    }

    pub(crate) fn call_is_misled(&mut self, number: usize) {
        self.reach("wrong guess");
        self.calls[number].was_misled = true;
        let can_be_undone = self.calls[number].queue != ONLINE;
        ensure!(
            self,
            can_be_undone,
            TrueAnswers,
            "call {number} has the network and was told a guess"
        );
    }

    pub(crate) fn call_ends(&mut self, number: usize, end: &CallEnd) {
        self.note(
            self.calls[number].machine,
            format_args!("call {number} ends: {end:?}"),
        );
        if self.calls[number].is_trial && *end != CallEnd::Ok {
            self.reach("next version failed");
        }
        self.calls[number].end = Some(end.clone());
    }
}
