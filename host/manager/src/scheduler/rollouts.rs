//! Rollouts on the loop: they follow what the plugins directory tells, are judged by the sweep, and
//! are reported back to the directory, which keeps the counts and carries out the verdict.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::names::{PluginName, ProcessName};
use oncue_core::process_table::ProcessTable;
use oncue_core::rollout::Verdict;
use oncue_core::time::Millis;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::contract::plugin::{PluginCommand, PluginState, PluginUpdate, PluginView};
use crate::contract::rollout::{NextVersion, RolloutReport, RolloutView, VersionView};
use crate::contract::task::ComponentVersion;
use crate::tasks::TaskSession;
use crate::tasks::rollout::{Rollout, RolloutState};

/// Time between two reports without news, in milliseconds: a restart loses so much of the counts.
const REPORT_PERIOD: Millis = 10_000;

/// The rollouts under way, at most one for each plugin.
pub(crate) struct Rollouts {
    all: BTreeMap<PluginName, Entry>,
    directory: mpsc::Sender<PluginCommand>,
}

struct Entry {
    rollout: Arc<Rollout>,
    current: String,
    /// Why the next version gets no messages.
    obstacle: Option<String>,
    /// When it was judged last, and when a report is due, by [`crate::Clock::ran`].
    judged: Millis,
    report_due: Millis,
    /// Of the last report: its regressions, and whether it had a decision.
    reported: (u64, bool),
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
        }
    }

    fn view(&self) -> RolloutView {
        let mut status = self.rollout.status.lock();
        let waits_for = match (&self.obstacle, status.judge()) {
            (Some(obstacle), _) => format!("a person: {obstacle}"),
            (None, Verdict::Wait(what)) => what,
            (None, Verdict::Promote) => "nothing: it is being promoted".to_owned(),
            (None, Verdict::TakeBack(_)) => "nothing: it is being taken back".to_owned(),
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
        }
    }

    fn of(&self, session: &TaskSession) -> Option<&Arc<Rollout>> {
        let entry = self.all.get(&session.spec.component.plugin)?;
        entry.obstacle.is_none().then_some(&entry.rollout)
    }

    /// The version that gets a share of the plugin's messages.
    pub(crate) fn next_of(&self, plugin: &PluginName) -> Option<&ComponentVersion> {
        let entry = self.all.get(plugin)?;
        entry.obstacle.is_none().then_some(&entry.rollout.next)
    }

    /// Has a task that is about to start take part in its plugin's rollout.
    pub(crate) fn enrol(&self, session: &TaskSession) {
        if let Some(rollout) = self.of(session) {
            session.rollout.get_or_init(|| Arc::clone(rollout));
        }
    }

    /// Whether a rollout has begun or ended since the task started.
    pub(crate) fn changed_for(&self, session: &TaskSession) -> bool {
        self.of(session).map(Arc::as_ptr) != session.rollout.get().map(Arc::as_ptr)
    }

    /// Judges all, and reports what is new or due. A decision is repeated until it is carried out.
    pub(crate) fn judge(&mut self, ran: Millis) {
        for (plugin, entry) in &mut self.all {
            let mut status = entry.rollout.status.lock();
            let passed = ran.saturating_sub(std::mem::replace(&mut entry.judged, ran));
            if status.share() > 0 {
                status.tally.time += passed;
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

    /// Brings the rollouts up to the plugins and to the attributes of their processes.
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
            entry.rollout.status.lock().policy = policy;
            self.all.insert(plugin.clone(), entry);
        }
    }

    /// Returns a plugin's view, including its rollout.
    pub(crate) fn plugin_view(&self, update: &PluginUpdate) -> PluginView {
        PluginView {
            rollout: self.all.get(&update.name).map(Entry::view),
            ..update.into()
        }
    }
}
