//! A repeat under an idempotency key gets the first answer, however the queue was altered since.

use oncue_core::code::Code;
use oncue_core::time::Timestamp;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::{PortError, PutOptions, PutRequest};
use oncue_store::Store as _;

use crate::exchanges::{bind, message, publish};
use crate::rig::Rig;
use crate::values::{on_disk, plain, request, retry};

const CHANGES: [(&str, &str, Code); 4] = [
    ("put", "disabled", Code::PutDisabled),
    ("max-message-length", "1", Code::TooLarge),
    ("default-expiry", "1s", Code::InvalidMessage),
    ("max-depth", "1", Code::QueueFull),
];

fn keyed(key: &str, body: &str) -> PutRequest {
    let options = PutOptions {
        idempotency_key: Some(key.to_owned()),
        delay: Some(5_000),
        ..PutOptions::default()
    };
    request("q", body, options)
}

#[test]
fn an_applications_repeat_gets_the_first_answer_from_an_altered_queue() {
    for (attribute, value, refusal) in CHANGES {
        let in_memory = Rig::new();
        let (_home, store) = on_disk();
        let (memory, clock) = (in_memory.memory.clone(), in_memory.clock.clone());
        for mut rig in [
            in_memory,
            Rig::over(ManagerConfig::default(), store, memory, clock),
        ] {
            rig.define("q", &[]);
            let first = rig.put_all(vec![keyed("k", "body")]).unwrap();
            rig.define("q", &[(attribute, value)]);
            assert_eq!(rig.put_all(vec![keyed("k", "body")]).unwrap(), first);
            let mut refused = |put| rig.put_all(vec![put]).unwrap_err().code;
            assert_eq!(refused(keyed("k", "other")), Code::DuplicateKey);
            assert_eq!(refused(keyed("new", "body")), refusal);
            assert_eq!(rig.depth("q"), 1);
            let beside_a_new_one = rig.put_all(vec![plain("q", "x"), keyed("k", "body")]);
            let takes_it = matches!(refusal, Code::TooLarge | Code::InvalidMessage);
            assert_eq!(beside_a_new_one.is_ok(), takes_it, "{attribute}");
        }
    }
}

fn with_persistence(key: &str, persistent: Option<bool>) -> PutRequest {
    let mut put = keyed(key, "body");
    put.options.persistent = persistent;
    put
}

#[test]
fn a_persistent_put_is_no_repeat_of_a_non_persistent_message() {
    let (yes, no) = (Some(true), Some(false));
    // The queue's default and the persistence of each put, then whether the second is a repeat.
    for (default, first, second, is_repeat) in [
        ("persistent", no, yes, false),
        ("persistent", no, None, false),
        ("non-persistent", None, yes, false),
        ("persistent", no, no, true),
        ("persistent", yes, no, true),
        ("non-persistent", no, None, true),
        ("non-persistent", yes, yes, true),
    ] {
        let mut rig = with_handler();
        rig.define("q", &[("default-persistence", default)]);
        let id = rig.put_all(vec![with_persistence("k", first)]).unwrap();
        let again = rig.put_all(vec![with_persistence("k", second)]);
        let expected = if is_repeat {
            Ok(id)
        } else {
            Err(Code::DuplicateKey)
        };
        let case = format!("{default} {first:?} {second:?}");
        assert_eq!(again.map_err(|it| it.code), expected, "{case}");
        let task = rig.next_task();
        let of_handler = task.put(with_persistence("k", second));
        assert_eq!(of_handler.is_ok(), is_repeat, "{case}");
        assert_eq!(rig.depth("q"), 1);
    }
}

#[test]
fn a_put_is_no_repeat_once_the_default_has_made_it_persistent() {
    let mut rig = Rig::new();
    rig.define("q", &[("default-persistence", "non-persistent")]);
    let first = rig.put_all(vec![keyed("k", "body")]).unwrap();
    rig.define(
        "q",
        &[
            ("default-persistence", "non-persistent"),
            ("put", "disabled"),
        ],
    );
    assert_eq!(rig.put_all(vec![keyed("k", "body")]).unwrap(), first);
    rig.define("q", &[("default-persistence", "persistent")]);
    for persistent in [None, Some(true)] {
        let again = rig.put_all(vec![with_persistence("k", persistent)]);
        assert_eq!(again.unwrap_err().code, Code::DuplicateKey);
    }
}

fn with_handler() -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    rig.trigger_plugin("in", &[("output", "q")], &[("in", &[])]);
    rig.put("in", "m");
    rig
}

#[test]
fn a_handlers_repeat_gets_the_first_answer_from_an_altered_queue() {
    for (attribute, value, _) in CHANGES {
        let mut rig = with_handler();
        let first = rig.put_all(vec![keyed("k", "body")]).unwrap();
        rig.define("q", &[(attribute, value)]);
        let task = rig.next_task();
        assert_eq!(task.put(keyed("k", "body")).unwrap().to_string(), first[0]);
        assert!(task.put(keyed("new", "body")).is_err());
    }
}

#[test]
fn a_retried_handler_meets_its_request_although_put_is_disabled() {
    let mut rig = with_handler();
    for _ in 0..2 {
        let task = rig.next_task();
        rig.got(&task);
        let answer = rig.ask(task.request(plain("q", "question"), 1));
        assert!(matches!(answer, Err(PortError::NoReply(_))), "{answer:?}");
        rig.define("q", &[("put", "disabled")]);
        let answer = rig.ask(task.request(plain("q", "another"), 1));
        assert!(matches!(answer, Err(PortError::Other(_))), "{answer:?}");
        rig.end(&task, retry());
        rig.advance(2_000);
    }
    assert_eq!(rig.bodies("q"), ["question"]);
}

#[test]
fn an_expired_key_is_forgotten_although_no_message_comes_due() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none"), ("idempotency-window", "1m")]);
    let options = PutOptions {
        idempotency_key: Some("k".to_owned()),
        ..PutOptions::default()
    };
    rig.put_with("q", "body", options);
    let is_stored = |rig: &Rig| {
        let key = rig.memory.key(&"q".parse().unwrap(), "k", Timestamp(0));
        key.unwrap().is_some()
    };
    assert!(is_stored(&rig));
    rig.advance(3 * 60_000);
    assert!(!is_stored(&rig));
}

const MINUTE: u64 = 60_000;

/// Returns a host that has handled `put` and has then been suspended for `minutes`. Its scheduler
/// has not run since.
fn suspended_after(put: fn(&mut Rig), minutes: u64) -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    bind(&mut rig, "amq.topic", "q", "#");
    put(&mut rig);
    rig.clock.advance(minutes * MINUTE);
    rig
}

fn put_keyed(rig: &mut Rig) {
    rig.put_all(vec![keyed("k", "body")]).unwrap();
}

fn publish_keyed(rig: &mut Rig) {
    let mut message = message("amq.topic", "a", "body");
    message.options.idempotency_key = Some("k".to_owned());
    publish(rig, message).unwrap();
}

fn reports_unchecked_keys(rig: &mut Rig) -> bool {
    (0..3).for_each(|_| rig.advance(1_000));
    rig.alarm("keys-unchecked").is_some()
}

#[test]
fn a_retry_that_waited_at_a_suspended_host_raises_an_alarm() {
    for put in [put_keyed, publish_keyed] {
        for scheduler_is_first in [false, true] {
            let mut rig = suspended_after(put, 11);
            if scheduler_is_first {
                rig.settle();
            }
            put(&mut rig);
            assert_eq!(rig.depth("q"), 2);
            let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
            assert!(reports_unchecked_keys(&mut rig));
        }
    }
}

#[test]
fn a_retry_that_waited_for_a_failover_raises_an_alarm() {
    for (minutes, is_raised) in [(0, false), (4, false), (6, true)] {
        let mut rig = suspended_after(put_keyed, 11).reopen(ManagerConfig::default(), Vec::new());
        rig.handle.alarms().report_put_wait(minutes * MINUTE);
        put_keyed(&mut rig);
        assert_eq!(rig.depth("q"), 2);
        assert_eq!(reports_unchecked_keys(&mut rig), is_raised);
    }
}

#[test]
fn a_publish_that_waited_for_a_full_store_raises_an_alarm() {
    for (seconds, is_raised) in [(8, false), (25, true)] {
        let (mut rig, store) = Rig::faulty();
        rig.define("q", &[("idempotency-window", "20s")]);
        bind(&mut rig, "amq.topic", "q", "#");
        publish_keyed(&mut rig);
        let mut retry = message("amq.topic", "a", "body");
        retry.options.idempotency_key = Some("k".to_owned());
        let mut publisher = rig.handle.exchanges().publisher(None);
        store.refuse_commit(oncue_store::CommitError::Full);
        publisher.push(rig.handle.exchanges().route(retry).unwrap());
        publisher.flush();
        (0..seconds).for_each(|_| rig.advance(1_000));
        rig.ask(std::future::poll_fn(|cx| {
            publisher.poll_results(cx, &mut Vec::new())
        }));
        assert_eq!(rig.depth("q"), 1 + u64::from(is_raised));
        assert_eq!(reports_unchecked_keys(&mut rig), is_raised);
    }
}

#[test]
fn a_publish_that_waited_in_its_socket_raises_an_alarm() {
    for (minutes, is_raised) in [(4, false), (6, true)] {
        let mut rig = suspended_after(publish_keyed, 0);
        let mut new = message("amq.topic", "a", "body");
        new.options.idempotency_key = Some("unknown".to_owned());
        let mut publisher = rig.handle.exchanges().publisher(None);
        publisher.note_wait(std::time::Duration::from_mins(minutes));
        publisher.push(rig.handle.exchanges().route(new).unwrap());
        rig.ask(std::future::poll_fn(|cx| {
            publisher.poll_results(cx, &mut Vec::new())
        }));
        assert_eq!(reports_unchecked_keys(&mut rig), is_raised);
    }
}

#[test]
fn a_retry_that_waited_for_its_transaction_raises_an_alarm() {
    for (in_socket, in_transaction, is_raised) in [(0, 4, false), (0, 11, true), (4, 7, true)] {
        let mut rig = suspended_after(publish_keyed, 0);
        let mut retry = message("amq.topic", "a", "body");
        retry.options.idempotency_key = Some("k".to_owned());
        let pass = |rig: &mut Rig, minutes| (0..minutes * 15).for_each(|_| rig.advance(4_000));
        pass(&mut rig, in_socket);
        let mut routed = rig.handle.exchanges().route(retry).unwrap();
        let wait = std::time::Duration::from_mins(in_socket);
        rig.handle.exchanges().note_wait(&mut routed, wait);
        pass(&mut rig, in_transaction);
        let mut receiver = crate::subscriptions::open(&mut rig);
        rig.ask(receiver.commit_routed(vec![routed], None)).unwrap();
        assert_eq!(rig.depth("q"), 1 + u64::from(is_raised));
        assert_eq!(reports_unchecked_keys(&mut rig), is_raised);
    }
}

#[test]
fn a_late_transaction_commits_its_alarm_with_its_messages() {
    // The publish waits for a suspended host, and is committed after the host has caught up.
    let (mut rig, store) = Rig::faulty();
    rig.define("q", &[]);
    bind(&mut rig, "amq.topic", "q", "#");
    publish_keyed(&mut rig);
    rig.clock.advance(11 * MINUTE);
    let mut retry = message("amq.topic", "a", "body");
    retry.options.idempotency_key = Some("k".to_owned());
    let mut routed = rig.handle.exchanges().route(retry).unwrap();
    let no_wait = std::time::Duration::ZERO;
    rig.handle.exchanges().note_wait(&mut routed, no_wait);
    (0..15).for_each(|_| rig.advance(1_000));
    let mut receiver = crate::subscriptions::open(&mut rig);
    store.stall();
    let _commit = receiver.commit_routed(vec![routed], None);
    rig.ask(tokio::task::yield_now());
    assert!(store.resume_one());
    let stored = rig.memory.state("oncue/manager", "late-arrivals");
    assert_eq!((rig.depth("q"), stored.unwrap().is_some()), (2, true));
}

#[test]
fn a_retry_that_waited_at_a_suspended_forwarder_raises_an_alarm() {
    for (minutes, is_raised) in [(4, false), (11, true)] {
        let mut rig = suspended_after(put_keyed, minutes);
        let queue = "q".parse().unwrap();
        (rig.handle.homes()).note_keyed_forward(&queue, &Default::default());
        assert_eq!(reports_unchecked_keys(&mut rig), is_raised);
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        assert_eq!(reports_unchecked_keys(&mut rig), is_raised);
    }
}

#[test]
fn a_suspension_raises_no_alarm_for_a_put_that_cannot_be_a_missed_retry() {
    let put_plain: fn(&mut Rig) = |rig| drop(rig.put("q", "body"));
    let put_new: fn(&mut Rig) = |rig| drop(rig.put_all(vec![keyed("new", "body")]).unwrap());
    for (minutes, seconds_since, put) in [
        (4, 0, put_new),
        (6, 0, put_keyed),
        (11, 0, put_plain),
        (11, 20, put_new),
    ] {
        let mut rig = suspended_after(put_keyed, minutes);
        (0..seconds_since).for_each(|_| rig.advance(1_000));
        put(&mut rig);
        assert!(!reports_unchecked_keys(&mut rig), "{minutes}");
    }
}
