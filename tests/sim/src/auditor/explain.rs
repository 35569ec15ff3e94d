//! What operators are shown of a host at rest: definitions, counts, the ledger and `explain`.

use std::collections::BTreeMap;

use oncue_core::definition::TriggerType;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Wait;
use oncue_manager::contract::status::{Explanation, QueueView};

use super::Auditor;
use crate::oracle::{Place, Rules};
use crate::plan::{BACKOFF_MAX, LINGER, Queue};

impl Auditor {
    /// The plugins directory outlives the host, so its last change holds.
    pub(crate) fn has_component(&mut self, queue: Queue) -> bool {
        let is_there = self
            .possible_rules(queue)
            .last()
            .is_some_and(|rules| rules.has_component);
        self.rules
            .entry(queue)
            .and_modify(|rules| rules.has_component = is_there);
        is_there
    }

    /// After a start: an order that was never answered holds whole or not at all.
    pub(crate) fn check_definition(&mut self, queue: Queue, view: &QueueView) {
        let expected = self.rules[queue];
        let shown = Rules {
            paused: view.paused,
            trigger_on: view.control != "off by operator",
            trigger: view.attributes.trigger,
            trigger_priority: view.attributes.trigger_priority,
            max_tasks: view.attributes.max_tasks,
            max_depth: view.attributes.max_depth,
            get_enabled: view.attributes.get,
            has_component: expected.has_component,
        };
        let is_known = self.ordered.remove(queue) == Some(shown) || shown == expected;
        ensure!(
            self,
            is_known,
            NothingLost,
            "{queue} has {shown:?}, not {expected:?}"
        );
        self.rules.insert(queue, shown);
    }

    pub(crate) fn check_ledger(&self, slots: u64) {
        let tasks = self.tasks() as u64;
        ensure!(
            self,
            slots == tasks,
            TrueAnswers,
            "{slots} slots are reserved for {tasks} tasks"
        );
    }

    fn count(&self, queue: Queue, is_meant: impl Fn(Place) -> bool) -> i64 {
        let messages = self.oracle.on(queue);
        messages
            .map(|entry| i64::from(is_meant(entry.standing.place)))
            .sum()
    }

    pub(crate) fn check_counts(&self, queue: Queue, view: &QueueView) {
        let waiting = |why| {
            self.count(
                queue,
                |at| matches!(at, Place::Waiting(its, _) if its == why),
            )
        };
        let (counts, running) = (&view.counts, self.running(queue));
        let mut numbers = vec![
            ("tasks", i64::from(view.running), i64::from(running)),
            ("messages", view.depth as i64, self.count(queue, |_| true)),
            (
                "leased",
                counts.leased,
                self.count(queue, |at| matches!(at, Place::Leased(..))),
            ),
            ("delayed", counts.delayed, waiting(Wait::Delay)),
            ("retrying", counts.retrying, waiting(Wait::Retry)),
            ("deferred", counts.deferred, waiting(Wait::Defer)),
        ];
        if running == 0 {
            let priority = self
                .rules
                .get(queue)
                .map_or(0, |rules| rules.trigger_priority);
            let counted = self.oracle.counted(queue, priority, self.now()).len();
            numbers.push(("in open units", counts.in_unit, 0));
            numbers.push(("counted", view.counted as i64, counted as i64));
        }
        for (what, shown, expected) in numbers {
            ensure!(
                self,
                shown == expected,
                TrueAnswers,
                "{queue} shows {shown} {what}, not {expected}"
            );
        }
    }

    /// The counts in `view` have been checked.
    pub(crate) fn check_explanation(
        &mut self,
        queue: Queue,
        view: &QueueView,
        explanation: &Explanation,
        store_writes: bool,
    ) {
        // A queue that should fire would have, before the host came to rest.
        let reason = explanation.reason.unwrap_or("fires");
        self.reach(reason);
        let is_true = match store_writes {
            true => self.is_reason(queue, view, reason),
            false => reason == "store-stopped",
        };
        ensure!(
            self,
            is_true,
            TrueAnswers,
            "explain is wrong: {}",
            explanation.sentence
        );
        let deciding = explanation.conditions.iter().filter(|one| one.decides);
        let holding: Vec<bool> = deciding.map(|one| one.holds).collect();
        ensure!(
            self,
            holding == [false],
            TrueAnswers,
            "{reason} is not one condition that fails"
        );
    }

    fn is_reason(&self, queue: Queue, view: &QueueView, reason: &str) -> bool {
        let (rules, counts, now) = (self.rules[queue], &view.counts, self.now());
        let running = self.running(queue);
        let within = |times: &BTreeMap<Queue, Millis>, span| {
            times.get(queue).is_some_and(|time| now < time + span)
        };
        let none_counts = view.counted == 0;
        let has = |is_meant: &dyn Fn(u8, Option<u8>) -> bool| {
            let mut messages = self.oracle.on(queue);
            none_counts && messages.any(|entry| is_meant(entry.letter.priority, entry.letter.group))
        };
        match reason {
            "paused" => rules.paused,
            "get-disabled" => !rules.get_enabled,
            "trigger-off-by-operator" => !rules.trigger_on,
            "trigger-type-none" => rules.trigger == TriggerType::None,
            "trigger-off-by-depth" => rules.trigger == TriggerType::Depth && running > 0,
            "component-missing" => !rules.has_component,
            "empty" => view.depth == 0,
            "below-trigger-priority" => has(&|priority, _| priority < rules.trigger_priority),
            "group-busy" => has(&|_, group| group.is_some()),
            "retry-delay" => none_counts && counts.retrying > 0,
            "delayed" => none_counts && counts.delayed + counts.deferred > 0,
            "leased" => none_counts && counts.leased > 0,
            "in-open-unit" => none_counts && running > 0,
            "at-max-tasks" => running >= rules.max_tasks,
            "already-in-process" => running > 0,
            // A free slot may be kept for another queue.
            "no-task-slot" => !self.has_free_slot() || running > 0,
            "backing-off" | "start-failed" => within(&self.process.last_end, BACKOFF_MAX),
            "consumer-open" => {
                rules.trigger == TriggerType::First
                    && (self.has_consumer(queue) || within(&self.process.last_consumer, LINGER))
            }
            "waiting-for-depth" => {
                let counted = self.oracle.counted(queue, rules.trigger_priority, now);
                rules.trigger == TriggerType::Depth
                    && (running > 0 || !rules.want_a_task(&counted, false, now))
            }
            _ => false,
        }
    }
}
