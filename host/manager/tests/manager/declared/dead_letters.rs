//! Where the messages that a declared queue discards go, and when their loss raises an alarm.

use oncue_core::amqp::FieldValue;
use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::exchange::{Argument, Binding, Creator, Destination, ExchangeName};
use oncue_core::unit_of_work::Unit;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::amqp::{for_consumer, options_of};
use oncue_manager::contract::declared::DeleteIf;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::routing::{Publish, RoutingChange};

use super::{TO_DEFAULT, bind_to_fanout, dead_letters_to, declare, delete, discarded, loss};
use crate::rig::Rig;
use crate::values::{name, request};

#[test]
fn the_oldest_messages_beyond_the_limit_become_dead_letters_in_order() {
    let mut rig = Rig::new();
    rig.define("dead", &[]);
    let limit = ("x-max-length-bytes", Integer(5));
    declare(&mut rig, "q", &[limit, TO_DEFAULT, dead_letters_to("dead")]);
    let puts = ["a", "b", "cccc", "dd", "eee"].map(|it| request("q", it, PutOptions::default()));
    rig.put_all(puts.to_vec()).unwrap();
    assert_eq!(rig.bodies("q"), ["dd", "eee"]);
    assert_eq!(rig.bodies("dead"), ["a", "b", "cccc"]);
    assert_eq!(discarded(&mut rig, "q"), (3, 0));
    let letter = rig.browse("dead").remove(0).message.header.amqp.unwrap();
    assert_eq!(letter.header("x-first-death-reason"), Some("maxlen".into()));
}

#[test]
fn a_copied_property_does_not_hide_why_a_message_became_a_dead_letter() {
    let mut rig = Rig::new();
    rig.define("dead", &[]);
    let limit = ("x-max-length", Integer(1));
    declare(&mut rig, "q", &[limit, TO_DEFAULT, dead_letters_to("dead")]);
    let reason = |text: &str| ("x-last-death-reason".to_owned(), text.to_owned());
    let copied = PutOptions {
        properties: vec![reason("expired")],
        ..PutOptions::default()
    };
    let puts = ["a", "b"].map(|it| request("q", it, copied.clone()));
    rig.put_all(puts.to_vec()).unwrap();
    assert_eq!(rig.bodies("q"), ["b"]);
    let letter = rig.browse("dead").remove(0).message.header;
    let shown = oncue_core::amqp::text_properties(&letter);
    assert!(shown.contains(&reason("maxlen")), "{shown:?}");
    assert!(!shown.contains(&reason("expired")), "{shown:?}");
}

#[test]
fn full_queues_that_dead_letter_to_each_other_share_one_fan_out_limit() {
    let (mut rig, exchange) = (Rig::new(), ExchangeName::new("amq.fanout").unwrap());
    let arguments = [
        ("x-max-length-bytes", Integer(1)),
        ("x-overflow", Text("reject-publish-dlx")),
        ("x-dead-letter-exchange", Text("amq.fanout")),
    ];
    let queues = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for queue in queues {
        declare(&mut rig, queue, &arguments);
        let binding = Binding::new(exchange.clone(), Destination::Queue(name(queue)), "");
        let (handle, bind) = (rig.handle.clone(), RoutingChange::Bind(binding));
        let bound = rig.ask(async move { handle.exchanges().change(bind, Creator::Host).await });
        assert!(bound.unwrap());
    }
    let publish = || Publish {
        exchange: exchange.clone(),
        key: String::new(),
        body: vec![0_u8; 512 << 10].into(),
        options: PutOptions::default(),
    };
    let handle = rig.handle.clone();
    let published = rig.ask(handle.exchanges().commit_publishing(
        Unit::default(),
        vec![publish()],
        None,
    ));
    assert_eq!(published.unwrap_err().code, Code::QueueFull);
    // The refused unit of work dropped nothing, whereas a publisher's rejected message does.
    assert!(queues.iter().all(|it| discarded(&mut rig, it) == (0, 0)));
    let mut publisher = handle.exchanges().publisher(None);
    publisher.push(handle.exchanges().route(publish()).expect("routed"));
    publisher.flush();
    // The limit allows 512 copies of this size. Without it, the queues would make 2,072.
    let dropped: u64 = queues.iter().map(|it| discarded(&mut rig, it).1).sum();
    assert!((9..=8 + 512).contains(&dropped), "{dropped}");
}

#[test]
fn dead_lettering_splits_a_message_only_so_far() {
    let mut rig = Rig::new();
    let arguments = [
        ("x-message-ttl", Integer(100)),
        ("x-dead-letter-exchange", Text("amq.fanout")),
    ];
    let queues = ["a", "b", "c", "d", "e", "f", "g"];
    for queue in queues {
        declare(&mut rig, queue, &arguments);
        bind_to_fanout(&mut rig, queue);
    }
    rig.put("a", "x");
    for _ in queues {
        rig.advance(100);
    }
    // The message splits into 6 and then 30 branches. Without the limit there are 1,957 discards.
    let counts = queues.map(|it| discarded(&mut rig, it));
    assert_eq!(counts.iter().map(|it| it.0).sum::<u64>(), 1 + 6);
    assert_eq!(counts.iter().map(|it| it.1).sum::<u64>(), 30);
    assert!(loss(&mut rig).is_some_and(|it| it.contains("too many copies")));
}

#[test]
fn only_a_drop_that_no_client_asked_for_raises_an_alarm() {
    let (mut rig, limit) = (Rig::new(), ("x-max-length", Integer(0)));
    declare(&mut rig, "asked", &[limit]);
    rig.put("asked", "x");
    assert_eq!(loss(&mut rig), None);
    for (exchange, cause) in [("missing", "does not exist"), ("amq.direct", "no queue")] {
        let arguments = [limit, ("x-dead-letter-exchange", Text(exchange))];
        declare(&mut rig, "q", &arguments);
        rig.put("q", "x");
        assert_eq!(delete(&mut rig, "q", DeleteIf::default()), Ok(0));
        assert!(loss(&mut rig).is_some_and(|it| it.contains(cause)));
        let fix = rig.alarm("messages-dropped").unwrap().cure;
        assert!(fix.contains("exchange") && !fix.contains("drain"), "{fix}");
    }
    rig.advance(3_600_000);
    assert_eq!(loss(&mut rig), None);
}

#[test]
fn the_alarm_for_a_drop_lasts_its_hour_across_crashes() {
    let mut rig = Rig::new();
    let exchange = ("x-dead-letter-exchange", Text("missing"));
    declare(&mut rig, "q", &[("x-max-length", Integer(0)), exchange]);
    for count in 1..=2 {
        rig.put("q", "x");
        let detail = loss(&mut rig).expect("an alarm");
        assert!(detail.contains(&format!("dropped: {count}")), "{detail}");
        let since = rig.alarm("messages-dropped").unwrap().since;
        rig = rig.reopen(ManagerConfig::default(), Vec::new());
        assert_eq!(loss(&mut rig), Some(detail));
        assert_eq!(rig.alarm("messages-dropped").unwrap().since, since);
        rig.advance(3_500_000);
        assert!(loss(&mut rig).is_some());
    }
    rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert!(loss(&mut rig).is_some());
    rig.advance(100_000);
    assert_eq!(loss(&mut rig), None);
}

#[test]
fn a_dead_letter_that_one_of_several_queues_refuses_raises_an_alarm() {
    let (mut rig, overflow) = (Rig::new(), ("x-overflow", Text("reject-publish")));
    let exchange = ("x-dead-letter-exchange", Text("amq.fanout"));
    declare(&mut rig, "q", &[("x-max-length", Integer(0)), exchange]);
    declare(&mut rig, "retry", &[("x-max-length", Integer(1)), overflow]);
    declare(&mut rig, "audit", &[]);
    bind_to_fanout(&mut rig, "retry");
    bind_to_fanout(&mut rig, "audit");
    rig.put("q", "a");
    assert_eq!(loss(&mut rig), None);
    rig.put("q", "b");
    assert!(loss(&mut rig).is_some_and(|it| it.contains("\"retry\" dropped")));
    assert_eq!(rig.bodies("audit"), ["a", "b"]);
    assert_eq!(discarded(&mut rig, "retry"), (0, 1));
}

#[test]
fn a_dead_letter_that_its_queue_refuses_is_kept_as_undeliverable() {
    let cases = [
        (("put", "disabled"), 0),
        (("max-message-length", "1"), 0),
        (("max-depth", "1"), 1),
    ];
    for (attribute, taken) in cases {
        let mut rig = Rig::new();
        rig.define("dead", &[attribute]);
        let limit = ("x-max-length", Integer(0));
        declare(&mut rig, "q", &[limit, TO_DEFAULT, dead_letters_to("dead")]);
        let puts = ["aa", "bb", "cc"].map(|it| request("q", it, PutOptions::default()));
        rig.put_all(puts.to_vec()).unwrap();
        assert_eq!(rig.bodies("dead").len(), taken);
        assert_eq!(rig.bodies("oncue.dead-letter").len(), 3 - taken);
    }
}

#[test]
fn a_dead_letter_for_an_unreachable_queue_is_kept() {
    let mut rig = Rig::new();
    rig.define("far", &[("home", "berlin")]);
    let ttl = ("x-message-ttl", Integer(100));
    declare(&mut rig, "a", &[ttl, TO_DEFAULT, dead_letters_to("far")]);
    rig.put("a", "x");
    rig.advance(100);
    assert_eq!(discarded(&mut rig, "a"), (1, 0));
    let kept = rig.browse("oncue.dead-letter").remove(0).message;
    assert_eq!(kept.dead_letter.unwrap().queue, name("far"));
}

#[test]
fn an_expired_message_moves_on_until_it_would_cycle() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", Integer(100));
    declare(&mut rig, "a", &[ttl, TO_DEFAULT, dead_letters_to("b")]);
    declare(&mut rig, "b", &[ttl, TO_DEFAULT, dead_letters_to("a")]);
    let longer = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("a", "x", longer);
    rig.advance(100);
    assert_eq!((rig.depth("a"), rig.depth("b")), (0, 1));
    rig.advance(100);
    assert_eq!((rig.depth("a"), rig.depth("b")), (0, 0));
    assert_eq!(discarded(&mut rig, "a"), (1, 0));
    assert_eq!(discarded(&mut rig, "b"), (0, 1));
    assert!(loss(&mut rig).is_some_and(|it| it.contains("forms a cycle")));
}

#[test]
fn a_copy_that_would_cycle_raises_an_alarm_although_another_queue_takes_one() {
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(100)));
    let exchange = ("x-dead-letter-exchange", Text("amq.fanout"));
    declare(
        &mut rig,
        "work",
        &[ttl, TO_DEFAULT, dead_letters_to("wait")],
    );
    declare(&mut rig, "wait", &[ttl, exchange]);
    declare(&mut rig, "audit", &[]);
    bind_to_fanout(&mut rig, "work");
    bind_to_fanout(&mut rig, "audit");
    rig.put("work", "x");
    rig.advance(100);
    rig.advance(100);
    assert_eq!((rig.depth("work"), rig.depth("audit")), (0, 1));
    assert!(loss(&mut rig).is_some_and(|it| it.contains("forms a loop")));
}

#[test]
fn only_a_messages_own_expiry_is_its_original_expiration() {
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(100)));
    rig.define("dead", &[]);
    declare(&mut rig, "q", &[ttl, TO_DEFAULT, dead_letters_to("dead")]);
    for expiry in [None, Some(50), Some(100), Some(60_000)] {
        let options = PutOptions {
            expiry,
            ..PutOptions::default()
        };
        rig.put_with("q", "x", options);
        rig.advance(100);
        let letter = rig.browse("dead").pop().expect("a dead letter");
        let publication = letter.message.header.amqp.expect("a publication");
        let Some(FieldValue::Array(history)) = publication.header("x-death") else {
            panic!("the dead letter has no history");
        };
        let FieldValue::Table(death) = &history[0] else {
            panic!("the history has no table");
        };
        let shown = death
            .get("original-expiration")
            .and_then(FieldValue::as_str);
        assert_eq!(shown.map(str::to_owned), expiry.map(|it| it.to_string()));
        assert_eq!(publication.header("oncue-own-expiry"), None);
    }
}

#[test]
fn the_text_property_of_a_dead_letter_still_matches_a_number_in_a_binding() {
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(100)));
    let exchange = ("x-dead-letter-exchange", Text("amq.headers"));
    declare(&mut rig, "retry", &[ttl, exchange]);
    for (queue, tenant) in [("five", 5), ("six", 6)] {
        declare(&mut rig, queue, &[]);
        let source = ExchangeName::new("amq.headers").expect("a valid name");
        let mut binding = Binding::new(source, Destination::Queue(name(queue)), "");
        let arguments = &mut binding.arguments.0;
        arguments.insert("tenant".to_owned(), Argument::Integer(tenant));
        let (handle, bind) = (rig.handle.clone(), RoutingChange::Bind(binding));
        let bound = rig.ask(async move { handle.exchanges().change(bind, Creator::Host).await });
        assert!(bound.expect("a valid binding"));
    }
    let options = PutOptions {
        properties: vec![("tenant".to_owned(), "5".to_owned())],
        ..PutOptions::default()
    };
    rig.put_with("retry", "x", options);
    rig.advance(100);
    assert_eq!((rig.depth("five"), rig.depth("six")), (1, 0));
}

#[test]
fn the_text_properties_cc_and_bcc_survive_a_consumer_that_publishes_them_again() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    let properties = ["CC", "BCC"].map(|it| (it.to_owned(), "ann".to_owned()));
    let options = PutOptions {
        properties: properties.to_vec(),
        ..PutOptions::default()
    };
    rig.put_with("q", "x", options);
    let delivered = for_consumer(&rig.browse("q")[0].message.header, &name("q"));
    assert_eq!(
        (delivered.header("CC"), delivered.header("BCC")),
        (None, None)
    );
    let again = options_of(delivered).expect("valid properties");
    assert!(properties.iter().all(|it| again.properties.contains(it)));
}

#[test]
fn the_priority_of_a_put_survives_dead_lettering_from_a_quorum_queue() {
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(100)));
    let quorum = ("x-queue-type", Text("quorum"));
    declare(
        &mut rig,
        "a",
        &[quorum, ttl, TO_DEFAULT, dead_letters_to("b")],
    );
    declare(&mut rig, "b", &[ttl, TO_DEFAULT, dead_letters_to("c")]);
    declare(&mut rig, "c", &[("x-max-priority", Integer(255))]);
    let urgent = PutOptions {
        priority: Some(9),
        ..PutOptions::default()
    };
    rig.put_with("a", "x", urgent);
    rig.advance(100);
    rig.advance(100);
    let header = rig.browse("c").remove(0).message.header;
    assert_eq!((header.priority, header.own_priority()), (4, 9));
}

#[test]
fn the_priority_of_a_put_is_not_scaled_by_resending_its_dead_letter() {
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(100)));
    declare(&mut rig, "a", &[ttl, TO_DEFAULT, dead_letters_to("b")]);
    declare(&mut rig, "b", &[("x-max-priority", Integer(255))]);
    let urgent = PutOptions {
        priority: Some(9),
        ..PutOptions::default()
    };
    rig.put_with("a", "x", urgent);
    rig.advance(100);
    let letter = rig.browse("b").remove(0).message;
    let edit = oncue_manager::api::Edit::default();
    let copy = rig.handle.messages().copy_of(&name("b"), &letter, edit);
    assert_eq!(copy.expect("a copy").options.priority, Some(9));
}
