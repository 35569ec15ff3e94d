//! Replays of units of work with SQL that fail after their handler has returned success.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_manager::contract::database::simulated::ABORT_RULES;
use oncue_manager::contract::port::GetOptions;
use oncue_manager::contract::recording::Recording;
use oncue_manager::contract::replay::ReplayEnd;
use oncue_manager::contract::task::TaskCost;
use oncue_manager::queue_manager::replay;
use oncue_manager::tasks::{StartError, TaskHost, TaskSession, drain, trigger_style};
use pollster::block_on;

use super::{Bank, GRANTS, Teller, query};
use crate::values::{plain, report, retry};

/// Runs a handler in the caller's thread.
struct Script(fn(&Arc<TaskSession>));

impl TaskHost for Script {
    fn start(&self, task: Arc<TaskSession>) -> Result<(), StartError> {
        self.0(&task);
        task.finish(TaskCost::default());
        Ok(())
    }
}

fn replayed(recording: &Recording, handler: fn(&Arc<TaskSession>)) -> (Outcome, String) {
    let host = Arc::new(Script(handler));
    match replay(recording.clone(), host, ABORT_RULES).unwrap().end {
        ReplayEnd::Ended {
            outcome, detail, ..
        } => (outcome, detail),
        ReplayEnd::Diverged(reason) => panic!("the replay diverged: {reason}"),
    }
}

fn recording_of(bank: &mut Bank, task: &TaskSession) -> Recording {
    let handle = bank.rig.handle.clone();
    let recording = bank.rig.ask(handle.tasks().recording(task.spec().id, None));
    recording.unwrap()
}

/// Gets a message and runs the statements, ignoring their errors.
fn run_all(task: &TaskSession, statements: &[&str]) {
    block_on(task.get(GetOptions::default())).unwrap();
    for statement in statements {
        let _ = block_on(query(task, statement)).unwrap();
    }
}

fn end(task: &TaskSession, end: CallEnd) {
    block_on(trigger_style::end(task, report(end)));
}

/// Records a trigger-style handler that recovers from a failed statement, and then fails.
fn recorded_recovery() -> Recording {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a"]);
    let task = bank.rig.next_task();
    let script = Script(|task| {
        run_all(task, &["count", "begin", "nonsense", "rollback"]);
        end(task, retry());
    });
    (bank.rig).in_runtime(|| script.start(Arc::clone(&task)).unwrap());
    recording_of(&mut bank, &task)
}

#[test]
fn an_ignored_error_fails_a_replay_as_it_failed_on_the_host() {
    let mut bank = Bank::serving(&[], &[("backout-threshold", "1")]);
    bank.put(&["a;nonsense;count"]);
    let task = bank.rig.next_task();
    bank.run_alone(&task);
    bank.rig.settle();
    let again = replayed(&recording_of(&mut bank, &task), |task| {
        block_on(drain::drain(task, &mut Teller(Arc::clone(task))));
    });
    assert_eq!(again, (Outcome::Retry, bank.dead_letter().1));
}

#[test]
fn only_a_rollback_lets_a_replay_commit_after_a_failed_statement() {
    let recording = recorded_recovery();
    let recovers = replayed(&recording, |task| {
        run_all(task, &["begin", "nonsense", "rollback"]);
        end(task, CallEnd::Ok);
    });
    assert_eq!(recovers.0, Outcome::Committed);
    let reorders = replayed(&recording, |task| {
        run_all(task, &["nonsense", "count"]);
        end(task, CallEnd::Ok);
    });
    let ignores_the_commit = replayed(&recording, |task| {
        run_all(task, &["nonsense"]);
        assert!(block_on(task.commit()).is_err());
        end(task, CallEnd::Ok);
    });
    for (outcome, detail) in [reorders, ignores_the_commit] {
        assert_eq!(outcome, Outcome::Retry);
        assert!(detail.contains("42601"), "{detail}");
    }
}

#[test]
fn a_replay_fails_if_its_puts_are_too_large_to_commit_with_the_database() {
    let (outcome, detail) = replayed(&recorded_recovery(), |task| {
        run_all(task, &[]);
        for _ in 0..33 {
            task.put(plain("out", &"x".repeat(1 << 20))).unwrap();
        }
        end(task, CallEnd::Ok);
    });
    assert_eq!(outcome, Outcome::Retry);
    assert!(detail.ends_with("[too-large]"), "{detail}");
}

#[test]
fn a_refused_commit_is_named_as_the_reason_for_a_missing_recording() {
    let mut bank = Bank::serving(&[], &[("backout-threshold", "1")]);
    let message = bank.rig.put("in", "orphan").parse().unwrap();
    let task = bank.rig.next_task();
    bank.run_alone(&task);
    bank.rig.settle();
    let (handle, id) = (bank.rig.handle.clone(), task.spec().id);
    for message in [None, Some(message)] {
        let recording = bank.rig.ask(handle.tasks().recording(id, message));
        let unit = bank.rig.ask(handle.tasks().failed_unit(id, message));
        for error in [recording.unwrap_err(), unit.unwrap_err()] {
            assert_eq!(error.code, Code::NoCase);
            assert!(error.message.contains("refused its commit"), "{error}");
        }
    }
}
