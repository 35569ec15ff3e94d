//! Warns about attributes of a declared queue that appear to keep messages but do not, because the
//! client's declaration still applies.

use oncue_core::declared::Declaration;
use oncue_core::definition::{Change, Origin, Patch, QUEUE_ATTRIBUTES, TriggerType};
use oncue_core::queue_table::QueueEntry;

/// Returns a warning for each conflict between a queue's configured attributes and its AMQP
/// declaration. An example is a `max-depth` above the declared `x-max-length`.
pub(crate) fn declaration_warnings(entry: &QueueEntry, declaration: &Declaration) -> Vec<String> {
    // Attributes that were derived from the declaration itself cause no warning.
    let (queue, attributes, arguments) = (&entry.name, &entry.attributes, &declaration.arguments);
    let is_set = |name: &str| entry.definition.origin(name) != Origin::Default;
    let has_own_depth = is_set("max-depth") && attributes.max_depth != declaration.max_depth();
    let mut warnings = Vec::new();
    let mut warn = |problem: String, fix: &str| {
        warnings.push(format!(
            "a client declared queue \"{queue}\" {problem}. To change that, use a new queue or \
             replace this one. Deletion also removes the bindings, so list them first with \
             \"oncue exchange bindings\" and restore them afterwards. To replace it, stop its \
             publishers, then drain and delete the queue. Finally, declare it {fix}"
        ));
    };
    if let Some(ttl) = arguments.message_ttl
        && is_set("default-expiry")
        && attributes.default_expiry.is_none_or(|it| it > ttl.max(1))
    {
        let problem = format!(
            "with x-message-ttl={ttl}. Messages still expire after {ttl} ms, even though \
             default-expiry is longer"
        );
        warn(problem, "with a higher x-message-ttl");
    }
    if let Some(length) = arguments.max_length
        && has_own_depth
        && attributes.max_depth > length
    {
        let problem = format!(
            "with x-max-length={length}. That limit still applies, even though max-depth is \
             higher"
        );
        warn(problem, "with a higher x-max-length");
    }
    // The backout queue does receive the messages that a handler fails.
    if attributes.backout_queue.is_some()
        && attributes.process.is_none()
        && arguments.dead_letter_exchange.is_none()
    {
        let problem = "without a dead-letter exchange. If an AMQP consumer rejects a message, the \
                       message is discarded. It does not go to the backout queue";
        warn(problem.to_owned(), "with x-dead-letter-exchange");
    }
    if declaration.is_temporary() {
        let implied = declaration.attributes();
        let mut names = QUEUE_ATTRIBUTES.iter().map(|it| it.name);
        if has_own_depth || names.any(|name| is_set(name) && !implied.sets(name)) {
            let problem = "as temporary. The queue will be deleted with its messages and \
                           attributes when it is no longer used or, if it is non-durable, at a \
                           restart";
            let fix = "as durable, without exclusive, auto-delete or x-expires";
            warn(problem.to_owned(), fix);
        }
    }
    warnings.extend(handler_warnings(entry, declaration));
    warnings
}

/// Returns a warning for each conflict between the settings of the queue's handler and the
/// arguments of the client's `queue.declare`.
///
/// For example, `x-max-length` overrides the `max-depth` in the plugin's manifest, and the handler
/// follows `backout-threshold` instead of `x-delivery-limit`.
pub(crate) fn handler_warnings(entry: &QueueEntry, declaration: &Declaration) -> Vec<String> {
    let (queue, attributes, arguments) = (&entry.name, &entry.attributes, &declaration.arguments);
    let mut warnings = Vec::new();
    if attributes.process.is_none() {
        return warnings;
    }
    let manifest = &entry.definition.base;
    let (depth, expiry) = (attributes.max_depth, attributes.default_expiry);
    let hides_depth = depth == declaration.max_depth()
        && matches!(manifest.max_depth, Some(Change::Set(it)) if it != depth);
    let hides_expiry = (arguments.message_ttl).is_some_and(|ttl| expiry == Some(ttl.max(1)))
        && matches!(manifest.default_expiry, Some(Change::Set(it)) if it != expiry);
    for (name, is_hidden) in [("max-depth", hides_depth), ("default-expiry", hides_expiry)] {
        if is_hidden {
            warnings.push(format!(
                "the manifest's {name} has no effect on queue \"{queue}\", because a client \
                 declared the queue with its own limit. Remove the setting from the plugin's \
                 manifest. Only a value set with \"oncue queue alter\" can lower the client's limit"
            ));
        }
    }
    let threshold = attributes.backout_threshold;
    if let Some(limit) = arguments.delivery_limit {
        let attempts = (declaration.delivery_limit()).map_or(0, |it| it.saturating_add(1));
        if attempts != threshold {
            warnings.push(format!(
                "the handler of queue \"{queue}\" ignores x-delivery-limit={limit}. It follows \
                 backout-threshold={threshold} instead. To make the two limits match, set \
                 backout-threshold to {attempts} (the threshold also counts the first delivery)"
            ));
        }
    }
    let yields = matches!(attributes.trigger, TriggerType::First | TriggerType::None);
    if arguments.single_active_consumer && (!yields || attributes.max_tasks > 1) {
        warnings.push(format!(
            "the messages of queue \"{queue}\" can be processed concurrently despite \
             x-single-active-consumer, which does not limit the handler's tasks. In the queue's \
             attributes, set trigger to \"first\" and max-tasks to 1"
        ));
    }
    warnings
}

/// Returns a warning if a handler's retries can reorder a queue with `x-single-active-consumer`.
///
/// Log this warning when the plugin loads, but do not show it in the queue's status. Publishers fix
/// the problem by setting a message group. This check cannot detect that fix, so the warning would
/// stay forever.
pub(crate) fn retry_order_warning(entry: &QueueEntry, declaration: &Declaration) -> Option<String> {
    let (queue, attributes) = (&entry.name, &entry.attributes);
    let retries = attributes.process.is_some() && attributes.backout_threshold != 1;
    (retries && declaration.arguments.single_active_consumer).then(|| {
        format!(
            "later messages of queue \"{queue}\" overtake a failed message while it waits to be \
             retried, despite x-single-active-consumer. Have the publishers set the header \
             oncue-group to keep the order"
        )
    })
}
