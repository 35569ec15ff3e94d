//! What a recording holds, and that a scripted handler is told the same again.

use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::database::simulated::ABORT_RULES;
use oncue_manager::contract::port::{GetOptions, Got, PutOptions};
use oncue_manager::contract::recording::{
    Answer, Blob, BodyEnd, Call, Entry, GuestClock, HttpResponse, Recording,
};
use oncue_manager::contract::replay::{AlteredInput, ReplayEnd, Replayed};
use oncue_manager::contract::routing::Publish;
use oncue_manager::contract::task::{TaskCost, TaskId};
use oncue_manager::queue_manager::replay;
use oncue_manager::tasks::{StartError, TaskHost, TaskSession, trigger_style};
use pollster::block_on;
use serde_json::json;

use crate::rig::Rig;
use crate::values::{name, plain, report, trapped};

/// Runs a trigger-style handler in the caller's thread.
struct Script(fn(&TaskSession) -> CallEnd);

impl TaskHost for Script {
    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError> {
        block_on(trigger_style::end(&session, report(self.0(&session))));
        session.finish(TaskCost::default());
        Ok(())
    }
}

fn recording_of(rig: &mut Rig, task: TaskId, message: Option<&str>) -> Option<Recording> {
    let (handle, message) = (
        rig.handle.clone(),
        message.map(|id| id.parse().expect("an id")),
    );
    rig.ask(handle.tasks().recording(task, message)).ok()
}

pub(crate) fn recorded(bodies: &[&str], handler: fn(&TaskSession) -> CallEnd) -> Recording {
    let mut rig = Rig::new();
    rig.define("out", &[("max-depth", "1")]);
    rig.trigger_plugin("pipe", &[("grants.put", "out")], &[("in", &[])]);
    for body in bodies {
        rig.put("in", body);
    }
    let task = rig.next_task();
    rig.in_runtime(|| Script(handler).start(Arc::clone(&task)).expect("it runs"));
    recording_of(&mut rig, task.spec().id, None).expect("a recording")
}

fn replayed(recording: &Recording, handler: fn(&TaskSession) -> CallEnd) -> Replayed {
    replay(recording.clone(), Arc::new(Script(handler)), ABORT_RULES).expect("it runs")
}

fn get(task: &TaskSession) -> Option<String> {
    match block_on(task.get(GetOptions::default())) {
        Ok(Got::Message(got)) => Some(format!("{:?}", got.message)),
        _ => None,
    }
}

/// Commits one message, backs the next out, and fails on the third with all that it was told.
fn tells_all(task: &TaskSession) -> CallEnd {
    let mut told = Vec::new();
    for round in 0..3 {
        let page = block_on(task.browse(&name("in"), None, 9)).expect("a page");
        told.extend(
            page.messages
                .iter()
                .map(|found| format!("{:?}", found.message.header)),
        );
        told.extend(get(task));
        let state = (
            task.state_keys("", None),
            task.state_increment("", "sum", 2),
            task.state_get("", "sum"),
        );
        let queues = (
            task.put(plain("out", "x")),
            block_on(task.depth(&name("out"))),
        );
        told.push(format!("{state:?} {queues:?}"));
        match round {
            0 => block_on(task.commit()).expect("it commits"),
            1 => block_on(task.backout()),
            _ => {}
        }
    }
    CallEnd::Failed(Failure::Reject(told.join("\n")))
}

#[test]
fn a_trigger_style_task_is_told_the_same_again_over_all_its_units() {
    let recording = recorded(&["a", "b", "c"], tells_all);
    assert!(
        recording.detail.contains("queue-full"),
        "{}",
        recording.detail
    );
    let again = replayed(&recording, tells_all);
    assert!(
        matches!(&again.end, ReplayEnd::Ended { detail, .. } if *detail == recording.detail),
        "{again:?}"
    );
    assert!(again.difference.is_none(), "{again:?}");

    let drains = replayed(&recording, |task| {
        while get(task).is_some() {}
        CallEnd::Ok
    });
    assert!(matches!(drains.end, ReplayEnd::Ended { .. }), "{drains:?}");
    let idles = replayed(&recording, |_| CallEnd::Ok);
    assert!(matches!(idles.end, ReplayEnd::Diverged(_)), "{idles:?}");
}

#[test]
fn a_replay_reports_the_arguments_that_are_not_recorded() {
    let recording = recorded(&["a", "b", "c"], tells_all);
    let old = replayed(&recording, tells_all).arguments;
    assert_eq!(old, replayed(&recording, tells_all).arguments);
    let new = replayed(&recording, |task| {
        block_on(task.browse(&name("in"), None, 1)).expect("a page");
        let options = GetOptions {
            wait: Some(7),
            ..GetOptions::default()
        };
        block_on(task.get(options)).expect("a message");
        CallEnd::Ok
    });
    assert_ne!(new.arguments[&0].selection, old[&0].selection);
    assert_eq!((old[&1].wait, new.arguments[&1].wait), (0, 7));
}

#[test]
fn a_long_task_keeps_its_last_units_within_bounds_and_says_so() {
    let body = "x".repeat(30_000);
    let recording = recorded(&[body.as_str(); 50], |task| {
        while get(task).is_some() {
            block_on(task.commit()).expect("it commits");
        }
        for reading in 0..10_000 {
            task.read_clock(GuestClock::Wall, reading);
            task.pass_random(&mut [7; 100]);
        }
        trapped()
    });
    assert!(recording.calls.len() < 40);
    assert!(matches!(
        recording.calls.last().expect("a get").answer,
        Answer::Empty
    ));
    assert_eq!(
        (recording.clocks.wall.len(), recording.random.0.len()),
        (4096, 32 << 10)
    );
    assert_eq!(recording.notes.len(), 2, "{:?}", recording.notes);
}

#[test]
fn each_failure_of_a_batch_is_stored_with_what_earlier_calls_wrote_until_the_row_is_full() {
    let mut rig = Rig::new();
    rig.plugin("pipe", &[("batch", "20")], &[("in", &[])]);
    rig.put("in", "good");
    let ids = [(); 12].map(|()| rig.put("in", &"x".repeat(30_000)));
    let task = rig.next_task();
    rig.run_session(&task, |task, body| {
        task.state_increment("", "sum", 2).expect("a number");
        task.state_get("", "sum").expect("its own");
        match body {
            "good" => CallEnd::Ok,
            _ => CallEnd::Failed(Failure::Reject("bad".to_owned())),
        }
    });
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert!(recording_of(&mut rig, task.spec().id, Some(&ids[0])).is_none());
    let kept = recording_of(&mut rig, task.spec().id, Some(&ids[8])).expect("a recording");
    assert_eq!(
        json!(kept.calls),
        json!([{"call": "state", "key": "sum", "answer": {"value": "2"}}])
    );
}

#[test]
fn secrets_and_received_tokens_are_masked_however_they_are_encoded_or_split() {
    let recording = recorded(&["a"], |task| {
        task.hide(vec![("key".to_owned(), "open/sesame+1".to_owned())]);
        let url = "/?a=open%2Fsesame%2B1&b=open/sesame%2B1&c=sesame-token".to_owned();
        let blob = |text: &'static str| Blob(text.into());
        let response = HttpResponse {
            after: 0,
            status: 200,
            headers: vec![("set-cookie".to_owned(), blob("id=sesame-cookie; Secure"))],
            body: vec![
                (0, blob(r#"{"access_token":"sesame"#)),
                (1, blob(r#"-token"}"#)),
            ],
            end: BodyEnd::Complete,
        };
        let slot = task.record_call(Call::Http {
            method: "GET".to_owned(),
            url,
        });
        task.record_answer(slot.expect("room"), Answer::Response(response.into()));
        trapped()
    });
    assert!(
        !json!(recording).to_string().contains("sesame"),
        "{recording:?}"
    );
    assert_eq!(
        recording.calls[0].call.to_string(),
        "GET /?a=oncue-secret-key&b=oncue-secret-key&c=oncue-secret-received-2"
    );
}

fn draws<const BYTES: usize>(task: &TaskSession) -> CallEnd {
    get(task);
    task.pass_random(&mut [7; BYTES]);
    trapped()
}

#[test]
fn a_replay_that_draws_another_number_of_random_bytes_reports_it() {
    let recording = recorded(&["a"], draws::<4>);
    let altered = |handler| replayed(&recording, handler).altered_inputs;
    let random = |drawn| [AlteredInput::Random { recorded: 4, drawn }];
    assert_eq!(altered(draws::<20>), random(20));
    assert_eq!(altered(draws::<1>), random(1));
    assert_eq!(altered(draws::<4>), []);
    assert_eq!(altered(draws::<0>), []);
    let without_random = recorded(&["a"], draws::<0>);
    assert_eq!(replayed(&without_random, draws::<4>).altered_inputs, []);
}

fn waits<const WAIT: u64, const READINGS: u64>(task: &TaskSession) -> CallEnd {
    let options = GetOptions {
        wait: Some(WAIT),
        ..GetOptions::default()
    };
    block_on(task.get(options)).expect("a message");
    for reading in 0..READINGS {
        task.read_clock(GuestClock::Monotonic, reading);
    }
    trapped()
}

#[test]
fn a_replay_that_skips_a_wait_reports_it_if_time_matters() {
    let mut recording = recorded(&["a"], waits::<0, 2>);
    let skipped = [AlteredInput::SkippedWait];
    assert_eq!(replayed(&recording, waits::<4_000, 2>).altered_inputs, []);
    assert_eq!(
        replayed(&recording, waits::<4_000, 3>).altered_inputs,
        skipped
    );
    recording.outcome = Outcome::PastDeadline;
    assert_eq!(
        replayed(&recording, waits::<4_000, 2>).altered_inputs,
        skipped
    );
    assert_eq!(replayed(&recording, waits::<0, 2>).altered_inputs, []);
}

/// Makes `PUTS` puts. The queue accepts only one message.
fn puts<const PUTS: usize>(task: &TaskSession) -> CallEnd {
    get(task);
    for _ in 0..PUTS {
        if task.put(plain("out", "body")).is_ok() {
            block_on(task.commit()).expect("it commits");
        }
    }
    get(task);
    trapped()
}

#[test]
fn a_replay_that_puts_but_never_receives_the_recorded_refusal_reports_it() {
    let recording = recorded(&["a", "b"], puts::<3>);
    let altered = |handler| replayed(&recording, handler).altered_inputs;
    assert!(matches!(
        altered(puts::<1>)[..],
        [AlteredInput::MissedError { number: 4, .. }]
    ));
    assert_eq!(altered(puts::<0>), []);
    assert_eq!(altered(puts::<2>), []);
    assert_eq!(altered(puts::<3>), []);
    let sizes = replayed(&recording, puts::<3>).largest_puts;
    assert_eq!(Vec::from_iter(sizes), [(name("out"), 4)]);
}

fn publishes<const TIMES: usize>(task: &TaskSession) -> CallEnd {
    get(task);
    for _ in 0..TIMES {
        let publish = Publish {
            exchange: "events".parse().expect("a name"),
            key: String::new(),
            body: "body".into(),
            options: PutOptions::default(),
        };
        block_on(task.publish(publish)).expect("it is accepted");
    }
    trapped()
}

#[test]
fn a_replay_that_assumes_another_number_of_queues_for_a_publish_reports_it() {
    let altered = |queues, handler| {
        let mut recording = recorded(&["a"], draws::<0>);
        let mut process = json!(recording.process);
        process["grants"]["publish"] = json!(["events"]);
        recording.process = serde_json::from_value(process).expect("valid attributes");
        let exchange = "events".parse().expect("a name");
        let (call, answer) = (Call::Publish { exchange }, Answer::Queues(queues));
        recording.calls.push(Entry { call, answer });
        replayed(&recording, handler).altered_inputs
    };
    assert_eq!(altered(0, publishes::<2>), [AlteredInput::QueueCount]);
    assert_eq!(altered(0, publishes::<1>), []);
    assert_eq!(altered(1, publishes::<2>), []);
}

/// Sets a key that expires after `TTL` milliseconds, and reads it back if `READS` is set.
fn expires<const TTL: u64, const READS: bool>(task: &TaskSession) -> CallEnd {
    get(task);
    block_on(task.state_set_expiring("", "lock", "held".into(), TTL)).expect("it is set");
    if READS {
        task.state_get("", "lock").expect("its own");
    }
    trapped()
}

#[test]
fn a_replay_that_reads_a_key_that_could_have_expired_reports_it() {
    let recording = recorded(&["a"], draws::<0>);
    let altered = |handler| replayed(&recording, handler).altered_inputs;
    assert_eq!(altered(expires::<50, true>), [AlteredInput::StateExpiry]);
    assert_eq!(altered(expires::<50, false>), []);
    assert_eq!(altered(expires::<86_400_000, true>), []);
}
