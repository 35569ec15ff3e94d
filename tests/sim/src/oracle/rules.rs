//! A queue's definition as operators have left it, and when it wants a task.

use oncue_core::definition::TriggerType;
use oncue_core::time::Millis;

use super::Entry;
use crate::plan::{DEEP, Order, TRIGGER_DEPTH, TRIGGER_MAX_WAIT};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rules {
    pub(crate) paused: bool,
    pub(crate) trigger_on: bool,
    pub(crate) trigger: TriggerType,
    pub(crate) trigger_priority: u8,
    pub(crate) max_tasks: u32,
    pub(crate) max_depth: u64,
    pub(crate) get_enabled: bool,
    pub(crate) has_component: bool,
}

impl Rules {
    pub(crate) fn new(max_tasks: u32) -> Self {
        Self {
            paused: false,
            trigger_on: true,
            trigger: TriggerType::First,
            trigger_priority: 0,
            max_tasks,
            max_depth: DEEP,
            get_enabled: true,
            has_component: true,
        }
    }

    pub(crate) fn after(mut self, order: Order) -> Self {
        match order {
            Order::Pause(paused) => self.paused = paused,
            Order::TriggerOn(on) => self.trigger_on = on,
            Order::Trigger(trigger) => self.trigger = trigger,
            Order::TriggerPriority(priority) => self.trigger_priority = priority,
            Order::MaxTasks(tasks) => self.max_tasks = tasks,
            Order::MaxDepth(depth) => self.max_depth = depth,
            Order::GetEnabled(enabled) => self.get_enabled = enabled,
            Order::Component(is_there) => self.has_component = is_there,
        }
        self
    }

    /// The orders after which every message is handled.
    pub(crate) fn cures(self) -> Vec<Order> {
        let mut orders = vec![
            Order::MaxDepth(DEEP),
            Order::Component(true),
            Order::TriggerPriority(0),
            Order::GetEnabled(true),
            Order::TriggerOn(true),
            Order::Pause(false),
        ];
        if self.trigger == TriggerType::None {
            orders.insert(0, Order::Trigger(TriggerType::First));
        }
        orders.retain(|order| self.after(*order) != self);
        orders
    }

    pub(crate) fn allow_a_start(&self) -> bool {
        !self.paused
            && self.trigger_on
            && self.trigger != TriggerType::None
            && self.get_enabled
            && self.has_component
    }

    /// Whether a queue without a task needs one.
    pub(crate) fn want_a_task(&self, counted: &[&Entry], has_consumer: bool, now: Millis) -> bool {
        let is_old = |entry: &&Entry| entry.put_time + TRIGGER_MAX_WAIT < now;
        let fires = match self.trigger {
            TriggerType::First => !has_consumer,
            TriggerType::Every => true,
            TriggerType::Depth => counted.len() >= TRIGGER_DEPTH || counted.iter().any(is_old),
            TriggerType::None => false,
        };
        self.allow_a_start() && !counted.is_empty() && fires
    }
}
