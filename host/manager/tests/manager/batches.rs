//! Batches: one durable write for many messages, a savepoint around each call.

use bytes::Bytes;
use oncue_core::outcome::{CallEnd, Outcome};

use crate::rig::Rig;
use crate::values::{Pairs, plain, retry, trapped};

/// Ten messages, of which those at `bad` fail as `fails` says; every call puts and writes state
/// first.
fn run_ten(rig: &mut Rig, bad: &[usize], fails: fn() -> CallEnd) -> Vec<String> {
    rig.define("out", &[]);
    let process: Pairs<'_> = &[("grants.put", "out"), ("batch", "10")];
    rig.plugin("batch", process, &[("in", &[])]);
    let puts = (0..10).map(|n| plain("in", &n.to_string())).collect();
    rig.put_all(puts).unwrap();
    let task = rig.next_task();
    let mut failed = Vec::new();
    rig.run_session(&task, |task, body| {
        task.put(plain("out", body)).unwrap();
        task.state_set("", body, Bytes::from_static(b"done"))
            .unwrap();
        let number: usize = body.parse().unwrap();
        // Each fails once: what goes back and comes again in this task goes well.
        if bad.contains(&number) && !failed.contains(&number) {
            failed.push(number);
            return fails();
        }
        CallEnd::Ok
    })
}

#[test]
fn in_a_batch_of_ten_two_failures_undo_only_their_own() {
    let mut rig = Rig::new();
    let before = rig.memory_commits();
    let called = run_ten(&mut rig, &[3, 7], retry);
    assert_eq!(called.len(), 10);
    assert_eq!(rig.bodies("out"), ["0", "1", "2", "4", "5", "6", "8", "9"]);
    assert_eq!(rig.bodies("in"), ["3", "7"]);
    let counts: Vec<_> = rig
        .browse("in")
        .iter()
        .map(|m| m.message.attempts.backout_count)
        .collect();
    assert_eq!(counts, [1, 1]);
    let record = rig.records().remove(0);
    assert_eq!((record.committed, record.failed), (8, 2));
    // Definitions, the ten puts, the batch: the ten messages took one commit.
    let after = rig.memory_commits();
    rig.advance(2_000);
    let task = rig.next_task();
    rig.run_session(&task, |task, _| {
        for number in 0..10 {
            let done = task.state_get("", &number.to_string()).unwrap().is_some();
            assert_eq!(done, number != 3 && number != 7, "state of {number}");
        }
        CallEnd::Ok
    });
    assert!(
        after - before <= 8,
        "{} commits for definitions, puts and one batch",
        after - before
    );
}

#[test]
fn a_trap_at_the_fourth_commits_three_blames_it_and_releases_the_rest() {
    let mut rig = Rig::new();
    let called = run_ten(&mut rig, &[3], trapped);
    let order: Vec<_> = called.iter().map(String::as_str).collect();
    // 4 to 9 had not been tried: they come again, uncharged, in the next unit of the same task.
    assert_eq!(order, ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    assert_eq!(
        rig.bodies("out"),
        ["0", "1", "2", "4", "5", "6", "7", "8", "9"]
    );
    assert_eq!(
        (rig.bodies("in"), rig.attempts("in")),
        (vec!["3".to_owned()], (1, 0))
    );
    let record = rig.records().remove(0);
    assert_eq!(
        (record.committed, record.failed, record.outcome),
        (9, 1, Some(Outcome::Trapped))
    );
}

#[test]
fn after_a_host_failure_the_rest_of_the_batch_is_back_uncharged() {
    let mut rig = Rig::new();
    let called = run_ten(&mut rig, &[3], || {
        CallEnd::HostFailed("no slot in the pool".to_owned())
    });
    assert_eq!(called, ["0", "1", "2", "3"]);
    assert_eq!(rig.bodies("out"), ["0", "1", "2"]);
    assert_eq!(rig.depth("in"), 7);
    for browsed in rig.browse("in") {
        assert_eq!(browsed.message.attempts.backout_count, 0);
    }
    assert_eq!(rig.waiting(), 1, "progress was made: at once");
    assert_eq!(rig.run_all().len(), 7);
}

#[test]
fn a_batch_ends_at_the_next_message_when_a_grant_is_revoked() {
    let mut rig = Rig::new();
    let granted: Pairs<'_> = &[("batch", "10"), ("grants.sockets", "127.0.0.1:22205")];
    rig.plugin("batch", granted, &[("in", &[])]);
    rig.put_all(["a", "b", "c"].map(|body| plain("in", body)).into())
        .unwrap();
    let task = rig.next_task();
    // A second rig drives the handler, so that the first is free to change the definition.
    let called = std::thread::scope(|scope| {
        let (entered, is_entered) = std::sync::mpsc::sync_channel(3);
        let (resume, resumed) = std::sync::mpsc::sync_channel::<()>(0);
        let running = scope.spawn(|| {
            Rig::new().run_session(&task, move |_, _| {
                entered.send(()).unwrap();
                resumed.recv().unwrap_err();
                CallEnd::Ok
            })
        });
        is_entered.recv().unwrap();
        rig.plugin("batch", &[("batch", "10")], &[("in", &[])]);
        drop(resume);
        running.join().unwrap()
    });
    rig.settle();
    assert_eq!(called, ["a"]);
    for left in rig.browse("in") {
        assert_eq!(left.message.attempts.backout_count, 0);
    }
    assert_eq!(rig.run_all(), ["b", "c"]);
}
