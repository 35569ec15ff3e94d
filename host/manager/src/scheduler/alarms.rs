//! The list of raised alarms. [`oncue_core::alarm`] defines the alarms themselves.
//!
//! Every alarm is computed from the current state or from [`super::recent_losses`], so this list
//! carries only start times across a restart. Each change is reported once: as an event, in the
//! log, in the metrics, and to the queues that receive alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use oncue_core::alarm::{Alarm, Change, News};
use oncue_core::definition::Usage;
use oncue_core::names::{PluginName, QueueName, TargetName};
use oncue_core::time::{Millis, Timestamp};

use super::alarm_queues::AlarmQueues;
use super::catalog::Catalog;
use super::store_state::{read_fix, stop_fix};
use crate::contract::status::{AlarmView, AlarmsView, HostEvent};
use crate::queues::ManagerState;

/// The maximum number of active alarms that are listed. Further alarms are only counted.
pub const MAX_LISTED: usize = 10_000;

/// The maximum number of alarms whose start time is preserved across a restart.
const MAX_STORED: usize = 1_000;

/// The time after a restart at which alarms from before the restart are cleared, unless they have
/// recurred. In milliseconds.
const RAISED_AGAIN_WITHIN: Millis = 60_000;

/// The object that an alarm concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Host,
    Queue(QueueName),
    Plugin(PluginName),
    Target(TargetName),
}

impl Subject {
    /// Returns the name of the queue, plugin or target, or an empty string for the host.
    fn name(&self) -> &str {
        match self {
            Self::Host => "",
            Self::Queue(queue) => queue.as_str(),
            Self::Plugin(plugin) => plugin.as_str(),
            Self::Target(target) => target.as_str(),
        }
    }
}

/// The start time and description of an active alarm.
#[derive(Debug)]
struct Listed {
    since: Timestamp,
    detail: String,
}

/// The list of active alarms.
///
/// Once the list has [`MAX_LISTED`] entries, new alarms about queues are omitted, because each
/// queue also tracks its own alarms. Other alarms are always added.
#[derive(Default)]
pub(crate) struct Alarms {
    listed: BTreeMap<(Subject, Alarm), Listed>,
    /// The alarms that were active before the host restarted and have not been raised again yet.
    before: RaisedTimes,
    pub(super) receivers: AlarmQueues,
}

/// A map from an alarm's name (see [`stored_name`]) to the time it was raised. The map is saved so
/// that it survives a restart.
pub(crate) type RaisedTimes = BTreeMap<String, Timestamp>;

fn stored_name((subject, alarm): &(Subject, Alarm)) -> String {
    format!("{}/{}", alarm.as_str(), subject.name())
}

impl Alarms {
    /// Creates the alarm list at startup, with no active alarms.
    ///
    /// `before` holds the start times of the alarms that were active before the restart. An alarm
    /// keeps that start time if it recurs within [`RAISED_AGAIN_WITHIN`].
    pub(crate) fn after(before: RaisedTimes) -> Self {
        Self {
            before,
            ..Self::default()
        }
    }

    /// Returns whether `alarm` was active for `queue` before the host restarted and has not
    /// recurred yet.
    pub(super) fn was_raised(&self, queue: &QueueName, alarm: Alarm) -> bool {
        let key = || stored_name(&(Subject::Queue(queue.clone()), alarm));
        !self.before.is_empty() && self.before.contains_key(&key())
    }

    /// Returns the queues for which `alarm` was active before the host restarted and has not
    /// recurred yet.
    pub(super) fn previous_queues(&self, alarm: Alarm) -> impl Iterator<Item = QueueName> {
        let keys = self.before.keys().filter_map(|it| parse_stored_name(it));
        keys.filter_map(move |key| match key {
            (Subject::Queue(queue), raised) if raised == alarm => Some(queue),
            _ => None,
        })
    }

    /// Returns the queues that had an alarm before the host restarted which has not recurred yet.
    /// Returns `None` if there is no such alarm about any subject.
    pub(super) fn previous_subjects(&self) -> Option<BTreeSet<QueueName>> {
        let keys = self.before.keys().filter_map(|it| parse_stored_name(it));
        let queues = keys.filter_map(|(subject, _)| match subject {
            Subject::Queue(queue) => Some(queue),
            _ => None,
        });
        (!self.before.is_empty()).then(|| queues.collect())
    }

    pub(super) fn is_listed(&self, key: &(Subject, Alarm)) -> bool {
        self.listed.contains_key(key)
    }

    /// Returns the description of an alarm, or `None` if the alarm is not active.
    pub(super) fn detail(&self, key: &(Subject, Alarm)) -> Option<&str> {
        self.listed.get(key).map(|listed| listed.detail.as_str())
    }

    /// Returns the names of the active alarms about `queue`. The result may be incomplete once the
    /// host has reached its limit of [`MAX_LISTED`] alarms.
    pub(super) fn of_queue(&self, queue: &QueueName) -> impl Iterator<Item = &'static str> {
        let first = (Subject::Queue(queue.clone()), Alarm::OldestWaiting);
        let subject = first.0.clone();
        let listed = self.listed.range(first..).map(|(key, _)| key);
        listed.map_while(move |(other, alarm)| (*other == subject).then_some(alarm.as_str()))
    }

    /// Returns the start times of the active alarms, to be saved across a restart of the host.
    pub(crate) fn raised_times(&self) -> RaisedTimes {
        let listed = self.listed.iter();
        let listed = listed.map(|(key, listed)| (stored_name(key), listed.since));
        listed.chain(self.before.clone()).take(MAX_STORED).collect()
    }

    /// Clears the alarms that were active before the host restarted and have not recurred. Does
    /// nothing for the first [`RAISED_AGAIN_WITHIN`] milliseconds after startup.
    pub(super) fn expire_previous(
        &mut self,
        catalog: &Catalog,
        started: Timestamp,
        now: Timestamp,
    ) {
        if now.since(started) >= RAISED_AGAIN_WITHIN {
            for (name, since) in std::mem::take(&mut self.before) {
                if let Some(key) = parse_stored_name(&name) {
                    let detail = format!(
                        "alarm {name} is cleared, because its cause was not seen again after the \
                         host restarted"
                    );
                    let view = alarm_view(&catalog.shared, &key, since, detail);
                    self.receivers.send(catalog, &view, true, now);
                }
            }
        }
    }

    pub(super) fn report(
        &mut self,
        catalog: &Catalog,
        subject: Subject,
        change: Change,
        now: Timestamp,
    ) {
        let Change { alarm, news } = change;
        let counts = &catalog.shared.alarm_counts;
        let key = (subject, alarm);
        let (since, detail, cleared) = match news {
            News::Stands(detail) => {
                // The alarm was already reported, so only update the detail that queries return.
                if let Some(listed) = self.listed.get_mut(&key) {
                    listed.detail = detail;
                }
                return;
            }
            News::Raised(detail) => {
                counts.raise(alarm);
                let since = self.before.remove(&stored_name(&key)).unwrap_or(now);
                let is_queue = matches!(key.0, Subject::Queue(_));
                if !is_queue || self.listed.len() < MAX_LISTED {
                    let listed = Listed {
                        since,
                        detail: detail.clone(),
                    };
                    self.listed.insert(key.clone(), listed);
                }
                (since, detail, false)
            }
            News::Event(detail) => {
                counts.count_event(alarm);
                (now, detail, false)
            }
            News::Cleared => {
                counts.clear(alarm);
                let listed = self.listed.remove(&key);
                let (since, detail) = listed.map_or_else(
                    || (now, alarm.as_str().to_owned()),
                    |listed| (listed.since, listed.detail),
                );
                (since, detail, true)
            }
        };
        let view = alarm_view(&catalog.shared, &key, since, detail);
        log(alarm, &view, cleared);
        // `depth-low` is never cleared, and clearing `depth-high` carries the same information.
        if alarm != Alarm::DepthLow {
            self.receivers.send(catalog, &view, cleared, now);
        }
        catalog.shared.emit(|| HostEvent::Alarm {
            alarm: alarm.as_str(),
            queue: view.queue,
            plugin: view.plugin,
            target: view.target,
            since,
            detail: view.detail,
            cleared,
            time: now,
        });
    }

    /// Logs an active alarm again and resends it to the queues that receive alarms. Call this when
    /// the alarm has become critical.
    pub(super) fn escalate(&mut self, catalog: &Catalog, key: &(Subject, Alarm), now: Timestamp) {
        if let Some(listed) = self.listed.get(key) {
            let view = alarm_view(&catalog.shared, key, listed.since, listed.detail.clone());
            log(key.1, &view, false);
            self.receivers.send(catalog, &view, false, now);
        }
    }

    /// Returns the raised alarms, newest first.
    pub(super) fn view(&self, shared: &ManagerState) -> AlarmsView {
        let listed = self.listed.iter();
        let mut alarms: Vec<AlarmView> = listed
            .map(|(key, listed)| alarm_view(shared, key, listed.since, listed.detail.clone()))
            .collect();
        alarms.sort_by_key(|alarm| std::cmp::Reverse(alarm.since));
        AlarmsView {
            active: shared.alarm_counts.active(),
            alarms,
        }
    }
}

/// Parses an alarm's storage key, which has the form `ALARM/SUBJECT` (see [`stored_name`]).
fn parse_stored_name(stored: &str) -> Option<(Subject, Alarm)> {
    let (alarm, name) = stored.split_once('/')?;
    let alarm = *Alarm::ALL.iter().find(|known| known.as_str() == alarm)?;
    let subject = match alarm {
        _ if name.is_empty() => Subject::Host,
        Alarm::Quarantined
        | Alarm::UnguardedToolchain
        | Alarm::BindingMissing
        | Alarm::RolloutStalled => Subject::Plugin(name.parse().ok()?),
        Alarm::CircuitOpen => Subject::Target(name.parse().ok()?),
        _ => Subject::Queue(name.parse().ok()?),
    };
    Some((subject, alarm))
}

fn alarm_view(
    shared: &ManagerState,
    (subject, alarm): &(Subject, Alarm),
    since: Timestamp,
    detail: String,
) -> AlarmView {
    let (queue, plugin, target) = match subject.clone() {
        Subject::Host => (None, None, None),
        Subject::Queue(queue) => (Some(queue), None, None),
        Subject::Plugin(plugin) => (None, Some(plugin.to_string()), None),
        Subject::Target(target) => (None, None, Some(target)),
    };
    let cure = match alarm {
        Alarm::StoreStopped => stop_fix(shared.store_status().stopped),
        Alarm::StoreDamaged => read_fix(&detail).unwrap_or_else(|| cure(shared, subject, *alarm)),
        _ => cure(shared, subject, *alarm),
    };
    AlarmView {
        alarm: alarm.as_str(),
        queue,
        plugin,
        target,
        since: shared.to_wall(since),
        detail,
        cure,
        needs_a_person: match alarm {
            Alarm::MessagesInDoubt => shared.databases.needs_operator.load(Ordering::Relaxed),
            _ => alarm.needs_a_person(),
        },
    }
}

/// Returns the suggested fix for an alarm. The usual advice is replaced where it would not help.
/// For example, raising `max-depth` has no effect if `x-max-length` limits the queue, and a queue
/// without a process has no tasks to check.
fn cure(shared: &ManagerState, subject: &Subject, alarm: Alarm) -> String {
    if let (Subject::Queue(queue), Alarm::QueueFull) = (subject, alarm)
        && let Some(state) = shared.queue_state(queue)
        && let Some(declaration) = state.declaration()
        && declaration.arguments.max_length_bytes.is_some()
        && declaration.arguments.rejects_publishes()
        && state.depth() < state.attributes.load().max_depth
    {
        return "drain the queue faster, or replace it with one that has a higher limit. Deletion \
                also removes the bindings, so list them first with \"oncue exchange bindings\" and \
                restore them afterwards. To replace the queue, stop its publishers and delete it \
                with \"oncue queue delete\" once it is empty. That command refuses a queue with \
                unacknowledged messages. Then declare it with a higher x-max-length-bytes"
            .to_owned();
    }
    if let (Subject::Queue(queue), Alarm::DepthHigh | Alarm::QueueFull) = (subject, alarm)
        && let Some(state) = shared.queue_state(queue)
        && let Some(declared) = &state.declared
        && let Some(length) = declared.declaration.arguments.max_length
        && declared.declaration.arguments.rejects_publishes()
        && length <= state.attributes.load().max_depth
    {
        return "drain the queue faster, or replace it with one that has a higher limit. Deletion \
                also removes the bindings, so list them first with \"oncue exchange bindings\" and \
                restore them afterwards. To replace the queue, stop its publishers and delete it \
                with \"oncue queue delete\" once it is empty. That command refuses a queue with \
                unacknowledged messages. Then declare it with a higher x-max-length. Raising \
                max-depth does not change x-max-length"
            .to_owned();
    }
    if let (Subject::Queue(queue), Alarm::NoProgress | Alarm::ServiceInterval) = (subject, alarm)
        && let Some(state) = shared.queue_state(queue)
        && state.attributes.load().process.is_none()
        && state.attributes.load().usage != Usage::Transmission
    {
        let limit = match alarm {
            Alarm::NoProgress => "alarm-oldest",
            _ => "service-interval",
        };
        return format!(
            "check the applications that consume the queue (oncue explain {queue}); the queue's \
             attribute {limit} sets the time limit for this alarm"
        );
    }
    if let Subject::Queue(queue) = subject
        && let Some(fix) = cure_after_expiry(shared, queue, alarm)
    {
        return fix;
    }
    if let (Subject::Queue(queue), Alarm::MessagesDropped) = (subject, alarm)
        && let Some(fix) = shared.declared.losses.fix(queue)
    {
        return format!("{fix}; this alarm clears an hour after the last dropped message");
    }
    if *subject == Subject::Host && alarm == Alarm::MessagesDropped {
        return "find the affected exchanges in the host's log. For each one, define the alternate \
                exchange, and bind a durable queue to it. This alarm clears an hour after the \
                last dropped message"
            .to_owned();
    }
    if alarm == Alarm::StoreDamaged
        && let Some(fix) = super::declared::repair::alarm_fix(shared)
    {
        return fix;
    }
    alarm.cure(subject.name())
}

/// Returns troubleshooting advice for an alarm caused by message expiry. Returns `None` if the
/// alarm's standard advice applies.
fn cure_after_expiry(shared: &ManagerState, queue: &QueueName, alarm: Alarm) -> Option<String> {
    // The standard advice would mislead for an empty queue, which has no failed messages left to
    // inspect, and for a transmission queue, which has no handler.
    let state = shared.queue_state(queue)?;
    match alarm {
        Alarm::QueueFailing if state.depth() == 0 && state.declared.is_some() => Some(format!(
            "find out why the queue's consumers or handler fail or reject every message. Run \
             oncue queue show {queue} to see how many messages were dead-lettered or dropped; put \
             dropped or expired messages again if they are still needed. This alarm clears when a \
             message succeeds, or about an hour after the last failure"
        )),
        Alarm::QueueFailing if state.depth() == 0 => Some(
            "see the last failure (oncue queue list, or oncue tasks --failed) and fix its cause. \
             The failed messages have become dead letters or have expired; put expired messages \
             again if they are still needed. This alarm clears when a message succeeds, or once no \
             message has failed for a minute (an hour, if the failures were infrequent) and none \
             has expired for an hour"
                .to_owned(),
        ),
        Alarm::NoProgress if state.attributes.load().usage == Usage::Transmission => Some(format!(
            "run oncue explain {queue} to see why the channel does not send this transmission \
             queue's messages. The queue's alarm-oldest attribute sets the time limit for this \
             alarm"
        )),
        _ => None,
    }
}

fn log(alarm: Alarm, view: &AlarmView, cleared: bool) {
    let (name, detail, cure) = (alarm.as_str(), view.detail.as_str(), view.cure.as_str());
    if cleared {
        tracing::info!(alarm = name, detail, "alarm cleared");
    } else if alarm == Alarm::DepthLow {
        tracing::info!(alarm = name, detail, "alarm");
    } else if view.needs_a_person {
        tracing::error!(alarm = name, detail, cure, "alarm");
    } else {
        tracing::warn!(alarm = name, detail, cure, "alarm");
    }
}
