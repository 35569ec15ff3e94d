//! A dead letter that blocks a message group also blocks changes of its queue's home.

use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::port::PutOptions;
use oncue_store::Store as _;

use super::{A, B, C, Net, refused, to, write_state};
use crate::channels::DEAD;
use crate::values::name;

#[test]
fn a_queue_does_not_move_away_from_a_dead_letter_that_blocks_a_group() {
    let mut net = Net::new();
    net.at[A].define("q", &[("max-message-length", "1")]);
    let options = PutOptions {
        group: Some("g".to_owned()),
        ..PutOptions::default()
    };
    net.at[C].put_with("q", "too long", options);
    net.finish();
    refused(net.order(A, to(B)), "blocks a message group");
    let (handle, all) = (net.at[A].handle.clone(), DeadLetterFilter::default());
    net.at[A]
        .ask(handle.dead_letters().redrive(&name(DEAD), &all))
        .unwrap();
    net.order(A, to(B)).unwrap();
}

/// Blocks a group of the messages that B sends to `q` at A. Returns the dead letter's id.
fn block_outgoing_group(net: &mut Net) -> String {
    net.at[B].define("narrow", &[("max-message-length", "1")]);
    net.at[C].put("narrow@b", "too long");
    net.finish();
    // This network refuses no request, so the test writes the row that a refusal would leave.
    let letters = net.at[B].memory.earliest(&name(DEAD), 1, 1 << 20).unwrap();
    let id = letters[0].message.header.id;
    write_state(
        &net.at[B],
        "oncue/blocked-groups",
        "/q@a/g",
        serde_json::to_vec(&[id]).unwrap(),
    );
    id.to_string()
}

#[test]
fn a_queue_does_not_move_to_a_sender_that_has_blocked_one_of_its_groups() {
    let mut net = Net::new();
    let id = block_outgoing_group(&mut net);
    refused(net.order(A, to(B)), &id);
    let (handle, all) = (net.at[B].handle.clone(), DeadLetterFilter::default());
    net.at[B]
        .ask(handle.dead_letters().discard(&name(DEAD), &all))
        .unwrap();
    net.order(A, to(B)).unwrap();
}

#[test]
fn a_sender_keeps_the_old_home_while_a_dead_letter_blocks_one_of_its_groups() {
    let mut net = Net::new();
    let id = block_outgoing_group(&mut net);
    net.order(A, to(C)).unwrap();
    net.finish();
    refused(net.at[B].try_define("q", &[("home", "c")]), &id);
    net.at[B].define("q", &[("home", "a")]);
    let (handle, all) = (net.at[B].handle.clone(), DeadLetterFilter::default());
    net.at[B]
        .ask(handle.dead_letters().discard(&name(DEAD), &all))
        .unwrap();
    net.at[B].define("q", &[("home", "c")]);
}

#[test]
fn a_sender_keeps_the_queue_while_a_dead_letter_blocks_one_of_its_groups() {
    let mut net = Net::new();
    let id = block_outgoing_group(&mut net);
    let (handle, all) = (net.at[B].handle.clone(), DeadLetterFilter::default());
    for force in [false, true] {
        refused(net.at[B].ask(handle.queues().delete(name("q"), force)), &id);
    }
    net.at[B]
        .ask(handle.dead_letters().discard(&name(DEAD), &all))
        .unwrap();
    net.at[B]
        .ask(handle.queues().delete(name("q"), false))
        .unwrap();
}

#[test]
fn a_queue_does_not_move_past_a_blocked_group_of_its_backout_queue() {
    for (from, destination) in [(B, C), (C, A)] {
        let mut net = Net::new();
        let home = super::NAMES[from];
        net.define("in", &[("home", home), ("backout-queue", "q")]);
        if from == B {
            block_outgoing_group(&mut net);
        } else {
            net.at[A].define("q", &[("max-message-length", "1")]);
            let options = PutOptions {
                group: Some("g".to_owned()),
                ..PutOptions::default()
            };
            net.at[C].put_with("q", "too long", options);
            net.finish();
        }
        let handle = net.at[from].handle.clone();
        let moved = net.wait(handle.homes().move_queue(name("in"), to(destination)));
        refused(moved, "blocks a message group of queue \"q\"");
    }
}

#[test]
fn a_sender_keeps_the_queue_while_a_grouped_message_waits_for_the_channel() {
    let mut net = Net::new();
    net.define("plain", &[("home", "a")]);
    let options = PutOptions {
        group: Some("g".to_owned()),
        ..PutOptions::default()
    };
    net.at[B].put_with("q", "first", options);
    net.at[B].put("plain", "m");
    let handle = net.at[B].handle.clone();
    let delete = |net: &mut Net, queue| net.at[B].ask(handle.queues().delete(name(queue), false));
    refused(delete(&mut net, "q"), "Grouped messages");
    delete(&mut net, "plain").unwrap();
    net.finish();
    delete(&mut net, "q").unwrap();
}
