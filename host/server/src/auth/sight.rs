//! What somebody may see of the host's views. A handler's words (its log, its reasons, a trap's
//! backtrace) may tell of messages, so they are for those who may see messages.

use std::sync::Arc;

use oncue_core::definition::{ChannelAttributes, Grants};
use oncue_core::names::QueueName;
use oncue_manager::contract::channel::ChannelView;
use oncue_manager::contract::failures::FailuresView;
use oncue_manager::contract::status::{DeadLettersView, Explanation, ProcessView};
use oncue_manager::contract::task_record::TaskRecord;
use oncue_manager::observe::failed_units::FailedUnit;

use super::identity::{Identity, Right};

/// Stands in a sentence for the name of a queue that the reader does not see.
const HIDDEN: &str = "(hidden)";

fn is_hidden(identity: &Identity, name: &str) -> bool {
    QueueName::new(name).is_ok_and(|queue| !identity.sees(&queue))
}

/// Replaces each `BEFORE NAME AFTER` in a text where the name is that of a queue that is not seen.
fn replace_hidden(identity: &Identity, text: &mut String, [before, after]: [&str; 2], by: &str) {
    if identity.may(Right::Observe) {
        return;
    }
    let mut parts = text.split(before);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(after) {
            Some((name, rest)) if is_hidden(identity, name) => shown.extend([by, rest]),
            _ => shown.extend([before, part]),
        }
    }
    *text = shown;
}

/// A sentence of the host without the names of queues that are not seen.
fn sentence(identity: &Identity, text: &mut String) {
    replace_hidden(
        identity,
        text,
        ["queue \"", "\""],
        &format!("queue {HIDDEN}"),
    );
}

/// An error without the unseen queues that the manager brings up by itself: the one with the
/// nearest name, and one in a circle of backout queues. Those that the request named stay.
pub(crate) fn error(identity: &Identity, text: &mut String) {
    replace_hidden(identity, text, ["did you mean \"", "\"? else "], "");
    replace_hidden(
        identity,
        text,
        ["by way of \"", "\""],
        "by way of another queue",
    );
}

/// A process as it is answered to somebody who has paused or resumed it, which needs no `observe`.
pub(crate) fn process(identity: &Identity, mut view: ProcessView) -> ProcessView {
    view.queues.retain(|queue| identity.sees(queue));
    if !identity.may(Right::Observe) && !identity.may(Right::Bind) {
        view.attributes.grants = Grants::default();
        view.attributes.config.clear();
        view.attributes.environment_data.clear();
        view.attributes.user_data.clear();
    }
    view
}

/// A channel as it is answered to somebody who has operated it, which needs no `observe`.
pub(crate) fn channel(identity: &Identity, mut view: ChannelView) -> ChannelView {
    if !identity.may(Right::Observe) {
        view.attributes = ChannelAttributes::default();
        view.origins.clear();
    }
    view
}

/// A task as an identity may see it; nothing where its queue is not seen at all.
pub(crate) fn task(identity: &Identity, mut record: TaskRecord) -> Option<TaskRecord> {
    if !identity.sees(&record.queue) {
        return None;
    }
    if !identity.may_on(Right::Browse, &record.queue) {
        record.cost.log_tail.clear();
        record.cost.notes.clear();
        record.detail = None;
        record.backtrace = None;
        for message in &mut record.messages {
            message.detail = None;
        }
    }
    record.puts.retain(|put| identity.sees(&put.queue));
    for refusal in &mut record.cost.refused {
        if let Some((verb @ ("put" | "get" | "browse"), queue)) = refusal.what.split_once(' ')
            && is_hidden(identity, queue)
        {
            refusal.what = format!("{verb} {HIDDEN}");
        }
    }
    let of_messages = record
        .messages
        .iter_mut()
        .filter_map(|it| it.detail.as_mut());
    for text in of_messages
        .chain(&mut record.detail)
        .chain([&mut record.cost.log_tail])
    {
        sentence(identity, text);
    }
    Some(record)
}

/// Adds the handler's words to failures, for somebody who may browse their queue.
pub(crate) fn reveal_cause(identity: &Identity, failures: Option<&mut FailuresView>) {
    if let Some(FailuresView { last, .. }) = failures
        && identity.may_on(Right::Browse, &last.queue)
    {
        sentence(identity, last.cause.insert(last.words.clone()));
    }
}

/// An explanation, without the words of the last failure unless the identity may browse the queue.
pub(crate) fn explanation(identity: &Identity, mut view: Explanation) -> Explanation {
    last_failure(identity, &view.queue, &mut view.sentence);
    view
}

pub(crate) fn last_failure(identity: &Identity, queue: &QueueName, text: &mut String) {
    const BEFORE: &str = " was the last to fail";
    if !identity.may_on(Right::Browse, queue)
        && let Some(start) = text.find(BEFORE).map(|at| at + BEFORE.len())
        && let Some(length) = text[start..].rfind("; \"oncue task show")
    {
        text.replace_range(start..start + length, "");
    }
    sentence(identity, text);
}

/// Tasks as an identity may see them.
pub(crate) fn tasks(identity: &Identity, records: Vec<TaskRecord>) -> Vec<TaskRecord> {
    let records = records.into_iter();
    records
        .filter_map(|record| task(identity, record))
        .collect()
}

/// Dead letters as an identity may see them: how many and why, without a handler's words unless it
/// may browse the queue.
pub(crate) fn dead_letters(identity: &Identity, view: &mut DeadLettersView) {
    if identity.may_on(Right::Browse, &view.queue) {
        return;
    }
    for group in &mut view.groups {
        group.detail.clear();
    }
}

/// Takes out of a failed unit what an identity may not read, and says what that was.
pub(crate) fn failed_unit(identity: &Identity, unit: &mut FailedUnit) -> Vec<String> {
    let count = |unit: &FailedUnit| unit.messages.len() + unit.replies.len() + unit.puts.len();
    sentence(identity, &mut unit.detail);
    let before = count(unit);
    unit.messages
        .retain(|kept| identity.may_on(Right::Browse, &kept.queue));
    unit.replies
        .retain(|kept| identity.may_on(Right::Browse, &kept.queue));
    unit.puts
        .retain(|kept| identity.may_on(Right::Browse, &kept.queue));
    let mut notes = Vec::new();
    if count(unit) < before {
        notes.push(format!(
            "left out: {} of its messages, answers and puts; they need the right \"browse\" on \
             their queues",
            before - count(unit)
        ));
    }
    // A plugin's state is fed by every queue that it serves, or ever did.
    if !identity.may(Right::Browse) && !unit.state.is_empty() {
        unit.state.clear();
        notes.push("left out: the state; it needs the right \"browse\" on all queues".to_owned());
    }
    if !identity.may(Right::Observe) && !unit.attributes.config.is_empty() {
        Arc::make_mut(&mut unit.attributes).config.clear();
        notes.push("left out: the configuration; it needs the right \"observe\"".to_owned());
    }
    notes
}

#[cfg(test)]
mod tests {
    use oncue_core::definition::Pattern;

    use super::super::identity::Role;
    use super::*;

    #[test]
    fn the_last_failure_names_no_queue_that_the_reader_does_not_see() {
        let mut reader = Identity {
            role: Role::Application,
            ..Identity::local()
        };
        reader.grants.browse = vec![Pattern::new("a").expect("a pattern")];
        let mut text = "task 1 was the last to fail, retry: queue \"b\" is full".to_owned();
        last_failure(&reader, &QueueName::new("a").expect("a name"), &mut text);
        assert!(text.ends_with("retry: queue (hidden) is full"), "{text}");
    }
}
