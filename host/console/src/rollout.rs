//! The panel on a plugin's page that shows both versions of a rollout, and its button to promote.

use oncue_manager::contract::plugin::PluginView;
use oncue_manager::contract::rollout::{RolloutView, VersionView};
use oncue_server::web::{PluginPath, Problem};

use super::form::{Form, back};
use super::format;
use super::page::PageResult;
use super::viewer::Viewer;

/// The panel on a plugin's page that compares the current and new versions during a rollout.
pub(super) struct Panel {
    pub(super) view: RolloutView,
    /// The rows of the comparison table, as (label, current version's value, next version's value).
    pub(super) rows: Vec<(&'static str, String, String)>,
}

impl Panel {
    pub(super) fn of(plugin: &PluginView) -> Option<Self> {
        let view = plugin.rollout.clone()?;
        let row = |label, show: fn(&VersionView) -> String| {
            (label, show(&view.current), show(&view.next))
        };
        let mut rows = vec![
            row("Version", |it| format::digest(&it.digest)),
            row("Share", |it| format!("{} %", it.share)),
        ];
        // The host counts no calls if the versions cannot run side by side, so zeros would be
        // false.
        let has_calls = |it: &VersionView| it.handled > 0 || it.failed > 0;
        if view.next.share == 0 && !has_calls(&view.current) && !has_calls(&view.next) {
            return Some(Self { view, rows });
        }
        rows.extend([
            row("Handled", |it| format::count(it.handled)),
            row("Failed", |it| {
                let percent = 100.0 * per_call(it, it.failed);
                format!("{} ({percent:.1} %)", format::count(it.failed))
            }),
            row("Time per call", |it| {
                format!("{:.2}ms", per_call(it, it.micros) / 1e3)
            }),
            row("Fuel per call", |it| {
                format::count(per_call(it, it.fuel) as u64)
            }),
        ]);
        if view.next.failed > 0 {
            // The current version's counters exclude messages that the next version failed first.
            let handled = format::count(view.regressions);
            let others = format::count(view.next.failed.saturating_sub(view.regressions));
            let calls = format!("{handled} handled, {others} failed or running");
            rows.push(("Fallback calls", calls, "-".to_owned()));
        }
        Some(Self { view, rows })
    }
}

fn per_call(version: &VersionView, sum: u64) -> f64 {
    sum as f64 / (version.handled + version.failed).max(1) as f64
}

/// Completes a rollout, so that the plugin's new version handles all messages. Fails if the new
/// version is no longer the one that the page showed.
pub(super) async fn promote(
    viewer: Viewer,
    plugin: Result<PluginPath, Problem>,
    form: Form,
) -> PageResult {
    let PluginPath(plugin) = plugin?;
    let shown = form.text("digest").to_owned();
    let done = viewer.plugins().promote(&plugin, shown).await;
    let done = done.map(|digest| {
        let digest = format::digest(&digest);
        format!("Version {digest} of plugin \"{plugin}\" now handles all messages.")
    });
    Ok(back(
        &viewer,
        &format!("/plugins/{plugin}"),
        done.map_err(Into::into),
    ))
}
