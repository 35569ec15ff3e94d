//! Handlers that use a declared queue, and declared queues that no handler serves.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{Boolean, Integer, Text};
use oncue_core::exchange::ExchangeName;
use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::unit_of_work::Unit;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::consumer::Subscribe;
use oncue_manager::contract::declared::{Connection, DeleteIf};
use oncue_manager::contract::port::{Got, PortError, PutOptions};
use oncue_manager::contract::routing::Publish;
use oncue_store::CommitError;

use super::{
    TO_DEFAULT, bind_to_fanout, create, dead_letters_to, declare, delete, discarded, exclusive,
    get_from, loss, new_queue,
};
use crate::rig::Rig;
use crate::subscriptions::{deliveries, open, reject_all};
use crate::values::{name, request, retry};

#[test]
fn a_handler_cannot_get_from_an_exclusive_queue() {
    let (mut rig, owner) = (Rig::new(), Connection::default());
    create(&mut rig, new_queue("own", exclusive(), &owner)).unwrap();
    rig.put("own", "a");
    rig.trigger_plugin("p", &[("grants.get", "own")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    let error = rig.drive(task.get(get_from("own"))).unwrap_err();
    assert!(error.to_string().contains("[queue-locked]"), "{error}");
    assert_eq!(rig.bodies("own"), ["a"]);
}

#[test]
fn a_handlers_put_follows_the_declaration() {
    let mut rig = Rig::new();
    let arguments = [
        ("x-queue-type", Text("quorum")),
        ("x-message-ttl", Integer(5_000)),
        ("x-max-length-bytes", Integer(4)),
        ("x-overflow", Text("reject-publish")),
    ];
    declare(&mut rig, "q", &arguments);
    rig.trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    rig.got(&task);
    let put = |body: &str| {
        let options = PutOptions {
            expiry: Some(60_000),
            persistent: Some(false),
            ..PutOptions::default()
        };
        task.put(request("q", body, options))
    };
    assert!(matches!(put("aaaaa"), Err(PortError::TooLarge(_))));
    put("aaa").unwrap();
    assert!(matches!(put("bb"), Err(PortError::Full(_))));
    rig.end(&task, CallEnd::Ok);
    assert!(rig.browse("q")[0].message.header.persistent);
    rig.advance(5_000);
    assert_eq!(discarded(&mut rig, "q"), (0, 1));
}

#[test]
fn explain_says_that_no_consumer_is_attached() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig.put("q", "a");
    let explained = rig.explain("q");
    assert!(explained.sentence.contains("no consumer is attached"));
    let mut values = explained.conditions.iter().map(|it| &it.value);
    assert!(values.all(|it| !it.contains("set its process")));
}

#[test]
fn a_plugin_serves_a_declared_queue_and_its_absence_raises_no_alarm() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig.put("q", "a");
    rig.advance(120_000);
    rig.advance(120_000);
    assert!(rig.queue("q").alarms.is_empty());
    let handle = rig.handle.clone();
    let totals = rig.ask(async move { handle.metrics().totals().await });
    assert_eq!(totals.unwrap().state.held.get("no-process"), None);
    rig.plugin("p", &[], &[("q", &[])]);
    assert_eq!(rig.run_all(), ["a"]);
    assert!(rig.queue("q").declaration.is_some());
}

#[test]
fn a_message_that_a_plugin_fails_goes_to_the_dead_letter_exchange_if_that_takes_it() {
    let own = "oncue.dead-letter";
    for (key, holder) in [("dead", "dead"), ("missing", own), ("q", own)] {
        let mut rig = Rig::new();
        rig.define("dead", &[]);
        declare(&mut rig, "q", &[TO_DEFAULT, dead_letters_to(key)]);
        rig.plugin("p", &[], &[("q", &[("backout-threshold", "1")])]);
        rig.put("q", "a");
        rig.run(|_| {
            CallEnd::Failed(Failure::Retry {
                reason: "broken".to_owned(),
                after: None,
            })
        });
        assert_eq!(rig.bodies(holder), ["a"]);
        assert_eq!(rig.depth("q") + rig.depth("dead") + rig.depth(own), 1);
        assert_eq!(discarded(&mut rig, "q"), (u64::from(holder != own), 0));
    }
}

#[test]
fn the_destinations_time_to_live_of_a_forwarded_copy_counts_from_the_commit() {
    // The original's own expiry, and the lifetime that its copy has left at the commit.
    for (expiry, left) in [(None, 1_000), (Some(30_000), 1_000), (Some(2_500), 500)] {
        let mut rig = Rig::new();
        declare(&mut rig, "source", &[("x-message-ttl", Integer(60_000))]);
        declare(&mut rig, "out", &[("x-message-ttl", Integer(1_000))]);
        rig.trigger_plugin("p", &[("grants.put", "out")], &[("in", &[])]);
        rig.define("source", &[("process", "p"), ("trigger", "first")]);
        let options = PutOptions {
            expiry,
            ..PutOptions::default()
        };
        rig.put_with("source", "x", options);
        let task = rig.task_of("source");
        let Got::Message(input) = rig.get(&task) else {
            panic!("a message is there");
        };
        task.forward(&input, &name("out")).expect("a forward");
        rig.advance(2_000);
        rig.end(&task, CallEnd::Ok);
        let copy = rig.browse("out").remove(0).message.header;
        let committed = input.message.header.put_time.after(2_000);
        assert_eq!(copy.expires, Some(committed.after(left)));
    }
}

#[test]
fn a_failed_message_does_not_count_as_dead_lettered_if_its_commit_is_refused() {
    let (mut rig, store) = Rig::faulty();
    rig.define("dead", &[]);
    declare(&mut rig, "q", &[TO_DEFAULT, dead_letters_to("dead")]);
    rig.trigger_plugin("p", &[], &[("q", &[("backout-threshold", "1")])]);
    rig.put("q", "a");
    let task = rig.task_of("q");
    rig.got(&task);
    store.refuse_commit(CommitError::Full);
    rig.end(&task, retry());
    let arrived = rig.bodies("dead").len() as u64;
    assert_eq!(discarded(&mut rig, "q"), (arrived, 0));
}

#[test]
fn a_unit_of_work_is_released_if_its_destination_is_replaced_before_the_commit() {
    for is_published in [false, true] {
        let rig = &mut Rig::new();
        declare(rig, "q", &[("x-message-ttl", Integer(1_000))]);
        bind_to_fanout(rig, "q");
        let grants = [("grants.put", "q"), ("grants.publish", "amq.fanout")];
        rig.trigger_plugin("p", &grants, &[("in", &[])]);
        rig.put("in", "x");
        let task = rig.task_of("in");
        rig.got(&task);
        if is_published {
            let publish = Publish {
                exchange: ExchangeName::new("amq.fanout").unwrap(),
                key: String::new(),
                body: "m".into(),
                options: PutOptions::default(),
            };
            assert_eq!(rig.drive(task.publish(publish)), Ok(1));
        } else {
            task.put(request("q", "m", PutOptions::default())).unwrap();
        }
        assert_eq!(delete(rig, "q", DeleteIf::default()), Ok(0));
        declare(rig, "q", &[]);
        rig.end(&task, CallEnd::Ok);
        assert_eq!([rig.depth("in"), rig.depth("q")], [1, 0]);
        assert_eq!(rig.browse("in")[0].message.attempts.backout_count, 0);
    }
}

#[test]
fn explain_allows_for_a_delay_queue_with_per_message_expiration() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[TO_DEFAULT, dead_letters_to("work")]);
    rig.put("q", "a");
    let sentence = rig.explain("q").sentence;
    assert!(sentence.contains("delay queue"), "{sentence}");
}

#[test]
fn explain_advises_no_consumer_for_a_retry_queue() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", Integer(60_000));
    declare(&mut rig, "q", &[ttl, TO_DEFAULT, dead_letters_to("work")]);
    rig.put("q", "a");
    let sentence = rig.explain("q").sentence;
    assert!(sentence.contains("retry queue"), "{sentence}");
}

#[test]
fn a_plugin_has_time_to_take_a_burst_and_a_drop_raises_the_alarm() {
    for (argument, limit, dropped) in [("x-message-ttl", 0, 3), ("x-max-length", 1, 2)] {
        for is_late in [false, true] {
            let rig = &mut Rig::new();
            declare(rig, "q", &[(argument, Integer(limit))]);
            rig.plugin("p", &[], &[("q", &[])]);
            for body in ["a", "b", "c"] {
                rig.put("q", body);
            }
            rig.advance(100);
            if is_late {
                rig.advance(300);
                assert_eq!(discarded(rig, "q"), (0, dropped), "{argument}");
            } else {
                assert_eq!(rig.run_all(), ["a", "b", "c"], "{argument}");
            }
            assert_eq!(loss(rig).is_some(), is_late, "{argument}");
        }
    }
}

#[test]
fn a_sole_consumer_waits_until_the_handler_has_ended() {
    for exclusive in [false, true] {
        let rig = &mut Rig::new();
        declare(
            rig,
            "q",
            &[("x-single-active-consumer", Boolean(!exclusive))],
        );
        rig.trigger_plugin("p", &[], &[("q", &[])]);
        rig.put("q", "a");
        rig.put("q", "b");
        let task = rig.task_of("q");
        rig.got(&task);
        let mut receiver = open(rig);
        let request = Subscribe {
            exclusive,
            ..Subscribe::new(name("q"), 0)
        };
        receiver.subscribe(request).unwrap();
        rig.settle();
        assert!(deliveries(rig, &mut receiver).is_empty());
        assert!(task.should_end());
        rig.end(&task, CallEnd::Ok);
        assert_eq!(deliveries(rig, &mut receiver).len(), 1);
    }
}

#[test]
fn an_exclusive_consumer_is_refused_if_the_trigger_ignores_consumers() {
    let rig = &mut Rig::new();
    rig.plugin("p", &[], &[("q", &[("trigger", "every")])]);
    let request = Subscribe {
        exclusive: true,
        ..Subscribe::new(name("q"), 0)
    };
    let error = open(rig).subscribe(request).unwrap_err();
    assert_eq!(error.code, Code::ConsumerConflict);
}

#[test]
fn a_clock_tick_during_a_put_does_not_change_its_lifetime() {
    for (delay, expiry, lifetime) in [(Some(200), None, 4_200), (None, Some(60_000), 4_000)] {
        let rig = &mut Rig::new();
        declare(rig, "q", &[("x-message-ttl", Integer(4_000))]);
        rig.trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
        rig.put("in", "x");
        let task = rig.task_of("in");
        rig.got(&task);
        for tick in [1, 0] {
            rig.clock.advance_on_read(tick);
            let options = PutOptions {
                delay,
                expiry,
                ..PutOptions::default()
            };
            task.put(request("q", "m", options)).unwrap();
        }
        rig.end(&task, CallEnd::Ok);
        let headers = Vec::from_iter(rig.browse("q").into_iter().map(|it| it.message.header));
        assert_eq!(headers[0].expires, headers[1].expires);
        for header in headers {
            assert_eq!(header.expires, Some(header.put_time.after(lifetime)));
            assert!(expiry.is_some() || header.properties.is_empty());
        }
    }
}

#[test]
fn a_put_beyond_the_declared_length_names_that_limit() {
    let rig = &mut Rig::new();
    let overflow = ("x-overflow", Text("reject-publish"));
    declare(rig, "q", &[("x-max-length", Integer(1)), overflow]);
    rig.put("q", "a");
    rig.trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    let refused = task.put(request("q", "b", PutOptions::default()));
    assert!(matches!(refused, Err(PortError::Full(text)) if text.contains("x-max-length")));
}

#[test]
fn a_backout_or_forward_does_not_let_a_routing_key_reach_another_queue() {
    for (is_forwarded, origin) in [(false, "in"), (true, "q")] {
        for key in ["payments", "audit"] {
            let mut rig = Rig::new();
            rig.define("payments", &[]);
            rig.define("audit", &[]);
            declare(&mut rig, "q", &[TO_DEFAULT]);
            rig.trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
            rig.define("in", &[("backout-queue", "q"), ("backout-threshold", "1")]);
            bind_to_fanout(&mut rig, "in");
            bind_to_fanout(&mut rig, "audit");
            let publish = Publish {
                exchange: ExchangeName::new("amq.fanout").unwrap(),
                key: key.to_owned(),
                body: b"x".to_vec().into(),
                options: PutOptions::default(),
            };
            let handle = rig.handle.clone();
            rig.ask(
                handle
                    .exchanges()
                    .commit_publishing(Unit::default(), vec![publish], None),
            )
            .unwrap();
            let task = rig.task_of("in");
            let Got::Message(input) = rig.get(&task) else {
                panic!("a message is there");
            };
            if is_forwarded {
                task.forward(&input, &name("q")).expect("a forward");
                rig.end(&task, CallEnd::Ok);
            } else {
                let failure = Failure::Retry {
                    reason: "broken".to_owned(),
                    after: None,
                };
                rig.end(&task, CallEnd::Failed(failure));
            }
            assert_eq!(rig.depth("q"), 1);
            reject_all(&mut rig);
            assert_eq!((rig.depth("q"), rig.depth("payments")), (0, 0));
            if key == "audit" {
                assert_eq!(rig.bodies("audit"), ["x", "x"]);
            } else {
                let kept = rig.browse("oncue.dead-letter").remove(0).message;
                assert_eq!(kept.dead_letter.unwrap().queue, name(origin));
            }
        }
    }
}

#[test]
fn a_backout_to_a_quorum_queue_makes_the_message_persistent() {
    for (kind, survives) in [("quorum", true), ("classic", false)] {
        let mut rig = Rig::new();
        declare(&mut rig, "failed", &[("x-queue-type", Text(kind))]);
        let attributes = [("backout-threshold", "1"), ("backout-queue", "failed")];
        rig.plugin("p", &[], &[("q", &attributes)]);
        let transient = PutOptions {
            persistent: Some(false),
            ..PutOptions::default()
        };
        let id = rig.put_with("q", "a", transient);
        rig.run(|_| retry());
        assert_eq!(rig.bodies("failed"), ["a"]);
        let rig = rig.reopen(ManagerConfig::default(), Vec::new());
        let kept = rig
            .browse("failed")
            .pop()
            .map(|it| it.message.header.id.to_string());
        assert_eq!(kept, survives.then_some(id));
    }
}

#[test]
fn a_backout_avoids_a_quorum_queue_while_the_store_is_full() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "failed", &[("x-queue-type", Text("quorum"))]);
    let attributes = [("backout-threshold", "1"), ("backout-queue", "failed")];
    rig.plugin("p", &[], &[("q", &attributes)]);
    rig.put("q", "a");
    rig.run(|_| {
        store.set_full(true);
        retry()
    });
    assert_eq!(rig.bodies("oncue.dead-letter"), ["a"]);
}

#[test]
fn an_edited_copy_keeps_its_route_only_on_the_way_to_a_retry_queue() {
    use oncue_core::amqp::{FieldValue, Publication};
    use oncue_manager::contract::port::PutRequest;

    let route = Publication::routed("orders", "pay.eu").unwrap();
    let copies = [("CC", Some(FieldValue::Array(vec!["audit".into()])))];
    for (sent, queue, stored) in [
        (route.clone(), "retry", Some(Some(route.clone()))),
        (route.clone(), "plain", Some(None)),
        (route.with_headers(&copies), "retry", None),
    ] {
        let mut rig = Rig::new();
        rig.define("plain", &[]);
        declare(&mut rig, "retry", &[TO_DEFAULT]);
        rig.trigger_plugin("p", &[("grants.put", "*")], &[("in", &[])]);
        let options = PutOptions {
            amqp: Some(sent),
            ..PutOptions::default()
        };
        rig.put_with("in", "x", options);
        let task = rig.task_of("in");
        let Got::Message(input) = rig.get(&task) else {
            panic!("a message is there");
        };
        let mut options = PutOptions::default();
        task.keep_route(&input, &mut options);
        let put = task.put(PutRequest {
            queue: name(queue),
            body: "edited".into(),
            options,
        });
        assert_eq!(put.is_ok(), stored.is_some());
        rig.end(&task, CallEnd::Ok);
        let copy = rig.browse(queue).pop();
        assert_eq!(copy.map(|it| it.message.header.amqp), stored);
    }
}

#[test]
fn a_queue_that_is_being_deleted_takes_no_message_from_a_handler() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig.trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    rig.got(&task);
    let put = || task.put(request("q", "result", PutOptions::default()));
    put().unwrap();
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    let mut deletion = Box::pin(handle.declared().delete(&queue, DeleteIf::default(), &by));
    // The scheduler takes no turn, so the queue is hidden but still exists.
    assert!(rig.poll(&mut deletion).is_none());
    assert!(matches!(put(), Err(PortError::UnknownQueue(_))));
    assert!(rig.drive(task.commit()).is_err());
    assert_eq!(rig.depth("in"), 1);
}
