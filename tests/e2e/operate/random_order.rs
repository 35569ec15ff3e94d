//! Seeded random sequences of puts, leases, failures, resends, imports and redrives of one group.
//!
//! Each message has its true position in `group-sequence`, which the host copies but ignores.

use oncue_core::message::{MessageId, Sequence};
use serde_json::{Value, json};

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
    if message["state"] == "leased" {
        return;
    }
    let id = id_of(&message);
    match random.u8(..3) {
        0 if queue != "q" => {
            let to = match message["dead-letter"]["queue"] == "q" {
                true => QUEUES[random.usize(..QUEUES.len())],
                false => DEAD,
            };
            reimport(host, queue, id, to);
        }
        1 if queue != "q" => redrive(host, &[id]),
        _ => {
            let resend = ["message", "resend", queue, id, "--to", "q", "--remove"];
            done(host, &resend);
        }
    }
}

/// Puts `count` messages in one unit of work, so that they share a put time.
pub(super) fn put_batch(host: &Host, first_position: u32, count: u32) {
    let puts = Vec::from_iter((first_position..first_position + count).map(|position| {
        let body = position.to_string();
        json!({ "queue": "q", "body": body, "group": "g", "group-sequence": position })
    }));
    let unit = json!({ "puts": puts });
    host.send_json("POST", "/v1/units", &unit).expect(201);
}

/// Leases the next message of `q`, and returns the lease.
pub(super) fn lease_next(host: &Host) -> String {
    let got = host.post("/v1/queues/q/get?lease=1h", &[]).expect(200);
    got.header("oncue-lease").expect("a lease").to_owned()
}

#[test]
fn a_redrive_without_ids_never_reorders_a_group() {
    let mut moved = 0;
    for seed in 0..8 {
        let (_home, host) = with_queues();
        done(&host, &["queue", "alter", "q", "backout-queue=r"]);
        let mut random = fastrand::Rng::with_seed(seed);
        let mut held: Option<String> = None;
        for step in 1..=50_u32 {
            let has_message = !host.browse("q").is_empty();
            match random.u8(..18) {
                0..2 => put_batch(&host, step * 10, random.u32(1..4)),
                action @ 2..9 if has_message => {
                    let lease = held.take().unwrap_or_else(|| lease_next(&host));
                    let verb = if action == 2 { "ack" } else { "nack" };
                    host.post(&format!("/v1/leases/{lease}/{verb}"), &[])
                        .expect(204);
                }
                9 if !host.browse("r").is_empty() => settle_next(&host, "r", "nack"),
                13 if has_message => match held.take() {
                    Some(lease) => {
                        done(&host, &["lease", "return", &lease]);
                    }
                    None => held = Some(lease_next(&host)),
                },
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
