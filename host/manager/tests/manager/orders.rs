//! While a change of definitions is being written, the loop goes on and the change is not in force.

use oncue_core::definition::QueuePatch;
use oncue_manager::ManagerConfig;
use oncue_store::CommitError;

use crate::rig::Rig;
use crate::values::{name, plain, queue_patch};

#[test]
fn the_loop_answers_during_a_write_and_orders_keep_their_order() {
    let (mut rig, store) = Rig::faulty();
    rig.define("q", &[]);
    let handle = rig.handle.clone();
    store.stall();
    let mut pause = Box::pin(handle.queues().pause(name("q"), true));
    let mut resume = Box::pin(handle.queues().pause(name("q"), false));
    assert!(rig.poll(&mut pause).is_none() && rig.poll(&mut resume).is_none());
    assert!(!rig.queue("q").paused, "not in force before it is durable");
    assert_eq!(store.stalled(), 1, "one at a time");
    store.resume_one();
    assert!(rig.manager.wants_turn(), "the answer wakes the loop");
    rig.ask(pause).unwrap();
    assert!(rig.queue("q").paused);
    store.resume();
    rig.ask(resume).unwrap();
    assert!(!rig.queue("q").paused);
}

#[test]
fn a_put_that_becomes_durable_with_its_queue_is_counted() {
    let (mut rig, store) = Rig::faulty();
    let handle = rig.handle.clone();
    store.stall();
    let mut define = Box::pin(handle.queues().define(name("q"), QueuePatch::default()));
    assert!(rig.poll(&mut define).is_none());
    rig.settle();
    let mut put = Box::pin(handle.put(vec![plain("q", "early")], None));
    assert!(rig.poll(&mut put).is_none());
    store.resume();
    let (queue, _) = rig.ask(define).unwrap();
    assert_eq!(queue.counted, 1);
}

#[test]
fn a_trigger_starts_nothing_until_its_switch_is_durable() {
    let (mut rig, store) = Rig::faulty();
    rig.plugin("p", &[], &[("q", &[])]);
    rig.trigger("q", false);
    rig.put("q", "waits");
    let handle = rig.handle.clone();
    store.refuse_commit(CommitError::Full);
    assert!(
        rig.ask(handle.queues().set_trigger(name("q"), true))
            .is_err()
    );
    store.stall();
    let mut on = Box::pin(handle.queues().set_trigger(name("q"), true));
    assert!(rig.poll(&mut on).is_none());
    rig.advance(2_000);
    assert_eq!(rig.waiting(), 0);
    store.resume();
    rig.ask(on).unwrap();
    assert_eq!(rig.waiting(), 1);
}

#[test]
fn an_answered_change_of_trigger_control_survives_a_kill() {
    let (mut rig, store) = Rig::faulty();
    rig.define("q", &[]);
    rig.trigger("q", false);
    rig.trigger("q", true);
    let handle = rig.handle.clone();
    store.stall();
    let off = queue_patch(&[("trigger-control", "off")]);
    let mut alter = Box::pin(handle.queues().alter(name("q"), off));
    assert!(rig.poll(&mut alter).is_none());
    rig.settle();
    store.resume_one();
    rig.ask(alter).unwrap();
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(rig.queue("q").control, "off by operator");
}

#[test]
fn repeating_trigger_control_warns_that_the_trigger_was_not_switched() {
    for (value, is_on) in [("off", false), ("on", true)] {
        let mut rig = Rig::new();
        rig.define("q", &[("trigger-control", value)]);
        rig.trigger("q", !is_on);
        let (handle, same) = (rig.handle.clone(), [("trigger-control", value)]);
        let altered = rig.ask(handle.queues().alter(name("q"), queue_patch(&same)));
        let warnings = altered.unwrap().warnings.join("; ");
        let fix = format!("oncue trigger {value} q");
        assert!(warnings.contains(&fix), "{warnings}");
        rig.trigger("q", is_on);
        assert!(rig.queue("q").warnings.is_empty());
    }
}

#[test]
fn a_schedule_that_is_being_replaced_puts_nothing() {
    let (mut rig, store) = Rig::faulty();
    rig.define("q", &[("schedule", "* * * * *")]);
    let handle = rig.handle.clone();
    store.stall();
    let yearly = queue_patch(&[("schedule", "0 0 1 6 *")]);
    let mut alter = Box::pin(handle.queues().alter(name("q"), yearly));
    assert!(rig.poll(&mut alter).is_none());
    rig.advance(61_000);
    store.resume();
    assert_eq!(rig.ask(alter).unwrap().depth, 0);
}

#[test]
fn a_queue_is_served_between_two_orders_that_freeze_it() {
    let (mut rig, store) = Rig::faulty();
    rig.plugin("p", &[], &[("q", &[])]);
    rig.trigger("q", false);
    rig.put("q", "waits");
    let handle = rig.handle.clone();
    store.stall();
    let mut on = Box::pin(handle.queues().set_trigger(name("q"), true));
    let mut delete = Box::pin(handle.queues().delete(name("q"), false));
    assert!(rig.poll(&mut on).is_none() && rig.poll(&mut delete).is_none());
    rig.settle();
    store.resume_one();
    rig.settle();
    assert_eq!(rig.waiting(), 1);
}
