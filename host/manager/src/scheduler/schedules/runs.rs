//! A schedule's latest run: starting one by hand, and whether its message is still on the queue.
//!
//! The message's id is committed with the put, in a row of its own, so that a run by hand never
//! writes the schedule's position.

use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::schedule::DueTime;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Recovered;

use crate::contract::error::ApiError;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::staged::Staged;

const ROW_PREFIX: &str = "schedule-run/";

/// Returns the row that names the latest run's message; `None` deletes it.
pub(super) fn last_run_row(queue: &QueueName, message: Option<MessageId>) -> RecordChange {
    RecordChange {
        kind: RecordKind::Host,
        name: format!("{ROW_PREFIX}{queue}"),
        value: message.map(|id| format!("\"{id}\"").into()),
    }
}

impl Manager {
    pub(crate) fn recover_last_runs(&mut self, recovered: &Recovered) {
        let runs = recovered.records.iter().filter_map(|(kind, name, id)| {
            let queue = name.strip_prefix(ROW_PREFIX);
            let queue = queue.filter(|_| *kind == RecordKind::Host)?;
            Some((
                QueueName::new(queue).ok()?,
                serde_json::from_slice(id).ok()?,
            ))
        });
        self.schedules.last_runs = runs.collect();
    }

    /// Returns whether the latest run's message is on the queue, in any state.
    pub(super) fn is_last_run_unfinished(&self, queue: &QueueName) -> bool {
        let last = self.schedules.last_runs.get(queue);
        last.is_some_and(|id| matches!(self.shared.store.find(queue, *id), Ok(Some(_))))
    }

    /// Puts the schedule's message now, whatever `overlap` says. The next scheduled time stays.
    pub(crate) fn run_schedule(
        &self,
        queue: QueueName,
        now: Timestamp,
    ) -> Result<Staged<MessageId>, ApiError> {
        let entry = self.queues.get(&queue);
        let attributes = &entry
            .ok_or_else(|| self.shared.unknown_queue(&queue))?
            .attributes;
        let schedule = attributes.schedule.as_deref().ok_or_else(|| {
            let text = format!("queue \"{queue}\" has no schedule; see \"oncue schedule list\"");
            ApiError::new(Code::NotFound, text)
        })?;
        self.shared.check_no_move(&queue)?;
        self.shared.check_home(&queue, attributes)?;
        if !attributes.put {
            let text = format!("queue \"{queue}\": put is disabled; set put=enabled first");
            return Err(ApiError::new(Code::PutDisabled, text));
        }
        let wall = self.shared.to_wall(now);
        let due = DueTime {
            at: Timestamp(wall.0 - wall.0 % 1_000),
            missed: 0,
        };
        let timetable = schedule.timetable();
        let mut put = self.scheduled_put(&queue, attributes, schedule, &timetable, due)?;
        // The key would make this a repeat of a scheduled run in the same second.
        put.key = None;
        let id = put.header.id;
        let work = Box::new(Unit {
            puts: vec![put],
            ..Unit::default()
        });
        let staged = Staged::write(vec![last_run_row(&queue, Some(id))]);
        Ok(staged.with(work).freezing(&queue).then(move |manager, _| {
            manager.schedules.last_runs.insert(queue, id);
            Ok(id)
        }))
    }
}
