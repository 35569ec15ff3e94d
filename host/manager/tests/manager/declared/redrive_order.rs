//! The order of a message group whose members get new ids on a declared queue.

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_manager::api::{DeadLetterFilter, SkipReason};
use oncue_manager::contract::port::PutOptions;

use super::{TO_DEFAULT, dead_letters_to, declare};
use crate::rig::Rig;
use crate::values::name;

const DEAD: &str = "oncue.dead-letter";

fn put_member(rig: &mut Rig, queue: &str, body: &str, expiry: Option<u64>) {
    let options = PutOptions {
        group: Some("g".to_owned()),
        expiry,
        ..PutOptions::default()
    };
    rig.put_with(queue, body, options);
}

/// Redrives without ids, and returns the number of moved messages and the skips.
fn redrive(rig: &mut Rig) -> (u64, Vec<(SkipReason, u64)>) {
    let filter = DeadLetterFilter {
        include_expired: true,
        ..DeadLetterFilter::default()
    };
    let (handle, holder) = (rig.handle.clone(), name(DEAD));
    let result = rig.ask(handle.dead_letters().redrive(&holder, &filter));
    let result = result.expect("a redrive");
    (result.done, Vec::from_iter(result.skips_by_reason()))
}

/// Declares the queue `q`, whose discarded messages reach no queue and are kept.
fn declare_at_least_once(rig: &mut Rig) {
    let arguments = [
        ("x-queue-type", Text("quorum")),
        ("x-dead-letter-strategy", Text("at-least-once")),
        ("x-overflow", Text("reject-publish")),
        TO_DEFAULT,
        dead_letters_to("missing"),
    ];
    declare(rig, "q", &arguments);
}

/// Lets the first of two group members expire on `queue`, which must keep it as a dead letter.
/// Checks that a redrive does not put it behind the second.
pub(super) fn check_kept_member_is_skipped(rig: &mut Rig, queue: &str) {
    put_member(rig, queue, "1", Some(100));
    put_member(rig, queue, "2", None);
    rig.advance(1_000);
    rig.advance(500);
    // The store commits in order, so the expiry is durable once this put is.
    rig.put(queue, "last");
    assert_eq!(rig.bodies(DEAD), ["1"]);
    assert_eq!(redrive(rig), (0, vec![(SkipReason::ReordersGroup, 1)]));
}

#[test]
fn an_unrouted_group_member_is_not_redriven_behind_a_later_one() {
    let rig = &mut Rig::new();
    declare_at_least_once(rig);
    check_kept_member_is_skipped(rig, "q");
}

#[test]
fn an_unrouted_group_is_redriven_if_no_later_member_is_waiting() {
    let rig = &mut Rig::new();
    declare_at_least_once(rig);
    for body in ["1", "2"] {
        put_member(rig, "q", body, Some(100));
        rig.advance(1_000);
    }
    assert_eq!(redrive(rig), (2, vec![]));
    assert_eq!(rig.bodies("q"), ["1", "2"]);
}

#[test]
fn a_group_member_that_a_retry_queue_would_give_a_new_id_is_skipped() {
    let rig = &mut Rig::new();
    let ttl = ("x-message-ttl", Integer(60_000));
    declare(rig, "wait", &[ttl, TO_DEFAULT, dead_letters_to("source")]);
    declare(rig, "source", &[TO_DEFAULT, dead_letters_to("wait")]);
    rig.define("wait", &[("put", "disabled")]);
    put_member(rig, "source", "1", Some(100));
    rig.advance(1_000);
    rig.define("wait", &[("put", "enabled")]);
    put_member(rig, "wait", "2", None);
    assert_eq!(redrive(rig), (0, vec![(SkipReason::ReordersGroup, 1)]));
}
