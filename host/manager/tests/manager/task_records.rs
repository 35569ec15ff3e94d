//! A task is told as running or with its whole record, at whatever moment somebody asks.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_manager::ManagerConfig;
use oncue_manager::api::TaskFilter;
use oncue_manager::contract::task::TaskCost;
use oncue_manager::contract::task_record::TaskRecord;
use oncue_manager::tasks::{TaskSession, trigger_style};
use parking_lot::Mutex;

use crate::rig::Rig;
use crate::values::{report, retry, trapped};

const PEAK: u64 = 5 << 20;

/// A task whose failure is committed, and which has not ended.
fn failed_task() -> (Rig, Arc<TaskSession>) {
    let mut rig = Rig::new();
    rig.trigger_plugin("q", &[], &[("q", &[("backout-threshold", "1")])]);
    rig.put("q", "poison");
    let session = rig.next_task();
    rig.got(&session);
    rig.drive(trigger_style::end(&session, report(trapped())));
    (rig, session)
}

fn failed(rig: &mut Rig) -> Vec<TaskRecord> {
    let handle = rig.handle.clone();
    let filter = TaskFilter {
        failed: true,
        ..TaskFilter::default()
    };
    rig.ask(handle.tasks().list(filter)).expect("the records")
}

/// Goes on at the moment at which it is woken, as a thread beside the loop may.
struct Eager(Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>);

impl Wake for Eager {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(Arc::clone(&self));
        if let Some(mut future) = self.0.try_lock() {
            let mut context = Context::from_waker(&waker);
            future.take_if(|future| future.as_mut().poll(&mut context).is_ready());
        }
    }
}

/// The task ends after the question is put, and before the loop hears of either.
fn ask_while_it_ends<T: Send + 'static>(
    rig: &mut Rig,
    session: Arc<TaskSession>,
    question: impl Future<Output = T> + Send + 'static,
) -> T {
    let (sender, answer) = std::sync::mpsc::channel();
    let asked = Box::pin(async move { drop(sender.send(question.await)) });
    let asker = Waker::from(Arc::new(Eager(Mutex::new(Some(asked)))));
    asker.wake_by_ref();
    session.finish(TaskCost {
        peak_memory: PEAK,
        ..TaskCost::default()
    });
    drop(session);
    rig.settle();
    // It has given way after reading stored records.
    asker.wake_by_ref();
    answer.try_recv().expect("it is answered")
}

#[test]
fn a_task_that_is_just_ending_is_listed_with_its_cost() {
    let (mut rig, session) = failed_task();
    let handle = rig.handle.clone();
    let question = async move { handle.tasks().list(TaskFilter::default()).await };
    let records = ask_while_it_ends(&mut rig, session, question).expect("the records");
    let peaks: Vec<u64> = records.iter().map(|it| it.cost.peak_memory).collect();
    assert_eq!(peaks, [PEAK]);
}

#[test]
fn a_task_that_is_just_ending_is_shown_with_its_cost() {
    let (mut rig, session) = failed_task();
    let (handle, id) = (rig.handle.clone(), session.spec().id);
    let record = ask_while_it_ends(
        &mut rig,
        session,
        async move { handle.tasks().get(id).await },
    );
    assert_eq!(record.expect("its record").cost.peak_memory, PEAK);
}

#[test]
fn a_running_task_is_among_the_failed_from_its_first_failure_on() {
    let mut rig = Rig::new();
    rig.trigger_plugin("q", &[], &[("q", &[])]);
    rig.put("q", "poison");
    let session = rig.next_task();
    rig.got(&session);
    assert!(failed(&mut rig).is_empty());
    rig.drive(session.backout());
    let found = failed(&mut rig);
    assert_eq!((found.len(), found[0].outcome), (1, None));
    assert_eq!(rig.records().len(), 1);
}

#[test]
fn a_deferral_does_not_hide_an_earlier_failure_of_the_task() {
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[("q", &[])]);
    rig.put("q", "fails");
    rig.put("q", "is deferred");
    let bodies = rig.run(|body| match body {
        "fails" => retry(),
        _ => CallEnd::Failed(Failure::Defer(1_000)),
    });
    assert_eq!(bodies.len(), 2);
    assert_eq!(failed(&mut rig)[0].outcome, Some(Outcome::Retry));
}

#[test]
fn a_task_that_is_broken_off_after_a_failure_has_one_record_also_after_a_restart() {
    let mut rig = Rig::new();
    rig.trigger_plugin("q", &[], &[("q", &[("backout-threshold", "1")])]);
    rig.put("q", "poison");
    let session = rig.next_task();
    rig.got(&session);
    rig.drive(session.backout());
    rig.end(&session, CallEnd::HostFailed("its time is over".to_owned()));
    let outcomes = |rig: &mut Rig| -> Vec<_> { failed(rig).iter().map(|it| it.outcome).collect() };
    assert_eq!(outcomes(&mut rig), [Some(Outcome::Released)]);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(outcomes(&mut rig), [Some(Outcome::Released)]);
}

#[test]
fn a_task_that_a_crash_cut_off_has_a_record_under_its_own_id() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = || ManagerConfig {
        in_flight: Some(directory.path().join("in-hand")),
        ..ManagerConfig::default()
    };
    let mut rig = Rig::with(config());
    rig.trigger_plugin("q", &[], &[("q", &[])]);
    let message = rig.put("q", "cut off");
    let session = rig.next_task();
    rig.got(&session);
    let task = session.spec().id;
    // The second start reads the record from the store.
    for running in [vec![session], Vec::new()] {
        rig = rig.reopen(config(), running);
        let [record] = &failed(&mut rig)[..] else {
            panic!("one record");
        };
        assert_eq!(
            (record.id, record.outcome),
            (task, Some(Outcome::Interrupted))
        );
        assert_eq!(record.messages[0].id.to_string(), message);
    }
}
