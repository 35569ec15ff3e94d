//! The details that an explanation gives besides its deciding condition.

use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::PutOptions;

use super::{after, paused, served};
use crate::rig::Rig;
use crate::values::{retry, update};

#[test]
fn the_pause_of_a_queue_without_a_trigger_is_explained() {
    let mut rig = paused(0);
    rig.define("q", &[("trigger", "none")]);
    let explained = rig.explain("q");
    assert_eq!(explained.reason, Some("trigger-type-none"));
    assert!(explained.sentence.contains("the queue is paused"));
    rig.define("q", &[("trigger", "none"), ("get", "disabled")]);
    assert!(!rig.explain("q").sentence.contains("gets over HTTP"));
}

#[test]
fn explain_tells_where_each_value_comes_from_and_when_it_is_looked_at_again() {
    let mut rig = served(&[("trigger-priority", "7"), ("trigger", "depth")]);
    rig.define("q", &[("trigger-depth", "9")]);
    rig.put_with(
        "q",
        "m",
        PutOptions {
            priority: Some(8),
            ..PutOptions::default()
        },
    );
    let explained = rig.explain("q");
    let source = |name: &str| {
        let found = explained.conditions.iter().find(|c| c.name == name);
        found.map(|c| c.source.as_str())
    };
    assert_eq!(source("depth-reached"), Some("trigger-depth (operator)"));
    assert_eq!(source("trigger-type"), Some("trigger (manifest)"));
    assert_eq!(source("get-enabled"), Some("get (default)"));
    let mut rig = after(retry());
    let explained = rig.explain("q");
    assert!(
        !explained.sentence.contains("; next check in "),
        "{}",
        explained.sentence
    );
    let at = explained.next_check.expect("by itself");
    rig.advance(at.since(explained.now));
    assert_eq!(rig.run_all(), ["m"]);
}

#[test]
fn a_queue_without_trigger_or_get_does_not_promise_gets() {
    let mut rig = served(&[("trigger", "none"), ("get", "disabled")]);
    let explained = rig.explain("q");
    assert_eq!(explained.reason, Some("trigger-type-none"));
    for text in [explained.sentence, rig.queue("q").reason_text.unwrap()] {
        assert!(text.contains("get is disabled"), "{text}");
    }
}

#[test]
fn a_process_that_is_undefined_because_of_a_quarantine_says_so() {
    let mut rig = Rig::new();
    let state = PluginState::Quarantined {
        reason: "k4711".to_owned(),
        serving: None,
    };
    let mut bad = update("bad", state, &[], &[]);
    bad.definitions = None;
    rig.update(bad).unwrap();
    rig.define("q", &[("trigger", "first"), ("process", "bad")]);
    rig.put("q", "m");
    let explained = rig.explain("q");
    assert_eq!(explained.reason, Some("no-process"));
    assert!(explained.sentence.contains("oncue plugin list"));
    let all = format!("{explained:?} {:?}", rig.queue("q"));
    assert!(!all.contains("install its plugin"), "{all}");
    assert!(!explained.sentence.contains("k4711"));
    for _ in 0..70 {
        rig.advance(1_000);
    }
    let detail = rig.alarm("held-by-error").unwrap().detail;
    assert!(detail.contains("its plugin is quarantined"), "{detail}");
}

#[test]
fn a_next_check_that_is_shared_by_all_queues_is_omitted() {
    let sentence = after(retry()).explain("q").sentence;
    assert!(!sentence.contains("next check"), "{sentence}");
}

#[test]
fn a_trigger_that_is_off_says_whether_consumers_still_receive_messages() {
    for (get, receives) in [("enabled", true), ("disabled", false)] {
        let mut rig = served(&[("trigger-control", "off"), ("get", get)]);
        let sentence = rig.explain("q").sentence;
        assert_eq!(sentence.contains("still receive"), receives, "{sentence}");
    }
}

#[test]
fn an_empty_queue_says_that_its_process_is_undefined() {
    let mut rig = Rig::new();
    rig.define("q", &[("process", "typo")]);
    let explained = rig.explain("q");
    assert_eq!(explained.reason, Some("empty"));
    assert!(explained.sentence.contains("\"typo\""), "{explained:?}");
    assert!(!served(&[]).explain("q").sentence.contains("no handler"));
}

#[test]
fn a_queue_that_applications_can_read_is_not_called_held() {
    for (get, is_held) in [("enabled", false), ("disabled", true)] {
        let mut rig = served(&[("trigger", "none"), ("get", get)]);
        let explained = rig.explain("q");
        assert_eq!(explained.verdict, "hold");
        assert_eq!(explained.reason, Some("trigger-type-none"));
        assert_eq!(explained.sentence.contains("is held"), is_held);
    }
}
