//! A queue and its binding move from one plugin's manifest to another's.

use oncue_core::definition::Pattern;
use oncue_core::exchange::{ExchangeDefinition, ExchangeKind};
use oncue_manager::contract::routing::RoutingChange;

use super::{binding, change, exchange, keys, restarted};
use crate::rig::Rig;
use crate::values::{ready, update};

/// Loads a manifest that lists `queue`, with a binding whose key is the queue's name.
fn load(rig: &mut Rig, plugin: &str, queue: &str) -> Result<(), String> {
    let mut update = update(plugin, ready(plugin, "1"), &[], &[(queue, &[])]);
    let routing = &mut update.definitions.as_mut().unwrap().routing;
    routing.bindings.push(binding("events", queue, queue));
    rig.update(update)
}

/// Returns a manager on which the plugin `old` has given up the queue `orders`.
fn released() -> Rig {
    let mut rig = Rig::new();
    let topic = ExchangeDefinition::new(ExchangeKind::Topic);
    let all = vec![Pattern::new("*").unwrap()];
    change(
        &mut rig,
        RoutingChange::Define(exchange("events"), topic, all),
    )
    .unwrap();
    load(&mut rig, "old", "orders").unwrap();
    load(&mut rig, "old", "other").unwrap();
    assert_eq!(keys(&rig), ["other"]);
    rig
}

#[test]
fn a_refused_takeover_survives_a_restart_and_misses_no_publish() {
    let mut rig = released();
    rig.process("old", &[("batch", "2")]);
    for _start in 0..2 {
        let refusal = load(&mut rig, "new", "orders").unwrap_err();
        assert!(refusal.contains("an operator's settings"), "{refusal}");
        assert!(keys(&rig).contains(&"orders".to_owned()));
        rig = restarted(rig);
    }
}

#[test]
fn the_consent_to_a_takeover_ends_even_after_a_restart() {
    let mut rig = released();
    rig.process("old", &[("batch", "2")]);
    load(&mut rig, "new", "orders").unwrap_err();
    rig.define("orders", &[("process", "new")]);
    load(&mut rig, "old", "other").unwrap();
    let mut rig = restarted(rig);
    load(&mut rig, "new", "orders").unwrap();
    load(&mut rig, "new", "spare").unwrap();
    load(&mut rig, "third", "orders").unwrap();
    rig.put("orders", "m");
    assert_eq!(rig.task_of("orders").spec().process.as_str(), "third");
}

#[test]
fn a_queue_does_not_escape_a_rollback_by_moving_to_another_manifest() {
    let mut rig = released();
    let handle = rig.handle.clone();
    let pin = Some("{}".into());
    handle.plugins().set_pin(&"old".parse().unwrap(), pin);
    rig.ask(handle.plugins().save_pins()).unwrap();
    let refusal = load(&mut rig, "new", "orders").unwrap_err();
    assert!(refusal.contains("a rollback"), "{refusal}");
    load(&mut rig, "old", "orders").unwrap();
}
