//! Which exchanges and bindings survive a restart. The results match RabbitMQ 4.2.

use oncue_core::code::Code;
use oncue_core::exchange::{Binding, Destination, ExchangeDefinition, ExchangeKind};
use oncue_manager::contract::routing::RoutingChange;

use super::{bind, change, declare, exchange, keys, message, publish, restarted};
use crate::declared::declare_exclusive;
use crate::rig::Rig;

fn non_durable(auto_delete: bool) -> ExchangeDefinition {
    ExchangeDefinition {
        durable: false,
        auto_delete,
        ..ExchangeDefinition::new(ExchangeKind::Fanout)
    }
}

fn bind_exchange(rig: &mut Rig, source: &str, destination: &str) {
    let destination = Destination::Exchange(exchange(destination));
    let binding = Binding::new(exchange(source), destination, "");
    assert_eq!(change(rig, RoutingChange::Bind(binding)), Ok(true));
}

fn exists(rig: &Rig, text: &str) -> bool {
    rig.handle.exchanges().get(&exchange(text)).is_ok()
}

#[test]
fn non_durable_exchanges_keep_their_bindings_and_their_flag() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none")]);
    declare(&mut rig, "front", non_durable(false));
    declare(&mut rig, "back", non_durable(true));
    bind_exchange(&mut rig, "front", "back");
    bind(&mut rig, "back", "q", "");

    let mut rig = restarted(rig);
    let again = RoutingChange::Declare(exchange("front"), non_durable(false));
    assert_eq!(change(&mut rig, again), Ok(false));
    assert_eq!(publish(&mut rig, message("front", "", "x")).unwrap(), 1);
    let durable = ExchangeDefinition::new(ExchangeKind::Fanout);
    let other = RoutingChange::Declare(exchange("front"), durable);
    assert_eq!(change(&mut rig, other), Err(Code::ExchangeMismatch));

    let (name, if_unused) = (exchange("front"), false);
    let delete = RoutingChange::Delete { name, if_unused };
    assert_eq!(change(&mut rig, delete), Ok(true));
    assert!(!exists(&restarted(rig), "front"));
}

#[test]
fn a_restart_deletes_auto_delete_exchanges_that_lose_their_last_binding() {
    let mut rig = Rig::new();
    let _owner = declare_exclusive(&mut rig, "own");
    let mut durable = non_durable(true);
    durable.durable = true;
    declare(&mut rig, "durable", durable);
    declare(&mut rig, "plain", non_durable(false));
    for text in ["bound", "upstream", "unbound"] {
        declare(&mut rig, text, non_durable(true));
    }
    for text in ["durable", "plain", "bound"] {
        bind(&mut rig, text, "own", "");
    }
    bind_exchange(&mut rig, "upstream", "bound");

    let mut rig = restarted(rig);
    let names = ["durable", "bound", "upstream", "plain", "unbound"];
    let found = names.map(|text| exists(&rig, text));
    assert_eq!(found, [false, false, false, true, true]);
    assert!(keys(&rig).is_empty());

    // The new exchange has had no binding, whatever happened to the old one.
    declare(&mut rig, "bound", non_durable(true));
    let rig = restarted(rig);
    assert!(exists(&rig, "bound") && !exists(&rig, "upstream"));
}
