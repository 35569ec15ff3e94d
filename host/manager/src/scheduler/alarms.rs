//! Alarms on the loop: who is asked when, the list of those that are raised, and who is told.
//!
//! What an alarm is, core says ([`oncue_core::alarm`]). A queue is asked when its counts change in
//! a way that may matter, and by the sweep. Every alarm is computed from what is there; only when
//! it was raised is kept over a restart. Each is reported once: as an event, in the log, in the
//! counts, and to the queues that receive alarms.

use std::collections::BTreeMap;

use oncue_core::alarm::{Alarm, AlarmInput, Change, News, Now};
use oncue_core::names::{PluginName, QueueName, TargetName};
use oncue_core::time::{Millis, Timestamp};

use super::dead_letter_alarms::DeadLetterAlarms;
use super::main_loop::Manager;
use super::progress_alarms::Stalls;
use crate::contract::plugin::PluginState;
use crate::contract::status::{AlarmView, AlarmsView, HostEvent};

/// Raised alarms that are listed; those beyond are only counted.
pub const MAX_LISTED: usize = 10_000;

/// Raised alarms whose time is kept over a restart.
const MAX_STORED: usize = 1_000;

/// An alarm of the last run that is not raised so long after the start is over, milliseconds.
const RAISED_AGAIN_WITHIN: Millis = 60_000;

/// What an alarm is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Host,
    Queue(QueueName),
    Plugin(PluginName),
    Target(TargetName),
}

impl Subject {
    /// The name of the queue, plugin or target; empty for the host.
    fn name(&self) -> &str {
        match self {
            Self::Host => "",
            Self::Queue(queue) => queue.as_str(),
            Self::Plugin(plugin) => plugin.as_str(),
            Self::Target(target) => target.as_str(),
        }
    }
}

/// An alarm that is listed.
#[derive(Debug)]
struct Listed {
    since: Timestamp,
    detail: String,
}

/// The list of raised alarms. Whether a queue's is raised, its watch says; of plugins and the host
/// the list itself, so those are listed whatever the bound.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    listed: BTreeMap<(Subject, Alarm), Listed>,
    /// Those of the last run that this one has not raised yet.
    before: RaisedTimes,
    pub(super) stalls: Stalls,
    pub(super) dead_letters: DeadLetterAlarms,
}

/// When alarms were raised, by [`stored_name`]. Durable.
pub(crate) type RaisedTimes = BTreeMap<String, Timestamp>;

fn stored_name((subject, alarm): &(Subject, Alarm)) -> String {
    format!("{}/{}", alarm.as_str(), subject.name())
}

impl Alarms {
    /// None is raised yet; one of `before` that is raised soon has stood since then.
    pub(crate) fn after(before: RaisedTimes) -> Self {
        Self {
            before,
            ..Self::default()
        }
    }

    /// Returns whether the last run left this alarm raised and this run has not raised it yet.
    pub(super) fn was_raised(&self, queue: &QueueName, alarm: Alarm) -> bool {
        let key = || stored_name(&(Subject::Queue(queue.clone()), alarm));
        !self.before.is_empty() && self.before.contains_key(&key())
    }

    /// Returns the names of a queue's listed alarms.
    pub(super) fn of_queue(&self, queue: &QueueName) -> impl Iterator<Item = &'static str> {
        let first = (Subject::Queue(queue.clone()), Alarm::OldestWaiting);
        let subject = first.0.clone();
        let listed = self.listed.range(first..).map(|(key, _)| key);
        listed.map_while(move |(other, alarm)| (*other == subject).then_some(alarm.as_str()))
    }

    /// What the next start is to know.
    pub(crate) fn raised_times(&self) -> RaisedTimes {
        let listed = self
            .listed
            .iter()
            .map(|(key, listed)| (stored_name(key), listed.since));
        listed.chain(self.before.clone()).take(MAX_STORED).collect()
    }
}

impl Manager {
    /// Asks the alarms of a queue: after a change that may matter, and in the sweep.
    pub(crate) fn check_alarms(&mut self, queue: &QueueName, now: Timestamp) {
        let Some(entry) = self.queues.get(queue) else {
            return;
        };
        let both = Now {
            time: now,
            ran: self.ran,
        };
        let mut watch = entry.watch;
        // Until the plugins are read, what is missing may be there.
        let is_known = entry.counted() > 0 && !self.plugins_awaited;
        let unserved = is_known.then(|| self.unserved(entry)).flatten();
        let queue_state = self.shared.queue_state(queue);
        let mut seen = AlarmInput {
            queue,
            facts: entry.facts(&self.host, &self.processes),
            oldest: None,
            refused: queue_state.is_some_and(|queue_state| queue_state.take_refused()),
            unserved: unserved.as_ref(),
        };
        if self.is_channel_retrying(queue) {
            seen.facts.running = 0;
        }
        if watch.wants_oldest(&seen, both) {
            seen.oldest = self
                .shared
                .store
                .oldest(queue, entry.attributes.trigger_priority);
        }
        let changes = watch.check_alarms(&seen, both);
        if let Some(entry) = self.queues.get_mut(queue) {
            entry.watch = watch;
        }
        self.queue_alarms_changed(queue, changes, now);
    }

    /// Reports changes of a queue's alarms. The caller remembers which of them are raised.
    pub(super) fn queue_alarms_changed(
        &mut self,
        queue: &QueueName,
        changes: impl IntoIterator<Item = Change>,
        now: Timestamp,
    ) {
        for change in changes {
            self.alarm_changed(Subject::Queue(queue.clone()), change, now);
        }
    }

    /// A queue's alarm of another rule than the watch's is raised, with what is, or cleared.
    pub(crate) fn turn_alarm(
        &mut self,
        queue: &QueueName,
        alarm: Alarm,
        raised: Option<String>,
        now: Timestamp,
    ) {
        let Some(entry) = self.queues.get_mut(queue) else {
            return;
        };
        if let Some(change) = entry.watch.turn(alarm, raised) {
            self.alarm_changed(Subject::Queue(queue.clone()), change, now);
        }
    }

    /// A queue is no more, and so are its alarms.
    pub(crate) fn forget_alarms(&mut self, queue: &QueueName, raised: Vec<Alarm>, now: Timestamp) {
        for alarm in raised {
            let news = News::Cleared;
            self.alarm_changed(Subject::Queue(queue.clone()), Change { alarm, news }, now);
        }
    }

    /// Forgets the alarms of the last run that have not come back in time.
    pub(crate) fn forget_past_alarms(&mut self, now: Timestamp) {
        if now.since(self.started) >= RAISED_AGAIN_WITHIN {
            for (name, since) in std::mem::take(&mut self.alarms.before) {
                if let Some(key) = Self::stored_alarm(&name) {
                    let detail = format!("{name} has not come back since the host restarted");
                    self.send_alarm(&self.alarm_view(&key, since, detail), true, now);
                }
            }
        }
    }

    /// The reverse of [`stored_name`].
    fn stored_alarm(stored: &str) -> Option<(Subject, Alarm)> {
        let (alarm, name) = stored.split_once('/')?;
        let alarm = *Alarm::ALL.iter().find(|known| known.as_str() == alarm)?;
        let subject = match alarm {
            _ if name.is_empty() => Subject::Host,
            Alarm::Quarantined | Alarm::UnguardedToolchain => Subject::Plugin(name.parse().ok()?),
            Alarm::CircuitOpen => Subject::Target(name.parse().ok()?),
            _ => Subject::Queue(name.parse().ok()?),
        };
        Some((subject, alarm))
    }

    /// Raises or clears the alarms of a plugin that has changed.
    pub(crate) fn check_plugin_alarm(&mut self, plugin: &PluginName, now: Timestamp) {
        let unguarded = self.plugins.get(plugin).and_then(|known| known.unguarded());
        let unguarded = unguarded.map(|warning| format!("plugin \"{plugin}\": {warning}"));
        let subject = Subject::Plugin(plugin.clone());
        self.turn_listed(subject, Alarm::UnguardedToolchain, unguarded, now);
        let reason = match self.plugins.get(plugin).map(|known| &known.state) {
            Some(PluginState::Quarantined { reason, .. }) => {
                Some(format!("plugin \"{plugin}\" is quarantined: {reason}"))
            }
            _ => None,
        };
        self.turn_listed(
            Subject::Plugin(plugin.clone()),
            Alarm::Quarantined,
            reason,
            now,
        );
    }

    /// The tokens file cannot be used, for that reason, or can again.
    pub(crate) fn check_tokens_alarm(&mut self, fault: Option<String>, now: Timestamp) {
        self.turn_listed(Subject::Host, Alarm::TokensUnusable, fault, now);
    }

    /// The store stopped writing, for the reason of that name, or writes again.
    pub(crate) fn check_store_alarm(&mut self, stopped: Option<&str>, now: Timestamp) {
        let detail = stopped.map(|why| format!("the store does not write: {why}"));
        self.turn_listed(Subject::Host, Alarm::StoreStopped, detail, now);
    }

    /// Damage does not pass: the alarm stands until the host ends.
    pub(crate) fn check_damage_alarm(&mut self, now: Timestamp) {
        if let Some(what) = self.shared.store.damage() {
            let detail = format!("the store is damaged: {what}");
            self.turn_listed(Subject::Host, Alarm::StoreDamaged, Some(detail), now);
        }
    }

    /// An alarm of a plugin or the host is raised, with what is, or cleared.
    pub(crate) fn turn_listed(
        &mut self,
        subject: Subject,
        alarm: Alarm,
        raised: Option<String>,
        now: Timestamp,
    ) {
        let key = (subject, alarm);
        let was = self.alarms.listed.get(&key);
        let news = match (raised, was) {
            (Some(detail), Some(_)) => News::Stands(detail),
            (Some(detail), None) => News::Raised(detail),
            (None, Some(_)) => News::Cleared,
            (None, None) => return,
        };
        self.alarm_changed(key.0, Change { alarm, news }, now);
    }

    fn alarm_changed(&mut self, subject: Subject, change: Change, now: Timestamp) {
        let Change { alarm, news } = change;
        let counts = &self.shared.alarm_counts;
        let key = (subject, alarm);
        let (since, detail, cleared) = match news {
            News::Stands(detail) => {
                // Reported once; who asks hears what is now.
                if let Some(listed) = self.alarms.listed.get_mut(&key) {
                    listed.detail = detail;
                }
                return;
            }
            News::Raised(detail) => {
                counts.raise(alarm);
                let since = self.alarms.before.remove(&stored_name(&key)).unwrap_or(now);
                let is_queue = matches!(key.0, Subject::Queue(_));
                if !is_queue || self.alarms.listed.len() < MAX_LISTED {
                    let listed = Listed {
                        since,
                        detail: detail.clone(),
                    };
                    self.alarms.listed.insert(key.clone(), listed);
                }
                (since, detail, false)
            }
            News::Event(detail) => {
                counts.count_event(alarm);
                (now, detail, false)
            }
            News::Cleared => {
                counts.clear(alarm);
                let listed = self.alarms.listed.remove(&key);
                let (since, detail) = listed.map_or_else(
                    || (now, alarm.as_str().to_owned()),
                    |listed| (listed.since, listed.detail),
                );
                (since, detail, true)
            }
        };
        log(alarm, &key.0, &detail, cleared);
        let view = self.alarm_view(&key, since, detail);
        // It is never cleared, and the end of depth-high says the same.
        if alarm != Alarm::DepthLow {
            self.send_alarm(&view, cleared, now);
        }
        self.shared.emit(|| HostEvent::Alarm {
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

    fn alarm_view(
        &self,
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
        AlarmView {
            alarm: alarm.as_str(),
            queue,
            plugin,
            target,
            since: self.shared.to_wall(since),
            detail,
            cure: alarm.cure(subject.name()),
            needs_a_person: alarm.needs_a_person(),
        }
    }

    /// Raised alarms, the newest first.
    #[must_use]
    pub fn alarms_view(&self) -> AlarmsView {
        let listed = self.alarms.listed.iter();
        let mut alarms: Vec<AlarmView> = listed
            .map(|(key, listed)| self.alarm_view(key, listed.since, listed.detail.clone()))
            .collect();
        alarms.sort_by_key(|alarm| std::cmp::Reverse(alarm.since));
        AlarmsView {
            active: self.shared.alarm_counts.active(),
            alarms,
        }
    }
}

fn log(alarm: Alarm, subject: &Subject, detail: &str, cleared: bool) {
    let name = alarm.as_str();
    let cure = alarm.cure(subject.name());
    if cleared {
        tracing::info!(alarm = name, detail, "alarm cleared");
    } else if alarm == Alarm::DepthLow {
        tracing::info!(alarm = name, detail, "alarm");
    } else if alarm.needs_a_person() {
        tracing::error!(alarm = name, detail, cure, "alarm");
    } else {
        tracing::warn!(alarm = name, detail, cure, "alarm");
    }
}
