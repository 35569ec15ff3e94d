//! Length limits on queues with messages that are not ready, and on puts with idempotency keys.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::exchange::ExchangeName;
use oncue_core::message::{Attempts, Sequence};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, OwnerId, Settle, Unit};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::routing::{Publish, Published};
use oncue_store::{Select, Store, Take};

use super::{TO_DEFAULT, bind_to_fanout, dead_letters_to, declare, discarded, loss};
use crate::rig::Rig;
use crate::values::{name, request};

fn delayed() -> PutOptions {
    PutOptions {
        delay: Some(3_600_000),
        ..PutOptions::default()
    }
}

fn keyed(key: &str) -> PutOptions {
    PutOptions {
        idempotency_key: Some(key.to_owned()),
        ..PutOptions::default()
    }
}

fn put(rig: &mut Rig, size: usize, options: PutOptions) -> Result<Vec<String>, Code> {
    let puts = vec![request("q", &"x".repeat(size), options)];
    rig.put_all(puts).map_err(|it| it.code)
}

fn rejecting_above(bytes: i64) -> Rig {
    let mut rig = Rig::new();
    let limit = ("x-max-length-bytes", Integer(bytes));
    declare(
        &mut rig,
        "q",
        &[limit, ("x-overflow", Text("reject-publish"))],
    );
    rig
}

/// Restarts a queue with a limit of 1,000 bytes, 900 delayed bytes and `count` ready messages.
fn restarted_with(count: usize, size: usize) -> Rig {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-max-length-bytes", Integer(1_000))]);
    put(&mut rig, 900, delayed()).unwrap();
    for _ in 0..count {
        put(&mut rig, size, PutOptions::default()).unwrap();
    }
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.advance(2_000);
    rig
}

#[test]
fn only_ready_bytes_cause_a_drop_after_a_restart() {
    let mut rig = restarted_with(8, 100);
    put(&mut rig, 200, PutOptions::default()).unwrap();
    rig.advance(2_000);
    assert_eq!((rig.depth("q"), discarded(&mut rig, "q")), (10, (0, 0)));
    put(&mut rig, 1, PutOptions::default()).unwrap();
    rig.advance(2_000);
    assert_eq!((rig.depth("q"), discarded(&mut rig, "q")), (10, (0, 1)));
}

#[test]
fn a_queue_that_is_too_long_to_measure_drops_nothing_in_doubt() {
    let mut rig = restarted_with(300, 3);
    put(&mut rig, 3, PutOptions::default()).unwrap();
    rig.advance(2_000);
    assert_eq!(rig.depth("q"), 302);
}

#[test]
fn delayed_messages_neither_add_nor_take_room() {
    let mut rig = rejecting_above(1_000);
    for size in [900, 1, 1, 1] {
        put(&mut rig, size, delayed()).unwrap();
    }
    for _ in 0..2 {
        put(&mut rig, 500, PutOptions::default()).unwrap();
    }
    assert_eq!(
        put(&mut rig, 1, PutOptions::default()),
        Err(Code::QueueFull)
    );
}

#[test]
fn a_key_lets_only_a_retry_past_the_byte_limit() {
    let mut rig = rejecting_above(100);
    let first = put(&mut rig, 80, keyed("a")).unwrap();
    assert_eq!(put(&mut rig, 80, keyed("b")), Err(Code::QueueFull));
    assert_eq!(put(&mut rig, 80, keyed("a")), Ok(first));
    assert_eq!(rig.depth("q"), 1);
}

#[test]
fn a_retry_reserves_no_room() {
    let mut rig = rejecting_above(3);
    put(&mut rig, 1, keyed("a")).unwrap();
    // The first put repeats a stored message, and the third repeats an uncommitted one.
    let puts = ["a", "b", "b", "c"].map(|key| request("q", "x", keyed(key)));
    let ids = rig.put_all(puts.into()).unwrap();
    assert_eq!(ids[1], ids[2]);
    assert_eq!(rig.depth("q"), 3);
    assert_eq!(put(&mut rig, 1, keyed("d")), Err(Code::QueueFull));
}

#[test]
fn a_retried_publish_is_not_dead_lettered_by_the_queue_that_it_filled() {
    let mut rig = Rig::new();
    declare(&mut rig, "dead", &[]);
    let limit = ("x-max-length", Integer(1));
    let overflow = ("x-overflow", Text("reject-publish-dlx"));
    declare(
        &mut rig,
        "q",
        &[limit, overflow, TO_DEFAULT, dead_letters_to("dead")],
    );
    bind_to_fanout(&mut rig, "q");
    let publish = || Publish {
        exchange: ExchangeName::new("amq.fanout").unwrap(),
        key: String::new(),
        body: vec![0_u8].into(),
        options: keyed("a"),
    };
    let handle = rig.handle.clone();
    // The first retry arrives before the original is committed.
    for publishes in [vec![publish(), publish()], vec![publish()]] {
        let commit = (handle.exchanges()).commit_publishing(Unit::default(), publishes, None);
        let results = rig.ask(commit).unwrap();
        assert!(
            results
                .iter()
                .all(|it| matches!(it, Published::Routed { .. }))
        );
    }
    assert_eq!((rig.depth("q"), rig.depth("dead")), (1, 0));
}

const HOLDER: OwnerId = OwnerId(u64::MAX);

/// Takes the message with the correlation id `large`, as a handler would.
fn hold_large(rig: &Rig, queue: &str) -> Sequence {
    let taken = rig.memory.take(&Take {
        queue: name(queue),
        owner: HOLDER,
        select: Select::Correlation("large".to_owned()),
        max: 1,
        fifo: false,
        skip_suspects: false,
        now: Timestamp(1_000_000),
    });
    taken.unwrap()[0].header.id.sequence
}

#[test]
fn a_body_that_was_moved_in_among_small_ones_causes_no_drop_while_it_is_held() {
    let mut rig = Rig::new();
    rig.define("source", &[]);
    declare(&mut rig, "q", &[("x-max-length-bytes", Integer(1_000))]);
    bind_to_fanout(&mut rig, "q");
    let large = PutOptions {
        correlation_id: Some("large".to_owned()),
        ..PutOptions::default()
    };
    rig.put_with("source", &"x".repeat(500), large);
    put(&mut rig, 100, PutOptions::default()).unwrap();
    let unit = Unit {
        owner: Some(HOLDER),
        settles: vec![Settle {
            queue: name("source"),
            sequence: hold_large(&rig, "source"),
            disposition: Disposition::Move {
                to: name("q"),
                record: None,
                attempts: Attempts::default(),
            },
        }],
        ..Unit::default()
    };
    let small = (0..5).map(|_| Publish {
        exchange: ExchangeName::new("amq.fanout").unwrap(),
        key: String::new(),
        body: vec![0_u8].into(),
        options: PutOptions::default(),
    });
    let handle = rig.handle.clone();
    let commit = (handle.exchanges()).commit_publishing(unit, small.collect(), None);
    rig.ask(commit).unwrap();
    hold_large(&rig, "q");
    for _ in 0..8 {
        put(&mut rig, 100, PutOptions::default()).unwrap();
    }
    rig.advance(2_000);
    assert_eq!((rig.depth("q"), discarded(&mut rig, "q")), (15, (0, 0)));
    put(&mut rig, 100, PutOptions::default()).unwrap();
    rig.advance(2_000);
    assert_eq!(discarded(&mut rig, "q"), (0, 1));
}

#[test]
fn a_refusal_at_a_declared_limit_raises_queue_full_until_there_is_room() {
    for (limit, max) in [("x-max-length", 1), ("x-max-length-bytes", 100)] {
        let mut rig = Rig::new();
        let overflow = ("x-overflow", Text("reject-publish"));
        declare(
            &mut rig,
            "q",
            &[
                (limit, Integer(max)),
                overflow,
                ("x-message-ttl", Integer(100_000)),
            ],
        );
        rig.advance(60_000);
        put(&mut rig, 60, keyed("a")).unwrap();
        put(&mut rig, 60, keyed("a")).unwrap();
        rig.advance(2_000);
        assert!(rig.alarm("queue-full").is_none(), "{limit}");
        assert_eq!(put(&mut rig, 60, keyed("b")), Err(Code::QueueFull));
        for _ in 0..2 {
            rig.advance(30_000);
            assert!(rig.alarm("queue-full").expect(limit).cure.contains(limit));
        }
        rig.advance(60_000);
        rig.advance(2_000);
        assert!(rig.alarm("queue-full").is_none(), "{limit}");
    }
}

#[test]
fn dropping_a_high_priority_for_an_earlier_overflow_raises_an_alarm() {
    for last in [0, 5] {
        let mut rig = Rig::new();
        let limit = ("x-max-length-bytes", Integer(1_000));
        declare(&mut rig, "q", &[limit, ("x-max-priority", Integer(5))]);
        let puts = [(900, 0), (200, 0), (10, last)].map(|(size, priority)| {
            let options = PutOptions {
                priority: Some(priority),
                ..PutOptions::default()
            };
            request("q", &"x".repeat(size), options)
        });
        rig.put_all(Vec::from(puts)).unwrap();
        rig.advance(2_000);
        assert_eq!(loss(&mut rig).is_some(), last > 0);
    }
}
