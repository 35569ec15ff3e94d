//! The scheduler's side of rollouts. It tracks the gradual rollouts of new plugin versions that the
//! plugins directory announces, evaluates them periodically and reports the results. The plugins
//! directory saves the counters and promotes or withdraws the new version.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::alarm::Alarm;
use oncue_core::names::{PluginName, ProcessName};
use oncue_core::process_table::ProcessTable;
use oncue_core::rollout::{Progress, Verdict};
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::alarms::Subject;
use super::context::Context;
use crate::contract::plugin::{PluginCommand, PluginState, PluginUpdate, PluginView};
use crate::contract::rollout::{NextVersion, RolloutReport, RolloutView, VersionView};
use crate::contract::task::ComponentVersion;
use crate::tasks::TaskSession;
use crate::tasks::rollout::{Rollout, RolloutState};

/// How often the statistics of a gradual rollout are saved, in milliseconds. A restart loses the
/// statistics collected since the last save.
const REPORT_PERIOD: Millis = 10_000;

/// The rollouts in progress, at most one per plugin.
pub(crate) struct Rollouts {
    all: BTreeMap<PluginName, Entry>,
    directory: mpsc::Sender<PluginCommand>,
    /// The cause of each raised `rollout-stalled` alarm, even if the rollout has just ended.
    stalled: BTreeMap<PluginName, &'static str>,
}

/// Evaluates every rollout, and raises or clears `rollout-stalled`. Called periodically.
pub(super) fn check_rollouts(cx: &mut Context, now: Timestamp) {
    let rollouts = &mut cx.catalog.rollouts;
    rollouts.judge(cx.ran);
    let stalled: BTreeMap<PluginName, &str> = (rollouts.all.iter())
        .filter_map(|(plugin, entry)| Some((plugin.clone(), entry.stall_cause()?)))
        .collect();
    let before = std::mem::replace(&mut rollouts.stalled, stalled.clone());
    let added = stalled.keys().filter(|it| !before.contains_key(*it));
    let changed = before
        .keys()
        .filter(|it| before.get(*it) != stalled.get(*it));
    for plugin in added.chain(changed) {
        let detail = (stalled.get(plugin))
            .map(|cause| format!("the rollout of plugin \"{plugin}\" is stalled, because {cause}"));
        let subject = Subject::Plugin(plugin.clone());
        cx.set_alarm(subject, Alarm::RolloutStalled, detail, now);
    }
}

struct Entry {
    rollout: Arc<Rollout>,
    current: String,
    /// The reason why the plugin's new version cannot receive messages, if any.
    obstacle: Option<String>,
    /// The monotonic time at which the rollout was last evaluated. Like `report_due`, it comes from
    /// [`crate::Clock::ran`].
    judged: Millis,
    report_due: Millis,
    /// The rollout status that was last reported, as `(regressions, is_decided)`. A change causes a
    /// new report.
    ///
    /// A regression is a message that failed on the new version but succeeded on the old one. A
    /// rollout is decided once the new version is to be promoted or withdrawn.
    reported: (u64, bool),
    /// The rollout's progress when the new version last got a message, or the share last changed.
    last_advance: Progress,
}

impl Entry {
    fn new(current: &ComponentVersion, next: &NextVersion, ran: Millis) -> Self {
        let rollout = Rollout {
            next: version_of(current, next),
            status: Mutex::new(RolloutState {
                tally: next.tally.clone(),
                ..RolloutState::default()
            }),
        };
        Self {
            rollout: Arc::new(rollout),
            current: current.digest.clone(),
            obstacle: None,
            judged: ran,
            report_due: ran + REPORT_PERIOD,
            reported: (next.tally.regressions, false),
            // A rollout that has never advanced is still stalled after a restart.
            last_advance: Some(next.tally.progress())
                .filter(|it| it.next > 0)
                .unwrap_or_default(),
        }
    }

    /// Returns why the rollout cannot finish by itself, or `None` if it may.
    fn stall_cause(&self) -> Option<&'static str> {
        let status = self.rollout.status.lock();
        if status.share() > 0 && status.tally.is_blocked(&status.policy) {
            return Some("the new version failed on a message that the current version handled");
        }
        let progress = status.tally.progress();
        (progress.is_stalled(self.last_advance, &status.policy))
            .then_some("the current version receives all messages and the new version none")
    }

    fn view(&self) -> RolloutView {
        let mut status = self.rollout.status.lock();
        let waits_for = match (&self.obstacle, status.judge()) {
            (Some(obstacle), _) => format!("an operator, because {obstacle}"),
            (None, Verdict::Wait(what)) => what,
            (None, Verdict::Promote) => "its promotion to finish".to_owned(),
            (None, Verdict::TakeBack(_)) => "its rollback to finish".to_owned(),
        };
        let (share, tally) = (status.share(), &status.tally);
        RolloutView {
            current: VersionView::new(&self.current, 100 - share, tally.current),
            next: VersionView::new(&self.rollout.next.digest, share, tally.next),
            regressions: tally.regressions,
            last_regression: tally.last_regression,
            time: tally.time,
            waits_for,
        }
    }
}

fn version_of(current: &ComponentVersion, next: &NextVersion) -> ComponentVersion {
    ComponentVersion {
        plugin: current.plugin.clone(),
        digest: next.digest.clone(),
        style: *next.style.as_ref().unwrap_or(&current.style),
    }
}

impl Rollouts {
    pub(crate) fn new(directory: mpsc::Sender<PluginCommand>) -> Self {
        Self {
            all: BTreeMap::new(),
            directory,
            stalled: BTreeMap::new(),
        }
    }

    fn of(&self, session: &TaskSession) -> Option<&Arc<Rollout>> {
        let entry = self.all.get(&session.spec.component.plugin)?;
        entry.obstacle.is_none().then_some(&entry.rollout)
    }

    /// Returns the new version in a plugin's rollout. Returns `None` if there is no rollout, or if
    /// the new version cannot receive messages.
    pub(crate) fn next_of(&self, plugin: &PluginName) -> Option<&ComponentVersion> {
        let entry = self.all.get(plugin)?;
        entry.obstacle.is_none().then_some(&entry.rollout.next)
    }

    /// Lets a task take part in its plugin's rollout, if there is one, so that some of its messages
    /// can go to the new version. Call this before the task starts.
    pub(crate) fn enrol(&self, session: &TaskSession) {
        if let Some(rollout) = self.of(session) {
            session.rollout.get_or_init(|| Arc::clone(rollout));
        }
    }

    /// Returns whether a rollout has begun or ended since the task started.
    pub(crate) fn changed_for(&self, session: &TaskSession) -> bool {
        self.of(session).map(Arc::as_ptr) != session.rollout.get().map(Arc::as_ptr)
    }

    /// Decides for each gradual rollout whether to promote or withdraw the new version, or to keep
    /// waiting. `ran` is the current monotonic time.
    ///
    /// The decision and the statistics are sent to the plugin loader periodically, and after a
    /// significant change. A decision is repeated until the loader has carried it out.
    fn judge(&mut self, ran: Millis) {
        for (plugin, entry) in &mut self.all {
            let mut status = entry.rollout.status.lock();
            let passed = ran.saturating_sub(std::mem::replace(&mut entry.judged, ran));
            if status.share() > 0 {
                status.tally.time += passed;
            }
            if status.tally.next.count() != entry.last_advance.next {
                entry.last_advance = status.tally.progress();
            }
            let verdict = status.judge();
            let news = (
                status.tally.regressions,
                !matches!(verdict, Verdict::Wait(_)),
            );
            if (news != entry.reported || ran >= entry.report_due)
                && let Ok(place) = self.directory.try_reserve()
            {
                (entry.reported, entry.report_due) = (news, ran + REPORT_PERIOD);
                place.send(PluginCommand::Rollout(Box::new(RolloutReport {
                    plugin: plugin.clone(),
                    digest: entry.rollout.next.digest.clone(),
                    tally: status.tally.clone(),
                    verdict,
                })));
            }
        }
    }

    pub(crate) fn views(&self) -> Vec<(String, RolloutView)> {
        let all = self.all.iter();
        all.map(|(plugin, entry)| (plugin.to_string(), entry.view()))
            .collect()
    }

    /// Starts tracking new rollouts and drops finished ones, according to `plugins`. Also updates
    /// each rollout's policy from its process definition. `ran` is the current monotonic time.
    pub(crate) fn refresh(
        &mut self,
        plugins: &BTreeMap<PluginName, PluginUpdate>,
        processes: &ProcessTable,
        ran: Millis,
    ) {
        let mut before = std::mem::take(&mut self.all);
        for (plugin, update) in plugins {
            let PluginState::RollingOut(current, next) = &update.state else {
                continue;
            };
            let is_same = |entry: &Entry| entry.rollout.next == version_of(current, next);
            let known = before.remove(plugin).filter(is_same);
            let is_known = known.is_some();
            let mut entry = known.unwrap_or_else(|| {
                tracing::info!(%plugin, current = current.digest, next = next.digest, "rollout");
                Entry::new(current, next, ran)
            });
            entry.obstacle = next.style.clone().err();
            let process = processes.get(&ProcessName::from(plugin));
            let mut policy = process.map(|it| it.attributes.rollout).unwrap_or_default();
            if entry.obstacle.is_some() {
                policy.share = 0;
            }
            let mut status = entry.rollout.status.lock();
            if is_known && status.policy.share != policy.share {
                entry.last_advance = status.tally.progress();
            }
            status.policy = policy;
            drop(status);
            self.all.insert(plugin.clone(), entry);
        }
    }

    /// Returns the API representation of a plugin, including the progress of any gradual rollout of
    /// a new version.
    pub(crate) fn plugin_view(&self, update: &PluginUpdate) -> PluginView {
        PluginView {
            rollout: self.all.get(&update.name).map(Entry::view),
            ..update.into()
        }
    }
}
