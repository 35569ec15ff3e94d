//! Dispatch of messages to consumers, and its interaction with triggers and paused queues.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue;
use oncue_manager::contract::consumer::Outcome::Ack;
use oncue_manager::contract::consumer::{ConsumerState, Ending, Subscribe, UnknownTag};
use oncue_manager::contract::status::VisibleQueues;

use super::{declared, defined, deliveries, open, put, received, request, subscribed};
use crate::rig::Rig;
use crate::values::name;

fn states(rig: &Rig) -> Vec<ConsumerState> {
    let views = rig.handle.consumers().list(None, &VisibleQueues::default());
    views.into_iter().map(|view| view.state).collect()
}

#[test]
fn consumers_take_turns_within_their_prefetch_and_deliveries_write_nothing() {
    let mut rig = defined(&[]);
    let mut first = subscribed(&mut rig, request(2));
    let mut second = subscribed(&mut rig, request(3));
    put(&mut rig, "a b c d e f g h");
    let commits = rig.memory_commits();
    assert_eq!(received(&mut rig, &mut first), "a c");
    assert_eq!(received(&mut rig, &mut second), "b d e");
    assert_eq!(rig.memory_commits(), commits);
    assert_eq!(states(&rig), [ConsumerState::AtPrefetch; 2]);

    assert_eq!(second.settle(4, true, Ack), Err(UnknownTag(4)));
    second.settle(2, true, Ack).unwrap();
    assert_eq!(second.settle(1, false, Ack), Err(UnknownTag(1)));
    second.flush();
    assert_eq!(received(&mut rig, &mut second), "f g");
    assert_eq!(rig.memory_commits(), commits + 1);
    first.raise_prefetch(3);
    assert_eq!(received(&mut rig, &mut first), "h");
    assert_eq!(rig.depth("in"), 6);
}

#[test]
fn priority_exclusivity_and_a_single_active_consumer_decide_who_gets_messages() {
    let mut rig = defined(&[]);
    let mut low = subscribed(&mut rig, request(0));
    let preferred = Subscribe {
        priority: 5,
        ..request(2)
    };
    let mut high = subscribed(&mut rig, preferred);
    put(&mut rig, "a b c");
    assert_eq!(received(&mut rig, &mut high), "a b");
    assert_eq!(received(&mut rig, &mut low), "c");
    let exclusive = Subscribe {
        exclusive: true,
        ..request(0)
    };
    let refusal = low.subscribe(exclusive.clone()).unwrap_err();
    assert_eq!(refusal.code, Code::ConsumerConflict);
    drop((low, high));
    let mut only = subscribed(&mut rig, exclusive);
    let refusal = only.subscribe(request(0)).unwrap_err();
    assert_eq!(refusal.code, Code::ConsumerConflict);

    let mut rig = declared(&[("x-single-active-consumer", ArgumentValue::Boolean(true))]);
    let mut active = subscribed(&mut rig, request(1));
    let mut standby = subscribed(&mut rig, request(0));
    put(&mut rig, "a b");
    assert_eq!(received(&mut rig, &mut active), "a");
    assert_eq!(received(&mut rig, &mut standby), "");
    active.close(Ending::Orderly);
    assert_eq!(received(&mut rig, &mut standby), "a* b");
}

#[test]
fn a_consumer_that_never_reads_keeps_little_from_the_others() {
    let mut rig = defined(&[]);
    let stalled = subscribed(&mut rig, request(0));
    put(&mut rig, &vec!["x".repeat(100_000); 20].join(" "));
    let mut healthy = subscribed(&mut rig, request(0));
    assert_eq!(deliveries(&mut rig, &mut healthy).len(), 17);
    assert_eq!(states(&rig)[0], ConsumerState::NotReading);
    drop(stalled);
    let rest = deliveries(&mut rig, &mut healthy);
    assert_eq!(
        Vec::from_iter(rest.iter().map(|it| it.redelivered)),
        [false; 3]
    );
    drop(healthy);
    let totals = rig.handle.consumers().totals();
    assert_eq!((totals.consumers, totals.unacked, totals.bytes), (0, 0, 0));
}

#[test]
fn a_consumer_keeps_trigger_first_from_starting_a_task_until_it_leaves() {
    let mut rig = Rig::new();
    let attributes = [("trigger", "first"), ("input-linger", "1s")];
    rig.plugin("in", &[], &[("in", &attributes)]);
    let mut receiver = subscribed(&mut rig, request(1));
    put(&mut rig, "a b");
    assert_eq!(received(&mut rig, &mut receiver), "a");
    rig.advance(5_000);
    assert_eq!(rig.waiting(), 0);
    receiver.close(Ending::Orderly);
    rig.advance(2_000);
    assert_eq!(rig.run_all(), ["a", "b"]);
}

#[test]
fn a_get_takes_nothing_from_a_paused_queue() {
    let mut rig = declared(&[]);
    put(&mut rig, "a");
    let (mut receiver, handle) = (open(&mut rig), rig.handle.clone());
    for is_paused in [true, false] {
        let pause = handle.queues().pause(name("in"), is_paused);
        rig.ask(pause).expect("the queue exists");
        let got = receiver.get(&name("in"), false).expect("a get");
        assert_eq!(got.is_none(), is_paused);
    }
}

#[test]
fn a_paused_queue_whose_subscriber_has_received_nothing_raises_an_alarm() {
    let mut rig = defined(&[("alarm-oldest", "10s")]);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().pause(name("in"), true)).unwrap();
    let mut receiver = subscribed(&mut rig, request(1));
    put(&mut rig, "waits");
    assert_eq!(received(&mut rig, &mut receiver), "");
    for _ in 0..12 {
        rig.advance(5_000);
    }
    assert!(rig.alarm("no-progress").is_some());
}

#[test]
fn the_alarm_and_explanation_of_a_stuck_subscriber_speak_of_no_task() {
    let mut rig = defined(&[("alarm-oldest", "10s"), ("max-depth", "2")]);
    let mut receiver = subscribed(&mut rig, request(1));
    put(&mut rig, "held waits");
    assert_eq!(received(&mut rig, &mut receiver), "held");
    let handle = rig.handle.clone();
    rig.ask(handle.queues().pause(name("in"), true)).unwrap();
    for _ in 0..12 {
        rig.advance(5_000);
    }
    let alarm = rig.alarm("no-progress").unwrap();
    let ending = "1 in flight); the queue is paused";
    assert!(alarm.detail.ends_with(ending), "{}", alarm.detail);
    assert!(!alarm.cure.contains("task"), "{}", alarm.cure);
    let explained = rig.explain("in");
    assert!(explained.sentence.contains("is full (2 of 2 messages)"));
    let mut values = explained.conditions.iter().map(|it| &it.value);
    assert!(values.any(|it| it.contains("1 awaiting acknowledgement")));
}

#[test]
fn a_consumer_is_listed_with_the_lower_of_its_own_and_the_shared_prefetch() {
    for (own, shared, wanted) in [(0, 3, 3), (5, 3, 3), (2, 3, 2), (2, 0, 2), (0, 0, 0)] {
        let mut rig = defined(&[]);
        let mut receiver = subscribed(&mut rig, request(own));
        receiver.set_shared_prefetch(shared);
        let views = rig.handle.consumers().list(None, &VisibleQueues::default());
        assert_eq!(views[0].prefetch, wanted, "{own} and {shared}");
    }
}
