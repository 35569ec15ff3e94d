//! Defining and deleting channels, and what a name with a manager is not good for.

use oncue_core::code::Code;
use oncue_manager::contract::definition_set::DefinitionSet;
use oncue_manager::contract::port::PutOptions;

use super::{URL, define, held, pair, patch};
use crate::rig::Rig;
use crate::values::{name, owned, plain, queue_patch, request};

#[test]
fn a_putter_cannot_forge_a_target() {
    let mut rig = held("channel-stopped");
    let forged = PutOptions {
        properties: owned(&[("oncue-transmit-to", "secret@berlin")]),
        ..PutOptions::default()
    };
    let puts = [
        plain("q", "m"),
        plain("q@oncue", "m"),
        request("orders@berlin", "m", forged),
        plain("orders@rome", "m"),
    ];
    let codes = puts.map(|put| rig.put_all(vec![put]).unwrap_err().code);
    assert_eq!(
        codes,
        [
            Code::PutDisabled,
            Code::PutDisabled,
            Code::InvalidMessage,
            Code::UnknownQueue
        ]
    );
}

#[test]
fn no_task_starts_with_a_grant_for_the_token_of_a_channel() {
    for (secret, tasks) in [("berlin-key", 0), ("Berlin.Key", 0), ("other", 1)] {
        let mut rig = held("channel-stopped");
        define(&mut rig, "rome", &[URL, ("token-secret", "berlin-key")]).unwrap();
        rig.plugin("p", &[("grants.secrets", secret)], &[("in", &[])]);
        rig.put("in", "x");
        assert_eq!(rig.waiting(), tasks, "{secret}");
        let why = rig.explain("in").sentence;
        assert_eq!(why.contains("channel \"rome\""), tasks == 0, "{why}");
        rig.run_all();
    }
}

#[test]
fn faulty_definitions_are_refused_with_their_cause() {
    let mut rig = held("channel-stopped");
    rig.define("plain", &[]);
    for (channel, attributes, says) in [
        ("rome", &[][..], "is missing"),
        ("rome", &[("url", "http://rome.example")], "unencrypted"),
        (
            "rome",
            &[URL, ("token-secret", "oncue_pasted")],
            "name of a secret",
        ),
        (
            "rome",
            &[URL, ("transmission-queue", "q")],
            "another channel",
        ),
        (
            "rome",
            &[URL, ("transmission-queue", "plain")],
            "is a normal queue and not a transmission queue",
        ),
        (
            "berlin",
            &[("transmission-queue", "other")],
            "cannot be changed",
        ),
    ] {
        let error = define(&mut rig, channel, attributes).unwrap_err();
        assert!(error.message.contains(says), "{error}");
    }
    for (queue, attribute) in [
        ("orders@berlin", ("put", "enabled")),
        ("plain", ("backout-queue", "orders@berlin")),
        ("q", ("usage", "normal")),
        ("q", ("process", "thief")),
    ] {
        assert_eq!(
            rig.try_define(queue, &[attribute]).unwrap_err().code,
            Code::InvalidDefinition
        );
    }
}

#[test]
fn a_definition_set_makes_a_channel_and_its_queue_in_one_write() {
    let mut rig = Rig::new();
    let set = DefinitionSet {
        channels: vec![(super::berlin(), patch(&[("url", "http://[::1]:7373/")]))],
        queues: vec![(name("to.berlin"), queue_patch(&[("max-depth", "1")]))],
        ..DefinitionSet::default()
    };
    let (handle, before) = (rig.handle.clone(), rig.memory_commits());
    let changes = rig.ask(handle.look_at_definitions(set.clone())).unwrap();
    rig.ask(handle.apply_definitions(set.clone(), changes))
        .unwrap();
    assert_eq!(rig.memory_commits(), before + 1);
    assert!(rig.ask(handle.look_at_definitions(set)).unwrap().is_empty());
    rig.put("orders@berlin", "one");
    assert_eq!(
        rig.put_all(vec![plain("orders@berlin", "two")])
            .unwrap_err()
            .code,
        Code::QueueFull
    );
}

#[test]
fn only_an_empty_channel_is_deleted_and_its_numbers_outlive_it() {
    let (mut paris, mut berlin) = pair();
    let handle = paris.rig.handle.clone();
    paris.stop();
    paris.rig.put("orders@berlin", "one");
    assert_eq!(
        paris
            .rig
            .ask(handle.channels().delete(super::berlin()))
            .unwrap_err()
            .code,
        Code::QueueNotEmpty
    );
    assert_eq!(
        paris
            .rig
            .ask(handle.queues().delete(name("to.berlin"), true))
            .unwrap_err()
            .code,
        Code::QueueInUse
    );
    paris.start();
    paris.send_to(&mut berlin);
    paris
        .rig
        .ask(handle.channels().delete(super::berlin()))
        .unwrap();
    let mut paris = paris.restart();
    assert!(
        paris
            .rig
            .handle
            .channels()
            .list()
            .unwrap()
            .channels
            .is_empty()
    );
    define(&mut paris.rig, "berlin", &[URL]).unwrap();
    paris.order("two", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
}
