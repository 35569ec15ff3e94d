//! The overview page, which shows failures, alarms, waiting messages and running tasks.

use askama::Template;
use oncue_access::identity::Right;
use oncue_core::time::Timestamp;
use oncue_manager::api::{MAX_TASKS, TaskFilter};
use oncue_manager::contract::error::ApiError;
use oncue_manager::contract::status::{AlarmView, QueueFilter, QueueSort, QueueView, StatusView};
use oncue_manager::contract::task_record::TaskRecord;

use super::format;
use super::frame::Frame;
use super::page::{PageError, PageResult, page};
use super::params::Params;
use super::queues::QueueListRow as QueueRow;
use super::rates::Window;
use super::spark::Chart;
use super::tasks::TaskListRow as TaskRow;
use super::viewer::Viewer;

/// The maximum number of rows in each section of the overview page.
const ROWS: usize = 10;

/// The number of failed tasks that the overview page lists. The list is short because the page
/// already has a section for failing queues.
const FAILED_ROWS: usize = 5;

/// A plugin that is not in the `ready` state.
#[derive(Debug)]
struct BadPlugin {
    name: String,
    state: &'static str,
    reason: String,
}

/// An active alarm, formatted for display.
#[derive(Debug)]
struct Alarm {
    word: &'static str,
    /// The URL of the page for the queue, plugin or workers that the alarm concerns.
    address: Option<String>,
    about: String,
    since: String,
    detail: String,
    cure: String,
    /// Whether the alarm requires action by an operator.
    bad: bool,
}

impl Alarm {
    fn of(view: AlarmView, now: Timestamp) -> Self {
        let place = match (&view.queue, &view.plugin) {
            (Some(queue), _) => Some((format!("/queues/{queue}"), queue.to_string())),
            (None, Some(plugin)) => Some((format!("/plugins/{plugin}"), plugin.clone())),
            (None, None) if view.alarm == "worker-lost" => {
                Some(("/workers".to_owned(), "workers".to_owned()))
            }
            (None, None) => None,
        };
        let (address, about) = place.unzip();
        Self {
            word: view.alarm,
            address,
            about: about.unwrap_or_else(|| "the host".to_owned()),
            since: format::duration(now.since(view.since)),
            detail: view.detail,
            cure: view.cure,
            bad: view.needs_a_person,
        }
    }
}

/// The host-wide part of the overview page, shown only to callers who may observe the host.
#[derive(Debug)]
struct HostSummary {
    triggers: String,
    failures: u64,
    dead_letters: u64,
    slots: u64,
    disk_used: String,
    disk_free: Option<String>,
    paused: bool,
    /// Whether the caller may pause the host.
    operates: bool,
    bad_plugins: Vec<BadPlugin>,
    alarms: Vec<Alarm>,
    more_alarms: u64,
}

impl HostSummary {
    /// Collects the host-wide figures and alarms for the overview page.
    ///
    /// `troubled` holds the queues that the page lists under "Needs attention". Alarms that would
    /// only repeat that section are left out.
    async fn of(
        viewer: &Viewer,
        status: &StatusView,
        troubled: &[QueueView],
    ) -> Result<Self, PageError> {
        let ledger = viewer.host().ledger().await?;
        let (plugins, _) = viewer.plugins().list(None, usize::MAX).await?;
        let bad = plugins.into_iter().filter(|plugin| plugin.state != "ready");
        let mut raised = viewer.host().alarms().await?;
        let unlisted = raised.active.saturating_sub(raised.alarms.len() as u64);
        // "Needs attention" already reports these, with their causes.
        raised.alarms.retain(|alarm| match alarm.alarm {
            "quarantined" => false,
            "queue-failing" | "queue-dead-letters" => {
                let mut listed = troubled.iter();
                !listed.any(|queue| alarm.queue.as_ref() == Some(&queue.name))
            }
            _ => true,
        });
        raised.alarms.sort_by_key(|alarm| !alarm.needs_a_person);
        let failures = status.outcomes.iter().filter(|(word, _)| is_failure(word));
        Ok(Self {
            triggers: format::number(status.triggers),
            failures: failures.map(|(_, count)| count).sum(),
            dead_letters: status.dead_letters + status.backout_dead_letters,
            slots: ledger.capacity.slots,
            disk_used: format::bytes(status.disk_used),
            disk_free: status.disk_free.map(format::bytes),
            paused: status.paused,
            operates: viewer.may(Right::Operate),
            bad_plugins: bad
                .map(|plugin| BadPlugin {
                    name: plugin.name.to_string(),
                    state: plugin.state,
                    reason: plugin.reason.unwrap_or_default(),
                })
                .collect(),
            more_alarms: unlisted + raised.alarms.len().saturating_sub(ROWS) as u64,
            alarms: raised
                .alarms
                .into_iter()
                .take(ROWS)
                .map(|alarm| Alarm::of(alarm, status.now))
                .collect(),
        })
    }
}

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage {
    frame: Frame,
    depth: String,
    queues: String,
    running: u64,
    host: Option<HostSummary>,
    chart: Option<Chart>,
    troubled: Vec<QueueRow>,
    more_troubled: u64,
    waiting: Vec<QueueRow>,
    more_waiting: u64,
    tasks: Vec<TaskRow>,
    more_tasks: u64,
    failed: Vec<TaskRow>,
}

impl OverviewPage {
    fn bad_plugins(&self) -> &[BadPlugin] {
        self.host.as_ref().map_or(&[], |host| &host.bad_plugins)
    }
}

/// Returns the number of messages and of queues visible to the caller, excluding system queues.
fn visible(viewer: &Viewer) -> (u64, u64) {
    let flows = viewer.queues().flows().into_iter();
    let visible = flows.filter(|flow| !flow.queue.is_reserved());
    visible.fold((0, 0), |(depth, queues), flow| {
        (depth + flow.depth, queues + 1)
    })
}

/// Returns the running tasks and the most recently failed tasks that the caller may see.
async fn tasks(viewer: &Viewer) -> Result<(Vec<TaskRecord>, Vec<TaskRecord>), ApiError> {
    let running = viewer.tasks().list(TaskFilter {
        max: MAX_TASKS,
        ..TaskFilter::default()
    });
    let mut running = running.await?;
    running.retain(|record| record.outcome.is_none());
    let failed = viewer.tasks().list(TaskFilter {
        failed: true,
        max: FAILED_ROWS,
        ..TaskFilter::default()
    });
    Ok((running, failed.await?))
}

/// Renders the overview page.
pub(super) async fn show(viewer: Viewer, params: Params) -> PageResult {
    let troubled = viewer.queues().list(QueueFilter {
        troubled: true,
        sort: QueueSort::Failures,
        descending: true,
        max: Some(ROWS),
        ..QueueFilter::default()
    });
    let troubled = troubled.await?;
    let (mut status, mut host) = (None, None);
    if viewer.may(Right::Observe) {
        let known = viewer.host().status().await?;
        host = Some(HostSummary::of(&viewer, &known, &troubled.queues).await?);
        status = Some(known);
    }
    let waiting = viewer.queues().list(QueueFilter {
        non_empty: true,
        no_reserved: true,
        sort: QueueSort::OldestAge,
        descending: true,
        max: Some(ROWS),
        ..QueueFilter::default()
    });
    let waiting = waiting.await?;
    let (running, failed) = tasks(&viewer).await?;
    let now = viewer.now();
    let rows = |records: &[TaskRecord]| -> Vec<TaskRow> {
        let rows = records.iter().take(ROWS);
        rows.map(|record| TaskRow::of(record, now)).collect()
    };
    let (depth, queues) = visible(&viewer);
    let running_now = running.len() as u64;
    let rates = &viewer.console.rates;
    let chart = status
        .as_ref()
        .and_then(|_| Chart::of(Window::asked(&params), |window| rates.of_all(window)));
    let row = |view| QueueRow::of(view, &viewer);
    page(&OverviewPage {
        depth: format::number(depth),
        queues: format::of(queues, "queue"),
        running: status.as_ref().map_or(running_now, |status| status.running),
        more_waiting: waiting.matching.saturating_sub(waiting.queues.len() as u64),
        chart,
        waiting: waiting.queues.iter().map(row).collect(),
        troubled: troubled.queues.iter().map(row).collect(),
        more_troubled: troubled.matching.saturating_sub(ROWS as u64),
        more_tasks: (running.len().saturating_sub(ROWS)) as u64,
        tasks: rows(&running),
        failed: rows(&failed),
        host,
        frame: Frame::with(&viewer, "/", &params, status.as_ref()),
    })
}

fn is_failure(word: &str) -> bool {
    let outcomes = oncue_core::outcome::Outcome::ALL;
    outcomes
        .iter()
        .any(|outcome| outcome.as_str() == word && outcome.is_failure())
}
