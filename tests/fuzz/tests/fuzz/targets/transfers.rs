//! Transfers from another queue manager's channel. Seeds are JSON, and are sent as MessagePack.

use std::sync::Arc;

use oncue_core::definition::{Change, QueuePatch};
use oncue_manager::contract::channel::SenderRights;
use oncue_manager::contract::home::HomeAnswer;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::transfer::TransferAnswer;
use serde_json::Value;

use super::guest::{check_bounds, queue};
use super::host::{Host, NoTasks};
use crate::harness::{Answer, Format, Fuzzer, coded};

/// The maximum depth of each receiving queue.
const MAX_DEPTH: u64 = 2;

/// Converts JSON to a MessagePack request without its trailing checksum.
fn packed(json: &[u8]) -> Result<Vec<u8>, String> {
    let value: Value = serde_json::from_slice(json).map_err(|_| "not JSON")?;
    let request = encode(&value).expect("it is encoded");
    Ok(request[..request.len() - size_of::<u32>()].to_vec())
}

/// Delivers the same transfer twice to a new manager.
fn receive(content: &[u8]) -> Answer {
    let host = Host::start(Arc::new(NoTasks));
    for name in ["orders", "closed", "moving"] {
        let patch = QueuePatch {
            max_depth: Some(Change::Set(MAX_DEPTH)),
            home: (name == "moving").then(|| Change::Set("paris".parse().ok())),
            ..QueuePatch::default()
        };
        host.wait(host.handle.queues().define(queue(name), patch))
            .expect("a queue");
    }
    let rights = SenderRights {
        identity: Some("paris".to_owned()),
        queues: VisibleQueues::by(|queue| queue.as_str() != "closed"),
        ..SenderRights::default()
    };
    let request = [content, &crc32c::crc32c(content).to_le_bytes()].concat();
    let send = || {
        host.wait(
            host.handle
                .channels()
                .receive(rights.clone(), request.clone().into()),
        )
        .map_err(coded)
    };
    let moved = || {
        host.handle
            .homes()
            .get(&queue("moving"))
            .expect("a queue")
            .moving
            .map(|it| it.moved)
    };
    let stored = || ["orders", "oncue.dead-letter"].map(|name| host.headers(name));

    let first = (send(), stored(), moved());
    assert_eq!(
        (send(), stored(), moved()),
        first,
        "a repeat changes nothing"
    );
    let (answer, [orders, dead_letters], _) = first;
    assert_eq!(host.headers("closed"), []);
    assert!(orders.len() as u64 <= MAX_DEPTH);
    orders.iter().chain(&dead_letters).for_each(check_bounds);
    match answer.map(|bytes| decode(&bytes).expect("the answer is readable")) {
        Ok(TransferAnswer::Stands(standing)) if standing.last != Default::default() => Ok(()),
        Ok(TransferAnswer::Home(answer)) if !matches!(answer, HomeAnswer::Refused(_)) => Ok(()),
        other => {
            assert!(
                orders.is_empty() && dead_letters.is_empty(),
                "stored, and answered {other:?}"
            );
            Err(format!("{:?}", other?))
        }
    }
}

#[test]
fn a_batch_with_any_values_is_stored_once_and_within_the_senders_rights() {
    Fuzzer::new("transfers", Format::Text, 400).run(|json| receive(&packed(json)?));
}

#[test]
fn a_batch_with_any_bytes_is_stored_once_and_within_the_senders_rights() {
    Fuzzer::new("transfers", Format::Binary, 200)
        .with_seeds_as(|json| packed(json).expect("a seed is JSON"))
        .run(receive);
}
