//! Warnings about, and refusals of, attributes that a queue's declaration overrules.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{Boolean, Integer, Text};
use oncue_core::declared::Declaration;
use oncue_core::definition::QueuePatch;
use oncue_core::exchange::{Binding, Creator, Destination, ExchangeName};
use oncue_manager::contract::declared::Connection;
use oncue_manager::contract::definition_set::DefinitionSet;
use oncue_manager::contract::routing::RoutingChange;

use super::{create, declare, new_queue};
use crate::rig::Rig;
use crate::values::{name, queue_patch, ready, update};

#[test]
fn an_attribute_that_the_declaration_overrules_gets_a_warning() {
    let cases = [
        ("x-max-length", ("backout-queue", "other"), "is discarded"),
        ("x-expires", ("trigger", "none"), "as temporary"),
    ];
    for (argument, attribute, expected) in cases {
        let mut rig = Rig::new();
        declare(&mut rig, "q", &[(argument, Integer(60_000))]);
        assert!(rig.queue("q").warnings.is_empty(), "{argument}");
        let handle = rig.handle.clone();
        let altered = rig.ask(handle.queues().alter(name("q"), queue_patch(&[attribute])));
        let warnings = altered.unwrap().warnings;
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains(expected), "{warnings:?}");
    }
}

/// Returns the error of a dry run that sets one attribute of queue `q`.
fn refusal_of_apply(rig: &mut Rig, attribute: (&str, &str)) -> String {
    let set = DefinitionSet {
        queues: vec![(name("q"), queue_patch(&[attribute]))],
        ..DefinitionSet::default()
    };
    let handle = rig.handle.clone();
    let planned = rig.ask(handle.look_at_definitions(set));
    planned.expect_err("a refusal").message
}

#[test]
fn an_attribute_may_lower_a_declared_limit_but_not_raise_it() {
    let mut rig = Rig::new();
    let limits = ["x-message-ttl", "x-max-length"].map(|it| (it, Integer(60_000)));
    declare(&mut rig, "q", &limits);
    let cases = [
        (("default-expiry", "never"), "x-message-ttl=60000"),
        (("default-expiry", "2m"), "x-message-ttl=60000"),
        (("max-depth", "70000"), "x-max-length=60000"),
        (("home", "berlin"), "cannot be transferred"),
        (("home", "berlin"), "(x-message-ttl, x-max-length)"),
    ];
    for (attribute, expected) in cases {
        let error = rig.try_define("q", &[attribute]).expect_err("a refusal");
        assert!(error.message.contains(expected), "{error:?}");
        assert!(refusal_of_apply(&mut rig, attribute).contains(expected));
    }
    rig.define("q", &[("default-expiry", "30s"), ("max-depth", "50000")]);
}

#[test]
fn a_queue_that_a_restart_deletes_cannot_be_defined() {
    let mut rig = Rig::new();
    let transient = new_queue("q", Declaration::default(), &Connection::default());
    assert!(create(&mut rig, transient).expect("a queue"));
    let error = rig.try_define("q", &[]).expect_err("a refusal");
    assert_eq!(error.code, Code::InequivalentDeclaration);
    assert!(refusal_of_apply(&mut rig, ("trigger", "none")).contains("non-durable"));
}

#[test]
fn a_manifest_cannot_take_over_a_queue_that_a_restart_deletes() {
    let mut rig = Rig::new();
    let transient = new_queue("q", Declaration::default(), &Connection::default());
    assert!(create(&mut rig, transient).expect("a queue"));
    declare(&mut rig, "kept", &[]);
    let refused = rig.update(update("p", ready("p", "1"), &[], &[("q", &[])]));
    assert!(refused.expect_err("a refusal").contains("non-durable"));
    let accepted = rig.update(update("p", ready("p", "1"), &[], &[("kept", &[])]));
    assert_eq!(accepted, Ok(()));
}

#[test]
fn one_file_cannot_declare_a_queue_with_arguments_and_give_it_another_home() {
    let mut rig = Rig::new();
    let mut set = DefinitionSet {
        queues: vec![(name("q"), queue_patch(&[("home", "berlin")]))],
        ..DefinitionSet::default()
    };
    let limited = super::durable(&[("x-max-length", Integer(2))]);
    set.topology.declared.insert(name("q"), limited);
    let handle = rig.handle.clone();
    let planned = rig.ask(handle.look_at_definitions(set));
    assert_eq!(
        planned.expect_err("a refusal").code,
        Code::InvalidDefinition
    );
}

#[test]
fn an_attribute_that_cannot_work_for_amqp_messages_is_refused() {
    for (kind, attribute) in [
        ("classic", ("usage", "transmission")),
        ("classic", ("delivery", "priority")),
        ("classic", ("trigger-priority", "1")),
        ("classic", ("default-persistence", "persistent")),
        ("quorum", ("default-persistence", "non-persistent")),
        ("quorum", ("default-priority", "7")),
        ("quorum", ("trigger-priority", "6")),
    ] {
        let mut rig = Rig::new();
        declare(&mut rig, "q", &[("x-queue-type", Text(kind))]);
        let error = rig.try_define("q", &[attribute]).expect_err("a refusal");
        assert_eq!(error.code, Code::InvalidDefinition, "{attribute:?}");
        assert!(refusal_of_apply(&mut rig, attribute).contains(attribute.0));
        let loaded = rig.update(update("p", ready("p", "1"), &[], &[("q", &[attribute])]));
        assert!(loaded.expect_err("a refusal").contains(attribute.0));
    }
}

#[test]
fn a_manifest_that_disagrees_with_the_declaration_gets_a_warning() {
    let arguments = [
        ("x-queue-type", Text("quorum")),
        ("x-message-ttl", Integer(60_000)),
        ("x-delivery-limit", Integer(4)),
        ("x-single-active-consumer", Boolean(true)),
    ];
    let cases = [
        ("max-depth", "5"),
        ("default-expiry", "1s"),
        ("backout-threshold", "9"),
        ("trigger", "every"),
    ];
    for attribute in cases {
        let mut rig = Rig::new();
        declare(&mut rig, "q", &arguments);
        rig.plugin("p", &[], &[("q", &[])]);
        assert!(rig.queue("q").warnings.is_empty());
        rig.plugin("p", &[], &[("q", &[attribute])]);
        let warnings = rig.queue("q").warnings;
        assert!(
            warnings.iter().any(|it| it.contains(attribute.0)),
            "{warnings:?}"
        );
    }
}

#[test]
fn a_reset_of_max_depth_keeps_the_declared_length_limit() {
    let mut rig = Rig::new();
    let limit = [
        ("x-max-length", Integer(1)),
        ("x-overflow", Text("reject-publish")),
    ];
    declare(&mut rig, "q", &limit);
    let reset = serde_json::from_str::<QueuePatch>(r#"{"max-depth": null}"#).expect("a patch");
    let handle = rig.handle.clone();
    let altered = rig.ask(handle.queues().alter(name("q"), reset));
    assert_eq!(altered.expect("a queue").attributes.max_depth, 1);
}

#[test]
fn a_backout_queue_that_discards_messages_causes_a_warning() {
    for (argument, expected) in [("x-message-ttl", 1), ("x-max-priority", 0)] {
        let mut rig = Rig::new();
        declare(&mut rig, "failed", &[(argument, Integer(200))]);
        rig.define("q", &[("backout-queue", "failed")]);
        assert_eq!(rig.queue("q").warnings.len(), expected, "{argument}");
    }
}

#[test]
fn a_binding_to_an_unencoded_amqp_name_suggests_the_encoded_name() {
    let mut rig = Rig::new();
    declare(&mut rig, "u~40h", &[]);
    let exchange = ExchangeName::new("amq.fanout").unwrap();
    let queue = Destination::Queue(name("u@h"));
    let bind = RoutingChange::Bind(Binding::new(exchange, queue, ""));
    let handle = rig.handle.clone();
    let bound = rig.ask(async move { handle.exchanges().change(bind, Creator::Host).await });
    let message = bound.unwrap_err().advice.unwrap().render(|_| true);
    assert!(message.contains("\"u~40h\""), "{message}");
}
