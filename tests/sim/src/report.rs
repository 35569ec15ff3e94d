//! A failure in words.

use crate::{Finding, Plan, run_traced, shrink};

/// The command that runs a plan again.
#[must_use]
pub fn command(plan: &Plan) -> String {
    let mut command = format!("cargo sim --seed {}", plan.seed);
    if plan.sharing.is_some() {
        command += " --hosts 3";
    }
    let mut whole = Plan::new(plan.seed, None);
    if plan.has_database {
        command += " --database";
    } else if plan.has_consumers {
        command += " --consumers";
    } else if let Some(layout) = plan.layout {
        whole = whole.spread(layout.managers, layout.workers);
        command += &format!(
            " --managers {} --workers {}",
            layout.managers, layout.workers
        );
    }
    if let Some(canary) = plan.canary {
        command += &format!(" --canary {canary}");
    }
    if plan.numbers() != whole.numbers() {
        let numbers: Vec<_> = plan.numbers().iter().map(usize::to_string).collect();
        command += format!(" --steps {}", numbers.join(",")).trim_end();
    }
    command
}

/// The finding and the command that replays it.
#[must_use]
pub fn summary(plan: &Plan, finding: &Finding) -> String {
    format!("seed {}: {finding}\n  replay: {}", plan.seed, command(plan))
}

/// The trace of the shrunk plan, and its summary.
#[must_use]
pub fn shrunk(plan: &Plan, finding: &Finding) -> String {
    let short = shrink(plan, finding.promise);
    let run = run_traced(&short);
    format!(
        "shrunk from {} steps to {}:\n{}\n{}",
        plan.steps.len(),
        short.steps.len(),
        run.trace.join("\n"),
        summary(&short, run.finding.as_ref().unwrap_or(finding))
    )
}
