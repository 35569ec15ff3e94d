//! A request that is retried by another version of the plugin, or with other settings.

use std::sync::Arc;

use oncue_core::outcome::CallEnd;
use oncue_core::rollout::Side;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::tasks::{Handler, TaskSession, drain};

use crate::rig::Rig;
use crate::rollouts::roll_out;
use crate::values::{name, plain, report, trapped};

/// A handler that sends one request. The next version always fails afterwards.
struct Charges {
    session: Arc<TaskSession>,
    side: Side,
    next_body: &'static str,
    refusals: Vec<String>,
}

impl Handler for Charges {
    async fn call(&mut self, _: &Arc<Delivered>) -> CallReport {
        let body = match self.side {
            Side::Next => self.next_body,
            Side::Current => "charge 10",
        };
        match self.session.request(plain("out", body), 1).await {
            Err(PortError::Cut(reason)) => self.refusals.push(reason),
            _ if self.side == Side::Current => return report(CallEnd::Ok),
            _ => {}
        }
        report(trapped())
    }

    fn choose(&mut self, side: Side) -> bool {
        self.side = side;
        true
    }
}

#[test]
fn the_fallback_version_is_refused_only_if_its_request_differs() {
    for (next_body, refused) in [("charge 10", 0), ("charge 1000", 1)] {
        let mut rig = Rig::new();
        roll_out(&mut rig, &[("rollout.share", "100")]);
        rig.put("in", "order");
        let session = rig.next_task();
        let mut handler = Charges {
            session: Arc::clone(&session),
            side: Side::Current,
            next_body,
            refusals: Vec::new(),
        };
        rig.ask(drain::drain(&session, &mut handler));
        session.finish(TaskCost::default());
        rig.settle();
        assert_eq!(handler.refusals.len(), refused, "{next_body}");
        for reason in &handler.refusals {
            assert!(reason.ends_with("[request-changed]"), "{reason}");
        }
        assert_eq!(rig.bodies("out"), [next_body]);
        assert_eq!(rig.bodies("oncue.dead-letter").len(), refused);

        let handle = rig.handle.clone();
        let plugins = rig.ask(handle.plugins().list(None, usize::MAX));
        let rollout = plugins.expect("plugins").remove(0).rollout;
        assert_eq!(rollout.expect("a rollout").regressions, 1);
    }
}

#[test]
fn a_changed_request_is_refused_after_a_change_of_the_settings_that_a_handler_can_read() {
    for (setting, body, is_refused) in [
        (("config", "currency=EUR"), "charge EUR", true),
        (("grants.environment", "CURRENCY=EUR"), "charge EUR", true),
        (("user-data", "EUR"), "charge EUR", true),
        (("environment-data", "EUR"), "charge EUR", true),
        (("config", "currency=EUR"), "charge USD", false),
        (("description", "Charges"), "charge EUR", false),
    ] {
        let mut rig = Rig::new();
        rig.define("out", &[]);
        let grant = ("grants.put", "out");
        rig.plugin("p", &[grant], &[("in", &[])]);
        rig.put("in", "order");
        assert!(!is_request_refused(&mut rig, "charge USD"));
        rig.plugin("p", &[grant, setting], &[("in", &[])]);
        rig.advance(60_000);
        let refused = is_request_refused(&mut rig, body);
        assert_eq!(refused, is_refused, "{setting:?} {body}");
        assert_eq!(rig.bodies("out"), ["charge USD"]);
    }
}

/// Runs one failing attempt that sends `body`, and returns whether the request was refused.
fn is_request_refused(rig: &mut Rig, body: &'static str) -> bool {
    let session = rig.next_task();
    let mut handler = Charges {
        session: Arc::clone(&session),
        side: Side::Next,
        next_body: body,
        refusals: Vec::new(),
    };
    rig.ask(drain::drain(&session, &mut handler));
    session.finish(TaskCost::default());
    rig.settle();
    let mut refusals = handler.refusals.iter();
    refusals.any(|reason| reason.ends_with("[request-changed]"))
}

/// A handler that sends a list of requests and then ends. The name `state` reads a key.
struct Sends {
    session: Arc<TaskSession>,
    requests: &'static [(&'static str, &'static str)],
    is_refused: bool,
    end: fn() -> CallEnd,
}

impl Handler for Sends {
    async fn call(&mut self, _: &Arc<Delivered>) -> CallReport {
        for (queue, body) in self.requests {
            if *queue == "state" {
                self.session.state_get("default", body).unwrap();
                continue;
            }
            let result = self.session.request(plain(queue, body), 1).await;
            self.is_refused |= matches!(result, Err(PortError::Cut(_)));
        }
        report((self.end)())
    }
}

/// Returns a manager with one message for a handler that may send requests to `rates` and `pay`.
fn with_order() -> Rig {
    let mut rig = Rig::new();
    rig.define("rates", &[]);
    rig.define("pay", &[]);
    rig.plugin("p", &[("grants.put", "*")], &[("in", &[])]);
    rig.put("in", "order");
    rig
}

/// Runs one failing attempt that sends `requests`, and returns whether the host refused one.
fn attempt(rig: &mut Rig, requests: &'static [(&'static str, &'static str)]) -> bool {
    attempt_ending(rig, requests, trapped)
}

fn attempt_ending(
    rig: &mut Rig,
    requests: &'static [(&'static str, &'static str)],
    end: fn() -> CallEnd,
) -> bool {
    let session = rig.next_task();
    let mut handler = Sends {
        end,
        session: Arc::clone(&session),
        requests,
        is_refused: false,
    };
    rig.ask(drain::drain(&session, &mut handler));
    session.finish(TaskCost::default());
    rig.settle();
    rig.advance(60_000);
    handler.is_refused
}

#[test]
fn a_retry_sends_a_request_that_its_queue_refused_before() {
    const BOTH: &[(&str, &str)] = &[("pay", "long"), ("pay", "b")];
    let mut rig = with_order();
    rig.define("pay", &[("max-message-length", "1")]);
    assert!(!attempt(&mut rig, BOTH));
    rig.define("pay", &[("max-message-length", "9")]);
    assert!(!attempt(&mut rig, BOTH));
    assert_eq!(rig.bodies("pay"), ["b", "long"]);
}

#[test]
fn a_changed_request_does_not_take_the_position_of_a_refused_one() {
    let mut rig = with_order();
    rig.define("pay", &[("max-message-length", "1")]);
    assert!(!attempt(&mut rig, &[("pay", "long"), ("pay", "a")]));
    assert!(attempt(&mut rig, &[("pay", "b")]));
    assert_eq!(rig.bodies("pay"), ["a"]);
}

#[test]
fn a_request_is_not_repeated_to_a_queue_that_was_defined_again() {
    let mut rig = with_order();
    assert!(!attempt(&mut rig, &[("pay", "a")]));
    let handle = rig.handle.clone();
    let deletion = async move { handle.queues().delete(name("pay"), true).await };
    rig.ask(deletion).expect("deleted");
    rig.define("pay", &[]);
    assert!(attempt(&mut rig, &[("pay", "a")]));
    assert_eq!(rig.depth("pay"), 0);
}

#[test]
fn a_retry_that_adds_or_skips_a_request_repeats_nothing() {
    const RATE: (&str, &str) = ("rates", "EUR");
    const A: (&str, &str) = ("pay", "a");
    const B: (&str, &str) = ("pay", "b");
    let cases: [(&[_], &[_], &[&str], bool); 10] = [
        (&[RATE, A, B], &[B, ("pay", "c")], &["a", "b"], true),
        (&[A, B], &[B, ("pay", "c")], &["a", "b"], true),
        (&[A, B], &[B, A], &["a", "b"], false),
        (&[A, B], &[B], &["a", "b"], false),
        (&[B], &[A, B], &["b"], true),
        (&[RATE, A, B], &[A, B], &["a", "b"], false),
        (&[A, B], &[RATE, A, B], &["a", "b"], false),
        (&[RATE, A], &[A, A], &["a", "a"], false),
        (&[RATE], &[A], &["a"], false),
        (&[RATE, A], &[B], &["a"], true),
    ];
    for (first, retry, paid, is_refused) in cases {
        let mut rig = with_order();
        for (requests, is_refused) in [(first, false), (retry, is_refused), (retry, is_refused)] {
            assert_eq!(
                attempt(&mut rig, requests),
                is_refused,
                "{first:?} {retry:?}"
            );
        }
        assert_eq!(rig.bodies("pay"), paid, "{first:?} {retry:?}");
    }
}

#[test]
fn a_changed_request_is_refused_if_the_handler_read_other_state() {
    let mut rig = with_order();
    assert!(!attempt(&mut rig, &[("state", "credit"), ("pay", "70")]));
    assert!(!attempt(&mut rig, &[("state", "other"), ("pay", "70")]));
    assert!(attempt(&mut rig, &[("state", "other"), ("pay", "100")]));
    assert_eq!(rig.bodies("pay"), ["70"]);
    assert!(rig.alarm("request-in-doubt").is_none());
}

#[test]
fn a_changed_request_that_gets_the_first_reply_raises_an_alarm_for_an_hour() {
    let mut rig = with_order();
    assert!(!attempt(&mut rig, &[("pay", "at 9:00")]));
    assert!(!attempt(&mut rig, &[("pay", "at 9:01")]));
    assert_eq!(rig.bodies("pay"), ["at 9:00"]);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.advance(2_000);
    let alarm = rig.alarm("request-in-doubt").expect("an alarm");
    assert_eq!(alarm.queue, Some(name("in")));
    rig.advance(3_600_000);
    assert!(rig.alarm("request-in-doubt").is_none());
}

#[test]
fn a_retry_that_succeeds_without_an_earlier_request_raises_an_alarm() {
    const RATE: (&str, &str) = ("rates", "EUR");
    const PAY: (&str, &str) = ("pay", "a");
    let cases: [(&[_], bool); 5] = [
        (&[RATE, PAY], false),
        (&[PAY, RATE, RATE], false),
        (&[RATE], true),
        (&[RATE, ("rates", "a")], true),
        (&[], true),
    ];
    for (retry, is_raised) in cases {
        let mut rig = with_order();
        assert!(!attempt(&mut rig, &[RATE, PAY]));
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        rig.plugin("p", &[("grants.put", "*")], &[("in", &[])]);
        assert!(!attempt_ending(&mut rig, retry, || CallEnd::Ok));
        assert_eq!(rig.depth("in"), 0);
        let alarm = rig.alarm("request-in-doubt");
        assert_eq!(alarm.is_some(), is_raised, "{retry:?}");
    }
}
