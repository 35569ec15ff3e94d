//! Refuses definitions that would report success although a queue's declaration overrules them.

use oncue_core::declared::{Declaration, QueueKind};
use oncue_core::definition::{Change, Delivery, Fault, Origin, QueueDefinition, QueuePatch, Usage};
use oncue_core::names::QueueName;

use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;

/// The error text shown when an operator tries to configure a queue that an AMQP client declared as
/// non-durable or exclusive.
const NON_DURABLE: &str = "a client declared the queue as non-durable or exclusive, so a restart \
    deletes this queue and its messages. Deletion also removes the bindings, so list them first \
    with \"oncue exchange bindings\" and restore them afterwards. To make the queue permanent, \
    stop its publishers, then drain and delete the queue. Then define it again (with trigger=none, \
    unless a handler serves it), and have the client declare it as durable";

/// Returns a validation error if an operator may not configure `queue`, because it is being deleted
/// or an AMQP client declared it as non-durable.
///
/// The operator would expect the queue to keep persistent messages across a restart, but the host
/// is going to delete it.
pub(crate) fn lifetime_fault(shared: &ManagerState, queue: &QueueName) -> Option<Fault> {
    let state = shared.queue_state(queue)?;
    let message = if state.is_deleting() {
        "cannot be applied while the queue is being deleted; try again when the deletion has \
         finished"
            .to_owned()
    } else if state.declaration()?.durable {
        return None;
    } else {
        format!("cannot be applied, because {NON_DURABLE}")
    };
    Some(Fault {
        path: Vec::new(),
        message,
    })
}

/// Returns a validation error if a plugin's manifest may not configure `queue`, because an AMQP
/// client declared it as non-durable.
pub(crate) fn adoption_fault(shared: &ManagerState, queue: &QueueName) -> Option<Fault> {
    // Unlike `lifetime_fault`, this accepts a queue that is being deleted. The deletion will soon
    // finish, whereas a rejected manifest is never retried.
    let fault = lifetime_fault(shared, queue).filter(|_| shared.may_exist(queue))?;
    let message = format!("cannot be applied, because {NON_DURABLE}");
    Some(Fault { message, ..fault })
}

/// Reapplies the AMQP client's declared settings after `patch` has reset a queue's attributes.
///
/// For example, resetting `default-expiry` restores the queue's `x-message-ttl` instead of the
/// built-in default. Attributes set by a plugin's manifest are left alone.
pub(crate) fn restore_declared_defaults(
    shared: &ManagerState,
    queue: &QueueName,
    patch: &QueuePatch,
    definition: &mut QueueDefinition,
) {
    let is_unset = |name: &str| definition.origin(name) == Origin::Default;
    let resets_expiry =
        matches!(patch.default_expiry, Some(Change::Reset)) && is_unset("default-expiry");
    let resets_delivery = matches!(patch.delivery, Some(Change::Reset)) && is_unset("delivery");
    let resets_depth = matches!(patch.max_depth, Some(Change::Reset)) && is_unset("max-depth");
    let resets_length =
        matches!(patch.max_message_length, Some(Change::Reset)) && is_unset("max-message-length");
    if (resets_expiry || resets_delivery || resets_depth || resets_length)
        && let Some(state) = shared.queue_state(queue)
        && let Some(declaration) = state.declaration()
    {
        let implied = declaration.attributes();
        definition.alter(&QueuePatch {
            default_expiry: implied.default_expiry.filter(|_| resets_expiry),
            max_depth: implied.max_depth.filter(|_| resets_depth),
            max_message_length: implied.max_message_length.filter(|_| resets_length),
            delivery: implied.delivery.filter(|_| resets_delivery),
            ..QueuePatch::default()
        });
    }
}

/// Returns a validation error for each changed attribute that exceeds a limit declared by the
/// queue's AMQP client. For example, `max-depth` must not exceed `x-max-length`.
pub(crate) fn limit_faults(
    shared: &ManagerState,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Vec<Fault> {
    // An unchanged attribute is accepted here. `declaration_warnings` warns about it instead.
    let mut faults = Vec::new();
    let state = shared.queue_state(queue);
    let Some((state, declaration)) = state.as_ref().and_then(|it| Some((it, it.declaration()?)))
    else {
        return faults;
    };
    let (before, after) = (state.attributes.load(), definition.resolve());
    let mut refuse = |attribute: &str, argument: &str, limit: u64| {
        let message = format!(
            "cannot raise the limit {argument}={limit} that an AMQP client set when it declared \
             the queue. Use a new queue, or replace this one. Deletion also removes the bindings, \
             so list them first with \"oncue exchange bindings\" and restore them afterwards. To \
             replace it, stop its publishers, then drain and delete the queue. Next, declare it \
             with a higher {argument}"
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

/// Returns a validation error for each conflict between `definition` and the client's declaration
/// of `queue` (see [`attribute_faults_of`]).
///
/// Conflicts that the queue's current definition already has are ignored, so that they do not block
/// other changes or the loading of the queue's plugin.
pub(crate) fn attribute_faults(
    catalog: &Catalog,
    queue: &QueueName,
    definition: &QueueDefinition,
) -> Vec<Fault> {
    let state = catalog.shared.queue_state(queue);
    let Some(declaration) = state.as_ref().and_then(|it| it.declaration()) else {
        return Vec::new();
    };
    let mut faults = attribute_faults_of(declaration, definition);
    if let Some(entry) = catalog.queues.get(queue) {
        let existing = attribute_faults_of(declaration, &entry.definition);
        faults.retain(|it| !existing.contains(it));
    }
    faults
}

/// Returns a validation error for each attribute in `definition` that is incompatible with
/// `declaration`, the options from an AMQP client's `queue.declare`.
pub(crate) fn attribute_faults_of(
    declaration: &Declaration,
    definition: &QueueDefinition,
) -> Vec<Fault> {
    let attributes = definition.resolve();
    let is_quorum = declaration.arguments.kind == QueueKind::Quorum;
    let highest_priority = declaration.priority(u8::MAX);
    // The order that the declaration implies hides a manifest's value.
    let wants_priorities = attributes.delivery == Delivery::Priority
        || matches!(
            definition.base.delivery,
            Some(Change::Set(Delivery::Priority))
        );
    let sets_persistence = definition.origin("default-persistence") != Origin::Default;
    let checks = [
        (
            "usage",
            attributes.usage == Usage::Transmission,
            "cannot be \"transmission\", because a client declared the queue over AMQP. Such a \
             queue may discard messages, which a channel's transmission queue must not do. Use \
             another queue for the channel",
        ),
        (
            "delivery",
            wants_priorities && highest_priority == 0,
            "must stay \"fifo\", because a client declared the queue without priorities; use a \
             queue that is declared with x-max-priority",
        ),
        (
            "trigger-priority",
            attributes.trigger_priority > highest_priority,
            "is too high, so no AMQP message would fire the trigger. It exceeds the queue's \
             highest priority. Lower or remove this attribute",
        ),
        (
            "default-priority",
            attributes.default_priority > 0,
            "cannot be set, because a client declared this queue, so AMQP messages would ignore \
             the default. Remove this attribute, and have the publishers set a priority",
        ),
        (
            "default-persistence",
            !is_quorum && sets_persistence && attributes.default_persistent,
            "cannot be \"persistent\", because a client declared this queue, so each AMQP message \
             keeps its own delivery mode. Remove or reset this attribute. To persist messages, \
             publish with delivery mode 2 or use a quorum queue",
        ),
        (
            "default-persistence",
            is_quorum && !attributes.default_persistent,
            "cannot be \"non-persistent\", because a quorum queue persists all messages; remove \
             this attribute",
        ),
    ];
    let failed = checks.into_iter().filter(|(_, conflicts, _)| *conflicts);
    failed
        .map(|(name, _, text)| Fault::new(name, text))
        .collect()
}
