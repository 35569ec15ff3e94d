//! Refuses an operator's definitions that would report success while a queue's declaration goes on
//! deleting messages.

use oncue_core::definition::{Change, Fault, Origin, QueueDefinition, QueuePatch};
use oncue_core::names::QueueName;

use crate::queues::ManagerState;

/// The error text for an operator or a plugin manifest that tries to define a queue which a client
/// declared as non-durable or exclusive.
const NON_DURABLE: &str = "a client declared the queue as non-durable or exclusive, so a restart \
    deletes it with its messages. To make it permanent, stop its publishers, drain and delete the \
    queue, define it again, restore its bindings, and have the client declare it as durable";

/// Returns a validation error if the host is going to delete the queue, because a client declared
/// it as non-durable or its deletion has begun. An operator must not define such a queue, because a
/// defined queue is expected to keep persistent messages across a restart.
pub(crate) fn lifetime_fault(shared: &ManagerState, queue: &QueueName) -> Option<Fault> {
    let state = shared.queue_state(queue)?;
    let message = if state.is_deleting() {
        "cannot be defined while the queue is being deleted; try again".to_owned()
    } else if state.declaration()?.durable {
        return None;
    } else {
        format!("cannot be defined, because {NON_DURABLE}")
    };
    Some(Fault {
        path: Vec::new(),
        message,
    })
}

/// Returns a validation error if a plugin's manifest lists a queue that a client declared as
/// non-durable.
///
/// A queue that is being deleted causes no error. The deletion ends soon, but a refused manifest
/// would not be tried again.
pub(crate) fn adoption_fault(shared: &ManagerState, queue: &QueueName) -> Option<Fault> {
    let fault = lifetime_fault(shared, queue).filter(|_| shared.may_exist(queue))?;
    let message = format!("cannot be applied, because {NON_DURABLE}");
    Some(Fault { message, ..fault })
}

/// Keeps an AMQP client's `x-message-ttl` in effect when an operator resets `default-expiry`.
///
/// If `patch` resets that attribute and no manifest sets it, `definition` gets the TTL with which
/// the client declared the queue, instead of the built-in default.
pub(crate) fn restore_declared_expiry(
    shared: &ManagerState,
    queue: &QueueName,
    patch: &QueuePatch,
    definition: &mut QueueDefinition,
) {
    if matches!(patch.default_expiry, Some(Change::Reset))
        && definition.origin("default-expiry") == Origin::Default
        && let Some(state) = shared.queue_state(queue)
        && let Some(declaration) = state.declaration()
    {
        definition.alter(&QueuePatch {
            default_expiry: declaration.attributes().default_expiry,
            ..QueuePatch::default()
        });
    }
}

/// Returns a validation error for each attribute that `definition` raises above the limit with
/// which a client declared the queue, such as `x-max-length`. An unchanged value above the limit is
/// not an error, and causes only a warning.
pub(crate) fn limit_faults(
    shared: &ManagerState,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Vec<Fault> {
    let mut faults = Vec::new();
    let state = shared.queue_state(queue);
    let Some((state, declaration)) = state.as_ref().and_then(|it| Some((it, it.declaration()?)))
    else {
        return faults;
    };
    let (before, after) = (state.attributes.load(), definition.resolve());
    let mut refuse = |attribute: &str, argument: &str, limit: u64| {
        let message = format!(
            "cannot raise the limit {argument}={limit} that the queue was declared with; stop its \
             publishers, drain and delete the queue, declare it with a higher {argument}, and \
             restore its bindings"
        );
        faults.push(Fault::new(attribute, message));
    };
    if let Some(ttl) = declaration.arguments.message_ttl
        && after.default_expiry != before.default_expiry
        && after.default_expiry.is_none_or(|it| it > ttl.max(1))
    {
        refuse("default-expiry", "x-message-ttl", ttl);
    }
    if let Some(length) = declaration.arguments.max_length
        && definition.origin("max-depth") == Origin::Operator
        && ![before.max_depth, declaration.max_depth()].contains(&after.max_depth)
        && after.max_depth > length
    {
        refuse("max-depth", "x-max-length", length);
    }
    faults
}
