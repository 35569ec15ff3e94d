//! Handlers publish, and manifests subscribe.

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::definition::Pattern;
use oncue_core::exchange::{ExchangeDefinition, ExchangeKind};
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::declared::DeleteIf;
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::routing::{ExchangeAttributes, RoutingChange};
use oncue_manager::contract::status::HostEvent;

use super::{binding, change, declare, exchange, keys, message, subscribe};
use crate::declared;
use crate::rig::Rig;
use crate::values::{ready, trapped, update};

/// Runs a handler that publishes once and then ends with `end`. Returns the publish's result.
fn run_publisher(rig: &mut Rig, to: &str, end: CallEnd) -> Result<u32, PortError> {
    rig.put("in", "x");
    let task = rig.task_of("in");
    rig.got(&task);
    let result = rig.drive(task.publish(message(to, "key", "copy")));
    assert_eq!(rig.depth("a"), 0, "a copy is invisible until the commit");
    rig.end(&task, end);
    result
}

fn publishing_rig() -> Rig {
    let mut rig = Rig::new();
    rig.trigger_plugin("p", &[("grants.publish", "amq.topic")], &[("in", &[])]);
    subscribe(&mut rig, "a", "#");
    subscribe(&mut rig, "b", "#");
    rig
}

#[test]
fn a_handlers_copies_commit_with_its_unit_of_work() {
    let rig = &mut publishing_rig();
    assert_eq!(run_publisher(rig, "amq.topic", CallEnd::Ok), Ok(2));
    let header = rig.browse("b").remove(0).message.header;
    assert_eq!(
        (header.hop_count, header.put_by.as_deref()),
        (1, Some("process/p"))
    );

    let rig = &mut publishing_rig();
    assert_eq!(run_publisher(rig, "amq.topic", trapped()), Ok(2));
    assert_eq!([rig.depth("a"), rig.depth("b")], [0, 0]);
}

#[test]
fn a_handler_needs_a_grant_and_publishes_to_all_queues_or_none() {
    let rig = &mut publishing_rig();
    for denied in ["amq.direct", ""] {
        let result = run_publisher(rig, denied, CallEnd::Ok);
        assert!(
            matches!(result, Err(PortError::NotGranted(_))),
            "{result:?}"
        );
    }
    rig.define("b", &[("max-message-length", "1")]);
    let result = run_publisher(rig, "amq.topic", CallEnd::Ok);
    assert!(matches!(result, Err(PortError::TooLarge(_))), "{result:?}");
    let text = result.expect_err("a refusal").to_string();
    assert!(
        text.contains("amq.topic") && !text.contains("\"b\""),
        "{text}"
    );
    assert_eq!([rig.depth("in"), rig.depth("a")], [0, 0]);
}

#[test]
fn a_manifest_subscribes_only_while_the_exchange_admits_its_plugin() {
    let rig = &mut Rig::new();
    let load = |rig: &mut Rig, key: &str| {
        let mut plugin = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
        let routing = &mut plugin.definitions.as_mut().unwrap().routing;
        routing.bindings.push(binding("orders", "in", key));
        rig.update(plugin).unwrap();
    };
    let admit = |rig: &mut Rig, plugins: &str| {
        let (topic, plugins) = (
            ExchangeDefinition::new(ExchangeKind::Topic),
            Pattern::new(plugins),
        );
        let define = RoutingChange::Define(exchange("orders"), topic, vec![plugins.unwrap()]);
        assert_eq!(change(rig, define), Ok(true));
    };
    let state = |rig: &mut Rig| (keys(rig).join(" "), rig.alarm("binding-missing").is_some());

    load(rig, "order.*");
    assert_eq!(state(rig), (String::new(), true));
    admit(rig, "shipping");
    assert_eq!(state(rig), (String::new(), true));
    admit(rig, "bill*");
    assert_eq!(state(rig), ("order.*".to_owned(), false));

    // A new manifest replaces the plugin's own bindings, but not an operator's.
    super::bind(rig, "orders", "in", "manual");
    load(rig, "order.paid");
    assert_eq!(state(rig), ("manual order.paid".to_owned(), false));

    // A component whose manifest is missing keeps the bindings.
    let mut bare = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
    bare.definitions.as_mut().unwrap().routing.keeps_bindings = true;
    rig.update(bare).unwrap();
    assert_eq!(state(rig), ("manual order.paid".to_owned(), false));

    load(rig, "order.paid");
    admit(rig, "shipping");
    assert_eq!(state(rig), ("manual".to_owned(), true));
}

#[test]
fn a_removed_plugins_routing_raises_an_alarm_until_it_matches_the_new_manifest() {
    let rig = &mut Rig::new();
    let topic = ExchangeDefinition::new(ExchangeKind::Topic);
    let patterns = |text: &str| vec![Pattern::new(text).expect("a pattern")];
    let load = |rig: &mut Rig, name: &str, subscribers: &str, key: &str| {
        let mut plugin = update(name, ready(name, "1"), &[], &[("in", &[])]);
        let routing = &mut plugin.definitions.as_mut().expect("a manifest").routing;
        let attributes = ExchangeAttributes {
            definition: topic.clone(),
            subscribers: patterns(subscribers),
        };
        routing.exchanges.push((exchange("orders"), attributes));
        routing.bindings.push(binding("orders", "in", key));
        rig.update(plugin).expect("the plugin loads");
    };
    load(rig, "billing", "b*", "old");
    let removed = update("billing", PluginState::Removed, &[], &[]);
    rig.update(removed).expect("the plugin is removed");
    load(rig, "billing2", "billing*", "new");
    let detail = rig.alarm("binding-missing").expect("an alarm").detail;
    assert!(
        detail.contains("orders --subscribers 'billing*'"),
        "{detail}"
    );
    assert!(detail.contains("unbind orders in --key=old"), "{detail}");

    let define = RoutingChange::Define(exchange("orders"), topic, patterns("billing*"));
    assert_eq!(change(rig, define), Ok(true));
    assert!(rig.alarm("binding-missing").is_some());
    let unbind = RoutingChange::Unbind(binding("orders", "in", "old"));
    assert_eq!(change(rig, unbind), Ok(true));
    assert!(rig.alarm("binding-missing").is_none());
}

#[test]
fn changing_a_manifests_binding_key_raises_no_alarm() {
    let rig = &mut Rig::new();
    let topic = ExchangeDefinition::new(ExchangeKind::Topic);
    let plugins = vec![Pattern::new("billing").unwrap()];
    let define = RoutingChange::Define(exchange("orders"), topic, plugins);
    assert_eq!(change(rig, define), Ok(true));
    let mut events = rig.handle.events();
    for key in ["old", "new"] {
        let mut plugin = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
        let routing = &mut plugin.definitions.as_mut().unwrap().routing;
        routing.bindings.push(binding("orders", "in", key));
        rig.update(plugin).unwrap();
        assert_eq!(keys(rig).join(" "), key);
    }
    while let Ok(event) = events.try_recv() {
        assert!(!matches!(event, HostEvent::Alarm { .. }), "{event:?}");
    }
}

#[test]
fn the_alarm_names_several_missing_bindings_and_counts_the_rest() {
    let rig = &mut Rig::new();
    let mut plugin = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
    let routing = &mut plugin.definitions.as_mut().unwrap().routing;
    for number in 1..=7 {
        let key = format!("key-{number}");
        routing.bindings.push(binding("orders", "in", &key));
    }
    rig.update(plugin).unwrap();
    let alarm = format!("{:?}", rig.alarm("binding-missing").unwrap());
    for part in ["key-1", "key-5", "2 more"] {
        assert!(alarm.contains(part), "{alarm}");
    }
}

#[test]
fn a_handlers_lost_publish_counts_only_if_it_commits() {
    for (end, is_committed) in [(trapped(), false), (CallEnd::Ok, true)] {
        let rig = &mut Rig::new();
        rig.trigger_plugin("p", &[("grants.publish", "front")], &[("in", &[])]);
        rig.define("a", &[("trigger", "none")]);
        let front = ExchangeDefinition {
            alternate: Some(exchange("missing")),
            ..ExchangeDefinition::new(ExchangeKind::Direct)
        };
        declare(rig, "front", front);
        assert_eq!(run_publisher(rig, "front", end), Ok(0));
        rig.advance(2_000);
        assert_eq!(rig.handle.exchanges().unroutable(), u64::from(is_committed));
        assert_eq!(rig.alarm("messages-dropped").is_some(), is_committed);
    }
}

#[test]
fn a_headers_binding_matches_the_group_of_a_publish() {
    let rig = &mut Rig::new();
    rig.define("q", &[("trigger", "none")]);
    let mut bound = binding("amq.headers", "q", "");
    let arguments = r#"{"oncue-group": {"text": "g"}, "oncue-group-sequence": {"integer": 2}}"#;
    bound.arguments = serde_json::from_str(arguments).unwrap();
    assert_eq!(change(rig, RoutingChange::Bind(bound)), Ok(true));
    for (group, number, copies) in [("g", 2, 1), ("g", 3, 0), ("h", 2, 0)] {
        let mut sent = message("amq.headers", "", "m");
        sent.options.group = Some(group.to_owned());
        sent.options.group_sequence = Some(number);
        assert_eq!(super::publish(rig, sent).unwrap(), copies);
    }
}

#[test]
fn a_recreated_queue_gets_its_manifests_binding_unless_it_rejects_publishes() {
    let rig = &mut Rig::new();
    let topic = ExchangeDefinition::new(ExchangeKind::Topic);
    let plugins = vec![Pattern::new("billing").unwrap()];
    let define = RoutingChange::Define(exchange("orders"), topic, plugins);
    assert_eq!(change(rig, define), Ok(true));
    declared::declare(rig, "in", &[]);
    let mut plugin = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
    let routing = &mut plugin.definitions.as_mut().unwrap().routing;
    routing.bindings.push(binding("orders", "in", "key"));
    rig.update(plugin).unwrap();
    for (overflow, bound) in [
        (Some("drop-head"), "key"),
        (Some("reject-publish"), ""),
        (None, "key"),
    ] {
        assert_eq!(declared::delete(rig, "in", DeleteIf::default()), Ok(0));
        if let Some(overflow) = overflow {
            let arguments = [("x-max-length", Integer(1)), ("x-overflow", Text(overflow))];
            declared::declare(rig, "in", &arguments);
        } else {
            rig.define("in", &[]);
        }
        assert_eq!(keys(rig).join(" "), bound);
        let alarm = rig.alarm("binding-missing");
        assert_eq!(alarm.is_some(), bound.is_empty());
        assert!(alarm.is_none_or(|it| !it.detail.contains("unknown-queue")));
    }
}

#[test]
fn a_manifests_alternate_raises_an_alarm_until_it_is_in_effect() {
    let rig = &mut Rig::new();
    let mut definition = ExchangeDefinition::new(ExchangeKind::Topic);
    declare(rig, "orders", definition.clone());
    definition.alternate = Some(exchange("amq.fanout"));
    let attributes = ExchangeAttributes {
        definition: definition.clone(),
        subscribers: Vec::new(),
    };
    let mut plugin = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
    let routing = &mut plugin.definitions.as_mut().unwrap().routing;
    routing.exchanges.push((exchange("orders"), attributes));
    rig.update(plugin).unwrap();
    assert!(rig.alarm("binding-missing").is_some());

    let define = RoutingChange::Define(exchange("orders"), definition, Vec::new());
    assert_eq!(change(rig, define), Ok(true));
    assert!(rig.alarm("binding-missing").is_none());
}

#[test]
fn a_manifest_does_not_bind_a_queue_that_dead_letters_to_any_queue() {
    let arguments = [
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text("failed")),
    ];
    for (count, bound) in [(1, ""), (2, "key")] {
        let rig = &mut Rig::new();
        let topic = ExchangeDefinition::new(ExchangeKind::Topic);
        let plugins = vec![Pattern::new("billing").unwrap()];
        let define = RoutingChange::Define(exchange("orders"), topic, plugins);
        assert_eq!(change(rig, define), Ok(true));
        declared::declare(rig, "in", &arguments[..count]);
        let mut plugin = update("billing", ready("billing", "1"), &[], &[("in", &[])]);
        let routing = &mut plugin.definitions.as_mut().unwrap().routing;
        routing.bindings.push(binding("orders", "in", "key"));
        rig.update(plugin).unwrap();
        assert_eq!(keys(rig).join(" "), bound);

        assert_eq!(declared::delete(rig, "in", DeleteIf::default()), Ok(0));
        declared::declare(rig, "in", &arguments[..count]);
        assert_eq!(keys(rig).join(" "), bound);
        assert_eq!(rig.alarm("binding-missing").is_some(), bound.is_empty());
    }
}
