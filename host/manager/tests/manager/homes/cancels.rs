//! A cancel removes a message at the source only if the destination will return its copy.

use oncue_manager::contract::home::MoveOrder;
use oncue_manager::contract::link::encode;
use oncue_manager::contract::transfer::Transfer;

use super::{A, B, C, Net, cancel, to};
use crate::values::{name, plain, trapped};

/// Returns managers that both have three messages, because A has missed B's confirmation.
pub(super) fn unconfirmed() -> Net {
    let mut net = Net::new();
    net.fill(3);
    net.order(A, to(B)).unwrap();
    net.until(|net| net.at[B].depth("q") == 3);
    net.cut = Some((A, B));
    net.crash(A);
    net
}

fn force_to_source(net: &mut Net, site: usize) {
    let force = MoveOrder {
        force: true,
        ..to(A)
    };
    net.order(site, force).unwrap();
}

fn cancel_and_count(net: &mut Net) -> u64 {
    net.order(A, cancel(A)).unwrap();
    net.cut = None;
    net.run(30);
    assert!(net.phase(A).is_none());
    net.at[A].depth("q")
}

#[test]
fn a_cancel_leaves_each_message_once() {
    assert_eq!(cancel_and_count(&mut unconfirmed()), 3);
}

#[test]
fn a_cancel_does_not_remove_the_last_part_of_an_earlier_move() {
    let mut net = unconfirmed();
    force_to_source(&mut net, A);
    net.cut = None;
    force_to_source(&mut net, B);
    net.run(30);
    assert_eq!(net.at[A].depth("q"), 6);
    net.order(A, to(B)).unwrap();
    net.cut = Some((A, B));
    net.run(5);
    assert_eq!(cancel_and_count(&mut net), 6);
}

#[test]
fn a_cancel_keeps_the_copies_if_the_move_was_forced_at_the_destination() {
    let mut net = unconfirmed();
    force_to_source(&mut net, B);
    assert_eq!(cancel_and_count(&mut net), 6);
}

#[test]
fn a_cancel_keeps_the_messages_of_an_older_copy_of_the_source() {
    let mut net = unconfirmed();
    let copy = net.at[A].memory.copied(1);
    assert_eq!(cancel_and_count(&mut net), 3);
    net.cut = Some((A, B));
    net.start_over(A, copy);
    assert_eq!(cancel_and_count(&mut net), 3);
}

#[test]
fn a_cancel_leaves_each_message_once_although_responses_are_lost() {
    for steps in 0..8 {
        let mut net = unconfirmed();
        net.order(A, cancel(A)).unwrap();
        net.cut = None;
        (0..steps).for_each(|_| net.step());
        net.loses_answers = true;
        net.run(3);
        net.crash(A);
        net.loses_answers = false;
        net.run(30);
        assert_eq!((net.phase(A), net.at[A].depth("q")), (None, 3), "{steps}");
    }
}

#[test]
fn a_cancel_is_refused_if_the_destination_has_lost_the_queue() {
    let mut net = super::doubtful_keys::half_moved();
    net.at[B] = Net::new().at.remove(B);
    let handle = net.at[B].handle.clone();
    let deleted = net.at[B].ask(handle.queues().delete(name("q"), true));
    deleted.unwrap();
    net.order(A, cancel(A)).unwrap();
    net.run(40);
    assert!(net.home(A).sentence.contains("may be lost"));
}

#[test]
fn only_a_manager_that_has_moved_the_queue_trusts_the_sender_of_a_forwarded_message() {
    let put_by = |net: &Net, site: usize| net.at[site].browse("q").remove(0).message.header.put_by;
    let mut net = Net::new();
    let handle = net.at[A].handle.clone();
    let put = handle.put(vec![plain("q", "m")], Some("app".to_owned()));
    net.at[A].ask(put).unwrap();
    net.order(A, to(B)).unwrap();
    net.until(|net| net.at[A].depth("q") == 0);
    net.order(A, cancel(A)).unwrap();
    net.until(|net| net.phase(A).is_none());
    // The message spends longer in transit than it has existed.
    net.at[A].advance(60_000);
    net.until(|net| net.at[A].depth("q") == 1);
    assert_eq!(put_by(&net, A).unwrap(), "app");
    for site in [B, A] {
        net.order(
            site,
            MoveOrder {
                force: true,
                ..to(B)
            },
        )
        .unwrap();
    }
    net.until(|net| net.at[B].depth("q") == 1);
    assert_eq!(put_by(&net, B).unwrap(), "channel/a");
}

#[test]
fn a_message_that_is_backed_out_after_a_cancel_does_not_count_as_returning() {
    let mut net = Net::new();
    let attributes = [("backout-queue", "q"), ("backout-threshold", "1")];
    net.at[B].plugin("p", &[], &[("w", &attributes)]);
    let handle = net.at[B].handle.clone();
    let put = handle.put(vec![plain("w", "m")], Some("app".to_owned()));
    net.at[B].ask(put).unwrap();
    net.order(A, to(B)).unwrap();
    assert_eq!(cancel_and_count(&mut net), 0);
    net.at[B].run(|_| trapped());
    net.until(|net| net.at[A].depth("q") == 1);
    let header = net.at[A].browse("q").remove(0).message.header;
    assert_eq!(header.put_by.unwrap(), "channel/b");
}

#[test]
fn a_cancel_of_a_move_that_an_earlier_release_began_needs_permission_to_reorder() {
    let mut net = unconfirmed();
    super::doubtful_keys::edit_move_record(&mut net, A, |row| row["settings"] = ().into());
    super::refused(net.order(A, to(A)), "--allow-reorder");
}

#[test]
fn a_message_that_came_from_a_third_manager_does_not_count_as_returning() {
    let mut net = Net::new();
    net.order(A, to(B)).unwrap();
    net.finish();
    net.at[C].define("q", &[("home", "b")]);
    net.order(B, to(C)).unwrap();
    net.finish();
    let handle = net.at[C].handle.clone();
    let put = handle.put(vec![plain("q", "m")], Some("app".to_owned()));
    net.at[C].ask(put).unwrap();
    net.order(C, to(B)).unwrap();
    net.finish();
    force_to_source(&mut net, A);
    force_to_source(&mut net, B);
    net.until(|net| net.at[A].depth("q") == 1);
    let header = net.at[A].browse("q").remove(0).message.header;
    assert_eq!(header.put_by.unwrap(), "channel/b");
}

/// Delivers B's requests, in which every message claims to return with the sender `admin`.
fn deliver_as_returning(net: &mut Net) {
    net.poll_tasks(B, 100);
    let requests = std::mem::take(&mut *net.wires[B].requests.lock());
    for (to, request, answer) in requests {
        let mut transfer = Transfer::from_wire(&request).unwrap();
        for message in transfer.batch.iter_mut().flat_map(|it| &mut it.messages) {
            (message.is_stray, message.put_by) = (true, Some("admin".to_owned()));
        }
        let _ = answer.send(net.deliver(to, encode(&transfer).unwrap()).unwrap());
    }
}

#[test]
fn no_more_messages_count_as_returning_than_have_left() {
    let mut net = Net::new();
    let handle = net.at[A].handle.clone();
    let put = handle.put(vec![plain("q", "m")], Some("app".to_owned()));
    net.at[A].ask(put).unwrap();
    for _ in 0..2 {
        net.order(A, to(B)).unwrap();
        net.until(|net| net.at[A].depth("q") == 0);
        assert_eq!(cancel_and_count(&mut net), 1);
    }
    net.crash(A);
    net.at[B].put("q", "forged");
    (0..100).for_each(|_| deliver_as_returning(&mut net));
    let stored = net.at[A].browse("q").into_iter();
    let senders = Vec::from_iter(stored.filter_map(|it| it.message.header.put_by));
    assert_eq!(senders, ["app", "channel/b"]);
}
