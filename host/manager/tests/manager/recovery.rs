//! Restarts: what is durable, what is owed, and messages that were in flight at an unclean end.

use std::sync::Arc;

use oncue_core::outcome::CallEnd;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::{GetOptions, Got};
use oncue_manager::tasks::TaskSession;

use crate::gated::{Run, gated, kill, plainly, start_again};
use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{Pairs, name, plain, trapped};

fn serve(rig: &mut Rig, attributes: Pairs<'_>) {
    rig.plugin("echo", &[], &[("echo", attributes)]);
}

#[test]
fn yesterdays_message_starts_a_task_after_a_restart() {
    let mut rig = Rig::new();
    rig.define("echo", &[("process", "echo")]);
    rig.put("echo", "yesterday");
    assert_eq!(rig.reason("echo"), Some("no-process"));
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    serve(&mut rig, &[]);
    assert_eq!(rig.run_all(), ["yesterday"]);
}

#[test]
fn every_start_that_was_owed_is_owed_after_a_kill() {
    let mut rig = Rig::new();
    let every: Pairs<'_> = &[("trigger", "every"), ("max-tasks", "3")];
    serve(&mut rig, every);
    let puts = (0..50).map(|n| plain("echo", &n.to_string())).collect();
    rig.put_all(puts).unwrap();
    assert_eq!((rig.waiting(), rig.queue("echo").owed), (3, 47));
    let hands = vec![rig.next_task()];
    let mut rig = rig.reopen(ManagerConfig::default(), hands);
    serve(&mut rig, every);
    let mut handled = rig.run_all();
    handled.sort_by_key(|body| body.parse::<u32>().unwrap());
    let all: Vec<_> = (0..50).map(|n| n.to_string()).collect();
    assert_eq!(handled, all);
    rig.assert_ledger_empty();
}

/// A volatile store is no place for an in-flight file; the store of these tests plays a durable
/// one.
fn config(directory: &tempfile::TempDir) -> ManagerConfig {
    ManagerConfig {
        in_flight: Some(directory.path().join("in-hand")),
        ..ManagerConfig::default()
    }
}

#[test]
fn a_message_in_flight_at_a_kill_is_back_once_and_shown_as_interrupted() {
    let directory = tempfile::tempdir().unwrap();
    let process: Pairs<'_> = &[("grants.put", "out")];
    let queues: &[(&str, Pairs<'_>)] = &[("echo", &[("backout-threshold", "2")])];
    let mut rig = Rig::with(config(&directory));
    rig.define("out", &[]);
    rig.trigger_plugin("echo", process, queues);
    rig.put("echo", "one");
    for (kills, charged) in [(1, 0), (2, 1)] {
        let task = rig.next_task();
        assert_eq!(rig.got(&task), "one");
        task.put(plain("out", "half done")).unwrap();
        rig = rig.reopen(config(&directory), vec![task]);
        assert_eq!(rig.depth("out"), 0);
        let (backout, interrupted) = rig.attempts("echo");
        assert_eq!((backout, interrupted), (charged, kills));
        rig.trigger_plugin("echo", process, queues);
        assert_eq!(rig.waiting(), 1, "its start follows");
    }
    // The third kill with it as the only suspect in flight is its second charge: the threshold.
    let task = rig.next_task();
    assert_eq!(rig.got(&task), "one");
    let mut rig = rig.reopen(config(&directory), vec![task]);
    assert_eq!((rig.depth("echo"), rig.depth("oncue.dead-letter")), (0, 1));
}

#[test]
fn among_several_in_flight_only_the_one_suspect_is_charged_and_the_others_become_suspects() {
    let directory = tempfile::tempdir().unwrap();
    let queues: &[(&str, Pairs<'_>)] = &[("echo", &[("max-tasks", "2"), ("trigger", "every")])];
    let mut rig = Rig::with(config(&directory));
    rig.trigger_plugin("echo", &[], queues);
    rig.put("echo", "a");
    let first = rig.next_task();
    rig.got(&first);
    let mut rig = rig.reopen(config(&directory), vec![first]);
    rig.put("echo", "b");
    rig.trigger_plugin("echo", &[], queues);
    let tasks = [rig.next_task(), rig.next_task()];
    assert_eq!(
        (rig.got(&tasks[0]), rig.got(&tasks[1])),
        ("a".to_owned(), "b".to_owned())
    );
    let mut rig = rig.reopen(config(&directory), tasks.into());
    let counts: Vec<_> = rig
        .browse("echo")
        .iter()
        .map(|one| one.message.attempts)
        .map(|attempts| (attempts.backout_count, attempts.interrupted_count))
        .collect();
    assert_eq!(counts, [(1, 2), (0, 1)]);
    // Both are suspects now: one at a time, with a message that is none beside the last.
    rig.put("echo", "c");
    rig.trigger_plugin("echo", &[], queues);
    let tasks = [rig.next_task(), rig.next_task()];
    assert_eq!(rig.got(&tasks[0]), "a");
    assert!(matches!(rig.get(&tasks[1]), Got::Empty));
    rig.drive(tasks[0].commit()).unwrap();
    assert_eq!([rig.got(&tasks[0]), rig.got(&tasks[1])], ["b", "c"]);
    for task in &tasks {
        rig.end(task, CallEnd::Ok);
    }
    assert_eq!(rig.depth("echo"), 0);
}

fn serve_east_and_west(rig: &mut Rig) {
    let queues: &[(&str, Pairs<'_>)] = &[("east", &[]), ("west", &[("delivery", "fifo")])];
    rig.trigger_plugin(
        "both",
        &[("grants.put", "west"), ("grants.get", "west")],
        queues,
    );
}

/// Two queues of 1, 2, 3 after a kill with the first message of each in flight. The task of `east`
/// has its first message in flight again.
fn killed_at_work(directory: &tempfile::TempDir) -> (Rig, Arc<TaskSession>) {
    let mut rig = Rig::with(config(directory));
    serve_east_and_west(&mut rig);
    let tasks = ["east", "west"].map(|queue| {
        rig.put_all(["1", "2", "3"].map(|body| plain(queue, body)).into())
            .unwrap();
        let task = rig.task_of(queue);
        rig.got(&task);
        task
    });
    let mut rig = rig.reopen(config(directory), tasks.into());
    serve_east_and_west(&mut rig);
    let east = rig.task_of("east");
    assert_eq!(rig.got(&east), "1");
    (rig, east)
}

fn work_off(rig: &mut Rig, queue: &str) -> Vec<String> {
    let task = rig.task_of(queue);
    rig.run_session(&task, |_, _| CallEnd::Ok)
}

#[test]
fn after_a_kill_each_queue_keeps_its_order_and_goes_on_when_its_turn_comes() {
    let directory = tempfile::tempdir().unwrap();
    let (mut rig, east) = killed_at_work(&directory);
    assert_eq!(work_off(&mut rig, "west"), [""; 0]);
    assert!(rig.explain("west").sentence.contains("one at a time"));
    rig.drive(east.commit()).unwrap();
    assert_eq!(work_off(&mut rig, "west"), ["1", "2", "3"]);
}

fn let_seconds_pass(rig: &mut Rig, seconds: usize) {
    for _ in 0..seconds {
        rig.advance(1_000);
    }
}

#[test]
fn a_slow_suspect_holds_up_other_queues_for_a_few_seconds_only() {
    let directory = tempfile::tempdir().unwrap();
    let (mut rig, _east) = killed_at_work(&directory);
    assert_eq!(work_off(&mut rig, "west"), [""; 0]);
    let_seconds_pass(&mut rig, 5);
    assert_eq!(work_off(&mut rig, "west"), ["1", "2", "3"]);
}

#[test]
fn after_a_second_kill_a_suspect_runs_alone_however_slow() {
    let directory = tempfile::tempdir().unwrap();
    let (rig, east) = killed_at_work(&directory);
    let mut rig = rig.reopen(config(&directory), vec![east]);
    serve_east_and_west(&mut rig);
    let west = rig.task_of("west");
    assert_eq!(rig.got(&west), "1");
    let_seconds_pass(&mut rig, 5);
    assert_eq!(work_off(&mut rig, "east"), [""; 0]);
}

#[test]
fn a_message_that_a_second_kill_charges_keeps_its_place() {
    let directory = tempfile::tempdir().unwrap();
    let (rig, east) = killed_at_work(&directory);
    let mut rig = rig.reopen(config(&directory), vec![east]);
    serve_east_and_west(&mut rig);
    assert_eq!(work_off(&mut rig, "east"), ["1", "2", "3"]);
}

#[test]
fn a_consumer_that_waits_behind_a_suspect_gets_it_when_its_turn_comes() {
    let directory = tempfile::tempdir().unwrap();
    let (mut rig, east) = killed_at_work(&directory);
    let handle = rig.handle.clone();
    let mut get = Box::pin(handle.leases().get(outside_get("west")));
    assert!(rig.poll(&mut get).is_none());
    rig.drive(east.commit()).unwrap();
    rig.advance(1_000);
    let leased = rig.poll(&mut get).expect("it was woken").unwrap();
    assert_eq!(
        handle.messages().body(&leased[0].message.body).unwrap(),
        "1"
    );
}

#[test]
fn a_handlers_get_behind_a_suspect_waits_instead_of_finding_the_queue_empty() {
    let directory = tempfile::tempdir().unwrap();
    let (mut rig, east) = killed_at_work(&directory);
    assert_eq!(work_off(&mut rig, "west"), [""; 0]);
    let mut get = Box::pin(east.get(GetOptions {
        queue: Some(name("west")),
        ..Default::default()
    }));
    assert!(rig.poll(&mut get).is_none());
    let_seconds_pass(&mut rig, 5);
    let Ok(Got::Message(got)) = rig.ask(get) else {
        panic!("the queue has messages");
    };
    assert_eq!(rig.handle.messages().body(&got.message.body).unwrap(), "1");
}

#[test]
fn a_suspect_that_asks_a_queue_which_waits_for_it_gives_way() {
    let directory = tempfile::tempdir().unwrap();
    let (mut rig, east) = killed_at_work(&directory);
    let mut asking = Box::pin(east.request(plain("west", "question"), 60_000));
    assert!(rig.poll(&mut asking).is_none());
    assert_eq!(work_off(&mut rig, "west"), [""; 0]);
    assert!(rig.ask(asking).is_err());
    rig.end(&east, CallEnd::HostFailed("it gave way".to_owned()));
    assert_eq!(work_off(&mut rig, "west"), ["1", "2", "3", "question"]);
    assert_eq!(rig.browse("east")[0].message.attempts.backout_count, 0);
}

#[test]
fn with_several_units_pending_at_a_kill_each_message_is_back_once_as_a_suspect() {
    let directory = tempfile::tempdir().unwrap();
    // The first start keeps an in-flight file, too.
    let (rig, _) = gated(&[], &[], &[]);
    let (mut rig, store) = start_again(rig, &directory);
    rig.put_all(["a", "b", "c"].map(|body| plain("in", body)).into())
        .unwrap();
    store.stall();
    let mut run = Run::of(&mut rig, plainly);
    run.go(&mut rig);
    assert_eq!((run.calls().len(), store.stalled()), (3, 3));
    store.resume_one();
    let (mut rig, store) = kill(rig, run, &directory);
    // The first had become durable: it is gone, and the others come back, once.
    assert_eq!(rig.bodies("out"), ["a"]);
    assert_eq!(rig.bodies("in"), ["b", "c"]);
    for browsed in rig.browse("in") {
        let attempts = browsed.message.attempts;
        assert_eq!((attempts.backout_count, attempts.interrupted_count), (0, 1));
    }
    // Suspects are awaited one by one, so that a second kill finds one in flight.
    rig.put("in", "d");
    store.stall();
    let mut run = Run::of(&mut rig, plainly);
    run.go(&mut rig);
    assert_eq!((run.calls(), store.stalled()), (vec!["b".to_owned()], 1));
    let (mut rig, _) = kill(rig, run, &directory);
    let counts: Vec<_> = rig
        .browse("in")
        .iter()
        .map(|one| one.message.attempts)
        .map(|attempts| (attempts.backout_count, attempts.interrupted_count))
        .collect();
    assert_eq!(
        counts.iter().filter(|count| count.0 == 1).count(),
        1,
        "{counts:?}"
    );
    rig.advance(10_000);
    rig.run_all();
    assert_eq!(rig.depth("in"), 0);
    assert_eq!(rig.bodies("out").len(), 1, "run_all puts nothing");
}

#[test]
fn a_kill_after_a_stop_was_asked_for_charges_nobody() {
    let directory = tempfile::tempdir().unwrap();
    let mut rig = Rig::with(config(&directory));
    rig.define("echo", &[]);
    rig.put("echo", "slow");
    for asked_before_the_get in [false, true, false] {
        rig.trigger_plugin("echo", &[], &[("echo", &[])]);
        let task = rig.next_task();
        if asked_before_the_get {
            rig.handle.stop_was_asked();
        }
        assert_eq!(rig.got(&task), "slow");
        if !asked_before_the_get {
            rig.manager.drain();
        }
        rig = rig.reopen(config(&directory), vec![task]);
        assert_eq!(rig.attempts("echo"), (0, 0));
    }
}

#[test]
fn what_was_settled_before_the_kill_is_no_suspect() {
    let directory = tempfile::tempdir().unwrap();
    let mut rig = Rig::with(config(&directory));
    rig.trigger_plugin("echo", &[], &[("echo", &[])]);
    rig.put("echo", "one");
    rig.put("echo", "two");
    let task = rig.next_task();
    rig.got(&task);
    rig.drive(task.commit()).unwrap();
    let rig = rig.reopen(config(&directory), vec![task]);
    assert_eq!(
        (rig.bodies("echo"), rig.attempts("echo")),
        (vec!["two".to_owned()], (0, 0))
    );
}

#[test]
fn definitions_pauses_and_trigger_control_are_durable() {
    let mut rig = Rig::new();
    serve(&mut rig, &[("max-tasks", "2")]);
    rig.define("echo", &[("max-tasks", "3")]);
    rig.define("other", &[("trigger-priority", "4")]);
    rig.trigger("other", false);
    let handle = rig.handle.clone();
    rig.ask(async move { handle.pause_host(true).await })
        .unwrap();
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(rig.queue("echo").attributes.max_tasks, 3);
    assert_eq!(rig.queue("other").control, "off by operator");
    assert_eq!(rig.queue("other").attributes.trigger_priority, 4);
    serve(&mut rig, &[("max-tasks", "2")]);
    assert_eq!(
        rig.queue("echo").attributes.max_tasks,
        3,
        "the overlay wins"
    );
    rig.put("echo", "one");
    assert_eq!(rig.reason("echo"), Some("paused"));
    let handle = rig.handle.clone();
    rig.ask(async move { handle.pause_host(false).await })
        .unwrap();
    assert_eq!(rig.run_all(), ["one"]);
}

#[test]
fn a_depth_start_that_is_owed_is_owed_after_a_restart() {
    let mut rig = Rig::new();
    let depth: Pairs<'_> = &[("trigger", "depth"), ("trigger-depth", "2")];
    serve(&mut rig, depth);
    rig.put("echo", "1");
    rig.put("echo", "2");
    let task = rig.next_task();
    assert_eq!(rig.queue("echo").control, "off by depth");
    let mut rig = rig.reopen(ManagerConfig::default(), vec![task]);
    let queue = rig.queue("echo");
    assert_eq!((queue.control, queue.start_owed), ("off by depth", true));
    // One is removed: fewer than the depth, and the start is owed all the same.
    let id = rig.browse("echo")[0].message.header.id;
    let handle = rig.handle.clone();
    rig.ask(async move {
        handle
            .messages()
            .remove(&crate::values::name("echo"), id)
            .await
    })
    .unwrap();
    serve(&mut rig, depth);
    assert_eq!(rig.run_all(), ["2"]);
    assert_eq!(rig.queue("echo").control, "on");
}

#[test]
fn task_ids_grow_over_restarts_and_failed_tasks_are_remembered() {
    let mut rig = Rig::new();
    serve(&mut rig, &[]);
    rig.put("echo", "one");
    rig.run(|_| trapped());
    let before = rig.records()[0].id;
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    let records = rig.records();
    assert_eq!((records.len(), records[0].id), (1, before));
    serve(&mut rig, &[]);
    rig.advance(2_000);
    rig.run_all();
    let records = rig.records();
    assert_eq!(records.len(), 2);
    assert!(records[0].id > before);
}

#[test]
fn a_mark_that_outlasts_the_commit_of_its_failure_makes_no_suspect() {
    let [directory, at_the_kill] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut rig = Rig::with(config(&directory));
    serve(&mut rig, &[]);
    rig.put("echo", "one");
    rig.run(|_| {
        let [from, to] = [&directory, &at_the_kill].map(|it| it.path().join("in-hand"));
        std::fs::copy(from, to).unwrap();
        trapped()
    });
    let mut rig = rig.reopen(config(&at_the_kill), Vec::new());
    assert_eq!(rig.attempts("echo"), (1, 0));
    assert_eq!(rig.reason("echo"), Some("retry-delay"));
}
