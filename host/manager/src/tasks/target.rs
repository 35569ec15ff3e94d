//! A task's side of its queue's target: it asks before it takes messages, and says how calls ended.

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
use super::session::TaskSession;
use crate::contract::port::PortError;
use crate::contract::task::Delivered;
use crate::queues::QueueState;
use crate::queues::event::Event;

/// Shared by the loop and the target's tasks. Never held over a call to the store.
pub(crate) type SharedTarget = Arc<Mutex<Target>>;

impl TaskSession {
    /// Takes the messages of a message-style unit.
    pub(crate) fn take_next(&self, most: usize) -> Result<Vec<Message>, PortError> {
        let owner = self.owner();
        let Some(target) = self.target.get() else {
            return self.take(owner, &self.queue_state, Select::Next, most);
        };
        let taken = self.take_allowed(target, owner, Select::Next, Wanted::NewUnit(most))?;
        Ok(taken.unwrap_or_default())
    }

    /// Takes a message for a guest's get; `None` when the target allows none. It has a say only
    /// where the handler works its own queue.
    pub(crate) fn take_for_get(
        &self,
        unit: &OpenUnit,
        from: &QueueState,
        select: Select,
    ) -> Result<Option<Vec<Message>>, PortError> {
        let is_input =
            || self.spec.component.style.works_the_queue() && from.name == self.spec.queue;
        let Some(target) = self.target.get().filter(|_| is_input()) else {
            return self.take(unit.owner, from, select, 1).map(Some);
        };
        let wanted = match self.first_input(unit) {
            None => Wanted::NewUnit(1),
            Some(_) if self.has_whole_units() => Wanted::RestOfUnit,
            Some(_) => Wanted::OneMore,
        };
        self.take_allowed(target, unit.owner, select, wanted)
    }

    fn has_whole_units(&self) -> bool {
        self.spec.component.style.works_the_queue()
            && self.spec.queue_attributes.trigger == TriggerType::Depth
    }

    /// The unit's first message of the task's own queue.
    pub(crate) fn first_input<'a>(&self, unit: &'a OpenUnit) -> Option<&'a Delivered> {
        let mut got = unit.taken.iter().map(|taken| &*taken.delivered);
        got.find(|delivered| delivered.queue == self.spec.queue)
    }

    fn take_allowed(
        &self,
        target: &SharedTarget,
        owner: OwnerId,
        select: Select,
        wanted: Wanted,
    ) -> Result<Option<Vec<Message>>, PortError> {
        let (allowed, candidates) = {
            let mut target = target.lock();
            let chooses = target.circuit.chooses_message(self.spec.id) && !self.has_whole_units();
            let wanted = match wanted {
                Wanted::NewUnit(_) if chooses => Wanted::NewUnit(1),
                wanted => wanted,
            };
            let candidates = chooses.then(|| target.circuit.candidates());
            (
                target.allow(self.spec.id, wanted, self.shared.now()),
                candidates,
            )
        };
        if allowed == 0 {
            self.stop_at_boundary();
            return Ok(None);
        }
        let mut taken = self.take(
            owner,
            &self.queue_state,
            select,
            candidates.unwrap_or(allowed),
        )?;
        target.lock().unused(allowed.saturating_sub(taken.len()));
        if taken.len() > allowed {
            let chosen = target.lock().circuit.choose_probe(&taken);
            let probe = taken.remove(chosen.unwrap_or(0));
            let place = |other: &Message| (self.spec.queue.clone(), other.header.id.sequence);
            let others: Vec<_> = taken.iter().map(place).collect();
            self.shared.store.release(owner, &others);
            taken = vec![probe];
        }
        Ok(Some(taken))
    }

    /// Whether the queue has a target whose circuit is open.
    pub(crate) fn is_circuit_open(&self) -> bool {
        self.target
            .get()
            .is_some_and(|target| target.lock().circuit.outage().is_some())
    }

    /// The handler has succeeded with a message.
    #[inline]
    pub(crate) fn tell_success(&self, delivered: &Delivered) {
        self.tell(|target| target.succeeded(self.spec.id, delivered.message.header.id.sequence));
    }

    /// The handler has failed on these messages. Answers where they go if they are not to blame.
    pub(crate) fn tell_failure(
        &self,
        members: &[Arc<Delivered>],
        case: &Case<'_>,
        trouble: &Trouble,
        outcome: Outcome,
    ) -> Option<Vec<Option<Disposition>>> {
        let call = FailedCall {
            task: self.spec.id,
            message: Some(members.first()?.message.header.id.sequence),
            outcome,
            is_last: members.iter().any(|member| member.attempts_left <= 1),
        };
        let pause = self.tell(|target| target.failed(call, case.now))??;
        let attempts = members.iter().map(|member| member.message.attempts);
        Some(
            attempts
                .map(|kept| Some(backout::uncharged(case, trouble, pause, kept)))
                .collect(),
        )
    }

    /// Reports that the handler failed without holding a message.
    pub(crate) fn tell_failure_without_message(&self, outcome: Outcome) {
        self.tell(|target| {
            target.failed_before_first_get(self.spec.id, outcome, self.shared.now())
        });
    }

    /// Tells the target, if there is one, and the loop if that opens or closes its circuit.
    fn tell<T>(&self, news: impl FnOnce(&mut Target) -> T) -> Option<T> {
        let mut target = self.target.get()?.lock();
        let was_open = target.circuit.outage().is_some();
        let answer = news(&mut target);
        if was_open != target.circuit.outage().is_some() {
            self.shared
                .inbox
                .push(Event::CircuitChanged(target.name().clone()));
        }
        Some(answer)
    }
}
