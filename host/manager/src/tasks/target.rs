//! Applies the limits of a queue's target (the external service that its handler calls) to a task.
//! The task checks the limits before it takes messages, and reports the outcomes of its handler
//! calls.

use std::sync::Arc;

use oncue_core::backout::{self, Case, Trouble};
use oncue_core::definition::TriggerType;
use oncue_core::message::Message;
use oncue_core::outcome::Outcome;
use oncue_core::target::{FailedCall, Target, Wanted};
use oncue_core::unit_of_work::{Disposition, OwnerId};
use oncue_store::Select;
use parking_lot::Mutex;

use super::open_unit::OpenUnit;
use super::task::Task;
use crate::contract::port::PortError;
use crate::contract::task::Delivered;
use crate::queues::event::Event;

/// The state of a target (an external service), shared by the scheduler and its tasks. The lock is
/// never held during a call to the store.
pub(crate) type SharedTarget = Arc<Mutex<Target>>;

/// Applies the limits and the circuit breaker of a target (the external service that a queue's
/// handler calls) to one task.
#[derive(Clone, Copy)]
pub(super) struct TargetGate<'a> {
    task: &'a Task,
    target: &'a Mutex<Target>,
}

impl<'a> TargetGate<'a> {
    /// Returns the gate for a task, or `None` if the task's queue names no target (external
    /// service).
    #[inline]
    pub(super) fn of(task: &'a Task) -> Option<Self> {
        task.target.get().map(|target| Self { task, target })
    }

    /// Takes a message from the task's queue when the handler calls `get`. The result is empty if
    /// no message is available.
    ///
    /// Returns `None` if the task is throttled to protect the external service that the handler
    /// calls.
    pub(super) fn take_for_get(
        self,
        unit: &OpenUnit,
        select: Select,
    ) -> Result<Option<Vec<Message>>, PortError> {
        let wanted = match unit.first_from(&self.task.spec.queue) {
            None => Wanted::NewUnit(1),
            Some(_) if self.has_whole_units() => Wanted::RestOfUnit,
            Some(_) => Wanted::OneMore,
        };
        self.take_allowed(unit.owner, select, wanted)
    }

    fn has_whole_units(self) -> bool {
        self.task.spec.component.style.works_the_queue()
            && self.task.spec.queue_attributes.trigger == TriggerType::Depth
    }

    /// Takes up to `wanted` messages, subject to the throttling that protects the handler's
    /// external service.
    ///
    /// If throttling allows no message, asks the task to end and returns `None`.
    pub(super) fn take_allowed(
        self,
        owner: OwnerId,
        select: Select,
        wanted: Wanted,
    ) -> Result<Option<Vec<Message>>, PortError> {
        let target = self.target;
        let (allowed, candidates) = {
            let mut target = target.lock();
            let chooses =
                target.circuit.chooses_message(self.task.spec.id) && !self.has_whole_units();
            let wanted = match wanted {
                Wanted::NewUnit(_) if chooses => Wanted::NewUnit(1),
                wanted => wanted,
            };
            let candidates = chooses.then(|| target.circuit.candidates());
            (
                target.allow(self.task.spec.id, wanted, self.task.shared.now()),
                candidates,
            )
        };
        if allowed == 0 {
            self.task.stop_at_boundary();
            return Ok(None);
        }
        let mut taken = self.task.take(
            owner,
            &self.task.queue_state,
            select,
            candidates.unwrap_or(allowed),
        )?;
        target.lock().unused(allowed.saturating_sub(taken.len()));
        if taken.len() > allowed {
            let chosen = target.lock().circuit.choose_probe(&taken);
            let probe = taken.remove(chosen.unwrap_or(0));
            let place = |other: &Message| (self.task.spec.queue.clone(), other.header.id.sequence);
            let others: Vec<_> = taken.iter().map(place).collect();
            self.task.shared.store.release(owner, &others);
            taken = vec![probe];
        }
        Ok(Some(taken))
    }

    /// Counts a second call for a message that the task has already taken.
    pub(super) fn count_repeat(self) {
        self.target.lock().repeated(self.task.shared.now());
    }

    pub(super) fn is_circuit_open(self) -> bool {
        self.target.lock().circuit.outage().is_some()
    }

    /// Reports to the external service's circuit breaker that the handler processed `delivered`
    /// successfully.
    pub(super) fn succeeded(self, delivered: &Delivered) {
        self.report(|target| {
            target.succeeded(self.task.spec.id, delivered.message.header.id.sequence)
        });
    }

    /// Reports to the circuit breaker that the handler failed on the messages in `members`.
    ///
    /// If the breaker blames an outage of the external service, returns a `Disposition` for each
    /// message that retries it without counting a failed attempt. Otherwise returns `None`.
    pub(super) fn failed(
        self,
        members: &[Arc<Delivered>],
        case: &Case<'_>,
        trouble: &Trouble,
        outcome: Outcome,
    ) -> Option<Vec<Option<Disposition>>> {
        let call = FailedCall {
            task: self.task.spec.id,
            message: Some(members.first()?.message.header.id.sequence),
            outcome,
            is_last: members.iter().any(|member| member.attempts_left <= 1),
        };
        let pause = self.report(|target| target.failed(call, case.now))?;
        let attempts = members.iter().map(|member| member.message.attempts);
        Some(
            attempts
                .map(|kept| Some(backout::uncharged(case, trouble, pause, kept)))
                .collect(),
        )
    }

    /// Reports to the circuit breaker that the handler failed before it asked for any message.
    pub(super) fn failed_without_message(self, outcome: Outcome) {
        // A handler may connect to its external service at start-up, so an early failure can mean
        // that the service is down.
        self.report(|target| {
            target.failed_before_first_get(self.task.spec.id, outcome, self.task.shared.now())
        });
    }

    /// Applies the closure to the tracked state of the external service. Notifies the scheduler if
    /// the service's circuit breaker opens or closes as a result.
    fn report<T>(self, news: impl FnOnce(&mut Target) -> T) -> T {
        let mut target = self.target.lock();
        let was_open = target.circuit.outage().is_some();
        let answer = news(&mut target);
        if was_open != target.circuit.outage().is_some() {
            self.task
                .shared
                .inbox
                .push(Event::CircuitChanged(target.name().clone()));
        }
        answer
    }
}
