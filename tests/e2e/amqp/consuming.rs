//! Prefetch, acknowledgements and the return of unacknowledged messages.

use super::client::{Client, Kind};
use super::frames::{Field, Properties, Writer};
use super::start;
use crate::host::Dirs;

const MANUAL: [bool; 2] = [false, false];

#[test]
fn consumers_get_each_message_until_it_is_settled() {
    let dirs = Dirs::new();
    let (_host, address) = start(&dirs, &[]);
    let connect = || Client::connect(&address);
    prefetch_limits_each_consumer(&mut connect());
    global_prefetch_limits_the_channel(&mut connect());
    a_requeued_message_returns_to_its_place(&mut connect());
    ready_messages_arrive_before_a_cancellation(&mut connect());
    consumers_take_turns_and_cannot_be_paused(&mut connect());
    a_lost_connection_returns_its_messages(connect(), &mut connect());
    a_consumer_that_never_reads_holds_up_nobody(connect(), &mut connect());
    a_quorum_queue_counts_deliveries(&mut connect());
    a_waiting_ack_restores_credit(&mut connect());
    a_single_active_quorum_queue_refuses_gets(&mut connect());
    mistakes_get_their_reply_codes(&mut connect());
}

fn fill(client: &mut Client, queue: &str, bodies: &[&str]) {
    client.declare(queue, Kind::Durable).unwrap();
    for body in bodies {
        client.put(queue, body);
    }
}

fn prefetch_limits_each_consumer(client: &mut Client) {
    fill(client, "limited", &["a", "b", "c", "d", "e", "f"]);
    client.qos(2, false);
    client.consume("limited", "", MANUAL).unwrap();
    client.expect_deliveries(&["a", "b"]);
    client.ack(2, true);
    client.expect_deliveries(&["c", "d"]);
    // Celery raises the limit of its running consumer for each countdown that it holds.
    client.qos(3, false);
    client.expect_deliveries(&["e"]);
    client.reopen();
    assert_eq!(client.drain("limited"), ["c", "d", "e", "f"]);
}

fn global_prefetch_limits_the_channel(client: &mut Client) {
    fill(client, "left", &["l1", "l2"]);
    fill(client, "right", &["r1", "r2"]);
    client.qos(3, true);
    client.consume("left", "", MANUAL).unwrap();
    client.consume("right", "", MANUAL).unwrap();
    client.expect_deliveries(&["l1", "l2", "r1"]);
    client.ack(1, false);
    client.expect_deliveries(&["r2"]);
}

fn a_requeued_message_returns_to_its_place(client: &mut Client) {
    fill(client, "requeued", &["a", "b", "c"]);
    let get = |client: &mut Client| {
        let message = client.get("requeued", false).unwrap().unwrap();
        (message.body, message.redelivered)
    };
    assert_eq!(
        [get(client), get(client)],
        [("a".into(), false), ("b".into(), false)]
    );
    client.nack(1, [false, true]);
    assert_eq!(get(client), ("a".into(), true));
    client.nack(2, [false, false]);
    client
        .call(Writer::method((60, 110)).bits(&[true]), (60, 111))
        .unwrap();
    assert_eq!(
        [get(client), get(client)],
        [("a".into(), true), ("c".into(), false)]
    );
    client.ack(0, true);
    client.reopen();
    assert_eq!(client.ready("requeued"), 0);
}

fn ready_messages_arrive_before_a_cancellation(client: &mut Client) {
    let priorities = [("x-max-priority", Field::Int(10))];
    client
        .declare_with("urgent", Kind::Durable, &priorities)
        .unwrap();
    for (priority, body) in [(3, "first"), (6, "urgent"), (3, "last")] {
        let properties = Properties {
            priority: Some(priority),
            ..Properties::default()
        };
        client.publish("", "urgent", &properties, body);
    }
    client.consume("urgent", "brief", MANUAL).unwrap();
    client.cancel("brief");
    client.put("urgent", "too late");
    client.expect_deliveries(&["urgent", "first", "last"]);
    client.ack(3, true);
    client.reopen();
    assert_eq!(client.drain("urgent"), ["too late"]);
}

fn consumers_take_turns_and_cannot_be_paused(client: &mut Client) {
    fill(client, "turns", &[]);
    for tag in ["one", "two"] {
        client.consume("turns", tag, MANUAL).unwrap();
    }
    fill(client, "turns", &["a", "b", "c", "d"]);
    let tags = [(); 4].map(|()| client.delivery().consumer);
    assert_eq!(tags, ["one", "two", "one", "two"]);
    let mut flow = |active| client.call(Writer::method((20, 20)).bits(&[active]), (20, 21));
    assert_eq!(flow(true), Ok(vec![1]));
    assert_eq!(flow(false).unwrap_err().code, 540);
}

fn a_lost_connection_returns_its_messages(mut first: Client, second: &mut Client) {
    fill(&mut first, "handed-on", &["job"]);
    first.consume("handed-on", "", MANUAL).unwrap();
    assert!(!first.delivery().redelivered);
    second.consume("handed-on", "", MANUAL).unwrap();
    drop(first);
    assert!(second.delivery().redelivered);
}

fn a_consumer_that_never_reads_holds_up_nobody(mut stalled: Client, other: &mut Client) {
    fill(&mut stalled, "flooded", &[]);
    stalled.consume("flooded", "", MANUAL).unwrap();
    let body = "x".repeat(512 << 10);
    for _ in 0..48 {
        other.publish("", "flooded", &Properties::default(), &body);
    }
    // The sockets' buffers take a few MiB, and the rest must stay available.
    assert!(other.ready("flooded") > 0);
    assert_eq!(
        other.get("flooded", true).unwrap().unwrap().body.len(),
        body.len()
    );
}

fn a_quorum_queue_counts_deliveries(client: &mut Client) {
    let quorum = [
        ("x-queue-type", "quorum".into()),
        ("x-delivery-limit", Field::Int(1)),
    ];
    client
        .declare_with("quorum", Kind::Durable, &quorum)
        .unwrap();
    client.put("quorum", "poison");
    assert_eq!(
        client
            .get("quorum", false)
            .unwrap()
            .unwrap()
            .properties
            .headers,
        None
    );
    client.nack(1, [false, true]);
    let again = client.get("quorum", false).unwrap().unwrap();
    assert_eq!(again.properties.header("x-delivery-count"), Field::Int(1));
    client.nack(2, [false, true]);
    assert_eq!(client.get("quorum", false), Ok(None));

    let [kind, limit] = quorum;
    let retrying = [kind, limit, ("x-dead-letter-exchange", "".into())];
    client
        .declare_with("retrying", Kind::Durable, &retrying)
        .unwrap();
    client.put("retrying", "poison");
    let mut delivery = client.get("retrying", false).unwrap().unwrap();
    for count in 1..=3 {
        client.nack(delivery.tag, [false, false]);
        delivery = client.get("retrying", false).unwrap().unwrap();
        assert!(delivery.redelivered);
        assert_eq!(
            delivery.properties.header("x-delivery-count"),
            Field::Int(count)
        );
    }
    client.ack(delivery.tag, false);
}

fn a_waiting_ack_restores_credit(client: &mut Client) {
    fill(client, "results", &[]);
    for (argument, limit, global) in [
        ("x-message-ttl", 0, false),
        ("x-max-length", 1, false),
        ("x-max-length", 1, true),
    ] {
        let queue = format!("{argument}-{global}");
        client
            .declare_with(&queue, Kind::Durable, &[(argument, Field::Int(limit))])
            .unwrap();
        client.qos(1, global);
        client.consume(&queue, "", MANUAL).unwrap();
        client.put(&queue, "first");
        client.expect_deliveries(&["first"]);
        if limit > 0 {
            client.put(&queue, "waiting");
            assert_eq!(client.ready(&queue), 1);
        }
        client.put("results", "result");
        client.ack(1, false);
        client.put(&queue, "next");
        if limit > 0 {
            client.expect_deliveries(&["waiting"]);
            client.ack(2, false);
        }
        client.expect_deliveries(&["next"]);
        client.reopen();
    }
}

fn a_single_active_quorum_queue_refuses_gets(client: &mut Client) {
    for (kind, expected) in [("classic", Ok(None)), ("quorum", Err(405))] {
        let queue = format!("single-{kind}");
        let arguments = [
            ("x-queue-type", kind.into()),
            ("x-single-active-consumer", Field::Bool(true)),
        ];
        client
            .declare_with(&queue, Kind::Durable, &arguments)
            .unwrap();
        assert_eq!(client.get(&queue, true).map_err(|it| it.code), expected);
    }
}

fn mistakes_get_their_reply_codes(client: &mut Client) {
    fill(client, "mistakes", &["once"]);
    client.get("mistakes", false).unwrap().unwrap();
    client.ack(1, false);
    client.ack(1, false);
    let closed = client.sync().unwrap_err();
    assert_eq!(closed.text, "PRECONDITION_FAILED - unknown delivery tag 1");
    assert_eq!(client.ready("mistakes"), 0);
    assert_eq!(client.consume("missing", "", MANUAL).unwrap_err().code, 404);

    client.consume("mistakes", "", [false, true]).unwrap();
    let closed = client.consume("mistakes", "", MANUAL).unwrap_err();
    assert_eq!(
        closed.text,
        "ACCESS_REFUSED - queue 'mistakes' in vhost '/' in exclusive use"
    );
    client.consume("mistakes", "twice", MANUAL).unwrap();
    let closed = client.consume("mistakes", "twice", MANUAL).unwrap_err();
    assert_eq!((closed.code, closed.whole_connection), (530, true));
}
