//! Leases that end while no consumer can reach an owner.

use oncue_manager::api::GetRequest;

use super::World;
use crate::trigger_types::outside_get;

#[test]
fn an_ack_that_waited_for_an_owner_counts_and_other_leases_end_soon_after() {
    for is_killed in [true, false] {
        let world = World::new();
        let mut owner = world.own("a", 0);
        owner.rig.define("q", &[("trigger", "none")]);
        owner.rig.put("q", "done");
        owner.rig.put("q", "abandoned");
        let handle = owner.rig.handle.clone();
        let get = handle.leases().get(GetRequest {
            lease: 2_000,
            max: 2,
            ..outside_get("q")
        });
        let token = owner.rig.ask(get).unwrap()[0].token;
        if is_killed {
            owner.kill();
            owner = world.own("b", 0);
        } else {
            world.freeze(3_000);
            owner.rig.settle();
        }
        world.pass(1, &mut owner, || ());
        let handle = owner.rig.handle.clone();
        owner.rig.ask(handle.leases().ack(token)).unwrap();
        world.pass(3, &mut owner, || ());
        let counts = owner.rig.queue("q").counts;
        assert_eq!((counts.leased, counts.depth()), (0, 1));
    }
}
