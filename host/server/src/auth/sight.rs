//! What somebody may see of the host's views. A handler's words (its log, its reasons, a trap's
//! backtrace) may tell of messages, so they are for those who may see messages.

use std::sync::Arc;

use oncue_manager::status::DeadLettersView;
use oncue_manager::tasks::failures::FailedUnit;
use oncue_manager::tasks::record::TaskRecord;

use super::identity::{Identity, Right};

/// A task as an identity may see it; nothing where its queue is not seen at all.
pub(crate) fn task(identity: &Identity, mut record: TaskRecord) -> Option<TaskRecord> {
    if !identity.sees(&record.queue) {
        return None;
    }
    if !identity.may_on(Right::Browse, &record.queue) {
        record.cost.log_tail.clear();
        record.detail = None;
        record.backtrace = None;
        for message in &mut record.messages {
            message.detail = None;
        }
    }
    Some(record)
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
