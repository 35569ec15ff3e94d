//! Checks that idle queues add nothing to the work that a message causes.

use oncue_budget::rig::Rig;

use crate::allocations::ALONE;

/// The number of queues that receive no messages.
const IDLE: usize = 10_000;

/// The number of messages whose cost is counted.
const MESSAGES: u32 = 20;

/// Returns how often the trigger rule is evaluated for [`MESSAGES`] separate puts, when `idle`
/// other queues exist.
fn asked_beside(idle: usize) -> u64 {
    let mut rig = Rig::new(idle);
    rig.bursts(1, 1);
    let before = rig.manager.asked();
    rig.bursts(MESSAGES, 1);
    rig.manager.asked() - before
}

#[test]
fn ten_thousand_idle_queues_are_not_asked() {
    let _alone = ALONE.lock();
    let none = asked_beside(0);
    assert!(none >= u64::from(MESSAGES), "each message is asked for");
    assert_eq!(asked_beside(IDLE), none);
}
