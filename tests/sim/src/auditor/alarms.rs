//! Messages that make no progress are covered by an alarm, unless an operator asked them to wait.

use std::collections::BTreeMap;

use oncue_core::definition::TriggerType;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Wait;
use oncue_manager::contract::status::AlarmView;

use super::Auditor;
use crate::oracle::{Effects, Place};
use crate::plan::{QUEUES, Queue, SERVED, TRIGGER_DEPTH};

/// Sweeps within which an alarm follows its cause, if `alarm-oldest` is shorter than one sweep.
pub(crate) const ALARM_SWEEPS: u64 = 5;

const DEAD_LETTER_ALARM: &str = "queue-dead-letters";

/// A state that may last only until the next sweeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gap {
    /// The queue has work, completes none, and has no alarm.
    SilentStall,
    SilentDeadLetters,
    /// The alarm is raised for a queue that has no dead letters.
    StaleDeadLetterAlarm,
}

pub(super) type Gaps = BTreeMap<(Queue, Gap), Millis>;

impl Auditor {
    /// A unit is committed. A queue that loses a message has made progress.
    pub(super) fn note_progress(&mut self, effects: &Effects) {
        for (sequence, _) in effects.settles.iter().filter(|(_, fate)| fate.is_none()) {
            if let Some(entry) = self.oracle.messages.get(sequence) {
                let key = (entry.standing.queue, Gap::SilentStall);
                self.process.alarm_gaps.remove(&key);
            }
        }
    }

    /// Delays, deferrals, and the trigger's type, depth and priority are requests to wait. A pause
    /// is not, because pauses get forgotten.
    fn has_pending_work(&self, queue: Queue) -> bool {
        let rules = self.rules[queue];
        let needed = match rules.trigger {
            TriggerType::None => usize::MAX,
            TriggerType::Depth => TRIGGER_DEPTH,
            TriggerType::First | TriggerType::Every => 1,
        };
        let mut places = self.oracle.on(queue).map(|entry| entry.standing.place);
        let priority = rules.trigger_priority;
        places.any(|place| matches!(place, Place::Leased(..) | Place::Waiting(Wait::Retry, _)))
            || self.oracle.counted(queue, priority, self.now()).len() >= needed
    }

    fn gap_of(&mut self, queue: Queue, alarms: &[AlarmView]) -> [Option<Gap>; 2] {
        let is_own = |it: &&AlarmView| it.queue.as_ref().is_some_and(|it| it.as_str() == queue);
        let (of_dead_letters, others): (Vec<_>, Vec<_>) = alarms
            .iter()
            .filter(is_own)
            .partition(|it| it.alarm == DEAD_LETTER_ALARM);
        let is_pending = SERVED.contains(&queue) && self.has_pending_work(queue);
        if is_pending && !others.is_empty() {
            self.reach("stall covered by an alarm");
        }
        let mut messages = self.oracle.messages.values();
        let has_dead_letters = messages
            .any(|it| (it.is_dead_letter && it.came_from == queue) || it.first_from == Some(queue));
        [
            (is_pending && others.is_empty()).then_some(Gap::SilentStall),
            match (has_dead_letters, of_dead_letters.is_empty()) {
                (true, true) => Some(Gap::SilentDeadLetters),
                (false, false) => Some(Gap::StaleDeadLetterAlarm),
                _ => None,
            },
        ]
    }

    /// The host is at rest, and these alarms are raised.
    pub(crate) fn check_alarms(&mut self, alarms: &[AlarmView]) {
        let before = std::mem::take(&mut self.process.alarm_gaps);
        if self.process.is_draining {
            return;
        }
        let (now, bound) = (self.now(), ALARM_SWEEPS * self.setup.sweep_period);
        for queue in QUEUES {
            for gap in self.gap_of(queue, alarms).into_iter().flatten() {
                let since = before.get(&(queue, gap)).copied().unwrap_or(now);
                self.process.alarm_gaps.insert((queue, gap), since);
                let lasted = now - since;
                ensure!(
                    self,
                    lasted <= bound,
                    Alarms,
                    "{gap:?} on {queue} for {lasted} ms"
                );
            }
        }
    }
}
