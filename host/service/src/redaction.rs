//! Redacts views according to the caller's rights. Text from a handler, such as its log, error
//! messages and backtraces, can reveal message content, so it needs the right `browse`.

use std::collections::BTreeMap;

use oncue_access::identity::{Identity, Right};
use oncue_api_types::{BuildView, HomeView};
use oncue_core::channel::envelope;
use oncue_core::definition::{ChannelAttributes, ProcessAttributes};
use oncue_core::message::{DeadLetter, Message};
use oncue_core::names::QueueName;
use oncue_core::redact::{self, HIDDEN};
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLettersDone, Redactor, SkipReason};
use oncue_manager::contract::channel::{ChannelView, PingView};
use oncue_manager::contract::error::NEEDS_OBSERVE;
use oncue_manager::contract::failures::{FailuresView, LastFailure};
use oncue_manager::contract::status::{
    DeadLettersView, Explanation, HostEvent, ProcessView, QueueView, StatusView,
};
use oncue_manager::contract::target::TargetView;

pub(crate) mod errors;
pub(crate) mod holds;
mod task_records;

pub(crate) use task_records::{failed_unit, task, tasks};

/// Masks the queue and exchange names in `text` that `identity` may not see.
///
/// Use this for free-form text, such as a handler's error message or the reason why a queue is
/// suspended.
pub(crate) fn handler_text(identity: &Identity, text: &mut String) {
    if !identity.may(Right::Observe) {
        *text = redact::queues(text, |queue| identity.sees(queue));
        *text = redact::exchanges(text, |exchange| identity.sees_exchange(exchange));
    }
}

/// Hides the body and properties of a queue's scheduled message, unless `identity` has the
/// `observe`, `define`, `get` or `browse` right on the queue.
fn scheduled_message(identity: &Identity, view: &mut QueueView) {
    let Some(schedule) = &mut view.attributes.schedule else {
        return;
    };
    let rights = [Right::Observe, Right::Define, Right::Get, Right::Browse];
    if rights.iter().any(|it| identity.may_on(*it, &view.name)) {
        return;
    }
    if !schedule.body.is_empty() {
        HIDDEN.clone_into(&mut schedule.body);
    }
    schedule.properties.clear();
}

/// Redacts the details of a queue that `identity` may not see.
///
/// These are the message in the queue's schedule, and the explanation of why no tasks are starting.
pub(crate) fn queue(identity: &Identity, view: &mut QueueView) {
    // The first warning can repeat that explanation. The other warnings need no redaction, because
    // they mention only attributes that the view already shows.
    scheduled_message(identity, view);
    if let Some(text) = &mut view.reason_text {
        holds::reason(identity, view.reason.unwrap_or_default(), text);
    }
    if let Some((code, warning)) = view.unserved.zip(view.warnings.first_mut()) {
        holds::unserved_warning(identity, view.name.as_str(), code, warning);
    }
}

/// Redacts the details of an alarm event for `identity`. Other events are unchanged.
///
/// For example, an alarm on a visible queue can name a hidden queue that holds its dead letters.
pub(crate) fn event(identity: &Identity, event: &mut HostEvent) {
    if let HostEvent::Alarm {
        alarm,
        queue,
        detail,
        ..
    } = event
    {
        let queue = queue.as_ref().map_or("", |it| it.as_str());
        holds::alarm(identity, queue, alarm, detail);
    }
}

/// Redacts the host's status for a caller without the right `observe`. Such a caller can receive
/// the status in the response to a pause or resume request.
///
/// The code names every field explicitly, so that a field added later is not revealed by accident.
pub(crate) fn status(identity: &Identity, view: StatusView) -> StatusView {
    if identity.may(Right::Observe) {
        return view;
    }
    StatusView {
        phase: view.phase,
        paused: view.paused,
        now: view.now,
        name: HIDDEN.to_owned(),
        version: HIDDEN,
        build: BuildView::default(),
        started: Timestamp(0),
        queues: 0,
        depth: 0,
        running: 0,
        triggers: 0,
        asked: 0,
        outcomes: BTreeMap::new(),
        failing_queues: 0,
        dead_letters: 0,
        backout_dead_letters: 0,
        alarms: 0,
        store: HIDDEN,
        hosts: HIDDEN.to_owned(),
        disk_used: 0,
        disk_free: None,
        commits: 0,
        syncs: 0,
    }
}

/// Redacts the process definition that a pause or resume request returns.
///
/// Queues that `identity` may not see are removed. Without the `observe` or `bind` right, the
/// attributes, digest and warnings are hidden too.
pub(crate) fn process(identity: &Identity, mut view: ProcessView) -> ProcessView {
    view.queues.retain(|queue| identity.sees(queue));
    if identity.may(Right::Observe) || identity.may(Right::Bind) {
        return view;
    }
    let attributes = ProcessAttributes {
        component: view.name.to_string(),
        ..ProcessAttributes::default()
    };
    // Every field is named, so that a field added later is not revealed by accident.
    ProcessView {
        name: view.name,
        component: view.component,
        paused: view.paused,
        running: view.running,
        queues: view.queues,
        component_reason: None,
        digest: None,
        attributes,
        origins: BTreeMap::new(),
        warnings: Vec::new(),
    }
}

/// Hides a channel's attributes and status details unless `identity` has the `observe` right.
pub(crate) fn channel(identity: &Identity, mut view: ChannelView) -> ChannelView {
    // A client without that right can still receive this view, in the response to a request such as
    // start or stop.
    if !identity.may(Right::Observe) {
        view.attributes = ChannelAttributes::default();
        view.origins.clear();
        view.detail = view.detail.map(|_| NEEDS_OBSERVE.to_owned());
    }
    view
}

/// Hides the error details in a channel's ping result unless `identity` has the `observe` right.
/// Those details can reveal the channel's addresses and describe the receiver's store.
pub(crate) fn ping(identity: &Identity, mut view: PingView) -> PingView {
    if !identity.may(Right::Observe) {
        let text = format!("one of its configured addresses failed; {NEEDS_OBSERVE}");
        view.failing.fill(text);
        view.mismatch = view
            .mismatch
            .map(|_| format!("it cannot send; {NEEDS_OBSERVE}"));
    }
    view
}

/// Redacts the report on where a queue is stored, unless `identity` has the `observe` right.
///
/// - For a queue that is moving between queue managers, hides the cause of any delay. The cause can
///   include a connection error or name another queue's task.
/// - For a queue that is stored remotely, hides the state of the channel to the remote manager and
///   the number of messages waiting to be sent.
pub(crate) fn home(identity: &Identity, mut view: HomeView) -> HomeView {
    if identity.may(Right::Observe) {
        return view;
    }
    let home = &view.home;
    if let Some(moving) = &mut view.moving {
        moving.hindrance = moving.hindrance.as_ref().map(|_| NEEDS_OBSERVE.to_owned());
        view.sentence = moving.describe(home);
    } else if !view.is_here {
        view.sentence = format!(
            "the queue is stored at queue manager \"{home}\". The state of the \
            channel to that queue manager is hidden; {NEEDS_OBSERVE}"
        );
    }
    view
}

/// Redacts the status of a target, which is an external service that handlers call.
///
/// Removes the queues that `identity` may not see. The details of an open circuit breaker require
/// the `observe` right, because they can mention those queues' tasks.
pub(crate) fn target(identity: &Identity, mut view: TargetView) -> TargetView {
    view.queues.retain(|queue| identity.sees(queue));
    if view.is_open() && !identity.may(Right::Observe) {
        view.detail = Some(NEEDS_OBSERVE.to_owned());
    }
    view
}

/// Adds the handler's error message to a failure summary, if the identity may browse the queue.
pub(crate) fn reveal_cause(identity: &Identity, failures: Option<&mut FailuresView>) {
    if let Some(FailuresView { last, .. }) = failures
        && identity.may_on(Right::Browse, &last.queue)
    {
        handler_text(identity, last.cause.insert(last.words.clone()));
    }
}

/// Masks the queue and exchange names in `error` that `identity` may not see.
///
/// Set `names_no_other` if another queue manager forwarded the request, because the original
/// client's rights are then unknown. Only the name of the queue where the error occurred can then
/// stay visible.
pub(crate) fn last_error(identity: &Identity, error: &mut LastFailure, names_no_other: bool) {
    if names_no_other {
        error.words = redact::queues(&error.words, |queue| *queue == error.queue);
        error.words = redact::exchanges(&error.words, |_| false);
    }
    handler_text(identity, &mut error.words);
}

/// Masks the queue and exchange names that `identity` may not see in a message's dead-letter
/// record, and removes the private parts of its envelope. The stored message is not changed.
#[inline]
pub(crate) fn message(identity: &Identity, message: &mut Message) {
    if let Some(record) = &mut message.dead_letter
        && !identity.may(Right::Observe)
    {
        hide_names(identity, record);
    }
    envelope::redact(&mut message.header);
}

fn hide_names(identity: &Identity, record: &mut DeadLetter) {
    record.hide_queues(&|queue| identity.sees(queue));
    record.hide_exchanges(&|exchange| identity.sees_exchange(exchange));
}

/// Returns a redactor for dead-letter records, which hides the queue and exchange names that
/// `identity` may not see.
pub(crate) fn redactor(identity: &Identity) -> Redactor {
    if identity.may(Right::Observe) {
        return Redactor::default();
    }
    let identity = identity.clone();
    Redactor::by(move |record| hide_names(&identity, record))
}

/// Redacts the explanation of why a queue does or does not start a task. The last failure's error
/// message is included only if the identity may browse the queue.
pub(crate) fn explanation(identity: &Identity, mut view: Explanation) -> Explanation {
    let is_restricted = view.is_start_failure && !identity.may(Right::Observe);
    if identity.may_on(Right::Browse, &view.queue) && !is_restricted {
        view.reveal_cause();
    }
    view.cause = None;
    let has_workers = view.conditions.iter().any(|it| it.name == "machine-fits");
    let (queue, reason) = (view.queue.as_str(), view.reason);
    holds::sentence(identity, queue, reason, has_workers, &mut view.sentence);
    for it in &mut view.conditions {
        let reason = match it.name.as_str() {
            "process-serves" => view.unserved,
            _ => reason.filter(|_| it.decides),
        };
        holds::condition(identity, &it.name, it.holds, reason, &mut it.value);
    }
    view
}

/// Redacts `sentence`, in which another queue manager explains why `queue` is not starting tasks.
pub(crate) fn remote_explanation(
    identity: &Identity,
    queue: &QueueName,
    reason: Option<&str>,
    sentence: &mut String,
) {
    // While a queue is waiting to retry, older versions may embed the handler's error message
    // anywhere in the sentence. A client that may not browse the queue therefore gets only the
    // reason code.
    if let Some(reason @ ("retry-delay" | "backing-off")) = reason
        && !identity.may_on(Right::Browse, queue)
    {
        *sentence = format!("queue \"{queue}\" is held: {reason}");
    }
    holds::sentence(identity, queue.as_str(), reason, true, sentence);
}

/// Removes the handlers' error messages from a dead-letter summary, unless the identity may browse
/// the queue.
pub(crate) fn dead_letters(identity: &Identity, view: &mut DeadLettersView) {
    if identity.may_on(Right::Browse, &view.queue) {
        return;
    }
    for group in &mut view.groups {
        group.detail.clear();
    }
}

/// Redacts the result of a redrive. A client may be allowed to redrive dead letters without being
/// allowed to see the queues that they return to.
///
/// The result names plugins that handle those queues. These names are removed unless `identity` may
/// see all of the queues. The reason for skipping a message is hidden unless `identity` may see
/// that message's queue.
pub(crate) fn redriven(identity: &Identity, done: &mut DeadLettersDone) {
    for ((reason, queue), count) in std::mem::take(&mut done.skips) {
        let reason = match identity.sees(&queue) {
            true => reason,
            false => SkipReason::Hidden,
        };
        *done.skips.entry((reason, queue)).or_default() += count;
    }
    if !done.origins.iter().all(|queue| identity.sees(queue)) {
        done.compiling.clear();
        done.quarantined.clear();
    }
}

#[cfg(test)]
mod tests {
    use oncue_core::definition::Pattern;
    use oncue_core::names::PluginName;
    use oncue_core::trigger::HoldReason;

    use super::*;
    use oncue_access::identity::Role;

    pub(super) fn name(queue: &str) -> QueueName {
        QueueName::new(queue).expect("a name")
    }

    /// Returns an application that may browse `a` and put to `b`.
    pub(super) fn reader() -> Identity {
        let mut reader = Identity {
            role: Role::Application,
            ..Identity::local()
        };
        reader.grants.browse = vec![Pattern::new("a").expect("a pattern")];
        reader.grants.put = vec![Pattern::new("b").expect("a pattern")];
        reader
    }

    #[test]
    fn a_redrive_names_plugins_only_to_a_caller_who_sees_their_queues() {
        let names = |identity: &Identity, origin: &str| {
            let plugins = vec![PluginName::new("p").expect("a name")];
            let mut done = DeadLettersDone {
                compiling: plugins.clone(),
                quarantined: plugins,
                origins: [name("a"), name(origin)].into(),
                ..DeadLettersDone::default()
            };
            redriven(identity, &mut done);
            done.compiling.len() + done.quarantined.len()
        };
        assert_eq!(names(&reader(), "b"), 2);
        assert_eq!(names(&reader(), "c"), 0);
        assert_eq!(names(&Identity::local(), "c"), 2);
    }

    #[test]
    fn the_last_failure_names_no_queue_that_the_reader_does_not_see() {
        let mut text = "retry: queue \"c\" of exchange \"x\" is full".to_owned();
        remote_explanation(&reader(), &name("a"), Some("retry-delay"), &mut text);
        assert_eq!(text, "retry: queue (hidden) of exchange (hidden) is full");
    }

    #[test]
    fn an_alarm_event_names_no_queue_that_the_reader_does_not_see() {
        let mut alarm = HostEvent::Alarm {
            alarm: "queue-dead-letters",
            queue: Some(name("a")),
            plugin: None,
            target: None,
            since: Timestamp(0),
            detail: "queue \"a\" has 1 dead letter in queue \"c\"".to_owned(),
            cleared: false,
            time: Timestamp(0),
        };
        event(&reader(), &mut alarm);
        let expected = "queue \"a\" has 1 dead letter in queue (hidden)";
        assert!(matches!(alarm, HostEvent::Alarm { detail, .. } if detail == expected));
    }

    #[test]
    fn a_homes_account_of_a_failure_needs_browse_whatever_the_wording() {
        for reason in [HoldReason::RetryDelay(1).as_str(), "backing-off"] {
            let mut text = "card 4111".to_owned();
            remote_explanation(&reader(), &name("b"), Some(reason), &mut text);
            assert!(!text.contains("4111") && text.contains(reason), "{text}");
        }
    }
}
