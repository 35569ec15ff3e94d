//! The order of a message group whose dead letters were exported and imported.

use super::random_order::{lease_next, put_batch};
use super::resent_order::{reimport, settle_next};
use super::{done, with_queues};
use crate::host::{Host, oncue};

const DEAD: &str = "oncue.dead-letter";

/// Exports every dead letter and imports it to `to`. Returns the stderr of the imports.
fn reimport_all(host: &Host, to: &str) -> String {
    let letters = host.browse(DEAD);
    let ids = letters.iter().map(|it| it["id"].as_str().expect("an id"));
    ids.map(|id| reimport(host, DEAD, id, to)).collect()
}

#[track_caller]
fn assert_skipped(host: &Host, words: &str) {
    let depth = host.depth("q");
    let (code, _, talk) = oncue(host, &["dlq", "redrive", "--from", "q"]);
    assert!(code == 4 && talk.contains(words), "{code} {talk}");
    assert_eq!(host.depth("q"), depth);
}

#[test]
fn a_second_import_does_not_put_a_dead_letter_behind_its_batch() {
    let (_home, host) = with_queues();
    put_batch(&host, 1, 3);
    settle_next(&host, "q", "nack");
    for _ in 0..3 {
        reimport_all(&host, DEAD);
        assert_skipped(&host, "could reorder");
    }
}

#[test]
fn a_batch_that_was_imported_twice_is_redriven_in_parts() {
    let (_home, host) = with_queues();
    put_batch(&host, 1, 3);
    (0..3).for_each(|_| settle_next(&host, "q", "nack"));
    reimport_all(&host, DEAD);
    reimport_all(&host, DEAD);
    let redrive = ["dlq", "redrive", "--from", "q", "--max", "1"];
    done(&host, &redrive);
    let lease = lease_next(&host);
    done(&host, &redrive);
    done(&host, &["lease", "return", &lease]);
    done(&host, &redrive);
    assert_eq!(host.bodies("q"), ["1", "2", "3"]);
}

#[test]
fn an_imported_dead_letter_is_not_redriven_behind_a_leased_message() {
    let (_home, host) = with_queues();
    put_batch(&host, 1, 2);
    settle_next(&host, "q", "nack");
    reimport_all(&host, DEAD);
    lease_next(&host);
    assert_skipped(&host, "could reorder");
}

#[test]
fn an_imported_dead_letter_keeps_its_first_failure() {
    let (_home, host) = with_queues();
    done(&host, &["queue", "alter", "q", "backout-queue=r"]);
    put_batch(&host, 1, 2);
    for queue in ["q", "q", "r"] {
        settle_next(&host, queue, "nack");
    }
    reimport_all(&host, DEAD);
    assert_eq!(host.browse(DEAD)[0]["dead-letter"]["first"]["queue"], "q");
    assert_skipped(&host, "uncertain");
}

#[test]
fn an_import_to_the_original_queue_does_not_speak_of_a_redrive() {
    let (_home, host) = with_queues();
    put_batch(&host, 1, 1);
    settle_next(&host, "q", "nack");
    assert!(reimport_all(&host, DEAD).contains("redrive"));
    let talk = reimport_all(&host, "q");
    assert!(
        talk.contains("new ids") && !talk.contains("you redrive"),
        "{talk}"
    );
}

#[test]
fn an_import_warns_of_duplicates_if_the_message_has_had_another_id() {
    let (_home, host) = with_queues();
    put_batch(&host, 1, 1);
    settle_next(&host, "q", "nack");
    for is_repeated in [false, true] {
        let talk = reimport_all(&host, DEAD);
        assert_eq!(talk.contains("may duplicate"), is_repeated, "{talk}");
    }
}
