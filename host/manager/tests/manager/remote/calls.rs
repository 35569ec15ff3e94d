//! A handler on a worker gets the results that it gets on the host, in few exchanges.

use bytes::Bytes;
use oncue_core::definition::Style;
use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::rollout::{Side, Tally};
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::{GetOptions, Got, PutOptions};
use oncue_manager::contract::recording::{self, Answer, Blob, BodyEnd, GuestClock, HttpResponse};
use oncue_manager::contract::rollout::NextVersion;
use oncue_manager::contract::worker_protocol::MAX_EXCHANGE_BYTES;

use super::world::{Call, REMOTE, TIMEOUT, World, echo};
use crate::values::{Pairs, name, plain, ready, request, text, trapped, update};

#[test]
fn round_trips_a_message_fall_with_prefetch() {
    for (prefetch, least, most) in [("1", 1000, 1010), ("16", 62, 75), ("256", 4, 15)] {
        let mut world = World::new(echo);
        world.serve(&[("prefetch", prefetch)], &[]);
        let (_, wire) = world.worker("a");
        let bodies = world.put_numbers(1000);
        world.until(|world| world.rig.depth("in") == 0);
        let trips = wire.lock().requests.len();
        eprintln!("prefetch {prefetch}: {trips} round trips for 1000 messages");
        assert!((least..=most).contains(&trips), "{trips} at {prefetch}");
        assert_eq!((world.finish(), world.log()), (bodies.clone(), bodies));
    }
}

/// Makes every call of a session, and puts what it was answered.
async fn tour(call: Call) -> CallEnd {
    let (task, message) = (&call.task, call.message.as_ref().expect("a message"));
    if message.queue == name("asked") {
        let reply = task.put_output_async(message, "reply".into(), PutOptions::default());
        reply.await.expect("a reply");
        return CallEnd::Ok;
    }
    let (side, count) = (
        name("side"),
        task.state_increment_async("", "count", 1).await,
    );
    let seen = match call.body.parse::<u32>().expect("a number") % 20 {
        2 => format!("{:?}", task.depth(&name("in")).await),
        3 => format!("{:?}", task.forward_async(message, &side).await.map(drop)),
        4 => format!(
            "{:?}",
            task.browse(&side, None, 9)
                .await
                .map(|it| it.messages.len())
        ),
        5 => match task
            .get(GetOptions {
                queue: Some(side),
                ..GetOptions::default()
            })
            .await
        {
            Ok(Got::Message(got)) => text(task, &got),
            other => panic!("{other:?}"),
        },
        8 => text(
            task,
            &task
                .request(plain("asked", "?"), 5000)
                .await
                .expect("a reply"),
        ),
        9 => format!("{:?}", task.put_async(plain("forbidden", "")).await),
        12 => return CallEnd::Failed(Failure::Reject("no".to_owned())),
        13 => format!("{:?}", task.state_keys_async("", None).await),
        14 => format!("{:?}", task.state_delete_async("", "count").await),
        17 => format!("{:?}", task.put_async(plain("small", "")).await.map(drop)),
        _ => String::new(),
    };
    call.put(&format!("{} {count:?} {seen}", call.body)).await;
    CallEnd::Ok
}

#[test]
fn every_call_has_the_result_that_it_has_on_the_host() {
    let run = |runs_on| {
        let mut world = World::new(tour);
        world.rig.define("side", &[]);
        world.rig.define("small", &[("max-depth", "1")]);
        let process = [
            ("runs-on", runs_on),
            ("grants.put", "out,side,small,asked"),
            ("grants.get", "side"),
            ("grants.browse", "side"),
        ];
        world
            .rig
            .plugin("p", &process, &[("in", &[]), ("asked", &[])]);
        world.worker("a");
        world.put_numbers(60);
        world.finish()
    };
    let remote = run("worker");
    assert_eq!(remote, run("host"));
    assert!(remote.len() == 57 && remote.concat().contains("queue-full"));
}

#[test]
fn a_trigger_style_handler_commits_and_backs_out() {
    let mut world = World::new(|call| async move {
        while let Ok(Got::Message(got)) = call.task.get(GetOptions::default()).await {
            let body = text(&call.task, &got);
            call.put(&body).await;
            match body.as_str() {
                "1" => call.task.backout().await,
                "3" => {}
                _ => call.task.commit().await.expect("a commit"),
            }
        }
        CallEnd::Ok
    });
    world
        .rig
        .trigger_plugin("p", REMOTE, &[("in", &[("backout-threshold", "1")])]);
    world.worker("a");
    world.put_numbers(4);
    assert_eq!(world.finish(), ["0", "2", "3"]);
}

#[test]
fn a_wrong_guess_repeats_a_call_uncharged_but_never_one_that_has_the_network() {
    let network: Pairs<'_> = &[("grants.http", "https://example.org")];
    for process in [&[], &[("batch", "4")][..], network] {
        let mut world = World::new(|call| async move {
            call.log(&call.body);
            let idempotency_key = Some(if call.body == "6" { "5" } else { &call.body }.to_owned());
            let options = PutOptions {
                idempotency_key,
                ..PutOptions::default()
            };
            let id = call.task.put_async(request("ids", "", options)).await;
            call.put(&id.expect("a put").to_string()).await;
            CallEnd::Ok
        });
        world.rig.define("ids", &[]);
        world.serve(
            &[process, &[("output", "ids")]].concat(),
            &[("backout-threshold", "1")],
        );
        world.worker("a");
        let bodies = world.put_numbers(12);
        let mut told = world.finish();
        assert_eq!(told.remove(6), told[5]);
        let real = world
            .rig
            .browse("ids")
            .into_iter()
            .map(|it| it.message.header.id.to_string());
        assert_eq!(told, real.collect::<Vec<_>>());
        assert_eq!(world.log() == bodies, process == network);
    }
}

#[test]
fn outputs_keep_their_order_across_workers_and_state_is_never_stale() {
    let mut world = World::new(|call| async move {
        call.takes(2).await;
        let count = call.task.state_increment_async("", "count", 1).await;
        call.put(&count.expect("a count").to_string()).await;
        call.log(call.machine);
        CallEnd::Ok
    });
    world.serve(&[], &[("max-tasks", "2")]);
    world.worker("a");
    world.worker("b");
    world.pass(10);
    world.put_numbers(100);
    assert_eq!(
        world.finish(),
        (1..=100).map(|count| count.to_string()).collect::<Vec<_>>()
    );
    assert!(
        ["a", "b"]
            .iter()
            .all(|machine| world.log().concat().contains(machine))
    );
}

#[test]
fn a_counter_on_a_worker_keeps_its_expiry() {
    let mut world = World::new(|call| async move {
        if call.body == "first" {
            let set = call
                .task
                .state_set_expiring("", "n", Bytes::from_static(b"10"), 5_000);
            set.await.expect("a write");
        }
        let count = call.task.state_increment_async("", "n", 1).await;
        call.put(&count.expect("a count").to_string()).await;
        CallEnd::Ok
    });
    world.serve(&[], &[]);
    world.worker("a");
    for (body, then) in [("first", 10), ("second", 5_000), ("third", 0)] {
        world.rig.put("in", body);
        world.until(|world| world.rig.depth("in") == 0);
        world.pass(then);
    }
    assert_eq!(world.finish(), ["11", "12", "1"]);
}

#[test]
fn a_call_that_runs_out_of_ids_is_not_overtaken_by_the_next() {
    let mut world = World::new(|call| async move {
        for _ in 0..if call.body == "2" { 100 } else { 1 } {
            call.put(&call.body).await;
        }
        CallEnd::Ok
    });
    world.serve(&[], &[]);
    world.worker("a");
    world.put_numbers(9);
    let out = world.finish();
    assert!(out.len() == 108 && out.is_sorted(), "{out:?}");
}

#[test]
fn a_large_body_goes_both_ways_in_pieces() {
    let mut world = World::new(echo);
    world.serve(&[], &[]);
    let (_, wire) = world.worker("a");
    let bodies = ["a", "b", &"0123456".repeat(800_000), "c"];
    world
        .rig
        .put_all(bodies.map(|body| plain("in", body)).into())
        .unwrap();
    assert!(world.finish() == bodies);
    assert!(
        wire.lock()
            .requests
            .iter()
            .all(|request| request.len() <= MAX_EXCHANGE_BYTES)
    );
}

#[test]
fn a_result_goes_up_while_a_poll_is_held_and_an_idle_worker_only_beats() {
    let mut world = World::new(|call| async move {
        call.takes(30).await;
        echo(call).await
    });
    world.serve(&[], &[]);
    let (worker, wire) = world.worker("a");
    world.pass(1010);
    assert!(wire.lock().requests.len() <= 14);
    assert_eq!(worker.orders().borrow().components[0].digest, "p-1");
    world.put_numbers(1);
    world.pass(30);
    assert_eq!(world.rig.bodies("out"), ["0"]);
}

#[test]
fn a_failure_leaves_its_log_refusals_and_a_masked_recording_with_the_owner() {
    let mut world = World::new(|call| async move {
        let task = &call.task;
        assert_eq!(task.sent_secrets().unwrap()[0].1, "sesame-sesame");
        call.put("before").await;
        let (method, url) = (
            "GET".to_owned(),
            "https://example.org/sesame-sesame".to_owned(),
        );
        let slot = task
            .record_call(recording::Call::Http { method, url })
            .expect("room");
        let (headers, body) = (Vec::new(), vec![(1, Blob(Bytes::from_static(b"\xff")))]);
        let response = HttpResponse {
            after: 1,
            status: 503,
            headers,
            body,
            end: BodyEnd::Complete,
        };
        task.record_answer(slot, Answer::Response(Box::new(response)));
        call.put("after").await;
        task.read_clock(GuestClock::Wall, 42);
        task.pass_random(&mut [7]);
        task.refused("connect somewhere");
        task.config_is_unset("colour");
        trapped()
    });
    let queue = [("backout-threshold", "1"), ("backout-queue", "out")];
    world.serve(
        &[
            ("grants.http", "https://example.org"),
            ("grants.secrets", "key"),
        ],
        &queue,
    );
    world.worker("a");
    assert_eq!(world.put_numbers(1), world.finish());
    let letter = world
        .rig
        .browse("out")
        .remove(0)
        .message
        .dead_letter
        .unwrap();
    assert_eq!(letter.log_tail.as_deref(), Some("last words"));
    let (record, handle) = (world.rig.records().remove(0), world.rig.handle.clone());
    assert_eq!(
        (record.cost.peak_memory, record.cost.refused[0].times),
        (77, 1)
    );
    assert!(record.cost.notes[0].contains("colour"));
    let recording = world
        .rig
        .ask(handle.tasks().recording(record.id, None))
        .unwrap();
    let calls: Vec<_> = recording
        .calls
        .iter()
        .map(|entry| entry.call.to_string())
        .collect();
    let put = "put to \"out\"";
    assert_eq!(
        calls,
        [put, "GET https://example.org/oncue-secret-key", put]
    );
    assert_eq!((recording.clocks.wall[0], recording.random.0[0]), (42, 7));
}

#[test]
fn a_rollout_falls_back_to_the_current_version() {
    let mut world = World::new(|call| async move {
        call.put(&format!("{:?} {}", call.side, call.body)).await;
        if call.side == Side::Next && call.body == "1" {
            trapped()
        } else {
            CallEnd::Ok
        }
    });
    let (digest, style) = ("p-2".to_owned(), Ok(Style::Message));
    let next = Box::new(NextVersion {
        digest,
        style,
        tally: Tally::default(),
    });
    let state = PluginState::RollingOut(ready("p", "1").serving().cloned().unwrap(), next);
    let process = [REMOTE, &[("rollout.share", "100")]].concat();
    world
        .rig
        .update(update("p", state, &process, &[("in", &[])]))
        .unwrap();
    world.worker("a");
    world.put_numbers(3);
    assert_eq!(world.finish(), ["Next 0", "Current 1", "Next 2"]);
}

#[test]
fn a_forward_keeps_the_trace_and_the_end_of_life() {
    let mut world = World::new(|call| async move {
        call.takes(100).await;
        let message = call.message.as_ref().expect("a message");
        call.task
            .forward_async(message, &name("out"))
            .await
            .expect("a put");
        echo(call).await
    });
    world.serve(&[], &[]);
    world.worker("a");
    world.pass(10);
    let context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let properties = vec![("traceparent".to_owned(), context.to_owned())];
    let options = PutOptions {
        properties,
        expiry: Some(9000),
        ..PutOptions::default()
    };
    world.rig.put_with("in", "x", options);
    let input = world.rig.browse("in").remove(0).message.header;
    world.finish();
    let out = world.rig.browse("out");
    assert_eq!(out[0].message.header.expires, input.expires);
    assert_eq!(out[1].message.header.properties, input.properties);
}

#[test]
fn a_forward_to_a_retry_queue_is_routed_back_to_its_source() {
    use oncue_core::declared::ArgumentValue::Text;

    let mut world = World::new(|call| async move {
        let (message, retry) = (call.message.as_ref().expect("a message"), name("retry"));
        let forwarded = call.task.forward_async(message, &retry).await;
        forwarded.expect("a put");
        CallEnd::Ok
    });
    let arguments = [("x-dead-letter-exchange", Text(""))];
    crate::declared::declare(&mut world.rig, "retry", &arguments);
    let process = [("runs-on", "worker"), ("grants.put", "retry")];
    world.rig.plugin("p", &process, &[("in", &[])]);
    world.worker("a");
    world.rig.put("in", "x");
    world.until(|world| world.rig.depth("retry") == 1);
    let route = world.rig.browse("retry").remove(0).message.header.amqp;
    assert_eq!(route.expect("a route").routing_key(), "in");
}

#[test]
fn round_trips_beyond_the_deadline_cost_no_seat_and_later_calls_guess_again() {
    let mut world = World::new(|call| async move {
        call.log(&call.body);
        if call.body == "0" {
            drop(call.task.put_async(plain("undefined", "")).await);
        }
        for _ in 0..100 {
            call.put("x").await;
        }
        if call.body == "0" {
            let waited = call.task.round_trips().expect("a worker");
            assert!(waited.millis() > 2 * TIMEOUT + 100);
        }
        CallEnd::Ok
    });
    world.serve(&[("deadline", "100ms"), ("output", "undefined")], &[]);
    let (_, wire) = world.worker("a");
    wire.lock().delay = 10;
    world.put_numbers(2);
    world.until(|world| world.rig.depth("in") == 0);
    assert_eq!(world.log(), ["0", "0", "1"]);
    assert!(wire.lock().requests.len() < 200);
}

#[test]
fn a_refusal_counts_once_though_its_call_runs_twice() {
    let mut world = World::new(|call| async move {
        for queue in ["forbidden", "undefined"] {
            drop(call.task.put_async(plain(queue, "")).await);
        }
        let remote = call.task.depth(&name("q@berlin")).await;
        assert!(
            format!("{remote:?}").contains("only accepts puts"),
            "{remote:?}"
        );
        CallEnd::Ok
    });
    world.serve(
        &[("output", "undefined"), ("grants.browse", "q@berlin")],
        &[],
    );
    world.worker("a");
    world.put_numbers(1);
    world.finish();
    assert_eq!(world.rig.records()[0].cost.refused[0].times, 1);
}
