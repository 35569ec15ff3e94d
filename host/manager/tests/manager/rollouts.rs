//! Two versions in one task: who is called, and what a failure of the next one leaves behind.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::Style;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::rollout::{Side, Tally, Ticket};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::rollout::{NextVersion, RolloutView};
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, TaskSession, drain};

use crate::rig::Rig;
use crate::values::{Pairs, plain, ready, report, request, retry, text, trapped, update};

/// Each call puts "SIDE BODY" and writes a key of its message, which must not be there yet.
struct Versions<F> {
    session: Arc<TaskSession>,
    side: Side,
    ends: F,
}

impl<F: FnMut(Side, &str) -> CallEnd + Send> Handler for Versions<F> {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let Self { session, side, .. } = self;
        let (body, key) = (
            text(session, message),
            message.message.header.id.to_string(),
        );
        assert!(session.state_get("", &key).expect("state").is_none());
        session
            .state_set("", &key, Bytes::from_static(b"1"))
            .expect("state");
        session
            .put(plain("out", &format!("{side:?} {body}")))
            .expect("a put");
        report((self.ends)(self.side, &body))
    }

    fn choose(&mut self, side: Side) -> bool {
        self.side = side;
        true
    }
}

/// Begins a rollout on a queue where one charged failure makes a dead letter.
pub(crate) fn roll_out(rig: &mut Rig, attributes: Pairs<'_>) {
    let current = ready("p", "1").serving().cloned().expect("a version");
    let next = NextVersion {
        digest: "p-2".to_owned(),
        style: Ok(Style::Message),
        tally: Tally::default(),
    };
    let state = PluginState::RollingOut(current, Box::new(next));
    let process = [attributes, &[("grants.put", "out")]].concat();
    rig.define("out", &[]);
    let queue: Pairs<'_> = &[("backout-threshold", "1")];
    rig.update(update("p", state, &process, &[("in", queue)]))
        .expect("taken");
}

/// Handles messages whose group is what stands before a slash; answers all that was put.
fn run(
    rig: &mut Rig,
    bodies: &[&str],
    ends: impl FnMut(Side, &str) -> CallEnd + Send,
) -> Vec<String> {
    let puts = bodies.iter().map(|body| {
        let group = body.split_once('/').map(|(group, _)| group.to_owned());
        request(
            "in",
            body,
            PutOptions {
                group,
                ..PutOptions::default()
            },
        )
    });
    rig.put_all(puts.collect()).expect("put");
    let session = rig.next_task();
    let mut versions = Versions {
        session: Arc::clone(&session),
        side: Side::Current,
        ends,
    };
    rig.drive(drain::drain(&session, &mut versions));
    session.finish(TaskCost::default());
    rig.settle();
    rig.bodies("out")
}

pub(crate) fn view(rig: &mut Rig) -> RolloutView {
    let handle = rig.handle.clone();
    let mut plugins = rig
        .ask(handle.plugins().list(None, usize::MAX))
        .expect("plugins");
    plugins.remove(0).rollout.expect("a rollout")
}

#[test]
fn however_the_next_version_fails_only_the_work_of_the_current_one_remains() {
    let failures = [
        trapped(),
        retry(),
        CallEnd::Failed(Failure::Reject("no".to_owned())),
        CallEnd::Failed(Failure::Defer(1000)),
        CallEnd::HostFailed("no instance".to_owned()),
    ];
    for (failure, batch) in failures.iter().flat_map(|it| [(it, "1"), (it, "10")]) {
        let mut rig = Rig::new();
        roll_out(&mut rig, &[("rollout.share", "100"), ("batch", batch)]);
        let out = run(&mut rig, &["a", "b", "c"], |side, body| {
            match (side, body) {
                (Side::Next, "b") => failure.clone(),
                _ => CallEnd::Ok,
            }
        });
        assert_eq!(out, ["Next a", "Current b", "Next c"], "{failure:?}");
        assert_eq!(rig.depth("in") + rig.depth("oncue.dead-letter"), 0);
        assert_eq!(view(&mut rig).regressions, 1);
    }
}

#[test]
fn work_of_the_next_version_that_is_too_large_for_the_store_is_a_regression() {
    for pipelines in [false, true] {
        let (mut rig, store) = Rig::faulty();
        store.set_pipelines(pipelines);
        roll_out(&mut rig, &[("rollout.share", "100")]);
        let out = run(&mut rig, &["a"], |side, _| {
            if side == Side::Next {
                store.refuse_commit(oncue_store::CommitError::TooLarge { bytes: 2, max: 1 });
            }
            CallEnd::Ok
        });
        assert_eq!(out, ["Current a"]);
        let view = view(&mut rig);
        let counts = (view.next.handled, view.next.failed, view.regressions);
        assert_eq!(counts, (0, 1, 1));
    }
}

#[test]
fn a_message_that_both_versions_fail_is_charged_once_and_is_no_regression() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "100")]);
    assert!(run(&mut rig, &["bad"], |_, _| trapped()).is_empty());
    assert_eq!(rig.bodies("oncue.dead-letter"), ["bad"]);
    assert_eq!(rig.records()[0].failed, 1);
    let view = view(&mut rig);
    assert_eq!((view.next.failed, view.regressions), (1, 0));
}

#[test]
fn a_regression_is_kept_for_export_under_the_version_that_failed() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "100")]);
    run(&mut rig, &["a"], |side, _| match side {
        Side::Next => trapped(),
        Side::Current => CallEnd::Ok,
    });
    let task = view(&mut rig).last_regression.expect("one").task;
    let handle = rig.handle.clone();
    let failure = rig
        .ask(handle.tasks().failed_unit(task, None))
        .expect("kept");
    assert_eq!(failure.unit.component.digest, "p-2");
}

#[test]
fn a_second_call_counts_against_the_rate_of_the_target() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "100")]);
    rig.define("in", &[("target.rate", "1/s")]);
    let out = run(&mut rig, &["a", "b"], |side, _| match side {
        Side::Next => retry(),
        Side::Current => CallEnd::Ok,
    });
    assert_eq!(out, ["Current a"]);
    for expected in [0, 1] {
        rig.advance(1_000);
        assert_eq!(rig.waiting(), expected);
    }
}

#[test]
fn a_group_stays_with_one_version() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "50")]);
    let bodies: Vec<_> = (0..160).map(|n| format!("{}/", n % 40)).collect();
    let bodies: Vec<_> = bodies.iter().map(String::as_str).collect();
    let out = run(&mut rig, &bodies, |_, _| CallEnd::Ok);
    assert_eq!((out.len(), BTreeSet::from_iter(&out).len()), (160, 40));
    let by_next = out.iter().filter(|it| it.starts_with("Next")).count() as u64;
    assert!((40..=120).contains(&by_next), "{by_next}");
    let view = view(&mut rig);
    assert_eq!(view.next.handled, by_next);
    assert_eq!(view.current.handled, 160 - by_next);
}

#[test]
fn a_group_does_not_go_back_to_a_version_that_failed_it() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "100")]);
    let mut out = run(
        &mut rig,
        &["g/1", "g/2", "g/3", "h/1"],
        |side, body| match (side, body) {
            (Side::Next, "g/2") => trapped(),
            _ => CallEnd::Ok,
        },
    );
    out.sort();
    assert_eq!(out, ["Current g/2", "Current g/3", "Next g/1", "Next h/1"]);
}

#[test]
fn a_message_that_was_in_flight_at_a_crash_goes_to_the_current_version() {
    let folder = tempfile::tempdir().expect("a folder");
    let config = || ManagerConfig {
        in_flight: Some(folder.path().join("in-hand")),
        ..ManagerConfig::default()
    };
    let mut rig = Rig::with(config());
    roll_out(&mut rig, &[("rollout.share", "100")]);
    rig.put("in", "suspect");
    let task = rig.next_task();
    rig.got(&task);
    let mut rig = rig.reopen(config(), vec![task]);
    roll_out(&mut rig, &[("rollout.share", "100")]);
    let out = run(&mut rig, &["other"], |_, _| CallEnd::Ok);
    assert_eq!(out, ["Current suspect", "Next other"]);
}

#[test]
fn the_time_of_a_rollout_stands_still_while_it_has_no_share() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "100")]);
    rig.advance(2000);
    rig.process("p", &[("rollout.share", "0")]);
    rig.advance(2000);
    assert_eq!(view(&mut rig).time, 2000);
    assert_eq!(run(&mut rig, &["a"], |_, _| CallEnd::Ok), ["Current a"]);
}

#[test]
fn an_outage_during_a_pause_does_not_excuse_the_next_version() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "0")]);
    run(&mut rig, &["outage"], |_, _| trapped());
    assert_eq!(rig.depth("oncue.dead-letter"), 1);
    rig.process("p", &[("rollout.share", "100")]);
    run(&mut rig, &["a", "b", "c"], |side, _| match side {
        Side::Next => trapped(),
        Side::Current => CallEnd::Ok,
    });
    let view = view(&mut rig);
    assert_eq!(view.current.failed, 0);
    assert_eq!(view.waits_for, "its rollback to finish");
}

#[test]
fn a_rollout_whose_share_selects_no_group_raises_an_alarm() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "50"), ("rollout.time", "1s")]);
    let id = MessageId {
        origin: 1,
        sequence: Sequence(1),
    };
    let side = |group: &str| Tally::default().side(50, Ticket::new("p-2", Some(group), id));
    let mut groups = (0..100).map(|n| n.to_string());
    let group = groups.find(|it| side(it) == Side::Current).unwrap();
    let body = format!("{group}/");
    run(&mut rig, &[body.as_str(); 40], |_, _| CallEnd::Ok);
    rig.advance(2000);
    assert_eq!(rig.queue("in").alarms, ["rollout-stalled"]);
    // The earlier messages say nothing about the new share.
    rig.process("p", &[("rollout.share", "100")]);
    rig.advance(2000);
    assert!(rig.alarm("rollout-stalled").is_none());
    run(&mut rig, &[body.as_str()], |_, _| CallEnd::Ok);
    rig.process("p", &[("rollout.share", "50")]);
    run(&mut rig, &[body.as_str(); 40], |_, _| CallEnd::Ok);
    rig.advance(2000);
    assert_eq!(rig.queue("in").alarms, ["rollout-stalled"]);
}

#[test]
fn one_regression_leaves_the_decision_to_an_operator_and_raises_an_alarm() {
    let mut rig = Rig::new();
    roll_out(&mut rig, &[("rollout.share", "50"), ("rollout.time", "1s")]);
    rig.process("p", &[("rollout.messages", "5")]);
    let mut has_regressed = false;
    run(&mut rig, &["outage"; 40], |side, _| match side {
        Side::Current => trapped(),
        Side::Next => CallEnd::Ok,
    });
    run(&mut rig, &["x"; 40], |side, _| {
        match side == Side::Next && !std::mem::replace(&mut has_regressed, true) {
            true => trapped(),
            false => CallEnd::Ok,
        }
    });
    rig.advance(2000);
    let view = view(&mut rig);
    assert!(view.current.failed > view.next.failed, "{view:?}");
    assert!(view.waits_for.starts_with("an operator"), "{view:?}");
    assert!(rig.alarm("rollout-stalled").is_some());
    rig.process("p", &[("rollout.share", "0")]);
    rig.advance(2000);
    assert!(rig.alarm("rollout-stalled").is_none());
}
