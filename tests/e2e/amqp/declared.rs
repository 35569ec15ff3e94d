//! The lifetime, limits and rights of queues that clients declare.

use super::client::{Client, Event, Kind};
use super::frames::{Field, Properties};
use super::start;
use crate::auth::token;
use crate::host::{Dirs, Host};
use crate::wait::until;

#[test]
fn declared_queues_keep_their_rules_with_consumers_and_across_a_crash() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    a_waiting_consumer_gets_what_could_not_be_queued(client);
    a_waiting_consumer_comes_before_a_purge_and_a_length_limit(client);
    unacknowledged_messages_do_not_count_towards_the_length(client);
    a_line_break_does_not_name_the_last_declared_queue(client);
    an_auto_delete_queue_goes_with_its_last_consumer(client);
    deleted_messages_are_logged_except_for_reply_queues(&mut Client::connect(&address), &host);
    a_stopping_follower_deletes_no_queue(client, Client::connect(&address));

    let delay = [
        ("x-message-ttl", Field::Int(1_000)),
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "results".into()),
    ];
    client.declare_with("delay", Kind::Durable, &delay).unwrap();
    client.declare("results", Kind::Durable).unwrap();
    client.declare("own", Kind::Exclusive).unwrap();
    client.declare("transient", Kind::Transient).unwrap();
    for queue in ["delay", "own", "transient"] {
        client.put(queue, "before the crash");
    }
    assert_eq!(client.ready("transient"), 1);
    let alternate = [("alternate-exchange", "absent".into())];
    let declared = client.declare_exchange("front", "direct", &alternate);
    declared.expect("an exchange");
    host.kill();

    let (host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    assert_eq!(client.declare("own", Kind::Passive).unwrap_err().code, 404);
    let again = client.declare("transient", Kind::Durable).unwrap();
    assert_eq!(again.messages, 0);
    host.wait_for_depth("results", 1);
    assert_eq!(client.drain("results"), ["before the crash"]);
    assert_eq!(client.ready("delay"), 0);
    until("the missing alternate is logged", || {
        host.log().contains("is missing its alternate")
    });
}

#[test]
fn a_stopping_host_keeps_auto_delete_queues_and_counts_no_delivery() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    let once = [
        ("x-queue-type", "quorum".into()),
        ("x-delivery-limit", Field::Int(0)),
    ];
    client.declare_with("once", Kind::Durable, &once).unwrap();
    client.declare("auto", Kind::DurableAutoDelete).unwrap();
    for queue in ["once", "auto"] {
        client.put(queue, "held");
        client.consume(queue, queue, [false, false]).unwrap();
        assert_eq!(client.delivery().body, "held");
    }
    assert_eq!(host.stop(), 0);

    let (_host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    assert_eq!((client.ready("once"), client.ready("auto")), (1, 1));
}

fn a_waiting_consumer_gets_what_could_not_be_queued(client: &mut Client) {
    let limits = [("x-max-length", Field::Int(0))];
    client.declare_with("now", Kind::Durable, &limits).unwrap();
    client.put("now", "unheard");
    assert_eq!(client.ready("now"), 0);
    client.consume("now", "c", [true, false]).unwrap();
    client.put("now", "heard");
    assert_eq!(client.delivery().body, "heard");
    client.cancel("c");
}

fn a_waiting_consumer_comes_before_a_purge_and_a_length_limit(client: &mut Client) {
    let limits = [("x-max-length", Field::Int(1))];
    client.declare_with("one", Kind::Durable, &limits).unwrap();
    client.qos(1, false);
    client.consume("one", "c", [false, false]).unwrap();
    client.put("one", "awaited");
    assert_eq!(client.purge("one").unwrap(), 0);
    let awaited = client.delivery();
    client.ack(awaited.tag, false);

    client.tx_select().unwrap();
    for body in ["1", "2", "3", "4"] {
        client.put("one", body);
    }
    client.commit().unwrap();
    assert_eq!(client.delivery().body, "1");
    assert_eq!(client.drain("one"), ["4"]);
    client.reopen();
}

fn unacknowledged_messages_do_not_count_towards_the_length(client: &mut Client) {
    for (queue, limit, overflow, kept) in [
        ("a", "x-max-length", "reject-publish", "2"),
        ("b", "x-max-length", "drop-head", "3"),
        ("c", "x-max-length-bytes", "reject-publish", "2"),
        ("d", "x-max-length-bytes", "drop-head", "3"),
    ] {
        let arguments = [(limit, Field::Int(1)), ("x-overflow", overflow.into())];
        client
            .declare_with(queue, Kind::Durable, &arguments)
            .unwrap();
        client.confirm_select().unwrap();
        client.put(queue, "1");
        assert_eq!(client.get(queue, false).unwrap().unwrap().body, "1");
        client.put(queue, "2");
        client.put(queue, "3");
        let results = [(1, true), (2, true), (3, kept == "3")];
        let confirms = results.map(|(tag, is_ack)| Event::Confirmed(tag, is_ack));
        assert_eq!(client.sync().unwrap(), confirms, "{queue}");
        assert_eq!(client.drain(queue), [kept], "{queue}");
        client.reopen();
    }
}

fn a_line_break_does_not_name_the_last_declared_queue(client: &mut Client) {
    client.declare("last", Kind::Durable).unwrap();
    client.put("last", "kept");
    assert_eq!(client.delete("\n", [false, false]).unwrap(), 0);
    assert_eq!(client.drain("last"), ["kept"]);
}

fn a_stopping_follower_deletes_no_queue(client: &mut Client, mut relayed: Client) {
    relayed.declare("relayed", Kind::AutoDelete).unwrap();
    relayed.consume("relayed", "c", [false, false]).unwrap();
    relayed.put("relayed", "held");
    relayed.delivery();
    // A stopping follower sends this private reply code.
    relayed.close_with(65_534);
    assert_eq!(client.drain("relayed"), ["held"]);
}

fn deleted_messages_are_logged_except_for_reply_queues(client: &mut Client, host: &Host) {
    let [reply, named] = ["", "abandoned"].map(|name| {
        let queue = client
            .declare(name, Kind::AutoDelete)
            .expect("a queue")
            .name;
        client.put(&queue, "unread");
        let consumed = client.consume(&queue, "last", [false, false]);
        consumed.expect("a consumer");
        assert_eq!(client.delivery().body, "unread");
        client.cancel("last");
        // This returns once the deletion in progress has finished.
        client.delete(&queue, [false, false]).expect("a deletion");
        queue
    });
    let is_logged = |queue: &str| {
        let is_warning = |line: &str| line.contains("last consumer left") && line.contains(queue);
        host.log().lines().any(is_warning)
    };
    until("the deletion is logged", || is_logged(&named));
    assert!(!is_logged(&reply));
}

fn an_auto_delete_queue_goes_with_its_last_consumer(client: &mut Client) {
    client.declare("auto", Kind::AutoDelete).unwrap();
    for tag in ["one", "two"] {
        client.consume("auto", tag, [false, false]).unwrap();
    }
    client.put("auto", "held");
    let held = client.delivery();
    client.cancel("one");
    assert_eq!(client.declare("auto", Kind::Passive).unwrap().consumers, 1);
    client.cancel("two");
    client.ack(held.tag, false);
    assert_eq!(client.declare("auto", Kind::Passive).unwrap_err().code, 404);
}

#[test]
fn a_token_declares_what_its_grants_allow_and_only_lasting_queues_are_audited() {
    let dirs = Dirs::new();
    let role = ["--role", "application"];
    let grants = ["--define", "app.*", "--put", "app.*"];
    let admin = token(&dirs, &["admin", "--role", "admin"]);
    let app = token(&dirs, &[&["app"][..], &role, &grants].concat());
    let reader = token(
        &dirs,
        &[&["reader"][..], &role, &["--get", "app.q"]].concat(),
    );
    let (host, address) = start(&dirs, &[]);
    let app = &mut Client::login(&address, "app", &app).unwrap();
    let reader = &mut Client::login(&address, "reader", &reader).unwrap();

    assert_eq!(
        reader.declare("app.q", Kind::Durable).unwrap_err().code,
        403
    );
    app.declare("app.q", Kind::Durable).unwrap();
    reader.declare("app.q", Kind::Durable).unwrap();
    assert_eq!(reader.delete("app.q", [false; 2]).unwrap_err().code, 403);
    assert_eq!(app.purge("app.q").unwrap_err().code, 403);
    assert_eq!(reader.purge("app.q"), Ok(0));
    let bearer = format!("Bearer {admin}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("content-type", "application/json"),
    ];
    let altered = host.request(
        "PATCH",
        "/v1/queues/app.q",
        &headers,
        br#"{"get": "disabled"}"#,
    );
    altered.expect("the host answers").expect(200);
    assert_eq!(
        reader.purge("app.q").expect_err("gets are disabled").code,
        406
    );

    let private = reader.declare("", Kind::Exclusive).unwrap().name;
    reader.consume(&private, "c", [true, false]).unwrap();
    assert_eq!(app.get(&private, true).unwrap_err().code, 403);
    assert_eq!(reader.declare("", Kind::Durable).unwrap_err().code, 403);

    let exchange = |name: &str| ("x-dead-letter-exchange", Field::from(name));
    let key = |name: &str| ("x-dead-letter-routing-key", Field::from(name));
    for arguments in [
        &[exchange("amq.direct")][..],
        &[exchange("")],
        &[exchange(""), key("payments")],
    ] {
        let refused = app.declare_with("app.d", Kind::Durable, arguments);
        assert_eq!(refused.unwrap_err().code, 403, "{arguments:?}");
    }
    let allowed = [exchange(""), key("app.q")];
    app.declare_with("app.t", Kind::AutoDelete, &allowed)
        .unwrap();
    assert_eq!(app.delete("app.t", [false; 2]), Ok(0));

    assert_eq!(host.stop(), 0);
    let audit = std::fs::read_to_string(dirs.data().join("audit/audit.jsonl")).unwrap();
    let declarations = audit.lines().filter(|line| line.contains("queue-declare"));
    let done = declarations.filter(|line| !line.contains("not-permitted"));
    assert_eq!(done.count(), 1, "{audit}");
    assert!(!audit.contains("app.t"), "{audit}");
}

#[test]
fn small_priorities_stay_distinct_in_a_wide_range_and_a_quorum_queue_has_two_levels() {
    let dirs = Dirs::new();
    let (_host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    for (queue, argument, order) in [
        ("a", ("x-max-priority", Field::Int(100)), "10 9 5 4 1"),
        ("b", ("x-max-priority", Field::Int(255)), "10 9 5 4 1"),
        ("c", ("x-queue-type", "quorum".into()), "5 9 1 10 4"),
    ] {
        client
            .declare_with(queue, Kind::Durable, &[argument])
            .expect("a queue");
        for priority in [1, 4, 5, 9, 10] {
            let properties = Properties {
                priority: Some(priority),
                ..Properties::persistent()
            };
            client.publish("", queue, &properties, &priority.to_string());
        }
        assert_eq!(client.drain(queue).join(" "), order);
    }
}

#[test]
fn a_consumer_that_was_not_reading_gets_its_large_messages_before_its_cancellation() {
    let dirs = Dirs::new();
    let (_host, address) = start(&dirs, &[]);
    let (mut busy, mut sender) = (Client::connect(&address), Client::connect(&address));
    let limit = [("x-max-length", Field::Int(1))];
    busy.declare_with("q", Kind::Durable, &limit)
        .expect("a queue");
    busy.consume("q", "c", [false, false]).expect("a consumer");
    for _ in 0..10 {
        sender.put("q", &"x".repeat(2_000_000));
    }
    assert_eq!(sender.ready("q"), 0);
    let refusal = sender.delete("q", [false, true]);
    assert_eq!(refusal.expect_err("unsent messages").code, 406);
    busy.cancel("c");
    assert_eq!(busy.sync().expect("an open channel").len(), 10);
    assert_eq!(sender.delete("q", [false, true]), Ok(0));

    let mut stalled = Client::connect(&address);
    stalled
        .declare_with("q", Kind::Durable, &limit)
        .expect("a queue");
    stalled
        .consume("q", "c", [false, false])
        .expect("a consumer");
    for _ in 0..10 {
        sender.put("q", &"x".repeat(2_000_000));
    }
    assert_eq!(sender.ready("q"), 0);
    let unsent = sender.delete("q", [false, false]).expect("a deletion");
    assert!((1..=10).contains(&unsent), "{unsent}");
}

#[test]
fn the_right_to_get_purges_neither_delayed_messages_nor_a_paused_queue() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["admin", "--role", "admin"]);
    let reader = token(&dirs, &["reader", "--role", "application", "--get", "q"]);
    let (host, address) = start(&dirs, &[]);
    let bearer = format!("Bearer {admin}");
    let admin = &mut Client::login(&address, "admin", &admin).expect("a login");
    let reader = &mut Client::login(&address, "reader", &reader).expect("a login");
    admin.declare("q", Kind::Durable).expect("a queue");
    let headers = [("authorization", bearer.as_str()), ("oncue-delay", "1h")];
    let delayed = host.request("POST", "/v1/queues/q/messages", &headers, b"delayed");
    delayed.expect("the host answers").expect(201);
    admin.put("q", "ready");
    assert_eq!(admin.ready("q"), 1);
    assert_eq!(reader.purge("q"), Ok(1));

    let paused = host.request("POST", "/v1/queues/q/pause", &headers[..1], b"");
    paused.expect("the host answers").expect(200);
    assert_eq!(reader.purge("q").expect_err("a pause").code, 406);
    assert_eq!(admin.purge("q"), Ok(1));
}

#[test]
fn a_paused_auto_delete_queue_keeps_its_messages_until_an_operator_purges_it() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["admin", "--role", "admin"]);
    let operator = token(&dirs, &["op", "--role", "application", "--operate", "q"]);
    let (host, address) = start(&dirs, &[]);
    let bearer = format!("Bearer {admin}");
    let headers = [("authorization", bearer.as_str())];
    let client = &mut Client::login(&address, "admin", &admin).expect("a login");
    client.declare("q", Kind::AutoDelete).expect("a queue");
    let paused = host.request("POST", "/v1/queues/q/pause", &headers, b"");
    paused.expect("the host answers").expect(200);
    client.put("q", "held");
    assert_eq!(client.ready("q"), 1);
    client
        .consume("q", "c", [false, false])
        .expect("a consumer");
    client.cancel("c");
    assert_eq!(client.ready("q"), 1);

    let operator = &mut Client::login(&address, "op", &operator).expect("a login");
    assert_eq!(operator.purge("q"), Ok(1));
}
