//! Commands point out likely mistakes and name the fix.

use super::with_queues;
use crate::host::oncue;

#[test]
fn another_brokers_attribute_name_is_translated() {
    let (_home, host) = with_queues();
    for (given, meant) in [
        ("max-retries=3", "\"backout-threshold\""),
        ("retry.max-attempts=3", "\"backout-threshold\""),
        ("dead-letter-queue=r", "\"backout-queue\""),
        ("ttl=5m", "\"default-expiry\""),
        ("concurrency=4", "\"max-tasks\""),
        ("timeout=1s", "\"deadline\" on the process"),
    ] {
        let (code, _, talk) = oncue(&host, &["queue", "alter", "q", given]);
        assert!(code != 0 && talk.contains(meant), "{given}: {talk}");
    }
}

#[test]
fn a_plugins_file_name_is_translated() {
    let (_home, host) = with_queues();
    let (code, _, talk) = oncue(&host, &["plugin", "wait", "js.wasm"]);
    assert!(code != 0 && talk.contains("as in \"js\""), "{talk}");
}

#[test]
fn dropping_a_subscriber_gets_a_warning() {
    let (_home, host) = with_queues();
    for (list, is_warned) in [("a", false), ("a,b", false), ("b", true)] {
        let (code, _, talk) = oncue(
            &host,
            &["exchange", "define", "amq.topic", "--subscribers", list],
        );
        assert_eq!(
            (code, talk.contains("dropped \"a\"")),
            (0, is_warned),
            "{talk}"
        );
    }
}

#[test]
fn logs_of_an_unknown_plugin_blame_the_name() {
    let (_home, host) = with_queues();
    let (code, _, talk) = oncue(&host, &["logs", "--plugin", "typo"]);
    assert!(code == 0 && talk.contains("does not exist"), "{talk}");
    assert!(!talk.contains("browse right"), "{talk}");
}
