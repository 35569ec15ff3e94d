//! Refuses a new cron expression that would run at times other than the ones it names.

use oncue_core::definition::{Fault, Origin, QueueDefinition};
use oncue_core::names::QueueName;

use crate::scheduler::catalog::Catalog;

/// Returns a fault if an operator gives a queue a malformed cron expression.
///
/// Earlier releases accepted such expressions. One that the queue already has, or that comes from a
/// manifest, stays valid so that it blocks no other change to the queue.
pub(crate) fn cron_fault(
    catalog: &Catalog,
    name: &QueueName,
    definition: &QueueDefinition,
) -> Option<Fault> {
    if definition.origin("schedule") != Origin::Operator {
        return None;
    }
    let schedule = definition.resolve().schedule?;
    let problem = schedule.malformed_item()?;
    let current = catalog.queues.get(name);
    let current = current.and_then(|entry| entry.attributes.schedule.as_deref());
    let is_new = current.is_none_or(|current| current.cron != schedule.cron);
    is_new.then(|| Fault::new("schedule", format!("is not a cron expression: {problem}")))
}
