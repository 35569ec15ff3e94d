//! The `plugin promote` command, and the rollout status that the other plugin commands print.

use oncue_api_types::client::{PluginView, Promoted, RegressionView, RolloutView, VersionView};
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::Table;
use oncue_terminal::render::time::format_number;

use super::{Context, done, short_digest};
use crate::args::operations::PromoteArgs;
use crate::client::{Request, decode};

pub(super) fn promote(context: &Context, args: &PromoteArgs) -> Result<(), Failure> {
    let name = &args.plugin;
    let request = Request::post(&["plugins", name, "promote"]);
    let answer = context
        .client
        .ask(request.query("digest", args.digest.as_deref()))?;
    let digest = short_digest(&decode::<Promoted>(&answer)?.digest);
    let sentence = format!("plugin \"{name}\" serves version {digest}");
    done(context, &answer, &sentence)
}

/// Returns a one-line summary of a plugin's rollout, or `None` if no rollout is in progress.
pub(super) fn summary(plugin: &PluginView) -> Option<String> {
    let RolloutView {
        next, waits_for, ..
    } = plugin.rollout.as_ref()?;
    let (digest, share) = (short_digest(&next.digest), next.share);
    Some(format!(
        "next version {digest} gets {share} % of the plugin's messages. The rollout is waiting \
         for {waits_for}"
    ))
}

/// Prints a comparison of the plugin's current and new versions, if a rollout is in progress.
pub(super) fn show(context: &Context, plugin: &PluginView) -> Result<(), Failure> {
    let Some((rollout, summary)) = plugin.rollout.as_ref().zip(summary(plugin)) else {
        return Ok(());
    };
    let (screen, name) = (&context.screen, &plugin.name);
    screen.text(&format!("  {summary}"))?;
    if let Some(RegressionView { task, outcome }) = &rollout.last_regression {
        let count = rollout.regressions;
        screen.text(&format!(
            "  regressions: {count} (messages that the next version failed and the current version \
             then handled); the latest was in task {task}, which ended with \"{outcome}\""
        ))?;
    }
    screen.text(&format!(
        "  to end the rollout: oncue plugin promote {name}, or oncue plugin rollback {name}"
    ))?;
    screen.line("")?;
    screen.table(&table(rollout), "")?;
    screen.line("")
}

fn table(rollout: &RolloutView) -> Table {
    let mut table = Table::new(&["ROLLOUT", "CURRENT", "NEXT"]);
    let mut row = |label: &str, show: fn(&VersionView) -> String| {
        table.row(cells![label, show(&rollout.current), show(&rollout.next)]);
    };
    row("version", |it| short_digest(&it.digest));
    row("share", |it| format!("{} %", it.share));
    // The host counts no calls if the versions cannot run side by side, so zeros would be false.
    let has_calls = |it: &VersionView| it.handled > 0 || it.failed > 0;
    if rollout.next.share == 0 && !has_calls(&rollout.current) && !has_calls(&rollout.next) {
        return table;
    }
    row("handled", |it| format_number(it.handled));
    row("failed", |it| {
        let percent = 100.0 * per_call(it, it.failed);
        format!("{} ({percent:.1} %)", format_number(it.failed))
    });
    row("time per call", |it| {
        format!("{:.2} ms", per_call(it, it.micros) / 1e3)
    });
    row("fuel per call", |it| {
        format_number(per_call(it, it.fuel) as u64)
    });
    if rollout.next.failed > 0 {
        let calls = fallback_calls(rollout.next.failed, rollout.regressions);
        table.row(cells!["fallback calls", calls, "-"]);
    }
    table
}

/// Describes the current version's calls for messages that the next version failed. The current
/// version's own counters exclude these calls.
fn fallback_calls(calls: u64, handled: u64) -> String {
    format!(
        "{} handled, {} failed or running",
        format_number(handled),
        format_number(calls.saturating_sub(handled))
    )
}

fn per_call(version: &VersionView, sum: u64) -> f64 {
    sum as f64 / (version.handled + version.failed).max(1) as f64
}
