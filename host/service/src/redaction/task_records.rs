//! Redacts what a task leaves behind: its task record and its failed unit of work.

use std::sync::Arc;

use oncue_access::identity::{Identity, Right};
use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::redact::HIDDEN;
use oncue_manager::contract::error::NEEDS_OBSERVE;
use oncue_manager::contract::task_record::TaskRecord;
use oncue_manager::observe::failed_units::FailedUnit;

use super::handler_text;

/// Redacts a task record, or returns `None` if the identity may not see the task's queue.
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
    // The cause of a failed start can name a secret or a worker.
    if record.outcome == Some(Outcome::StartFailed) && !identity.may(Right::Observe) {
        record.detail = record.detail.map(|_| NEEDS_OBSERVE.to_owned());
    }
    record.puts.retain(|put| identity.sees(&put.queue));
    for refusal in &mut record.cost.refused {
        refused_call(identity, &record.queue, &mut refusal.what);
    }
    let of_messages = record
        .messages
        .iter_mut()
        .filter_map(|it| it.detail.as_mut());
    for text in of_messages
        .chain(&mut record.detail)
        .chain([&mut record.cost.log_tail])
        .chain(&mut record.cost.notes)
    {
        handler_text(identity, text);
    }
    Some(record)
}

/// The handler API calls whose destination, such as a queue name or URL, may be confidential.
///
/// Handlers often take the destination from the message that they are processing. If such a call is
/// denied, its destination is therefore shown only to clients that may browse the handler's queue.
const FREE_TARGETS: [&str; 12] = [
    "put",
    "get",
    "browse",
    "publish",
    "request",
    "resolve",
    "connect",
    "start TLS with",
    "bind",
    "listen",
    "send",
    "use database",
];

/// Masks the destination in `what`, which describes a denied call by a handler of `queue`, such as
/// `put orders`.
///
/// The destination is masked in either of these cases:
///
/// - `identity` may not browse `queue`.
/// - The destination is a queue or exchange that `identity` may not see.
fn refused_call(identity: &Identity, queue: &QueueName, what: &mut String) {
    let masked = match what.split_once(' ') {
        _ if !identity.may_on(Right::Browse, queue) => FREE_TARGETS.into_iter().find(|verb| {
            what.strip_prefix(*verb)
                .is_some_and(|rest| rest.starts_with(' '))
        }),
        Some((verb @ ("put" | "get" | "browse"), name)) => QueueName::new(name)
            .is_ok_and(|name| !identity.sees(&name))
            .then_some(verb),
        Some((verb @ "publish", name)) => ExchangeName::new(name)
            .is_ok_and(|name| !identity.sees_exchange(&name))
            .then_some(verb),
        _ => None,
    };
    if let Some(verb) = masked {
        *what = format!("{verb} {HIDDEN}");
    }
}

/// Redacts task records, dropping those whose queue the identity may not see.
pub(crate) fn tasks(identity: &Identity, records: Vec<TaskRecord>) -> Vec<TaskRecord> {
    let records = records.into_iter();
    records
        .filter_map(|record| task(identity, record))
        .collect()
}

/// Removes the parts of a failed unit of work that the identity may not read, and returns notes
/// that describe them.
pub(crate) fn failed_unit(identity: &Identity, unit: &mut FailedUnit) -> Vec<String> {
    let count = |unit: &FailedUnit| unit.messages.len() + unit.replies.len() + unit.puts.len();
    handler_text(identity, &mut unit.detail);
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
            "{count} of the task's messages, replies and puts were omitted, because reading them \
             requires the \"browse\" right on their queues",
            count = before - count(unit)
        ));
    }
    // A plugin's state can contain data from every queue that it has ever served.
    if !identity.may(Right::Browse) && !unit.state.is_empty() {
        unit.state.clear();
        notes.push(
            "the plugin's state was omitted, because reading it requires the \"browse\" right on \
             all queues"
                .to_owned(),
        );
    }
    if !identity.may(Right::Observe) && !unit.attributes.config.is_empty() {
        Arc::make_mut(&mut unit.attributes).config.clear();
        notes.push(
            "the configuration was omitted, because reading it requires the \"observe\" right"
                .to_owned(),
        );
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::super::tests::{name, reader};
    use super::*;

    #[test]
    fn the_target_of_a_refused_call_is_shown_only_to_a_reader_who_may_know_it() {
        for (queue, given, wanted) in [
            ("a", "request https://x.test", "request https://x.test"),
            ("b", "request https://x.test", "request (hidden)"),
            ("b", "connect x.test:25", "connect (hidden)"),
            ("b", "start TLS with x.test", "start TLS with (hidden)"),
            ("b", "use database tenant", "use database (hidden)"),
            ("b", "make a UDP socket", "make a UDP socket"),
            ("a", "publish payroll", "publish (hidden)"),
            ("a", "put c", "put (hidden)"),
            ("a", "put b", "put b"),
            ("b", "put a", "put (hidden)"),
            ("b", "get a", "get (hidden)"),
            ("b", "browse a", "browse (hidden)"),
            ("b", "publish a", "publish (hidden)"),
        ] {
            let mut what = given.to_owned();
            refused_call(&reader(), &name(queue), &mut what);
            assert_eq!(what, wanted);
        }
    }
}
