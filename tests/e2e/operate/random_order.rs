//! Seeded random sequences of failures, resends, imports and redrives of one message group.
//!
//! Each message has its true position in `group-sequence`, which the host copies but ignores.

use oncue_core::message::{MessageId, Sequence};
use serde_json::Value;

use super::resent_order::{reimport, settle_next};
use super::{done, with_queues};
use crate::host::{Host, oncue};

const DEAD: &str = "oncue.dead-letter";
const QUEUES: [&str; 3] = ["q", "r", DEAD];
const SELECTIONS: [&[&str]; 5] = [
    &["--all"],
    &["--from", "q"],
    &["--all", "--max", "1"],
    &["--all", "--queue", "r"],
    &["--all", "--queue", DEAD],
];

fn id_of(message: &Value) -> &str {
    message["id"].as_str().expect("an id")
}

/// Returns the sequence number and the true position of each message on `queue`.
fn members(host: &Host, queue: &str) -> Vec<(Sequence, u64)> {
    let member = |message: &Value| {
        let id: MessageId = id_of(message).parse().expect("an id");
        let position = message["group-sequence"].as_u64().expect("a position");
        (id.sequence, position)
    };
    host.browse(queue).iter().map(member).collect()
}

/// Runs a redrive, which may skip dead letters.
fn redrive(host: &Host, selection: &[&str]) {
    let (code, _, talk) = oncue(host, &[&["dlq", "redrive"][..], selection].concat());
    assert!(code == 0 || code == 4, "{code} {talk}");
}

/// Runs a redrive and checks the position of each message that it returned to `q`. Returns the
/// number of those messages.
fn checked_redrive(host: &Host, selection: &[&str], seed: u64) -> usize {
    let before = members(host, "q");
    redrive(host, selection);
    let waiting = members(host, "q");
    let dead = [members(host, "r"), members(host, DEAD)].concat();
    let state = format!("seed {seed}, {selection:?}: {before:?} to {waiting:?}, dead {dead:?}");
    let moved = Vec::from_iter(waiting.iter().filter(|it| !before.contains(it)));
    for message in &moved {
        assert!(dead.iter().all(|it| it.1 > message.1), "{state}");
        let is_in_order = |it: &(Sequence, u64)| it.0.cmp(&message.0) == it.1.cmp(&message.1);
        assert!(waiting.iter().all(is_in_order), "{state}");
    }
    moved.len()
}

/// Resends, reimports or redrives one random message.
fn disturb(host: &Host, random: &mut fastrand::Rng) {
    let queue = QUEUES[random.usize(..QUEUES.len())];
    let Some(message) = random.choice(host.browse(queue)) else {
        return;
    };
    let id = id_of(&message);
    // An export keeps only the latest failure and the latest id.
    let is_exportable = message["dead-letter"]["queue"] == "q"
        && message["properties"]["oncue-imported-from"].is_null();
    match random.u8(..3) {
        0 if queue != "q" && is_exportable => {
            reimport(host, queue, id, QUEUES[random.usize(..QUEUES.len())]);
        }
        1 if queue != "q" => redrive(host, &[id]),
        _ => {
            let resend = ["message", "resend", queue, id, "--to", "q", "--remove"];
            done(host, &resend);
        }
    }
}

#[test]
fn a_redrive_without_ids_never_reorders_a_group() {
    let mut moved = 0;
    for seed in 0..8 {
        let (_home, host) = with_queues();
        done(&host, &["queue", "alter", "q", "backout-queue=r"]);
        let mut random = fastrand::Rng::with_seed(seed);
        let settle = |queue: &str, verb: &str| {
            if !host.browse(queue).is_empty() {
                settle_next(&host, queue, verb);
            }
        };
        for step in 1..=50_u32 {
            match random.u8(..16) {
                0..3 => {
                    let position = format!("--group-sequence={step}");
                    done(&host, &["put", "q", "m", "--group", "g", &position]);
                }
                3..8 => settle("q", "nack"),
                8 => settle("r", "nack"),
                9 => settle("q", "ack"),
                10..13 => disturb(&host, &mut random),
                _ => {
                    let selection = SELECTIONS[random.usize(..SELECTIONS.len())];
                    moved += checked_redrive(&host, selection, seed);
                }
            }
        }
    }
    assert!(moved > 0, "no redrive moved a message");
}
