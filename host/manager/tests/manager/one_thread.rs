//! With a manual clock, a seed and scripted tasks, manager and embedded store run in one thread,
//! without a runtime, and do the same each time.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use oncue_core::outcome::CallEnd;
use oncue_core::time::Timestamp;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::observe::traces::TraceConfig;
use oncue_manager::tasks::{Handler, TaskSession, drain};
use oncue_manager::{Clock, Handle, Manager, ManagerConfig, ManualClock};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::random::Random;

use crate::rig::ScriptedHost;
use crate::values::{Pairs, name, plain, ready, report, request, retry, text, update};

const MESSAGES: usize = 40;

/// Takes some time, counts in its state, passes the message on, and fails now and then.
struct Script(Arc<TaskSession>, Arc<ManualClock>);

impl Handler for Script {
    async fn call(&mut self, message: &Arc<Delivered>) -> CallReport {
        let Self(task, clock) = self;
        let body = text(task, message);
        let number: u64 = body.parse().unwrap();
        clock.sleep(Duration::from_millis(number % 3 * 20)).await;
        task.put(plain("out", &body)).unwrap();
        if number.is_multiple_of(4) {
            task.state_increment("", "count", 1).unwrap();
        }
        let fails = number.is_multiple_of(7) && message.message.attempts.backout_count == 0;
        report(if fails { retry() } else { CallEnd::Ok })
    }
}

/// Defines, puts, pauses and consumes. Answers what it got.
async fn client(handle: Handle) -> Vec<String> {
    let parallel: Pairs<'_> = &[("max-tasks", "3")];
    let queues = [("a", parallel), ("b", &[]), ("out", &[("trigger", "none")])];
    let plugin = update("p", ready("p", "1"), &[("grants.put", "out")], &queues);
    handle.plugins().update(plugin).await.unwrap();
    for number in 0..MESSAGES {
        let options = PutOptions {
            group: (number % 5 < 2).then(|| format!("group {}", number % 3)),
            delay: (number % 9 == 0).then_some(500),
            ..PutOptions::default()
        };
        let put = request(["a", "b"][number % 2], &number.to_string(), options);
        handle.put(vec![put], None).await.unwrap();
        if number % 10 == 0 {
            handle
                .queues()
                .pause(name("a"), number % 20 == 0)
                .await
                .unwrap();
        }
    }
    let get = GetRequest {
        queue: name("out"),
        wait: 5_000,
        max: 1,
        lease: 30_000,
        id: None,
        correlation_id: None,
    };
    let mut got = Vec::new();
    // The last get ends by its timer.
    while let Some(leased) = handle.leases().get(get.clone()).await.unwrap().pop() {
        handle.leases().ack(leased.token).await.unwrap();
        got.push(format!("{leased:?}"));
    }
    got
}

fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Polls `future` to its end, with a `step` of everything else in between.
fn drive<T>(future: impl Future<Output = T>, mut step: impl FnMut()) -> T {
    let mut future = pin!(future);
    for _ in 0..100_000 {
        if let Poll::Ready(done) = poll(future.as_mut()) {
            return done;
        }
        step();
    }
    panic!("it does not end");
}

/// Every event, span and leased message of one run. The steps are the same for every seed.
fn trace(seed: u64) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(Timestamp(1_000_000)));
    let options = EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        clock: clock.clone(),
        random: Random::new(Some(seed)),
        stepped: true,
        ..EmbeddedOptions::default()
    };
    let store = Arc::new(EmbeddedStore::open(dir.path(), options).unwrap());
    let host = Arc::new(ScriptedHost::of(2, Duration::from_micros(200)));
    let (sender, mut spans) = tokio::sync::mpsc::channel(1024);
    let config = ManagerConfig {
        seed: Some(seed),
        traces: Some(TraceConfig {
            spans: sender,
            ratio: 0.5,
            counts: Arc::default(),
        }),
        ..ManagerConfig::default()
    };
    let opening = Manager::opening(config, store.clone(), clock.clone(), host.clone());
    let (mut manager, handle, _) = drive(opening, || _ = store.step_committer()).unwrap();
    let mut events = handle.events();
    let mut tasks: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::new();
    let mut trace = Vec::new();
    let mut steps = fastrand::Rng::with_seed(1);
    let got = drive(client(handle), || {
        match steps.u8(0..100) {
            0..25 => _ = manager.turn(),
            25..50 => _ = store.step_committer(),
            50..75 => tasks.retain_mut(|task| poll(task.as_mut()).is_pending()),
            75..99 => clock.advance(10),
            _ => store.step_disk_guard(),
        }
        for session in host.started.lock().drain(..) {
            let mut script = Script(session.clone(), clock.clone());
            tasks.push(Box::pin(async move {
                drain::drain(&session, &mut script).await;
                session.finish(TaskCost::default());
            }));
        }
        trace.extend(std::iter::from_fn(|| events.try_recv().ok()).map(|it| format!("{it:?}")));
        trace.extend(std::iter::from_fn(|| spans.try_recv().ok()).map(|it| format!("{it:?}")));
    });
    assert_eq!(got.len(), MESSAGES, "each came through once");
    trace.extend(got);
    trace
}

#[test]
fn the_same_seed_gives_the_same_trace_and_another_seed_another() {
    let (first, again) = (trace(1), trace(1));
    assert!(first.len() > 3 * MESSAGES, "events and spans are in it");
    for (first, again) in first.iter().zip(&again) {
        assert_eq!(first, again);
    }
    assert_eq!(first.len(), again.len());
    assert!(first != trace(2));
}
