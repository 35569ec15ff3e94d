//! A call that a state conflict discards counts neither in a rollout nor in its task's record.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_core::rollout::Side;
use oncue_manager::Handle;
use oncue_manager::api::NewValue;
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, TaskSession, drain};

use crate::rig::Rig;
use crate::rollouts::{roll_out, view};
use crate::values::report;

/// A handler whose first call ends with `first_end`, after another writer has changed its state.
struct Overtaken {
    session: Arc<TaskSession>,
    handle: Handle,
    first_end: Option<CallEnd>,
}

impl Handler for Overtaken {
    async fn call(&mut self, _: &Arc<Delivered>) -> CallReport {
        self.session
            .state_get("default", "balance")
            .expect("readable");
        let Some(end) = self.first_end.take() else {
            return report(CallEnd::Ok);
        };
        let new = NewValue {
            value: Bytes::from_static(b"100"),
            ttl: None,
        };
        let plugin = "p".parse().expect("a name");
        let written = self.handle.state().set(&plugin, "balance", new, None);
        written.await.expect("committed");
        report(end)
    }

    fn choose(&mut self, _: Side) -> bool {
        true
    }
}

fn rejection() -> CallEnd {
    CallEnd::Failed(Failure::Reject("insufficient funds".to_owned()))
}

fn run(rig: &mut Rig, first_end: CallEnd) {
    rig.put("in", "payment");
    let session = rig.next_task();
    let mut handler = Overtaken {
        session: Arc::clone(&session),
        handle: rig.handle.clone(),
        first_end: Some(first_end),
    };
    rig.drive(drain::drain(&session, &mut handler));
    session.finish(TaskCost::default());
    rig.settle();
    assert_eq!(rig.depth("in"), 0);
}

#[test]
fn a_rollout_counts_only_the_call_that_commits() {
    for first_end in [CallEnd::Ok, rejection()] {
        let mut rig = Rig::new();
        roll_out(&mut rig, &[("rollout.share", "100")]);
        run(&mut rig, first_end);
        let tally = view(&mut rig);
        assert_eq!(
            (tally.next.handled, tally.next.failed, tally.regressions),
            (1, 0, 0)
        );
        assert_eq!(rig.records()[0].outcome, Some(Outcome::Committed));
    }
}

#[test]
fn a_rejection_that_was_based_on_outdated_state_is_not_recorded() {
    let mut rig = Rig::new();
    rig.plugin("p", &[], &[("in", &[])]);
    run(&mut rig, rejection());
    let record = rig.records().remove(0);
    assert_eq!(
        (record.outcome, record.failed),
        (Some(Outcome::Committed), 0)
    );
}
