//! The order of a message group after one of its dead letters was resent.

use super::{done, with_queues};
use crate::host::{Host, oncue};

fn fail_next(host: &Host) {
    let got = host.post("/v1/queues/q/get", &[]).expect(200);
    let lease = got.header("oncue-lease").expect("a lease").to_owned();
    host.post(&format!("/v1/leases/{lease}/nack"), &[])
        .expect(204);
}

/// Creates three dead letters of one group and returns their ids.
fn dead_group(host: &Host) -> [String; 3] {
    ["1", "2", "3"].map(|body| {
        let id = done(host, &["put", "q", body, "--group", "g"]);
        fail_next(host);
        id.trim().to_owned()
    })
}

/// Resends a dead letter and returns the command's stderr.
fn resend(host: &Host, id: &str, flags: &[&str]) -> String {
    let command = ["message", "resend", "oncue.dead-letter", id];
    let (code, _, talk) = oncue(host, &[&command[..], flags].concat());
    assert_eq!(code, 0, "{talk}");
    talk
}

#[test]
fn a_redrive_waits_for_the_resent_copy_of_an_earlier_message() {
    for flags in [&["--remove"][..], &[][..]] {
        let (_home, host) = with_queues();
        let [_, second, _] = dead_group(&host);
        resend(&host, &second, flags);
        let redrive = ["dlq", "redrive", "--from", "q"];
        let (code, _, talk) = oncue(&host, &redrive);
        assert!(code == 4 && talk.contains("resent copy"), "{code} {talk}");
        assert!(talk.contains("go first"), "{talk}");
        assert_eq!(host.depth("q"), 2);
        for body in ["1", "2"] {
            assert_eq!(done(&host, &["get", "q"]).trim(), body);
        }
        done(&host, &redrive);
        assert_eq!(done(&host, &["get", "q"]).trim(), "3");
    }
}

/// Asserts that a redrive from `q` moves nothing, because the order is uncertain.
#[track_caller]
fn assert_uncertain(host: &Host, flags: &[&str]) {
    let command = ["dlq", "redrive", "--from", "q"];
    let (code, _, talk) = oncue(host, &[&command[..], flags].concat());
    assert!(code == 4 && talk.contains("uncertain"), "{code} {talk}");
    assert_eq!(host.depth("q"), 0);
}

#[test]
fn a_redrive_skips_the_whole_group_if_a_failed_copy_may_belong_earlier() {
    for is_elsewhere in [false, true] {
        let (_home, host) = with_queues();
        let [first, second, _] = dead_group(&host);
        if is_elsewhere {
            done(&host, &["queue", "alter", "q", "backout-queue=r"]);
        }
        resend(&host, &second, &["--remove"]);
        fail_next(&host);
        assert_uncertain(&host, &[]);
        assert_uncertain(&host, &["--max", "1"]);
        done(&host, &["dlq", "redrive", &first]);
        assert_eq!(host.bodies("q"), ["1"]);
    }
}

#[test]
fn a_property_that_a_producer_set_does_not_reverse_a_group() {
    let (_home, host) = with_queues();
    let unrelated = host.put("r", b"x");
    dead_group(&host);
    let hint = format!("oncue-resent-from={unrelated}");
    let put = ["put", "q", "4", "--group", "g", "--property", &hint];
    done(&host, &put);
    fail_next(&host);
    assert_uncertain(&host, &[]);
}

#[test]
fn a_failed_copy_is_redriven_if_it_is_in_order_or_alone() {
    let (_home, host) = with_queues();
    let [_, _, third] = dead_group(&host);
    resend(&host, &third, &["--remove"]);
    fail_next(&host);
    let redrive = ["dlq", "redrive", "--from", "q"];
    done(&host, &redrive);
    assert_eq!(host.bodies("q"), ["1", "2", "3"]);
    for _ in 0..2 {
        done(&host, &["get", "q"]);
    }
    fail_next(&host);
    done(&host, &redrive);
    assert_eq!(host.bodies("q"), ["3"]);
}

#[test]
fn a_resend_warns_only_if_it_affects_the_order_of_its_group() {
    let (_home, host) = with_queues();
    let [first, second, third] = dead_group(&host);
    let warnings = |id: &str| {
        let talk = resend(&host, id, &["--remove"]);
        ["other dead letters", "later messages"].map(|text| talk.contains(text))
    };
    assert_eq!(warnings(&first), [true, false]);
    assert_eq!(warnings(&third), [true, false]);
    assert_eq!(warnings(&second), [false, true]);
}
