//! Limits on a queue's length, on the age of its messages and on a token's queues.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::exchange::ExchangeName;
use oncue_core::unit_of_work::Unit;
use oncue_manager::contract::consumer::Subscribe;
use oncue_manager::contract::declared::{Connection, DeleteIf, Quota};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::routing::Publish;
use oncue_store::CommitError;

use super::{
    bind_to_fanout, create, declare, delete, discarded, durable, exclusive, loss, new_queue,
};
use crate::rig::Rig;
use crate::subscriptions::{deliveries, open};
use crate::values::{name, request};

#[test]
fn the_fix_for_a_queue_near_its_declared_length_names_that_limit() {
    let (mut rig, overflow) = (Rig::new(), ("x-overflow", Text("reject-publish")));
    declare(&mut rig, "q", &[("x-max-length", Integer(1)), overflow]);
    rig.put("q", "a");
    rig.advance(2_000);
    let cure = rig.alarm("depth-high").unwrap().cure;
    assert!(cure.contains("higher x-max-length"), "{cure}");
}

#[test]
fn a_token_declares_no_more_than_its_share() {
    let mut rig = Rig::new();
    let attempt = |rig: &mut Rig, queue: &str, token: &str| {
        let mut queue = new_queue(queue, durable(&[]), &Connection::default());
        queue.token = token.to_owned();
        queue.quota = Quota {
            total: 3,
            share: |free| free / 2,
        };
        create(rig, queue).map_err(|error| error.code)
    };
    assert_eq!(attempt(&mut rig, "a", "one"), Ok(true));
    assert_eq!(attempt(&mut rig, "b", "one"), Err(Code::TooManyDefinitions));
    assert_eq!(attempt(&mut rig, "a", "one"), Ok(false));
    assert_eq!(attempt(&mut rig, "c", "two"), Ok(true));
    delete(&mut rig, "a", DeleteIf::default()).unwrap();
    assert_eq!(attempt(&mut rig, "b", "one"), Ok(true));
}

#[test]
fn a_rejecting_queue_counts_the_earlier_puts_of_a_batch() {
    let mut rig = Rig::new();
    let overflow = ("x-overflow", Text("reject-publish"));
    declare(
        &mut rig,
        "q",
        &[("x-max-length-bytes", Integer(4)), overflow],
    );
    let put = |rig: &mut Rig, bodies: &[&str]| {
        let puts = bodies
            .iter()
            .map(|it| request("q", it, PutOptions::default()));
        rig.put_all(puts.collect()).map(drop).map_err(|it| it.code)
    };
    assert_eq!(put(&mut rig, &["aaa", "bb"]), Err(Code::QueueFull));
    assert_eq!(put(&mut rig, &["aaa", "b"]), Ok(()));
    assert_eq!(put(&mut rig, &["c"]), Err(Code::QueueFull));
    assert_eq!(rig.bodies("q"), ["aaa", "b"]);
}

#[test]
fn a_tokens_private_queues_share_a_limit_that_stops_no_exchange() {
    let (mut rig, connection) = (Rig::new(), Connection::default());
    for queue in ["amq.gen-a", "amq.gen-b"] {
        create(&mut rig, new_queue(queue, exclusive(), &connection)).unwrap();
    }
    // Every message is charged for the largest properties on its queue.
    let large = PutOptions {
        properties: vec![("p".to_owned(), "x".repeat(32 << 10))],
        ..PutOptions::default()
    };
    rig.put_with("amq.gen-a", "x", large);
    let puts = |queue: &str, count: usize| {
        Vec::from_iter((0..count).map(|_| request(queue, "x", PutOptions::default())))
    };
    rig.put_all(puts("amq.gen-a", 1_024)).unwrap();
    rig.put_all(puts("amq.gen-a", 1_024)).unwrap();
    let refused = rig.put_all(puts("amq.gen-b", 1));
    assert_eq!(refused.unwrap_err().code, Code::QueueFull);
    rig.define("other", &[]);
    bind_to_fanout(&mut rig, "other");
    bind_to_fanout(&mut rig, "amq.gen-b");
    let publish = Publish {
        exchange: ExchangeName::new("amq.fanout").unwrap(),
        key: String::new(),
        body: vec![0_u8].into(),
        options: PutOptions::default(),
    };
    let handle = rig.handle.clone();
    let published = rig.ask(handle.exchanges().commit_publishing(
        Unit::default(),
        vec![publish],
        None,
    ));
    assert!(published.is_ok());
    assert_eq!(rig.depth("other"), 1);
    assert_eq!(discarded(&mut rig, "amq.gen-b"), (0, 1));
    assert!(loss(&mut rig).is_some_and(|it| it.contains("private queues")));
    let handle = rig.handle.clone();
    let purge = async {
        handle
            .declared()
            .purge(&name("amq.gen-a"), &connection)
            .await
    };
    assert_eq!(rig.ask(purge).unwrap(), 2_049);
    rig.put("amq.gen-b", "x");
}

#[test]
fn the_queues_time_to_live_does_not_end_before_a_message_is_due() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-message-ttl", Integer(100))]);
    let delayed = PutOptions {
        delay: Some(500),
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "x", delayed);
    rig.advance(500);
    assert_eq!(rig.depth("q"), 1);
    rig.advance(100);
    assert_eq!(rig.depth("q"), 0);
}

#[test]
fn expiry_continues_after_large_messages_have_filled_the_discard_backlog() {
    let (mut rig, body) = (Rig::new(), "x".repeat(512 << 10));
    declare(&mut rig, "q", &[("x-message-ttl", Integer(100))]);
    for _ in 0..33 {
        rig.put("q", &body);
    }
    rig.advance(100);
    rig.advance(100);
    assert_eq!(discarded(&mut rig, "q"), (0, 33));
}

#[test]
fn a_put_gets_no_higher_priority_than_the_queue_was_declared_with() {
    let mut rig = Rig::new();
    for (queue, max, stored) in [("low", 3, 3), ("high", 255, 3)] {
        declare(&mut rig, queue, &[("x-max-priority", Integer(max))]);
        let urgent = PutOptions {
            priority: Some(5),
            ..PutOptions::default()
        };
        rig.put_with(queue, "x", urgent);
        let header = rig.browse(queue).remove(0).message.header;
        assert_eq!((header.priority, header.own_priority()), (stored, 5));
        assert!(header.text_properties().is_empty());
    }
}

#[test]
fn an_expired_message_is_counted_only_when_its_removal_is_committed() {
    let (mut rig, faulty) = Rig::faulty();
    declare(&mut rig, "q", &[("x-message-ttl", Integer(100))]);
    rig.put("q", "a");
    faulty.refuse_commit(CommitError::Full);
    for _ in 0..4 {
        rig.advance(1_000);
    }
    assert_eq!((rig.depth("q"), discarded(&mut rig, "q")), (0, (0, 1)));
}

#[test]
fn a_delayed_message_with_an_immediate_time_to_live_is_delivered_or_reported() {
    let cases = [
        (0, 60_000, 20),
        (10, 60_000, 20),
        (60_000, 501, 20),
        (0, 60_000, 250),
        (1_000, 60_000, 1_400),
    ];
    for (ttl, expiry, lateness) in cases {
        let rig = &mut Rig::new();
        declare(rig, "q", &[("x-message-ttl", Integer(ttl))]);
        let delayed = PutOptions {
            delay: Some(500),
            expiry: Some(expiry),
            ..PutOptions::default()
        };
        rig.put_with("q", "x", delayed);
        let mut receiver = open(rig);
        receiver.subscribe(Subscribe::new(name("q"), 5)).unwrap();
        assert!(deliveries(rig, &mut receiver).is_empty());
        rig.advance(500 + lateness);
        let is_in_time = lateness < 250;
        assert_eq!(
            deliveries(rig, &mut receiver).len(),
            usize::from(is_in_time)
        );
        assert_eq!(loss(rig).is_none(), is_in_time);
    }
}

#[test]
fn the_time_to_live_of_a_direct_put_starts_when_its_delay_ends() {
    for delay in [50, 500] {
        let mut rig = Rig::new();
        declare(&mut rig, "q", &[("x-message-ttl", Integer(100))]);
        let delayed = PutOptions {
            delay: Some(delay),
            ..PutOptions::default()
        };
        rig.put_with("q", "x", delayed);
        let header = rig.browse("q").remove(0).message.header;
        assert_eq!(header.expires, Some(header.put_time.after(delay + 100)));
    }
}
