//! The files that `oncue replay` reads. The body of a seed's message is a script for the guest.

use std::sync::{Arc, LazyLock};

use oncue_authors::handler_tests::replay::parse;
use oncue_core::message::Body;
use oncue_manager::contract::database::simulated::ABORT_RULES;
use oncue_manager::queue_manager::replay;

use super::guest::TASKS;
use super::guest_script::assemble;
use crate::harness::{Format, Fuzzer, alone, peak_of};

/// The maximum deadline of a replay, in milliseconds. A recorded call without a result blocks until
/// the deadline.
const DEADLINE_MAX: u64 = 200;

#[test]
fn a_recording_that_is_read_can_be_saved_again_and_replayed() {
    let fuzzer = Fuzzer::new("recordings", Format::Text, 600);
    LazyLock::force(&TASKS);
    fuzzer.run(|input| {
        let mut recording = parse(&String::from_utf8_lossy(input))?;
        let saved = serde_json::to_string(&recording).expect("JSON");
        let again = parse(&saved).expect("what was saved is read");
        assert_eq!(serde_json::to_string(&again).expect("JSON"), saved);

        if let Some(recorded) = &mut recording.message
            && let Body::Whole(script) = &mut Arc::make_mut(&mut recorded.0).message.body
        {
            *script = assemble(script).into();
        }
        recording.process.deadline = recording.process.deadline.min(DEADLINE_MAX);
        replay(recording, TASKS.clone(), ABORT_RULES)
            .map(drop)
            .map_err(|error| error.0)
    });
}

#[test]
fn a_replay_gives_its_memory_back() {
    let _turn = alone();
    let recording = parse(include_str!("../../../seeds/recordings/calls.json")).expect("a seed");
    let once =
        || drop(replay(recording.clone(), TASKS.clone(), ABORT_RULES).expect("it is replayed"));
    once();
    let ((), peak) = peak_of(|| (0..100).for_each(|_| once()));
    assert!(peak < 8 << 20, "{peak} bytes");
}
