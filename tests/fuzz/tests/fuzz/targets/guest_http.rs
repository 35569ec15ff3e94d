//! A guest's calls to `wasi:http`, with arbitrary arguments and handles. The calls run in a replay,
//! which checks grants like a host but responds from a recording, so no connection is ever opened.

use std::sync::{Arc, LazyLock};

use oncue_authors::handler_tests::replay::parse;
use oncue_core::message::Body;
use oncue_core::outcome::Outcome;
use oncue_manager::contract::database::simulated::ABORT_RULES;
use oncue_manager::contract::replay::{ReplayEnd, Replayed};
use oncue_manager::queue_manager::replay;
use serde_json::{Value, json};

use super::guest::TASKS;
use super::guest_script::assemble;
use crate::harness::{Format, Fuzzer, alone, read_input, seed_path};

/// The only origin to which the guest is granted requests.
const ORIGIN: &str = "https://api.invalid:443";

fn run(script: &[u8], deadline: &str) -> Replayed {
    let seed = read_input(&seed_path("recordings/calls.json"));
    let mut file: Value = serde_json::from_slice(&seed).expect("JSON");
    file["process"] = json!({ "deadline": deadline, "grants": { "http": [ORIGIN] } });
    file["calls"] = json!([{
        "call": "http", "method": "POST", "url": format!("{ORIGIN}/orders?id=1"),
        "answer": { "response": {
            "after": 0, "status": 200, "headers": [["a", "b"]],
            "body": [[0, "ok"]], "end": "complete",
        } },
    }]);
    let mut recording = parse(&file.to_string()).expect("a recording");
    let recorded = recording.message.as_mut().expect("a message");
    Arc::make_mut(&mut recorded.0).message.body = Body::Whole(assemble(script).into());
    replay(recording, TASKS.clone(), ABORT_RULES).expect("it is replayed")
}

#[test]
fn the_request_of_a_script_is_answered_or_refused_by_its_origin() {
    let _turn = alone();
    let seed = |name| run(&read_input(&seed_path(name)), "1m");
    let posted = seed("guest-http/post");
    let is_committed = matches!(
        posted.end,
        ReplayEnd::Ended {
            outcome: Outcome::Committed,
            ..
        }
    );
    assert!(is_committed && posted.difference.is_none(), "{posted:?}");
    let refused = seed("guest-http/elsewhere").cost.refused;
    assert_eq!(refused[0].what, "request http://api.invalid:8080");
}

#[test]
fn any_request_of_a_guest_goes_to_a_granted_origin_or_nowhere() {
    let fuzzer = Fuzzer::new("guest-http", Format::Text, 400);
    LazyLock::force(&TASKS);
    fuzzer.run(|script| match run(script, "200ms").end {
        ReplayEnd::Ended {
            outcome: Outcome::Committed | Outcome::PastDeadline,
            ..
        } => Ok(()),
        ReplayEnd::Ended { detail, .. } => Err(detail),
        // The reason names a request that passed the grant check but differs from the recording.
        ReplayEnd::Diverged(reason) => {
            if let Some(url) = reason.split(' ').find(|word| word.contains("://")) {
                let url = url.to_ascii_lowercase();
                let rest = url.strip_prefix(ORIGIN);
                assert!(
                    rest.is_some_and(|rest| rest.starts_with(['/', '?', '*'])),
                    "{reason}"
                );
                assert!(!reason.contains(" CONNECT "), "{reason}");
            }
            Ok(())
        }
    });
}
