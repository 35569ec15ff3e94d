//! Warnings about attributes that a queue's declaration overrules.

use oncue_core::declared::ArgumentValue::Integer;

use super::declare;
use crate::rig::Rig;
use crate::values::{name, queue_patch};

#[test]
fn an_attribute_that_the_declaration_overrules_gets_a_warning() {
    let cases = [
        ("x-message-ttl", ("default-expiry", "never"), "ttl=60000"),
        ("x-max-length", ("max-depth", "70000"), "length=60000"),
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
