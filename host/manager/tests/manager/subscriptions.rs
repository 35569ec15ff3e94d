//! Consumers that subscribe to queues: who gets which message, and what becomes of it.

use std::sync::Arc;
use std::task::{Context, Waker};

use oncue_core::code::Code;
use oncue_core::declared::{ArgumentValue, Declaration};
use oncue_core::exchange::ExchangeName;
use oncue_manager::ManagerConfig;
use oncue_manager::api::Receiver;
use oncue_manager::contract::consumer::Outcome::{Ack, Reject, Return};
use oncue_manager::contract::consumer::{
    Client, ConsumerEvent, ConsumerState, Delivery, Ending, Outcome, Subscribe, UnknownTag,
};
use oncue_manager::contract::declared::{Connection, DeleteIf, NewQueue, Quota};
use oncue_manager::contract::port::{GetOptions, PutOptions};
use oncue_manager::contract::routing::{Publish, Routed};
use oncue_manager::contract::status::VisibleQueues;
use oncue_store::CommitError;

use crate::rig::Rig;
use crate::values::{name, plain};

const DEAD: &str = "oncue.dead-letter";

fn defined(attributes: &[(&str, &str)]) -> Rig {
    let mut rig = Rig::new();
    rig.define("in", &[&[("trigger", "none")], attributes].concat());
    rig
}

fn declared(arguments: &[(&str, ArgumentValue<'_>)]) -> Rig {
    let mut rig = Rig::new();
    let queue = NewQueue {
        name: name("in"),
        declaration: Declaration::new(true, false, false, arguments.iter().copied()).unwrap(),
        token: "app".to_owned(),
        connection: Connection::default(),
        quota: Quota {
            total: 1,
            share: |free| free,
        },
    };
    let handle = rig.handle.clone();
    assert!(rig.ask(handle.declared().create(queue)).unwrap());
    rig
}

fn put(rig: &mut Rig, bodies: &str) {
    let puts = bodies.split(' ').map(|body| plain("in", body));
    rig.put_all(puts.collect()).unwrap();
}

pub(crate) fn open(rig: &mut Rig) -> Receiver {
    let runtime = rig.ask(async { tokio::runtime::Handle::current() });
    let spawn = Arc::new(move |task| drop(runtime.spawn(task)));
    let consumers = rig.handle.consumers();
    consumers.open(Client::default(), "app".to_owned(), spawn)
}

fn request(prefetch: u32) -> Subscribe {
    Subscribe::new(name("in"), prefetch)
}

fn subscribed(rig: &mut Rig, request: Subscribe) -> Receiver {
    let mut receiver = open(rig);
    receiver.subscribe(request).unwrap();
    receiver
}

/// Lets the dispatchers and commits run, and collects the receiver's events.
fn events(rig: &mut Rig, receiver: &mut Receiver) -> Vec<ConsumerEvent> {
    rig.ask(async {
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
    });
    let (cx, mut events) = (&mut Context::from_waker(Waker::noop()), Vec::new());
    while receiver.poll_events(cx, 1 << 20, &mut events).is_ready() {}
    events
}

pub(crate) fn deliveries(rig: &mut Rig, receiver: &mut Receiver) -> Vec<Delivery> {
    let delivery = |event| match event {
        ConsumerEvent::Delivery(delivery) => delivery,
        other => panic!("{other:?} is no delivery"),
    };
    events(rig, receiver).into_iter().map(delivery).collect()
}

/// Returns the bodies of the new deliveries, with a `*` after each redelivered one.
fn received(rig: &mut Rig, receiver: &mut Receiver) -> String {
    let shown = deliveries(rig, receiver).into_iter().map(|it| {
        let body = rig.handle.messages().body(&it.message.body).unwrap();
        let mark = if it.redelivered { "*" } else { "" };
        format!("{}{mark}", String::from_utf8_lossy(&body))
    });
    shown.collect::<Vec<_>>().join(" ")
}

fn settle_all(receiver: &mut Receiver, outcome: Outcome) {
    receiver.settle(0, true, outcome).unwrap();
    receiver.flush();
}

/// Rejects every message on the queue `q`.
pub(crate) fn reject_all(rig: &mut Rig) {
    let mut receiver = subscribed(rig, Subscribe::new(name("q"), 0));
    deliveries(rig, &mut receiver);
    receiver.settle(0, true, Reject).unwrap();
    assert!(rig.ask(receiver.commit_routed(Vec::new(), None)).is_ok());
}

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

const PERISHING: [(&str, ArgumentValue<'_>); 2] = [
    ("x-max-length", ArgumentValue::Integer(2)),
    ("x-message-ttl", ArgumentValue::Integer(1_000)),
];

/// Puts `count` messages of `size` bytes, lets the dispatcher run after each, and then advances the
/// clock past their expiry and the next check of the alarms.
fn put_and_age(rig: &mut Rig, count: usize, size: usize) {
    for _ in 0..count {
        put(rig, &"x".repeat(size));
        rig.ask(tokio::task::yield_now());
    }
    rig.advance(2_000);
    rig.advance(2_000);
}

#[test]
fn a_busy_consumer_gets_its_whole_prefetch_despite_a_length_limit_or_a_time_to_live() {
    for limit in PERISHING {
        let mut rig = declared(&[limit]);
        let mut busy = subscribed(&mut rig, request(20));
        put_and_age(&mut rig, 30, 100_000);
        assert_eq!(deliveries(&mut rig, &mut busy).len(), 20);
        assert!(rig.alarm("messages-dropped").is_none());
    }
}

#[test]
fn the_reserves_of_consumers_that_never_read_are_bounded_and_further_drops_raise_an_alarm() {
    for limit in PERISHING {
        for (consumers, size, kept) in [(1, 1 << 20, 33), (3, 1 << 20, 64), (1, 64 << 10, 260)] {
            let mut rig = declared(&[limit]);
            let stalled = Vec::from_iter((0..consumers).map(|_| subscribed(&mut rig, request(0))));
            put_and_age(&mut rig, kept + 5, size);
            assert_eq!(rig.handle.consumers().totals().unacked, kept as u64);
            assert!(rig.alarm("messages-dropped").is_some());
            drop(stalled);
            assert_eq!(rig.handle.consumers().totals().bytes, 0);
        }
    }
}

#[test]
fn returns_keep_the_place_count_no_attempt_and_raise_an_alarm() {
    let mut rig = defined(&[]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(1));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    for _ in 0..25 {
        assert!(rig.alarm("repeated-returns").is_none());
        settle_all(&mut receiver, Return);
        assert_eq!(received(&mut rig, &mut receiver), "a*");
    }
    rig.advance(2_000);
    assert!(rig.alarm("repeated-returns").is_some());
    settle_all(&mut receiver, Reject);
    assert_eq!(received(&mut rig, &mut receiver), "b");
    assert_eq!(rig.attempts(DEAD), (1, 0));
    rig.advance(301_000);
    assert!(rig.alarm("repeated-returns").is_none());
}

#[test]
fn a_message_that_crashes_its_consumers_is_isolated_and_becomes_a_dead_letter() {
    let mut rig = defined(&[("backout-threshold", "1")]);
    put(&mut rig, "a poison c");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a poison c");
    drop(receiver);
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    settle_all(&mut receiver, Ack);
    assert_eq!(received(&mut rig, &mut receiver), "poison*");
    drop(receiver);
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "c*");
    assert_eq!(rig.bodies(DEAD), ["poison"]);
}

#[test]
fn a_lost_message_that_is_held_on_purpose_does_not_block_its_queue() {
    let mut rig = defined(&[]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a b");
    drop(receiver);
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    rig.advance(2_000);
    assert_eq!(received(&mut rig, &mut receiver), "b*");
}

#[test]
fn a_quorum_queue_counts_returns_up_to_its_delivery_limit() {
    let mut rig = declared(&[
        ("x-queue-type", ArgumentValue::Text("quorum")),
        ("x-delivery-limit", ArgumentValue::Integer(2)),
    ]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(1));
    for count in 0..3 {
        let delivered = deliveries(&mut rig, &mut receiver);
        assert_eq!(delivered[0].delivery_count, count);
        settle_all(&mut receiver, Return);
    }
    assert_eq!(received(&mut rig, &mut receiver), "b");
    assert_eq!((rig.depth("in"), rig.depth(DEAD)), (1, 0));
    rig.advance(2_000);
    assert!(rig.alarm("messages-dropped").is_some());
}

#[test]
fn messages_from_before_a_restart_are_flagged_and_not_counted() {
    let mut rig = defined(&[]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    std::mem::forget(receiver);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(rig.attempts("in"), (0, 0));
    put(&mut rig, "b");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a* b");
}

/// Routes a message to the queue `out`, as a publish in an AMQP transaction does.
fn staged_result(rig: &Rig) -> Routed {
    let publish = Publish {
        exchange: ExchangeName::default(),
        key: "out".to_owned(),
        body: "result".into(),
        options: PutOptions::default(),
    };
    let mut routed = rig.handle.exchanges().route(publish).unwrap();
    let pinned = rig.handle.exchanges().pin_destinations(&mut routed);
    pinned.unwrap();
    routed
}

#[test]
fn a_refused_commit_is_reported_and_leaves_no_part_of_a_transaction() {
    let (mut rig, faulty) = Rig::faulty();
    rig.define("in", &[("trigger", "none")]);
    rig.define("out", &[("trigger", "none")]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    faulty.refuse_commit(CommitError::Fenced);
    settle_all(&mut receiver, Ack);
    let reported = events(&mut rig, &mut receiver);
    assert!(matches!(reported[..], [ConsumerEvent::Failed(_)]));
    rig.advance(2_000);
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    let commit = |rig: &mut Rig, receiver: &mut Receiver| {
        receiver.settle(0, true, Ack).unwrap();
        let routed = staged_result(rig);
        let is_committed = rig.ask(receiver.commit_routed(vec![routed], None)).is_ok();
        (is_committed, rig.depth("in"), rig.depth("out"))
    };
    // The first publish also marks the store's format, in a commit of its own.
    assert_eq!(commit(&mut rig, &mut receiver), (true, 0, 1));
    put(&mut rig, "b");
    assert_eq!(received(&mut rig, &mut receiver), "b");
    faulty.refuse_commit(CommitError::Fenced);
    assert_eq!(commit(&mut rig, &mut receiver), (false, 1, 1));
    assert_eq!(received(&mut rig, &mut receiver), "b*");
    let commits = rig.memory_commits();
    assert_eq!(commit(&mut rig, &mut receiver), (true, 0, 2));
    assert_eq!(rig.memory_commits(), commits + 1);
}

#[test]
fn an_acknowledgement_waits_for_space() {
    let (mut rig, faulty) = Rig::faulty();
    rig.define("in", &[("trigger", "none")]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    faulty.refuse_commit(CommitError::Full);
    settle_all(&mut receiver, Ack);
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(receiver.is_stalled());
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert_eq!((receiver.is_stalled(), rig.depth("in")), (false, 0));
    put(&mut rig, "b");
    rig.advance(2_000);
    assert_eq!(received(&mut rig, &mut receiver), "b");
}

#[test]
fn an_acknowledgement_is_retried_after_its_receiver_closes() {
    let (mut rig, faulty) = Rig::faulty();
    rig.define("in", &[("trigger", "none")]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    faulty.refuse_commit(CommitError::Full);
    settle_all(&mut receiver, Ack);
    receiver.close(Ending::Orderly);
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert_eq!((receiver.is_stalled(), rig.depth("in")), (false, 0));
}

#[test]
fn a_rejection_and_a_transaction_wait_for_space() {
    let (mut rig, faulty) = Rig::faulty();
    let arguments = [
        ("x-dead-letter-exchange", ArgumentValue::Text("")),
        ("x-dead-letter-routing-key", ArgumentValue::Text("out")),
    ];
    crate::declared::declare(&mut rig, "in", &arguments);
    rig.define("out", &[("trigger", "none")]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a b");

    faulty.refuse_commit(CommitError::Full);
    receiver.settle(1, false, Reject).unwrap();
    receiver.flush();
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(receiver.is_stalled());
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(!receiver.is_stalled());
    assert_eq!((rig.depth("in"), rig.depth("out")), (1, 1));
    assert_eq!(rig.queue("in").declaration.unwrap().dead_lettered, 1);

    faulty.refuse_commit(CommitError::Full);
    receiver.settle(2, false, Ack).unwrap();
    let routed = staged_result(&rig);
    let commit = receiver.commit_routed(vec![routed], None);
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(receiver.is_stalled());
    rig.advance(1_000);
    rig.ask(commit).unwrap();
    assert_eq!((rig.depth("in"), rig.depth("out")), (0, 2));
}

#[test]
fn a_consumer_sees_an_own_expiry_that_the_queue_has_shortened() {
    let mut rig = declared(&[("x-message-ttl", ArgumentValue::Integer(100))]);
    let options = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("in", "a", options);
    let mut receiver = subscribed(&mut rig, request(0));
    let Some(ConsumerEvent::Delivery(delivery)) = events(&mut rig, &mut receiver).pop() else {
        panic!("nothing was delivered");
    };
    let header = &delivery.message.header;
    assert_eq!(header.expires, Some(header.put_time.after(60_000)));
    assert!(header.properties.is_empty());
}

#[test]
fn a_rejection_is_counted_only_when_it_is_committed() {
    let (mut rig, faulty) = Rig::faulty();
    crate::declared::declare(&mut rig, "in", &[]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    let reject = |rig: &mut Rig, receiver: &mut Receiver| {
        receiver.settle(0, true, Reject).unwrap();
        let is_committed = rig.ask(receiver.commit_routed(Vec::new(), None)).is_ok();
        (is_committed, rig.queue("in").declaration.unwrap().dropped)
    };
    faulty.refuse_commit(CommitError::Fenced);
    assert_eq!(reject(&mut rig, &mut receiver), (false, 0));
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    assert_eq!(reject(&mut rig, &mut receiver), (true, 1));
}

#[test]
fn deleting_a_queue_cancels_its_consumers_and_their_acks_do_nothing() {
    let mut rig = declared(&[]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    let (handle, queue, connection) = (rig.handle.clone(), name("in"), Connection::default());
    let delete = handle
        .declared()
        .delete(&queue, DeleteIf::default(), &connection);
    rig.ask(delete).unwrap();
    let reported = events(&mut rig, &mut receiver);
    assert!(matches!(reported[..], [ConsumerEvent::Cancelled { .. }]));
    settle_all(&mut receiver, Ack);
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert_eq!(rig.handle.consumers().totals().bytes, 0);
}

#[test]
fn a_deletion_cancels_consumers_only_if_it_succeeds() {
    let mut rig = defined(&[]);
    put(&mut rig, "a b");
    rig.trigger_plugin("p", &[("grants.get", "in")], &[("work", &[])]);
    rig.put("work", "x");
    let task = rig.task_of("work");
    rig.got(&task);
    let get = GetOptions {
        queue: Some(name("in")),
        ..GetOptions::default()
    };
    rig.drive(task.get(get)).expect("the get is granted");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "b");
    let (handle, queue, connection) = (rig.handle.clone(), name("in"), Connection::default());
    let declared = handle.declared();
    let refused = rig.ask(declared.delete(&queue, DeleteIf::default(), &connection));
    assert_eq!(refused.map_err(|it| it.code), Err(Code::QueueInUse));
    assert_eq!(received(&mut rig, &mut receiver), "b*");
    rig.end(&task, oncue_core::outcome::CallEnd::Ok);
    let deleted = rig.ask(declared.delete(&queue, DeleteIf::default(), &connection));
    deleted.expect("only the consumer holds a message");
    let reported = events(&mut rig, &mut receiver);
    assert!(matches!(reported[..], [ConsumerEvent::Cancelled { .. }]));
}

#[test]
fn a_deletion_with_if_empty_loses_no_concurrent_put() {
    for is_put_first in [true, false] {
        let (mut rig, faulty) = Rig::faulty();
        crate::declared::declare(&mut rig, "in", &[]);
        put(&mut rig, "a");
        let mut receiver = subscribed(&mut rig, request(1));
        assert_eq!(received(&mut rig, &mut receiver), "a");
        let (handle, queue, connection) = (rig.handle.clone(), name("in"), Connection::default());
        let if_empty = DeleteIf {
            empty: true,
            ..DeleteIf::default()
        };
        let mut late = Box::pin(handle.put(vec![plain("in", "b")], None));
        let mut delete = Box::pin(handle.declared().delete(&queue, if_empty, &connection));
        faulty.stall();
        if is_put_first {
            assert!(rig.poll(&mut late).is_none());
            assert!(rig.poll(&mut delete).is_none());
        } else {
            assert!(rig.poll(&mut delete).is_none());
            assert!(rig.poll(&mut late).is_none());
            // The deletion finds the queue empty, and only then does the put arrive.
            assert!(faulty.resume_one());
            assert!(rig.poll(&mut delete).is_none());
        }
        faulty.resume();
        assert!(rig.ask(late).is_ok());
        let deleted = rig.ask(delete).map_err(|error| error.code);
        if is_put_first {
            assert_eq!((deleted, rig.depth("in")), (Err(Code::QueueNotEmpty), 2));
        } else {
            assert_eq!(deleted, Ok(0));
            assert_eq!(rig.bodies(DEAD), ["b"]);
        }
    }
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
fn an_uncommitted_return_pauses_only_its_own_consumer() {
    let (mut rig, faulty) = Rig::faulty();
    let arguments = [("x-queue-type", ArgumentValue::Text("quorum"))];
    crate::declared::declare(&mut rig, "in", &arguments);
    put(&mut rig, "a b c d");
    let mut first = subscribed(&mut rig, request(2));
    assert_eq!(received(&mut rig, &mut first), "a b");
    faulty.stall();
    first.settle(1, false, Return).unwrap();
    settle_all(&mut first, Ack);
    assert_eq!(received(&mut rig, &mut first), "");
    let mut other = subscribed(&mut rig, request(1));
    assert_eq!(received(&mut rig, &mut other), "c");
    faulty.resume();
    assert_eq!(received(&mut rig, &mut first), "a* d");
}

#[test]
fn a_successor_gets_nothing_until_the_returned_messages_are_committed() {
    for exclusive in [false, true] {
        let (mut rig, faulty) = Rig::faulty();
        let arguments = [
            ("x-queue-type", ArgumentValue::Text("quorum")),
            (
                "x-single-active-consumer",
                ArgumentValue::Boolean(!exclusive),
            ),
        ];
        crate::declared::declare(&mut rig, "in", &arguments);
        let mut first = subscribed(
            &mut rig,
            Subscribe {
                exclusive,
                ..request(2)
            },
        );
        let standby = (!exclusive).then(|| subscribed(&mut rig, request(0)));
        put(&mut rig, "a b c d");
        assert_eq!(received(&mut rig, &mut first), "a b");
        faulty.stall();
        first.close(Ending::Lost);
        let mut next = standby.unwrap_or_else(|| subscribed(&mut rig, request(0)));
        assert_eq!(received(&mut rig, &mut next), "");
        faulty.resume();
        assert_eq!(received(&mut rig, &mut next), "a* b* c d");
    }
}

#[test]
fn a_quorum_queue_expires_a_whole_period_after_its_last_delivery_is_settled() {
    let mut rig = declared(&[
        ("x-queue-type", ArgumentValue::Text("quorum")),
        ("x-expires", ArgumentValue::Integer(1_000)),
    ]);
    put(&mut rig, "a b");
    let mut receiver = open(&mut rig);
    assert!(receiver.get(&name("in"), false).unwrap().is_some());
    rig.advance(1_000);
    rig.advance(900);
    settle_all(&mut receiver, Ack);
    rig.advance(999);
    assert_eq!(rig.bodies("in"), ["b"]);
    rig.advance(1);
    let flows = rig.handle.queues().flows();
    assert!(flows.iter().all(|it| it.queue.as_str() != "in"));
}

#[test]
fn a_message_that_expires_after_it_was_overtaken_raises_an_alarm() {
    let mut rig = declared(&[
        ("x-max-priority", ArgumentValue::Integer(5)),
        ("x-message-ttl", ArgumentValue::Integer(0)),
    ]);
    let mut receiver = subscribed(&mut rig, request(1));
    let (mut low, mut high) = (plain("in", "a"), plain("in", "b"));
    (low.options.priority, high.options.priority) = (Some(0), Some(5));
    rig.put_all(vec![low, high]).unwrap();
    assert_eq!(deliveries(&mut rig, &mut receiver).len(), 1);
    rig.advance(2_000);
    rig.advance(2_000);
    assert!(rig.alarm("messages-dropped").is_some());
}
