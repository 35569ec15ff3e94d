//! Detects queues that have a trigger but no runnable process, before their first message arrives.
//! Such a queue gets a line in the output of `explain`, and an alarm if it has a schedule. Defining
//! it gives a warning, unless it has only the default trigger or its component is being compiled.

use oncue_core::alarm::{Change, News};
use oncue_core::definition::{Origin, TriggerType};
use oncue_core::queue_table::QueueEntry;
use oncue_core::trigger::HoldReason;

use super::catalog::Catalog;
use super::context::Context;
use super::schedules::{Schedules, untriggered_warning};
use crate::contract::plugin::PluginState;
use crate::contract::status::{ConditionView, Explanation};
use crate::queues::declared::is_retry_queue;

/// Returns whether a queue's lack of a runnable handler may be temporary, because plugins are still
/// being read or compiled.
pub(super) fn may_pass(catalog: &Catalog, reason: &HoldReason) -> bool {
    catalog.plugins_awaited || matches!(reason, HoldReason::ComponentCompiling(_))
}

/// Returns a message that explains why a queue has no runnable handler.
pub(super) fn unserved_text(catalog: &Catalog, reason: &HoldReason) -> String {
    // The default message advises installing the plugin. That would not help if the plugin is
    // installed but quarantined, which means that the host refused to load it.
    if let HoldReason::NoProcess(Some(process)) = reason
        && let Some(plugin) = catalog.plugin_of(process)
        && matches!(plugin.state, PluginState::Quarantined { .. })
    {
        // The cause is omitted, because callers without the right `observe` can read this text.
        return format!(
            "the process \"{process}\" is not defined, because its plugin is quarantined (the host \
             refused to load it); see \"oncue plugin list\" for the cause"
        );
    }
    reason.to_string()
}

/// Rewrites the alarm texts in `changes` to give the real cause if a queue has no handler because
/// the host refused to load its plugin.
pub(super) fn name_quarantine(catalog: &Catalog, reason: &HoldReason, changes: &mut [Change]) {
    // The code that raises the alarms does not know about quarantined plugins.
    for change in changes {
        if let News::Raised(text) | News::Stands(text) = &mut change.news {
            *text = text.replace(&reason.to_string(), &unserved_text(catalog, reason));
        }
    }
}

/// Returns a warning for a queue that has an explicit trigger but no runnable handler. A queue with
/// only the default trigger gets no warning, because external consumers may read it.
///
/// If the handler can run, returns a warning if the queue's scheduled messages never start it.
pub(super) fn unserved_warning(
    catalog: &Catalog,
    schedules: &Schedules,
    entry: &QueueEntry,
) -> Option<String> {
    let Some(reason) = catalog.unserved(entry) else {
        return untriggered_warning(catalog, schedules, entry);
    };
    // Applying the output of `export --all` makes the default trigger explicit.
    let is_for_clients = || {
        entry.attributes.trigger == TriggerType::First
            && (catalog.shared.queue_state(&entry.name)).is_some_and(|it| it.declared.is_some())
    };
    let what = if entry.attributes.schedule.is_some() {
        "a schedule"
    } else if entry.attributes.process.is_some()
        || (entry.definition.origin("trigger") != Origin::Default && !is_for_clients())
    {
        "a trigger"
    } else {
        return None;
    };
    let queue = &entry.name;
    let is_loading = matches!(reason, HoldReason::ComponentCompiling(_));
    let reason = unserved_text(catalog, &reason);
    (!is_loading)
        .then(|| format!("queue \"{queue}\" has {what} but no handler can run for it: {reason}"))
}

/// Returns an informational line for `oncue explain` that says whether the queue has a runnable
/// handler.
///
/// Returns `None` if the queue is not meant to run a handler here, for example because its trigger
/// type is `none`.
pub(super) fn served_condition(catalog: &Catalog, entry: &QueueEntry) -> Option<ConditionView> {
    let home = entry.attributes.home_elsewhere(&catalog.shared.name);
    if entry.attributes.trigger == TriggerType::None || home.is_some() {
        return None;
    }
    let reason = catalog.unserved(entry);
    let value = match &reason {
        Some(reason) => unserved_text(catalog, reason),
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

/// Returns whether a queue declared by an AMQP client starts no tasks only because it has no
/// handler. This is normal, because clients consume such a queue.
pub(super) fn awaits_clients(catalog: &Catalog, entry: &QueueEntry) -> bool {
    entry.attributes.process.is_none()
        && entry.reason == Some(HoldReason::NoProcess(None).as_str())
        && (catalog.shared.queue_state(&entry.name)).is_some_and(|it| it.declared.is_some())
}

/// Returns a message that says whether a queue has consumers. Returns `None` unless the queue was
/// declared by an AMQP client and has no handler.
///
/// Such a queue needs no handler, so this message is shown instead of a report that the handler is
/// missing.
pub(super) fn consumers_text(cx: &Context, entry: &QueueEntry) -> Option<&'static str> {
    let (shared, name) = (&cx.catalog.shared, &entry.name);
    let queue = shared.queue_state(name)?;
    if entry.attributes.process.is_some() || queue.declared.is_none() {
        return None;
    }
    let has_alarm = cx.alarms.of_queue(name).next().is_some();
    Some(match shared.consumers.count(name) {
        // A work queue can have the same arguments, so a queue with an alarm is not called normal.
        0 if is_retry_queue(&queue) && has_alarm => {
            "no consumer is attached; the queue's messages go to its dead-letter exchange when \
             their x-message-ttl ends"
        }
        0 if is_retry_queue(&queue) => {
            "no consumer is attached, which is normal for a retry queue; its messages go to its \
             dead-letter exchange when their x-message-ttl ends"
        }
        0 if queue.has_dead_letter_exchange() && !has_alarm => {
            "no consumer is attached. That is normal for a delay queue, whose messages wait until \
             they expire and then go to its dead-letter exchange. If you do not use this queue to \
             delay messages, start a consumer"
        }
        0 => "no consumer is attached; start a client that consumes the queue",
        _ => "no handler is started, because its consumers receive the messages",
    })
}

/// Rewords the output of `oncue explain` for a queue that an AMQP client declared and that has no
/// handler.
///
/// Such a queue needs no handler, so the output describes its consumers instead of reporting a
/// missing handler.
pub(super) fn explain_declared(cx: &Context, entry: &QueueEntry, view: &mut Explanation) {
    let Some(why) = consumers_text(cx, entry) else {
        return;
    };
    match view.reason {
        Some("no-process") if cx.shared.consumers.count(&entry.name) > 0 => {
            view.sentence = format!("queue \"{}\" is in use: {why}", entry.name);
        }
        Some("no-process") => view.sentence = format!("queue \"{}\" is held: {why}", entry.name),
        // This reason holds back only tasks, and the queue has none.
        Some("in-open-unit") => {
            view.sentence = view.sentence.replacen(" is held: ", " is in use: ", 1);
        }
        _ => {}
    }
    for condition in view.conditions.iter_mut().filter(|it| !it.holds) {
        if matches!(condition.name.as_str(), "start-not-held" | "process-serves") {
            "the queue needs no process (handler), because clients consume its messages"
                .clone_into(&mut condition.value);
        }
    }
}
