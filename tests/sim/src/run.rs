//! From a plan to a verdict.

use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crate::auditor::{Finding, Promise, SharedAuditor};
use crate::cluster::Cluster;
use crate::consumers::Consumers;
use crate::payments::Payments;
use crate::plan::Plan;
use crate::spread::Spread;
use crate::world::World;

/// How a run went.
#[derive(Debug, PartialEq, Eq)]
pub struct Run {
    pub finding: Option<Finding>,
    /// How often each situation came about.
    pub reached: BTreeMap<&'static str, u64>,
    /// Empty unless asked for.
    pub trace: Vec<String>,
}

pub(crate) type Checked<T = ()> = Result<T, Finding>;

/// Where a plan is carried out.
pub(crate) trait Scene {
    fn auditor(&self) -> &SharedAuditor;
    fn play(&mut self, plan: &Plan) -> Checked;
    /// Ends what still runs.
    fn clear_away(&mut self);
}

/// Runs a plan up to the first broken promise.
#[must_use]
pub fn run(plan: &Plan) -> Run {
    run_with(plan, false)
}

/// The same run, with a line for all that happens.
#[must_use]
pub fn run_traced(plan: &Plan) -> Run {
    run_with(plan, true)
}

fn run_with(plan: &Plan, is_traced: bool) -> Run {
    // After a panic its destructors may panic again.
    let mut scene = ManuallyDrop::<Box<dyn Scene>>::new(match (plan.layout, plan.sharing) {
        (Some(layout), _) if plan.has_database => Box::new(Payments::new(plan, layout, is_traced)),
        (Some(layout), _) if plan.has_consumers => {
            Box::new(Consumers::new(plan, layout, is_traced))
        }
        (Some(layout), _) => Box::new(Spread::new(plan, layout, is_traced)),
        (None, Some(sharing)) => Box::new(Cluster::new(plan, sharing, is_traced)),
        (None, None) => Box::new(World::new(plan, is_traced)),
    });
    let auditor = Arc::clone(scene.auditor());
    oncue_core::canary::plant(plan.canary);
    let ended = catch_unwind(AssertUnwindSafe(move || {
        let checked = scene.play(plan);
        scene.clear_away();
        drop(ManuallyDrop::into_inner(scene));
        checked
    }));
    oncue_core::canary::plant(None);
    let mut auditor = auditor.lock();
    let checked = ended.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        Err(auditor.fail(
            Promise::StaysUp,
            format!("panic: {}", text.unwrap_or_default()),
        ))
    });
    Run {
        finding: checked.err(),
        reached: std::mem::take(&mut auditor.reached),
        trace: auditor.trace.take().unwrap_or_default(),
    }
}
