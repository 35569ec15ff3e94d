//! What a unit of work with SQL commits, and what its failures count for.

use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::rollout::Side;
use oncue_core::sql::{SqlAction, SqlError, SqlRequest};
use oncue_manager::contract::database::simulated::ABORT_RULES;
use oncue_manager::contract::port::{GetOptions, PortError};
use oncue_manager::contract::replay::ReplayEnd;
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::queue_manager::replay;
use oncue_manager::queues::databases::MAX_UNCOUNTED;
use oncue_manager::tasks::{Handler, StartError, TaskHost, TaskSession, drain, trigger_style};
use oncue_store::CommitError;
use pollster::block_on;

use super::{Bank, DEAD, GRANTS, Teller, query};
use crate::rollouts::{roll_out, view};
use crate::values::{Pairs, plain, report, text};

const ONE_ATTEMPT: Pairs<'static> = &[("backout-threshold", "1")];

#[test]
fn statements_puts_and_the_removal_commit_together_and_the_inbox_hides_the_puts() {
    let mut bank = Bank::serving(&[], ONE_ATTEMPT);
    bank.put(&["first-payment", "b;retry", "c", "d", "e", "f"]);
    bank.run();
    bank.assert_booked(&["first-payment", "c", "d", "e", "f"]);
    assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), (0, 1));
    let rows = bank.database.edit_inbox(|rows| rows.clone());
    assert_eq!(rows.len(), 5);
    let shows = |row: &[u8]| row.windows(13).any(|part| part == b"first-payment");
    assert!(!rows.values().any(|row| shows(row)));
}

#[test]
fn a_failed_call_of_a_batch_undoes_only_its_own_statements() {
    let mut bank = Bank::serving(&[("batch", "5")], ONE_ATTEMPT);
    bank.put(&["a;retry", "b", "c;retry", "d;nonsense", "e"]);
    bank.run();
    bank.assert_booked(&["b", "e"]);
    assert_eq!(bank.rig.bodies(DEAD), ["a;retry", "c;retry", "d;nonsense"]);
}

#[test]
fn an_ignored_error_fails_the_call_unless_a_nested_transaction_is_rolled_back() {
    let mut bank = Bank::serving(&[], ONE_ATTEMPT);
    bank.put(&["a;nonsense", "b;begin;nonsense;rollback"]);
    bank.run();
    bank.assert_booked(&["b"]);
    assert!(bank.dead_letter().1.contains("42601"));
}

#[test]
fn a_deferred_constraint_counts_against_its_own_message_of_a_batch() {
    let mut bank = Bank::serving(&[("batch", "3")], ONE_ATTEMPT);
    bank.put(&["a", "orphan", "c"]);
    bank.pass(2);
    bank.assert_booked(&["a", "c"]);
    assert_eq!(bank.rig.bodies(DEAD), ["orphan"]);
    assert!(bank.dead_letter().1.contains("23503"));
}

#[test]
fn a_secret_in_a_database_error_is_masked_in_the_failure_reason() {
    // Each secret is a part of the simulated database's error message.
    for (body, secret) in [
        ("a;nonsense", "syntax error"),
        ("orphan", "deferred constraint"),
        ("a;deadlock", "deadlock detected"),
    ] {
        let mut bank = Bank::serving(&[], ONE_ATTEMPT);
        bank.put(&[body]);
        let task = bank.rig.next_task();
        task.hide(vec![("key".to_owned(), secret.to_owned())]);
        let reason = if body == "a;deadlock" {
            let error = block_on(query(&task, "deadlock")).unwrap_err();
            error.to_string()
        } else {
            bank.run_alone(&task);
            bank.rig.settle();
            bank.dead_letter().1
        };
        assert!(reason.contains("[secret key]"), "{reason}");
        assert!(!reason.contains(secret), "{reason}");
    }
}

#[test]
fn deadlocks_and_lost_connections_count_only_beyond_a_bound() {
    for statement in ["a;deadlock", "a;disconnect"] {
        let mut bank = Bank::serving(&[], &[("backout-threshold", "1"), ("backoff.max", "1s")]);
        bank.put(&[statement]);
        for _ in 0..MAX_UNCOUNTED {
            bank.run();
            assert_eq!(bank.rig.attempts("in"), (0, 0));
            bank.rig.advance(1_000);
        }
        bank.run();
        assert_eq!(bank.rig.bodies(DEAD), [statement]);
        bank.assert_booked(&[]);
    }
}

#[test]
fn a_lost_connection_in_a_batch_takes_back_the_earlier_calls_uncounted() {
    let mut bank = Bank::serving(&[("batch", "2")], ONE_ATTEMPT);
    bank.put(&["a", "b;disconnect"]);
    bank.run();
    bank.assert_booked(&[]);
    assert_eq!(bank.rig.bodies("in"), ["a", "b;disconnect"]);
}

#[test]
fn the_database_does_not_commit_without_a_durable_intent() {
    let mut bank = Bank::serving(&[], ONE_ATTEMPT);
    bank.put(&["a"]);
    bank.store.refuse_commit(CommitError::Full);
    bank.run();
    bank.assert_booked(&[]);
    assert_eq!(bank.rig.attempts("in"), (0, 0));
    bank.pass(5);
    bank.assert_booked(&["a"]);
}

#[test]
fn a_trigger_style_unit_has_a_row_for_each_message_even_after_a_nested_rollback() {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a", "b", "c"]);
    let task = bank.rig.next_task();
    let run = |statement| block_on(query(&task, statement)).unwrap().unwrap();
    assert_eq!(bank.rig.got(&task), "a");
    run("begin");
    assert_eq!(bank.rig.got(&task), "b");
    run("rollback");
    run("insert a+b");
    task.put(plain("out", "a+b")).unwrap();
    bank.rig.drive(task.commit()).unwrap();
    assert_eq!(bank.database.edit_inbox(|rows| rows.len()), 2);

    assert_eq!(bank.rig.got(&task), "c");
    run("insert c");
    bank.rig.drive(task.backout());
    // A unit without a message commits as a whole too.
    run("insert alone");
    task.put(plain("out", "alone")).unwrap();
    bank.rig.end(&task, CallEnd::Ok);
    bank.assert_booked(&["a+b", "alone"]);
    assert_eq!(bank.rig.attempts("in"), (1, 0));
}

#[test]
fn a_trigger_style_commit_after_an_ignored_error_fails_and_counts() {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a"]);
    let task = bank.rig.next_task();
    bank.rig.got(&task);
    assert!(block_on(query(&task, "nonsense")).unwrap().is_err());
    task.put(plain("out", "a")).unwrap();
    let refused = bank.rig.drive(task.commit());
    assert!(matches!(refused, Err(PortError::Other(_))), "{refused:?}");
    bank.rig.end(&task, CallEnd::Ok);
    bank.assert_booked(&[]);
    assert_eq!(bank.rig.attempts("in"), (1, 0));
}

#[test]
fn state_and_other_databases_are_refused() {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a"]);
    let task = bank.rig.next_task();
    assert!(task.state_get("", "key").is_err() && task.state_keys("", None).is_err());
    assert!(task.state_set("", "key", "1".into()).is_err());
    let other = block_on(task.sql(SqlRequest {
        database: Some("reports".to_owned()),
        action: SqlAction::Begin,
    }));
    let hint = "grants.databases-at-least-once";
    assert!(matches!(other, Ok(Err(SqlError::NotGranted(text))) if text.contains(hint)));
}

#[test]
fn an_at_least_once_database_commits_before_the_unit_and_needs_no_inbox() {
    let mut bank = Bank::new();
    let process = [
        ("grants.put", "out"),
        ("grants.databases-at-least-once", "ledger"),
        ("batch", "3"),
    ];
    bank.rig.plugin("teller", &process, &[("in", ONE_ATTEMPT)]);
    bank.put(&["a", "b;retry", "c"]);
    bank.store.refuse_commit(CommitError::Full);
    bank.run();
    bank.pass(5);
    assert_eq!(bank.database.table(), ["a", "c", "a", "c"]);
    assert_eq!(bank.rig.bodies("out"), ["a", "c"]);
    assert!(bank.database.edit_inbox(|rows| rows.is_empty()));
    bank.assert_at_rest();
}

/// A teller whose next version does something else after its insert.
struct Versions {
    teller: Teller,
    side: Side,
    next_does: &'static str,
}

impl Handler for Versions {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let mut body = text(&self.teller.0, message);
        if self.side == Side::Next {
            body = format!("next;{}", self.next_does);
        }
        let end = self.teller.book(&body).await;
        report(end.unwrap_or_else(|error| CallEnd::HostFailed(error.to_string())))
    }

    fn choose(&mut self, side: Side) -> bool {
        self.side = side;
        true
    }
}

#[test]
fn a_failed_next_version_leaves_no_statement_and_is_not_blamed_for_the_database() {
    for (next_does, booked) in [("retry", &["a"][..]), ("disconnect", &[][..])] {
        let mut bank = Bank::new();
        let process = [("grants.database", "ledger"), ("rollout.share", "100")];
        roll_out(&mut bank.rig, &process);
        bank.put(&["a"]);
        let session = bank.rig.next_task();
        let mut versions = Versions {
            teller: Teller(Arc::clone(&session)),
            side: Side::Current,
            next_does,
        };
        bank.rig.drive(drain::drain(&session, &mut versions));
        session.finish(TaskCost::default());
        bank.assert_booked(booked);
        assert_eq!(bank.rig.depth(DEAD), 0);
    }
}

/// A teller whose next version fails on the payments named `slow`, and leaves the connection broken
/// for the following call.
struct Breaking {
    teller: Teller,
    side: Side,
    is_broken: bool,
}

impl Handler for Breaking {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        if std::mem::take(&mut self.is_broken) {
            let lost = query(&self.teller.0, "disconnect").await.unwrap_err();
            return report(CallEnd::HostFailed(lost.to_string()));
        }
        self.is_broken =
            self.side == Side::Next && text(&self.teller.0, message).starts_with("slow");
        match self.is_broken {
            true => report(super::retry()),
            false => self.teller.call(message).await,
        }
    }

    fn choose(&mut self, side: Side) -> bool {
        self.side = side;
        true
    }
}

#[test]
fn a_next_version_that_breaks_the_connection_of_a_batch_gets_each_message_once() {
    let mut bank = Bank::new();
    let process = [
        ("grants.database", "ledger"),
        ("rollout.share", "100"),
        ("batch", "3"),
    ];
    roll_out(&mut bank.rig, &process);
    bank.put(&["a", "slow1", "slow2"]);
    for _ in 0..3 {
        let session = bank.rig.next_task();
        let mut versions = Breaking {
            teller: Teller(Arc::clone(&session)),
            side: Side::Current,
            is_broken: false,
        };
        bank.rig.drive(drain::drain(&session, &mut versions));
        session.finish(TaskCost::default());
        (0..5).for_each(|_| bank.rig.advance(1_000));
    }
    bank.assert_booked(&["a", "slow1", "slow2"]);
    let view = view(&mut bank.rig);
    assert_eq!((view.next.failed, view.regressions), (2, 2));
}

/// A teller whose next version books a payment that the database refuses at the commit.
struct Orphaning(Teller, Side);

impl Handler for Orphaning {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let body = match self.1 {
            Side::Next => "orphan".to_owned(),
            Side::Current => text(&self.0.0, message),
        };
        report(self.0.book(&body).await.expect("a database"))
    }

    fn choose(&mut self, side: Side) -> bool {
        self.1 = side;
        true
    }
}

#[test]
fn a_refused_commit_of_the_next_version_is_a_regression_only_if_the_current_one_commits() {
    for batch in ["1", "3"] {
        let mut bank = Bank::new();
        let database = ("grants.database", "ledger");
        let process = [database, ("rollout.share", "100"), ("batch", batch)];
        roll_out(&mut bank.rig, &process);
        bank.put(&["a", "orphan", "c"]);
        let session = bank.rig.next_task();
        let mut versions = Orphaning(Teller(Arc::clone(&session)), Side::Current);
        bank.rig.drive(drain::drain(&session, &mut versions));
        session.finish(TaskCost::default());
        bank.assert_booked(&["a", "c"]);
        assert_eq!(bank.rig.bodies(DEAD), ["orphan"]);
        let view = view(&mut bank.rig);
        let counts = (view.next.handled, view.next.failed, view.regressions);
        assert_eq!(counts, (0, 3, 2), "batch {batch}");
    }
}

/// Runs a trigger-style handler that rejects its message with the results of its statements.
struct Reporter;

impl TaskHost for Reporter {
    fn start(&self, task: Arc<TaskSession>) -> Result<(), StartError> {
        block_on(task.get(GetOptions::default())).unwrap();
        let results = ["count", "nonsense"].map(|statement| block_on(query(&task, statement)));
        let end = CallEnd::Failed(Failure::Reject(format!("{results:?}")));
        block_on(trigger_style::end(&task, report(end)));
        task.finish(TaskCost::default());
        Ok(())
    }
}

#[test]
fn a_replay_gets_the_recorded_results_without_a_database() {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a", "b"]);
    bank.run();
    bank.rig.trigger_plugin("reporter", GRANTS, &[("q", &[])]);
    bank.rig.put("q", "report");
    let task = bank.rig.next_task();
    (bank.rig).in_runtime(|| Reporter.start(Arc::clone(&task)).unwrap());
    let handle = bank.rig.handle.clone();
    let recording = bank.rig.ask(handle.tasks().recording(task.spec().id, None));
    let replayed = replay(recording.unwrap(), Arc::new(Reporter), ABORT_RULES).unwrap();
    let ReplayEnd::Ended { detail, .. } = replayed.end else {
        panic!("the replay diverged");
    };
    assert!(detail.contains("affected: 2") && detail.contains("42601"));
    assert_eq!(detail, bank.dead_letter().1);
}

#[test]
fn gets_find_messages_while_a_failed_batch_is_retried_and_only_the_culprit_fails() {
    let mut bank = Bank::with_side(&[("batch", "3")], 3);
    bank.put(&["a;get", "orphan;get", "c;get"]);
    bank.pass(2);
    bank.assert_booked(&["a", "c"]);
    assert_eq!(bank.rig.bodies(DEAD), ["orphan;get"]);
    assert_eq!(bank.rig.depth("side"), 1);
}

#[test]
fn only_a_call_that_exceeds_max_unit_alone_fails() {
    let mut bank = Bank::with_side(&[("batch", "3"), ("max-unit", "2")], 9);
    bank.put(&["a;get", "b;get;get", "c;get"]);
    bank.pass(2);
    bank.assert_booked(&["a", "c"]);
    assert_eq!(bank.rig.bodies(DEAD), ["b;get;get"]);
}
