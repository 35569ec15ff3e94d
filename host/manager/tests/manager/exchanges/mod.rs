//! Exchanges and bindings: how they are stored, and how messages are published through them.

mod alternates;
mod handlers;
mod publisher;
mod restarts;
mod takeovers;

use oncue_core::amqp::{FieldTable, FieldValue, Properties, Publication, TableRef};
use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue;
use oncue_core::exchange::{
    BINDING_ROW, Binding, Creator, Destination, ExchangeDefinition, ExchangeKind, ExchangeName,
};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::routing::{BindingFilter, Publish, Published, RoutingChange};
use oncue_manager::{ApiError, ManagerConfig};
use oncue_store::{CommitError, Store as _};

use crate::rig::Rig;
use crate::values::name;

fn exchange(text: &str) -> ExchangeName {
    ExchangeName::new(text).unwrap()
}

fn binding(source: &str, queue: &str, key: &str) -> Binding {
    Binding::new(exchange(source), Destination::Queue(name(queue)), key)
}

fn change(rig: &mut Rig, change: RoutingChange) -> Result<bool, Code> {
    let handle = rig.handle.clone();
    let changed = rig.ask(async move { handle.exchanges().change(change, Creator::Host).await });
    changed.map_err(|error| error.code)
}

fn declare(rig: &mut Rig, text: &str, definition: ExchangeDefinition) {
    assert_eq!(
        change(rig, RoutingChange::Declare(exchange(text), definition)),
        Ok(true)
    );
}

pub(crate) fn bind(rig: &mut Rig, source: &str, queue: &str, key: &str) {
    assert_eq!(
        change(rig, RoutingChange::Bind(binding(source, queue, key))),
        Ok(true)
    );
}

/// Defines a queue without a trigger, and binds it to `amq.topic`.
fn subscribe(rig: &mut Rig, queue: &str, key: &str) {
    rig.define(queue, &[("trigger", "none")]);
    bind(rig, "amq.topic", queue, key);
}

pub(crate) fn message(to: &str, key: &str, body: &str) -> Publish {
    Publish {
        exchange: exchange(to),
        key: key.to_owned(),
        body: body.to_owned().into(),
        options: PutOptions::default(),
    }
}

/// Publishes a message in a unit of work of its own, and returns the number of its copies.
pub(crate) fn publish(rig: &mut Rig, message: Publish) -> Result<u32, ApiError> {
    let handle = rig.handle.clone();
    let results = rig.ask(handle.exchanges().commit_publishing(
        Unit::default(),
        vec![message],
        None,
    ))?;
    match &results[..] {
        [Published::Routed { queues, .. }] => Ok(*queues),
        [Published::Unroutable(_)] => Ok(0),
        other => panic!("{other:?}"),
    }
}

/// Returns the keys of all bindings.
fn keys(rig: &Rig) -> Vec<String> {
    let exchanges = rig.handle.exchanges();
    let all = exchanges.bindings(&BindingFilter::default(), (0, usize::MAX), &|_| true);
    all.into_iter().map(|it| it.rule.key).collect()
}

fn restarted(rig: Rig) -> Rig {
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    rig
}

#[test]
fn a_message_reaches_each_matching_queue_once_in_one_commit() {
    let rig = &mut Rig::new();
    subscribe(rig, "billing", "order.*");
    subscribe(rig, "audit", "#");
    bind(rig, "amq.topic", "audit", "*.new");
    subscribe(rig, "other", "invoice.#");
    let before = rig.memory_commits();
    assert_eq!(
        publish(rig, message("amq.topic", "order.new", "a")).unwrap(),
        2
    );
    assert_eq!(rig.memory_commits(), before + 1);
    assert_eq!(
        [rig.depth("billing"), rig.depth("audit"), rig.depth("other")],
        [1, 1, 0]
    );
    let origin = rig.browse("audit").remove(0).message.header.amqp.unwrap();
    assert_eq!(
        (origin.exchange(), origin.routing_key()),
        ("amq.topic", "order.new")
    );

    assert_eq!(publish(rig, message("amq.direct", "none", "b")).unwrap(), 0);
    let view = rig.handle.exchanges().get(&exchange("amq.direct")).unwrap();
    assert_eq!((view.published, view.unroutable), (1, 1));
}

#[test]
fn one_refusing_queue_keeps_the_message_from_all_and_is_not_named() {
    let rig = &mut Rig::new();
    subscribe(rig, "a-roomy", "#");
    subscribe(rig, "b-secret", "#");
    rig.define("b-secret", &[("max-depth", "1")]);
    rig.put("b-secret", "first");
    let error = publish(rig, message("amq.topic", "k", "x")).unwrap_err();
    assert_eq!((error.code, rig.depth("a-roomy")), (Code::QueueFull, 0));
    assert!(!error.message.contains("b-secret"), "{error}");
    assert!(error.advice.unwrap().render(|_| true).contains("b-secret"));
}

#[test]
fn cc_and_bcc_add_routing_keys_and_bcc_is_hidden() {
    let rig = &mut Rig::new();
    for queue in ["to", "cc", "bcc"] {
        subscribe(rig, queue, queue);
    }
    let list = |key: &str| FieldValue::Array(vec![key.into()]);
    let table = FieldTable::from_iter([("CC", list("cc")), ("BCC", list("bcc"))]).encode();
    let properties = Properties {
        headers: Some(TableRef::new(&table).unwrap()),
        ..Properties::default()
    };
    let mut sent = message("amq.topic", "to", "x");
    let publication = Publication::new("amq.topic", "to", &properties.encode()).unwrap();
    sent.options = options_of(publication).unwrap();
    assert_eq!(publish(rig, sent).unwrap(), 3);
    let stored = rig.browse("bcc").remove(0).message.header.amqp.unwrap();
    assert_eq!(stored.header("BCC"), Some(list("bcc")));
    let delivered = stored.without_bcc();
    assert_eq!(
        (delivered.header("CC"), delivered.header("BCC")),
        (Some(list("cc")), None)
    );
}

#[test]
fn only_bindings_to_durable_queues_are_written_and_recovered() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none")]);
    let definition = ExchangeDefinition::new(ExchangeKind::Topic);
    declare(&mut rig, "kept / é", definition);
    bind(&mut rig, "kept / é", "q", "a.*");
    bind(&mut rig, "kept / é", "q", "removed");
    let removed = RoutingChange::Unbind(binding("kept / é", "q", "removed"));
    assert_eq!(change(&mut rig, removed), Ok(true));
    let _owner = crate::declared::declare_exclusive(&mut rig, "own");
    let before = rig.memory_commits();
    bind(&mut rig, "kept / é", "own", "#");
    assert_eq!(rig.memory_commits(), before);

    let mut rig = restarted(rig);
    // A new binding must not take the row of a recovered one.
    bind(&mut rig, "kept / é", "q", "b.*");
    let rig = &mut restarted(rig);
    assert_eq!(keys(rig), ["a.*", "b.*"]);
    assert_eq!(publish(rig, message("kept / é", "a.b", "x")).unwrap(), 1);
    let error = publish(rig, message("absent", "a.b", "x")).unwrap_err();
    assert_eq!(error.code, Code::UnknownExchange);
}

#[test]
fn a_binding_that_a_repair_left_with_two_rows_stays_removed() {
    let mut rig = Rig::new();
    subscribe(&mut rig, "q", "k");
    let twice = binding("amq.topic", "q", "k");
    let value = serde_json::json!({ "binding": twice }).to_string();
    let row = RecordChange {
        kind: RecordKind::Host,
        name: format!("{BINDING_ROW}7"),
        value: Some(value.into()),
    };
    let commit = rig.memory.commit(Unit {
        records: vec![row],
        ..Unit::default()
    });
    rig.ask(commit).expect("committed");
    let mut rig = restarted(rig);
    assert_eq!(change(&mut rig, RoutingChange::Unbind(twice)), Ok(true));
    assert!(keys(&restarted(rig)).is_empty());
}

#[test]
fn deleting_a_queue_removes_its_bindings_and_an_auto_delete_exchange() {
    let mut rig = Rig::new();
    let mut definition = ExchangeDefinition::new(ExchangeKind::Fanout);
    definition.auto_delete = true;
    declare(&mut rig, "x", definition);
    subscribe(&mut rig, "q", "#");
    bind(&mut rig, "x", "q", "");
    let handle = rig.handle.clone();
    rig.ask(async move { handle.queues().delete(name("q"), false).await })
        .unwrap();
    rig.define("q", &[]);
    assert!(keys(&rig).is_empty());
    let rig = restarted(rig);
    assert!(keys(&rig).is_empty() && rig.handle.exchanges().get(&exchange("x")).is_err());
}

#[test]
fn a_change_whose_write_fails_has_no_effect() {
    let (mut rig, store) = Rig::faulty();
    subscribe(&mut rig, "q", "kept");
    for attempt in [
        RoutingChange::Bind(binding("amq.topic", "q", "new")),
        RoutingChange::Unbind(binding("amq.topic", "q", "kept")),
    ] {
        store.refuse_commit(CommitError::Full);
        assert_eq!(change(&mut rig, attempt), Err(Code::StoreFull));
        assert_eq!(keys(&rig), ["kept"]);
    }
    let missing = RoutingChange::Bind(binding("amq.topic", "missing", ""));
    assert_eq!(change(&mut rig, missing), Err(Code::UnknownQueue));
}

#[test]
fn the_idempotency_key_of_a_publish_is_scoped_to_its_exchange() {
    let rig = &mut Rig::new();
    subscribe(rig, "q", "#");
    bind(rig, "amq.fanout", "q", "");
    let sent = [
        ("", "direct"),
        ("amq.topic", "a"),
        ("amq.topic", "a"),
        ("amq.fanout", "a"),
    ];
    let keyed = |to: &str, body: &str| {
        let mut keyed = message(to, "q", body);
        keyed.options.idempotency_key = Some("k".repeat(256));
        keyed
    };
    for (to, body) in sent {
        assert_eq!(publish(rig, keyed(to, body)).expect("a publish"), 1);
    }
    assert_eq!(rig.bodies("q"), ["direct", "a", "a"]);
    let error = publish(rig, keyed("amq.topic", "b")).expect_err("a reused key");
    assert_eq!(error.code, Code::DuplicateKey);
    let mut other_event = keyed("amq.topic", "a");
    other_event.key = "other".to_owned();
    let error = publish(rig, other_event).expect_err("another routing key");
    assert_eq!(error.code, Code::DuplicateKey);
}

#[test]
fn a_subscribers_time_to_live_does_not_fail_a_delayed_publish() {
    let rig = &mut Rig::new();
    let arguments = [("x-message-ttl", ArgumentValue::Integer(1_000))];
    crate::declared::declare(rig, "brief", &arguments);
    bind(rig, "amq.topic", "brief", "#");
    let mut delayed = message("amq.topic", "k", "x");
    delayed.options.delay = Some(60_000);
    assert_eq!(publish(rig, delayed).expect("a publish"), 1);
}

#[test]
fn a_persistent_publish_is_no_repeat_of_one_without_a_delivery_mode() {
    let rig = &mut Rig::new();
    crate::declared::declare(rig, "q", &[]);
    bind(rig, "amq.topic", "q", "#");
    let mut send = |delivery_mode| {
        let properties = Properties {
            delivery_mode,
            ..Properties::default()
        };
        let publication = Publication::new("amq.topic", "k", &properties.encode()).unwrap();
        let mut keyed = message("amq.topic", "k", "x");
        keyed.options = options_of(publication).expect("valid properties");
        keyed.options.idempotency_key = Some("once".to_owned());
        publish(rig, keyed).map(drop).map_err(|error| error.code)
    };
    assert_eq!(send(None), Ok(()));
    assert_eq!(send(None), Ok(()));
    assert_eq!(send(Some(2)), Err(Code::DuplicateKey));
    assert_eq!(rig.depth("q"), 1);
}

#[test]
fn a_subscribers_queue_does_not_refuse_a_reused_idempotency_key() {
    let rig = &mut Rig::new();
    subscribe(rig, "placed", "placed");
    rig.define("paid", &[("trigger", "none"), ("idempotency-window", "1s")]);
    bind(rig, "amq.topic", "paid", "paid");
    let _owner = crate::declared::declare_exclusive(rig, "tap");
    bind(rig, "amq.topic", "tap", "#");
    let send = |rig: &mut Rig, key: &str, body: &str| {
        let mut keyed = message("amq.topic", key, body);
        keyed.options.idempotency_key = Some("order".to_owned());
        publish(rig, keyed).map_err(|error| error.code)
    };
    for key in ["placed", "paid", "paid"] {
        assert_eq!(send(rig, key, "a"), Ok(2));
    }
    assert_eq!(send(rig, "paid", "b"), Err(Code::DuplicateKey));
    rig.advance(2_000);
    assert_eq!(send(rig, "paid", "b"), Ok(2));
    assert_eq!(rig.bodies("paid"), ["a", "b"]);
    assert_eq!(rig.depth("tap"), 3);
}

#[test]
fn the_alarm_for_an_unusable_alternate_survives_a_crash() {
    let mut rig = Rig::new();
    let front = ExchangeDefinition {
        alternate: Some(exchange("rest")),
        ..ExchangeDefinition::new(ExchangeKind::Direct)
    };
    declare(&mut rig, "front", front);
    let accepted = message("front", "key", "x");
    rig.handle.exchanges().report_dropped(&accepted);
    rig.advance(2_000);
    let mut rig = rig.reopen(Default::default(), Vec::new());
    rig.advance(2_000);
    assert!(rig.alarm("messages-dropped").is_some());
    rig.advance(3_600_000);
    assert!(rig.alarm("messages-dropped").is_none());
}

#[test]
fn a_message_that_an_alternate_cannot_keep_raises_an_alarm() {
    let mut rig = Rig::new();
    let front = ExchangeDefinition {
        alternate: Some(exchange("rest")),
        ..ExchangeDefinition::new(ExchangeKind::Direct)
    };
    declare(&mut rig, "front", front);
    let is_reported = |rig: &mut Rig, copies: u32| {
        rig.advance(3_600_000);
        assert!(rig.alarm("messages-dropped").is_none());
        let published = publish(rig, message("front", "key", "x"));
        assert_eq!(published.expect("a publish"), copies);
        rig.advance(2_000);
        // The caller may still refuse or return the message.
        assert!(rig.alarm("messages-dropped").is_none());
        let accepted = message("front", "key", "x");
        rig.handle.exchanges().report_dropped(&accepted);
        rig.advance(2_000);
        let alarm = rig.alarm("messages-dropped");
        alarm.is_some_and(|it| it.detail.contains("\"front\"") && it.cure.contains("alternate"))
    };
    assert!(is_reported(&mut rig, 0), "the alternate is missing");
    let rest = ExchangeDefinition::new(ExchangeKind::Fanout);
    declare(&mut rig, "rest", rest);
    assert!(is_reported(&mut rig, 0), "the alternate has no bindings");
    rig.define("kept", &[("trigger", "none")]);
    bind(&mut rig, "rest", "kept", "");
    assert!(!is_reported(&mut rig, 1));
    let side = ExchangeDefinition {
        alternate: Some(exchange("missing")),
        ..ExchangeDefinition::new(ExchangeKind::Direct)
    };
    declare(&mut rig, "side", side);
    let onward = Destination::Exchange(exchange("side"));
    let onward = Binding::new(exchange("rest"), onward, "");
    assert_eq!(change(&mut rig, RoutingChange::Bind(onward)), Ok(true));
    assert!(!is_reported(&mut rig, 1), "another queue has a copy");
}

#[test]
fn routing_stops_once_the_fan_out_of_a_unit_is_too_large() {
    let rig = &mut Rig::new();
    subscribe(rig, "billing", "#");
    subscribe(rig, "audit", "#");
    let mut all = vec![message("amq.topic", "key", &"x".repeat(1 << 20)); 257];
    all.push(message("missing", "key", "never routed"));
    let handle = rig.handle.clone();
    let exchanges = handle.exchanges();
    let result = rig.ask(exchanges.commit_publishing(Unit::default(), all, None));
    assert_eq!(result.unwrap_err().code, Code::UnitTooLarge);
}
