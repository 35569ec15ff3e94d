//! The calls of a batch share the limits of one unit, and none is charged for what others used.

use bytes::Bytes;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_manager::contract::port::PortError;
use oncue_manager::tasks::TaskSession;
use oncue_manager::tasks::state::MAX_KEYS;
use oncue_store::CommitError;

use crate::rig::Rig;
use crate::values::{Pairs, plain};

/// Each message says how often `step` is taken for it. Answers the calls, and the dead letters.
fn run(counts: &[usize], step: fn(&TaskSession, String) -> Result<(), PortError>) -> [String; 2] {
    let mut rig = Rig::new();
    let process = [("batch", "9"), ("max-puts", "4"), ("grants.put", "out")];
    rig.define("out", &[("trigger", "none")]);
    rig.plugin("batch", &process, &[("in", &[("backout-threshold", "1")])]);
    let puts = counts.iter().map(|count| plain("in", &count.to_string()));
    rig.put_all(puts.collect()).unwrap();
    let mut called = Vec::new();
    while rig.depth("in") > 0 {
        let task = rig.next_task();
        called.extend(rig.run_session(&task, |task, body| {
            let mut steps = 0..body.parse().unwrap();
            match steps.try_for_each(|number: usize| step(task, format!("{body}.{number}"))) {
                Ok(()) => CallEnd::Ok,
                Err(error) => CallEnd::Stopped {
                    outcome: match error {
                        PortError::OutputLimit(_) => Outcome::OutputLimit,
                        _ => Outcome::Trapped,
                    },
                    detail: error.to_string(),
                    backtrace: None,
                },
            }
        }));
    }
    [called.join(" "), rig.bodies("oncue.dead-letter").join(" ")]
}

fn put(task: &TaskSession, body: String) -> Result<(), PortError> {
    task.put(plain("out", &body)).map(drop)
}

#[test]
fn a_batch_ends_before_calls_like_its_last_would_pass_max_puts() {
    assert_eq!(run(&[2, 2, 2, 3, 3], put)[1], "");
    assert_eq!(run(&[2, 2, 2, 2, 2], put), ["2 2 2 2 2", ""]);
}

#[test]
fn only_a_call_that_passes_max_puts_alone_is_charged() {
    assert_eq!(run(&[1, 4, 1, 5], put), ["1 4 4 1 5 5", "5"]);
}

#[test]
fn a_call_is_not_charged_for_the_state_keys_of_others() {
    let counts = [MAX_KEYS / 5, MAX_KEYS * 9 / 10];
    let [_, dead] = run(&counts, |task, key| task.state_set("", &key, Bytes::new()));
    assert_eq!(dead, "");
}

/// Of three messages a trigger-style task commits `before`, and `task-deadline` ends it amid the
/// next.
fn cut_off_after(before: usize, queue: Pairs<'_>) -> Rig {
    let mut rig = Rig::new();
    let process = [("deadline", "1s"), ("task-deadline", "1s")];
    rig.trigger_plugin("loop", &process, &[("in", queue)]);
    rig.put_all(vec![plain("in", "x"); 3]).unwrap();
    let task = rig.next_task();
    for _ in 0..before {
        rig.got(&task);
        rig.drive(task.commit()).unwrap();
    }
    rig.got(&task);
    rig.advance(1_000);
    let end = CallEnd::Stopped {
        outcome: Outcome::PastDeadline,
        detail: "ran past its task-deadline".to_owned(),
        backtrace: None,
    };
    rig.end(&task, end);
    rig
}

#[test]
fn a_trigger_style_unit_is_charged_for_the_task_deadline_only_if_it_had_all_of_it() {
    let dead_letters = |before| {
        let mut rig = cut_off_after(before, &[("backout-threshold", "1")]);
        rig.depth("oncue.dead-letter")
    };
    assert_eq!([0, 2].map(dead_letters), [1, 0]);
}

#[test]
fn a_depth_task_that_runs_out_of_time_is_followed_by_another() {
    for rearm in ["auto", "manual"] {
        let queue = [
            ("trigger", "depth"),
            ("trigger-depth", "3"),
            ("rearm", rearm),
        ];
        assert_eq!(cut_off_after(1, &queue).waiting(), 1, "{rearm}");
    }
}

const TOO_LARGE: CommitError = CommitError::TooLarge { bytes: 2, max: 1 };

#[test]
fn a_unit_that_is_too_large_for_the_store_is_a_failed_attempt_of_its_message_alone() {
    for (pipelines, batch, refusals) in [(false, "1", 1), (true, "1", 1), (false, "2", 2)] {
        let (mut rig, store) = Rig::faulty();
        store.set_pipelines(pipelines);
        let queue = [("backout-threshold", "1")];
        rig.plugin("large", &[("batch", batch)], &[("in", &queue)]);
        rig.put_all(vec![plain("in", "large"), plain("in", "small")])
            .unwrap();
        (0..refusals).for_each(|_| store.refuse_commit(TOO_LARGE));
        rig.run_all();
        assert_eq!(rig.bodies("oncue.dead-letter"), ["large"]);
        assert_eq!(rig.depth("in"), 0);
    }
}

#[test]
fn a_trigger_style_unit_that_is_too_large_for_the_store_is_a_failed_attempt() {
    let (mut rig, store) = Rig::faulty();
    rig.trigger_plugin("large", &[], &[("in", &[("backout-threshold", "1")])]);
    rig.put("in", "large");
    let task = rig.next_task();
    rig.got(&task);
    store.refuse_commit(TOO_LARGE);
    rig.end(&task, CallEnd::Ok);
    let dead_letters = crate::values::name("oncue.dead-letter");
    let page = rig
        .handle
        .messages()
        .browse(&dead_letters, None, 1, false)
        .unwrap();
    let record = page.messages[0].message.dead_letter.as_ref().unwrap();
    assert_eq!(record.reason.words().1, Some("output-limit"));
}
