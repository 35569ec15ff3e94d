//! A host that is short of slots or fuel serves every queue.

use serde_json::json;

use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::sample;

/// Defines so many queues for a process and puts one message on each, in one unit.
fn one_message_each(host: &Host, process: &str, queues: usize, body: &str) {
    let puts = (0..queues).map(|number| {
        let queue = format!("{process}.{number}");
        host.define(&queue, json!({ "process": process }));
        json!({ "queue": queue, "body": body })
    });
    let unit = json!({ "puts": puts.collect::<Vec<_>>() });
    assert!(host.send_json("POST", "/v1/units", &unit).status < 300);
}

fn assert_no_start_failed(host: &Host) {
    let log = host.log();
    assert!(!log.contains("start-failed"), "{log}");
    let outcomes = &host.get("/v1/status").expect(200).json()["outcomes"];
    assert!(outcomes["released"].is_null(), "{outcomes}");
}

#[test]
fn a_flood_over_few_slots_fails_no_start_of_other_queues() {
    let home = Dirs::new();
    home.drop_as(
        "echo",
        sample("echo"),
        &[("\"first\"", "\"every\"\nmax-tasks = 8")],
    );
    let host = home.start_with(&["--slots", "2"], &[]);
    host.define_plain("echo.out");
    host.wait_for_plugin("echo", "ready");
    host.put_together("echo", &["flood"; 400]);
    one_message_each(&host, "echo", 30, "single");
    host.wait_for_depth("echo.out", 430);
    assert_no_start_failed(&host);
}

#[test]
fn a_requester_in_the_only_slot_makes_way_for_the_handler_that_answers() {
    let home = Dirs::new();
    home.drop_sample(sample("request-reply"));
    home.drop_as("quotes", sample("echo"), &[("queue.echo", "queue.quotes")]);
    let host = home.start_with(&["--slots", "1"], &[]);
    host.define_plain("quoted");
    host.wait_for_plugin("quotes", "ready");
    host.wait_for_plugin("request-reply", "ready");
    let id = host.put("request-reply", b"tea");
    host.wait_for_depth("quoted", 1);
    let first = host.ended_after("request-reply", 0);
    assert_eq!(
        first["outcome"], "cancelled",
        "{id} is not charged: {first}"
    );
    assert_no_start_failed(&host);
}

#[test]
fn handlers_that_sleep_hold_no_fuel() {
    let home = Dirs::new();
    let patient = [
        ("20 M", "10 G"),
        ("50ms", "5m"),
        ("\"first\"", "\"every\"\nmax-tasks = 4"),
    ];
    home.drop_as("sleeps", sample("sleeps"), &patient);
    home.drop_sample(sample("echo"));
    let host = home.start_with(&["--fuel", "20 G"], &[]);
    host.define_plain("echo.out");
    host.wait_for_plugin("echo", "ready");
    host.wait_for_plugin("sleeps", "ready");
    host.put_together("sleeps", &["clock"; 4]);
    until("twice the tasks that there is fuel for", || {
        host.queue("sleeps")["running"] == 4
    });
    host.put("echo", b"awake");
    host.wait_for_depth("echo.out", 1);
    assert_eq!(host.depth("sleeps"), 4, "none of them had to end for it");
}
