//! Backouts that write the bodies of non-persistent messages to the shared log.

use oncue_core::declared::ArgumentValue;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::port::PutOptions;

use super::World;
use crate::declared::declare;
use crate::trigger_types::outside_get;

#[test]
fn leases_that_end_together_are_backed_out_in_small_log_entries() {
    const MESSAGES: u64 = 24;
    let world = World::new();
    let mut owner = world.own("a", 0);
    let quorum = ("x-queue-type", ArgumentValue::Text("quorum"));
    declare(&mut owner.rig, "failed", &[quorum]);
    let attributes = [
        ("trigger", "none"),
        ("backout-threshold", "1"),
        ("backout-queue", "failed"),
    ];
    owner.rig.define("q", &attributes);
    let (handle, body) = (owner.rig.handle.clone(), "x".repeat(512 << 10));
    for _ in 0..MESSAGES {
        let transient = PutOptions {
            persistent: Some(false),
            ..PutOptions::default()
        };
        owner.rig.put_with("q", &body, transient);
        let get = handle.leases().get(GetRequest {
            lease: 2_000,
            ..outside_get("q")
        });
        assert_eq!(owner.rig.ask(get).unwrap().len(), 1);
    }
    world.pass(6, &mut owner, || ());
    assert_eq!(owner.rig.depth("failed"), MESSAGES);
    let tables = world.database.0.lock();
    let largest = tables.log.iter().map(|entry| entry.batch.len()).max();
    assert!(largest < Some(5 << 20), "{largest:?}");
}
