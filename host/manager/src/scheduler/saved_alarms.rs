//! Checks the alarms from before a restart on demand, until the first sweep has checked them all.
//! Otherwise, a monitor that asks right after a restart would see no alarms.

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use super::clock_steps::check_clock_alarm;
use super::main_loop::Manager;
use super::store_state::{check_damage_alarm, check_share_alarms};
use crate::contract::command::Command;

impl Manager {
    /// Raises the saved alarms that still apply, if `question` asks for alarms.
    pub(super) fn recheck_saved_alarms(&mut self, question: &Command, now: Timestamp) {
        if self.sweep.has_finished_round || self.cx.catalog.host.draining {
            return;
        }
        let only = match question {
            Command::Alarms(_) => None,
            Command::Queue(name, _) => Some(name),
            _ => return,
        };
        // A repair or the store's damage mark raises this alarm without a saved one.
        check_damage_alarm(&mut self.cx, now);
        let Some(queues) = self.cx.alarms.previous_subjects() else {
            return;
        };
        let is_wanted = |queue: &&QueueName| only.is_none_or(|name| name == *queue);
        for queue in queues.iter().filter(is_wanted) {
            if let Some(queue_state) = self.shared.queue_state(queue) {
                self.absorb(&queue_state, now);
                self.check_all_alarms(&queue_state, now);
                if let Some(holder) = self.cx.catalog.backout_queue(queue) {
                    self.dead_letters.watch(&holder);
                }
            }
        }
        let cx = &mut self.cx;
        check_share_alarms(cx, now);
        // A queue's view includes these alarms about the host.
        self.checkpoints.check_restarts(cx, &self.stalls, now);
        let store = &mut self.store_state;
        store.host_alarms.check(cx, store.stopped, now);
        if cx.losses.has_database_alarms() {
            self.databases.sweep(cx, now);
        }
        if only.is_some() {
            return;
        }
        self.dead_letters.watch(&QueueName::dead_letter());
        self.dead_letters.check(cx, now);
        check_clock_alarm(cx, now);
        self.channels.sweep(cx);
        self.homes.sweep(cx, now);
        self.schedules.check_alarms(cx, now);
        self.targets.sweep(cx, now);
    }
}
