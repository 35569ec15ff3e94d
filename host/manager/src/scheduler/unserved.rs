//! Queues with a trigger that no process serves, found before their first message: a warning with
//! the definition, a line in `explain`, and an alarm where a schedule will put.

use oncue_core::alarm::Alarm;
use oncue_core::definition::{Origin, TriggerType, Usage};
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::trigger::HoldReason;

use super::main_loop::Manager;
use crate::contract::status::ConditionView;

impl Manager {
    /// Why steps 60 and 62 would hold a start of the queue, if it has a trigger.
    pub(crate) fn unserved(&self, entry: &QueueEntry) -> Option<HoldReason> {
        if entry.attributes.trigger == TriggerType::None
            || entry.attributes.usage == Usage::Transmission
            || entry.attributes.home_elsewhere(&self.shared.name).is_some()
        {
            return None;
        }
        let bound = self.processes.bound(entry.attributes.process.as_ref());
        bound
            .and_then(|(name, process)| process.version(name))
            .err()
    }

    /// Whether a hold may be over once the plugins are read and compiled.
    fn may_pass(&self, reason: &HoldReason) -> bool {
        self.plugins_awaited || matches!(reason, HoldReason::ComponentCompiling(_))
    }

    /// The warning for a queue that somebody meant to be triggered. One that has its trigger only
    /// by default may be there for applications.
    pub(crate) fn unserved_warning(&self, entry: &QueueEntry) -> Option<String> {
        let reason = self.unserved(entry)?;
        let what = if entry.attributes.schedule.is_some() {
            "a schedule"
        } else if entry.attributes.process.is_some()
            || entry.definition.origin("trigger") != Origin::Default
        {
            "a trigger"
        } else {
            return None;
        };
        let queue = &entry.name;
        let is_loading = matches!(reason, HoldReason::ComponentCompiling(_));
        (!is_loading)
            .then(|| format!("queue \"{queue}\" has {what} and nothing serves it: {reason}"))
    }

    /// The line of `explain`. It never decides: a start that was held has a line of its own.
    pub(crate) fn served_condition(&self, entry: &QueueEntry) -> Option<ConditionView> {
        if entry.attributes.trigger == TriggerType::None
            || entry.attributes.home_elsewhere(&self.shared.name).is_some()
        {
            return None;
        }
        let reason = self.unserved(entry);
        let value = match &reason {
            Some(reason) => reason.to_string(),
            None => format!("\"{}\" is ready", entry.attributes.process.as_ref()?),
        };
        Some(ConditionView {
            name: "process-serves".to_owned(),
            holds: reason.is_none(),
            decides: false,
            value,
            source: "process table".to_owned(),
        })
    }

    /// Raises or clears the alarm of each schedule; the sweep passes over their empty queues.
    pub(crate) fn check_schedule_alarms(&mut self, now: Timestamp) {
        let entries = self
            .schedules
            .queues()
            .filter_map(|queue| self.queues.get(queue));
        let judged: Vec<_> = entries
            .filter(|entry| match self.unserved(entry) {
                Some(reason) => !self.may_pass(&reason),
                None => entry.watch.is_raised(),
            })
            .map(|entry| (entry.name.clone(), self.unserved_warning(entry)))
            .collect();
        for (queue, warning) in judged {
            self.turn_alarm(&queue, Alarm::ScheduleUnserved, warning, now);
        }
    }
}
