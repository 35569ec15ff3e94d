use super::ArgumentValue::{Boolean, Integer, Other, Text};
use super::*;
use crate::amqp::{Properties, Publication};
use crate::definition::QueueDefinition;

const QUORUM: (&str, ArgumentValue<'_>) = ("x-queue-type", Text("quorum"));

fn durable(arguments: &[(&str, ArgumentValue<'_>)]) -> Result<Declaration, DeclarationError> {
    Declaration::new(true, false, false, arguments.iter().copied())
}

fn valid(arguments: &[(&str, ArgumentValue<'_>)]) -> Declaration {
    durable(arguments).expect("a valid declaration")
}

#[test]
fn an_invalid_or_unsupported_argument_is_named() {
    for argument in [
        ("x-message-ttl", Integer(-1)),
        ("x-message-ttl", Text("5")),
        ("x-expires", Integer(0)),
        ("x-max-priority", Integer(256)),
        ("x-max-length", Other),
        ("x-overflow", Text("drop-tail")),
        ("x-queue-type", Text("stream")),
        ("x-single-active-consumer", Integer(1)),
        ("x-dead-letter-exchange", Boolean(true)),
        ("x-dead-letter-routing-key", Text("alone")),
        ("x-delivery-limit", Integer(3)),
        ("x-consumer-timeout", Integer(1000)),
    ] {
        let error = durable(&[argument]).expect_err(argument.0).to_string();
        assert!(error.contains(argument.0), "{error}");
    }
    assert!(durable(&[QUORUM, ("x-max-priority", Integer(5))]).is_err());
    assert!(Declaration::new(false, false, false, [QUORUM]).is_err());
}

#[test]
fn a_redeclaration_may_differ_only_in_arguments_without_effect() {
    let queue = valid(&[("x-message-ttl", Integer(5))]);
    let same = valid(&[
        ("foo", Other),
        ("x-queue-type", Text("classic")),
        ("x-message-ttl", Integer(5)),
    ]);
    assert_eq!(queue.check_equivalent(&same), Ok(()));
    let difference = queue.check_equivalent(&valid(&[])).expect_err("no TTL");
    assert_eq!(difference.argument, "x-message-ttl");
    assert_eq!(difference.to_string(), "received none but current is '5'");
}

#[test]
fn a_defined_queue_accepts_only_what_it_already_does() {
    let attributes = QueueAttributes::default();
    let check = |declaration: Declaration| {
        let checked = declaration.check_provided_by(&attributes);
        checked.err().map(|it| it.argument)
    };
    assert_eq!(check(valid(&[("x-max-priority", Integer(9))])), None);
    assert_eq!(check(Declaration::default()), Some("durable"));
    for name in ["x-message-ttl", "x-max-length", "x-expires"] {
        assert_eq!(check(valid(&[(name, Integer(9))])), Some(name));
    }
}

#[test]
fn priorities_keep_their_order() {
    for max in 0..=u8::MAX {
        let queue = valid(&[("x-max-priority", Integer(max.into()))]);
        let mapped = Vec::from_iter((0..=u8::MAX).map(|it| queue.priority(it)));
        assert!(mapped.is_sorted(), "{max}");
        assert_eq!(mapped[..2], [0, max.min(1)]);
        assert_eq!(mapped[usize::from(max)], max.min(MAX_PRIORITY));
    }
    let ten = valid(&[("x-max-priority", Integer(10))]);
    assert!((0..=9).all(|priority| ten.priority(priority) == priority));
}

#[test]
fn only_a_quorum_queue_limits_deliveries() {
    let limit = |limit| valid(&[QUORUM, ("x-delivery-limit", Integer(limit))]).delivery_limit();
    assert_eq!(valid(&[]).delivery_limit(), None);
    assert_eq!(valid(&[QUORUM]).delivery_limit(), Some(20));
    assert_eq!((limit(0), limit(-1)), (Some(0), None));
}

#[test]
fn messages_that_consumers_are_about_to_take_are_no_excess() {
    let limits = [
        ("x-max-length", Integer(3)),
        ("x-max-length-bytes", Integer(100)),
    ];
    let arguments = valid(&limits).arguments;
    let excess = |messages, bytes, credit| arguments.excess(Length { messages, bytes }, credit);
    assert_eq!(
        [excess(3, 100, 0), excess(8, 8, 0), excess(8, 8, 4)],
        [0, 5, 1]
    );
    assert_eq!([excess(2, 101, 0), excess(2, 101, 2)], [1, 0]);
}

#[test]
fn extreme_arguments_give_attributes_that_can_be_stored() {
    for (ttl, length) in [(0, 0), (315_360_000_000, i64::MAX)] {
        let queue = valid(&[
            ("x-message-ttl", Integer(ttl)),
            ("x-max-length", Integer(length)),
            ("x-overflow", Text("reject-publish")),
        ]);
        let patch = queue.attributes();
        assert_eq!(QueueDefinition::from_operator(&patch).check(), []);
        assert_eq!(QueuePatch::parse(&patch.to_raw()), Ok(patch));
    }
}

fn die(message: &Publication, queue: &str, reason: DeathReason, has_history: bool) -> Republished {
    let death = Death {
        queue,
        reason,
        time: crate::time::Timestamp(7_000),
        has_history,
    };
    let arguments = valid(&[("x-dead-letter-exchange", Text("dlx"))]).arguments;
    death.republish(message, &arguments).expect("short names")
}

fn published() -> Publication {
    let properties = Properties {
        expiration: Some(b"500"),
        ..Properties::default()
    };
    Publication::new("orders", "order.new", &properties.encode()).expect("valid properties")
}

#[test]
fn a_death_is_recorded_once_per_queue_and_reason() {
    let first = die(&published(), "work", DeathReason::Rejected, false).publication;
    let second = die(&first, "wait", DeathReason::Expired, true).publication;
    let third = die(&second, "work", DeathReason::Rejected, true).publication;
    assert_eq!(
        (third.exchange(), third.routing_key()),
        ("dlx", "order.new")
    );
    assert_eq!(third.properties().expiration, None);
    assert_eq!(
        third.header("x-first-death-exchange"),
        Some("orders".into())
    );
    assert_eq!(third.header("x-last-death-exchange"), Some("dlx".into()));
    let Some(FieldValue::Array(history)) = third.header("x-death") else {
        panic!("no history");
    };
    let [FieldValue::Table(work), FieldValue::Table(wait)] = &history[..] else {
        panic!("{history:?}");
    };
    assert_eq!(work.get("count"), Some(&FieldValue::Int(2)));
    assert_eq!(work.get("original-expiration"), Some(&"500".into()));
    assert_eq!(wait.get("reason"), Some(&"expired".into()));
}

#[test]
fn hidden_keys_route_a_dead_letter_but_stay_out_of_its_history() {
    let list = |key: &str| FieldValue::Array(vec![key.into()]);
    let message = published().with_headers(&[("BCC", Some(list("hidden")))]);
    let letter = die(&message, "work", DeathReason::Rejected, false);
    assert_eq!(letter.keys, ["order.new", "hidden"]);
    let delivered = letter.publication.without_bcc().to_text();
    assert!(!delivered.contains("hidden"), "{delivered}");
}

#[test]
fn a_dead_letter_routing_key_keeps_the_cc_header_but_ends_its_effect() {
    let copies = Some(FieldValue::Array(vec!["copy".into()]));
    let hidden = Some(FieldValue::Array(Vec::new()));
    let message = published().with_headers(&[("CC", copies.clone()), ("BCC", hidden)]);
    let plain = die(&message, "a", DeathReason::Rejected, false).publication;
    let again = die(&plain, "b", DeathReason::Rejected, true);
    assert_eq!(again.keys, ["order.new", "copy"]);

    let declaration = valid(&[
        ("x-dead-letter-exchange", Text("dlx")),
        ("x-dead-letter-routing-key", Text("key")),
    ]);
    let death = Death {
        queue: "a",
        reason: DeathReason::Rejected,
        time: crate::time::Timestamp(7_000),
        has_history: false,
    };
    let letter = death.republish(&message, &declaration.arguments);
    let rerouted = letter.expect("short names").publication;
    assert_eq!(rerouted.header("CC"), copies);
    let again = die(&rerouted, "b", DeathReason::Rejected, true);
    assert_eq!(again.keys, ["key"]);
}

#[test]
fn only_a_loop_without_a_client_in_it_is_a_cycle() {
    let expired = die(&published(), "a", DeathReason::Expired, false).publication;
    let from_b = |reason, has_history| die(&expired, "b", reason, has_history);
    assert!(from_b(DeathReason::MaxLength, true).would_cycle("a"));
    assert!(from_b(DeathReason::Expired, true).would_cycle("b"));
    assert!(!from_b(DeathReason::Expired, true).would_cycle("c"));
    assert!(!from_b(DeathReason::Rejected, true).would_cycle("a"));
    assert!(!from_b(DeathReason::Expired, false).would_cycle("a"));
}
