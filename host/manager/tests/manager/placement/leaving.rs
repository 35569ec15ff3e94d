//! Machines that are drained, lost, or have their rights narrowed.

use oncue_core::outcome::CallEnd;
use oncue_manager::contract::worker::WorkerState;
use oncue_manager::{ApiError, ManagerConfig};

use super::{ON_WORKERS, Worker, explains, fill, patterns, served, view};
use crate::rig::Rig;

fn drain(rig: &mut Rig, name: &str, on: bool) -> Result<(), ApiError> {
    let handle = rig.handle.clone();
    rig.ask(handle.workers().drain(name.to_owned(), on))
        .map(drop)
}

fn state(rig: &mut Rig, name: &str) -> Option<WorkerState> {
    view(rig, name).map(|view| view.state)
}

#[test]
fn a_drain_ends_tasks_at_their_boundary_and_outlives_restarts() {
    let mut rig = served(&[], &[]);
    let worker = Worker::join(&mut rig, "alpha");
    fill(&mut rig, 1);
    for (name, host) in [("host", rig.tasks.clone()), ("alpha", worker.host.clone())] {
        let task = host.started.lock().pop_front().unwrap();
        drain(&mut rig, name, true).unwrap();
        assert_eq!(state(&mut rig, name), Some(WorkerState::Draining));
        assert!(rig.run_session(&task, |_, _| CallEnd::Ok).is_empty());
        assert_eq!(state(&mut rig, name), Some(WorkerState::Drained));
    }
    let refusal = drain(&mut rig, "alpa", true).unwrap_err().message;
    assert!(
        refusal.contains("\"alpha\"? [unknown-machine]"),
        "{refusal}"
    );
    drop(worker);
    assert!(rig.alarm("worker-lost").is_none());
    let rig = &mut rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(state(rig, "alpha"), Some(WorkerState::Drained));
    rig.plugin("q", &[], &[("q", &[])]);
    let worker = Worker::join(rig, "alpha");
    assert!(worker.seat.orders().is_draining);
    explains(rig, "the host is drained; worker \"alpha\" is drained");
    drain(rig, "alpha", false).unwrap();
    assert_eq!(worker.tasks(), 1);
}

#[test]
fn a_depth_trigger_whose_task_was_sent_away_goes_on_elsewhere() {
    let rig = &mut Rig::new();
    rig.trigger_plugin(
        "q",
        &[],
        &[("q", &[("trigger", "depth"), ("trigger-depth", "3")])],
    );
    let worker = Worker::join(rig, "a");
    fill(rig, 3);
    let task = rig.next_task();
    rig.got(&task);
    drain(rig, "host", true).unwrap();
    rig.end(&task, CallEnd::Ok);
    assert_eq!((rig.depth("q"), worker.tasks()), (2, 1));
}

#[test]
fn a_lost_workers_message_goes_on_at_once_and_its_alarm_stands_until_it_returns() {
    let rig = &mut served(ON_WORKERS, &[]);
    let [a, mut b] = ["a", "b"].map(|name| Worker::join(rig, name));
    fill(rig, 1);
    let task = a.next_task();
    rig.got(&task);
    a.seat.close("it was silent");
    drop(task);
    rig.settle();
    assert_eq!((b.tasks(), rig.attempts("q")), (1, (0, 0)));
    b.change(rig, |it| it.offer.is_leaving = true);
    assert!(
        rig.run_session(&b.next_task(), |_, _| CallEnd::Ok)
            .is_empty()
    );
    drop(b);
    let lost = "worker \"a\" was lost (it was silent)";
    assert_eq!(rig.alarm("worker-lost").unwrap().detail, lost);
    explains(rig, lost);
    assert_eq!(state(rig, "b"), Some(WorkerState::Left));
    rig.assert_ledger_empty();
    let back = Worker::join(rig, "a");
    assert!(rig.alarm("worker-lost").is_none());
    drop(back);
    assert_eq!(state(rig, "a"), Some(WorkerState::Lost));
    rig.advance(3_600_000);
    assert!(rig.alarm("worker-lost").is_none() && state(rig, "a").is_none());
}

#[test]
fn narrowed_rights_cut_off_the_tasks_that_they_do_not_cover() {
    let rig = &mut served(&[("runs-on", "a"), ("grants.secrets", "key")], &[]);
    rig.plugin("pay", ON_WORKERS, &[("pay", &[])]);
    let mut worker = Worker::join(rig, "a");
    rig.put("pay", "x");
    fill(rig, 1);
    let tasks = [worker.next_task(), worker.next_task()];
    let cut_off = |worker: &Worker| {
        let ids = worker.host.cut_off.lock();
        tasks.each_ref().map(|task| ids.contains(&task.spec().id))
    };
    worker.change(rig, |it| it.rights.queues = patterns("q"));
    assert_eq!(cut_off(&worker), [true, false]);
    worker.change(rig, |it| it.rights.secrets.clear());
    assert_eq!(cut_off(&worker), [true, true]);
}
