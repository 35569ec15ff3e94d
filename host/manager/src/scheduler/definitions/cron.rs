//! Refuses a new schedule that would run at times other than the ones it names, or whose message
//! could not be put.

use oncue_core::definition::{Fault, Origin, QueueDefinition};
use oncue_core::names::QueueName;

use crate::scheduler::catalog::Catalog;
use crate::scheduler::schedules::message_faults;

/// Returns a validation error if an operator sets a cron expression that is malformed or never
/// fires, or a scheduled message that exceeds the limits of a put.
pub(crate) fn cron_fault(
    catalog: &Catalog,
    name: &QueueName,
    definition: &QueueDefinition,
) -> Option<Fault> {
    // Earlier releases accepted such schedules. An unchanged value, or one from a manifest,
    // stays valid so that it does not block other changes to the queue.
    if definition.origin("schedule") != Origin::Operator {
        return None;
    }
    let schedule = definition.resolve().schedule?;
    let current = catalog.queues.get(name);
    let current = current.and_then(|entry| entry.attributes.schedule.as_deref());
    let has_same_message = current.is_some_and(|current| {
        current.properties == schedule.properties && current.content_type == schedule.content_type
    });
    if !has_same_message && let Some(fault) = message_faults(&schedule).into_iter().next() {
        return Some(fault);
    }
    let unchanged = current.filter(|current| current.cron == schedule.cron);
    if let (None, Some(problem)) = (unchanged, schedule.malformed_item()) {
        let text = format!("is not a cron expression: {problem}");
        return Some(Fault::new("schedule", text));
    }
    if unchanged.is_some_and(|current| current.zone == schedule.zone) {
        return None;
    }
    let problem = schedule.impossible_time()?;
    Some(Fault::new("schedule", problem))
}
