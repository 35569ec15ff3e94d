//! The order of a message group after one of its messages was resent, imported or failed twice.

use super::{done, with_input, with_queues};
use crate::host::{Host, oncue};

/// Gets the next message of `queue`, and ends its lease with `verb`, which is `ack` or `nack`.
pub(super) fn settle_next(host: &Host, queue: &str, verb: &str) {
    let path = format!("/v1/queues/{queue}/get");
    let got = host.post(&path, &[]).expect(200);
    let lease = got.header("oncue-lease").expect("a lease").to_owned();
    host.post(&format!("/v1/leases/{lease}/{verb}"), &[])
        .expect(204);
}

fn fail_next(host: &Host) {
    settle_next(host, "q", "nack");
}

/// Exports and removes a dead letter of `holder`, and imports it to `to`. Returns the import's
/// stderr.
pub(super) fn reimport(host: &Host, holder: &str, id: &str, to: &str) -> String {
    let line = done(host, &["dlq", "export", id, "--queue", holder]);
    done(host, &["message", "remove", holder, id, "--yes"]);
    let (code, _, talk) = with_input(host, &["dlq", "import", "-", "--queue", to], &line);
    assert_eq!(code, 0, "{talk}");
    talk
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
        let [first, second, _] = dead_group(&host);
        resend(&host, &second, flags);
        let redrive = ["dlq", "redrive", "--from", "q"];
        let (code, _, talk) = oncue(&host, &redrive);
        assert!(code == 4 && talk.contains("resent copy"), "{code} {talk}");
        assert!(talk.contains("go first"), "{talk}");
        assert_eq!(host.depth("q"), 1);
        done(&host, &["dlq", "redrive", &first]);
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
fn a_producer_cannot_claim_an_earlier_position_in_a_group() {
    let (_home, host) = with_queues();
    let claim = format!("oncue-first-id={0} exact {0}", host.put("r", b"x"));
    let id = done(
        &host,
        &["put", "q", "1", "--group", "g", "--property", &claim],
    );
    let shown = done(&host, &["-o", "json", "browse", "q"]);
    assert!(shown.contains(id.trim()) && !shown.contains("oncue-first-id"));
}

#[test]
fn a_failed_copy_is_redriven_if_it_has_the_lowest_id_of_its_group() {
    let (_home, host) = with_queues();
    let id = done(&host, &["put", "q", "1", "--group", "g"]);
    fail_next(&host);
    resend(&host, id.trim(), &["--remove"]);
    done(&host, &["put", "q", "2", "--group", "g"]);
    fail_next(&host);
    fail_next(&host);
    done(&host, &["dlq", "redrive", "--from", "q"]);
    assert_eq!(host.bodies("q"), ["1", "2"]);
}

#[test]
fn a_redrive_does_not_overtake_the_copy_of_a_copy() {
    let (_home, host) = with_queues();
    let [first, _, _] = dead_group(&host);
    resend(&host, &first, &["--remove"]);
    let copy = host.browse("q").remove(0);
    fail_next(&host);
    resend(&host, copy["id"].as_str().expect("an id"), &["--remove"]);
    let (code, _, talk) = oncue(&host, &["dlq", "redrive", "--from", "q"]);
    assert!(code == 4 && talk.contains("resent copy"), "{code} {talk}");
    assert_eq!(host.bodies("q"), ["1"]);
    fail_next(&host);
    assert_uncertain(&host, &[]);
}

#[test]
fn a_dead_letter_that_failed_again_holds_back_its_group() {
    let (_home, host) = with_queues();
    done(&host, &["queue", "alter", "q", "backout-queue=r"]);
    dead_group(&host);
    settle_next(&host, "r", "nack");
    let (code, _, talk) = oncue(&host, &["dlq", "redrive", "--from", "q"]);
    assert!(code == 4 && talk.contains("failed again"), "{code} {talk}");
    assert_eq!(host.depth("q"), 0);
    done(&host, &["dlq", "redrive", "--from", "r"]);
    done(&host, &["dlq", "redrive", "--from", "q"]);
    assert_eq!(host.bodies("q"), ["1", "2", "3"]);
}

#[test]
fn a_dead_letter_holds_back_its_group_on_the_middle_queue_of_a_backout_chain() {
    let (_home, host) = with_queues();
    done(
        &host,
        &[
            "queue",
            "define",
            "s",
            "trigger=none",
            "backout-threshold=1",
        ],
    );
    done(&host, &["queue", "alter", "q", "backout-queue=r"]);
    done(&host, &["queue", "alter", "r", "backout-queue=s"]);
    for (body, queues) in [("1", &["q", "r", "s"][..]), ("2", &["q", "r"][..])] {
        done(&host, &["put", "q", body, "--group", "g"]);
        for queue in queues {
            settle_next(&host, queue, "nack");
        }
    }
    for _ in 0..2 {
        let (code, _, talk) = oncue(&host, &["dlq", "redrive", "--from", "r"]);
        assert_eq!((code, host.depth("r")), (4, 0), "{talk}");
        // The first time, this moves message 1 to `s`, where it is a dead letter of `q`.
        oncue(&host, &["dlq", "redrive", "--from", "s"]);
    }
    done(&host, &["dlq", "redrive", "--from", "q"]);
    done(&host, &["dlq", "redrive", "--from", "r"]);
    assert_eq!(host.bodies("q"), ["1"]);
    assert_eq!(host.bodies("r"), ["2"]);
}

#[test]
fn from_warns_that_it_omits_a_dead_letter_that_failed_again() {
    let (_home, host) = with_queues();
    done(&host, &["queue", "alter", "q", "backout-queue=r"]);
    dead_group(&host);
    let warns = || {
        let (_, _, talk) = oncue(&host, &["dlq", "list", "--from", "q"]);
        talk.contains("--from r")
    };
    assert!(!warns());
    settle_next(&host, "r", "nack");
    crate::wait::until("the warning", warns);
}

#[test]
fn a_resend_warns_of_the_order_only_for_a_grouped_message() {
    let (_home, host) = with_queues();
    let [first, _, _] = dead_group(&host);
    assert!(resend(&host, &first, &[]).contains("out of order"));
    for flags in [&["--group", "g"][..], &[][..]] {
        let id = done(&host, &[&["put", "q", "waiting"][..], flags].concat());
        let (code, _, talk) = oncue(&host, &["message", "resend", "q", id.trim(), "--remove"]);
        assert_eq!(code, 0, "{talk}");
        assert_eq!(talk.contains("out of order"), !flags.is_empty(), "{talk}");
    }
}

#[test]
fn an_import_to_the_original_queue_warns_and_is_not_overtaken() {
    let (_home, host) = with_queues();
    let [first, _, third] = dead_group(&host);
    let dead = "oncue.dead-letter";
    assert!(!reimport(&host, dead, &third, dead).contains("out of order"));
    assert!(reimport(&host, dead, &first, "q").contains("out of order"));
    let (code, _, talk) = oncue(&host, &["dlq", "redrive", "--all", "--queue", dead]);
    assert!(code == 4 && talk.contains("uncertain"), "{code} {talk}");
    assert_eq!(host.bodies("q"), ["1"]);
}
