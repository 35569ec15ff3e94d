//! Measures how throughput grows with more workers, and the round trips per message. The tests
//! assert only counts. To see timings, run this on an idle machine:
//!
//! `ONCUE_MEASURE=1 cargo test --test e2e machines::scaling -- --nocapture --test-threads 1`

use std::time::{Duration, Instant};

use serde_json::json;

use super::throttle::Throttle;
use super::{wait_for_worker, worker_view};
use crate::backup::expect;
use crate::chance::number_from;
use crate::host::{Dirs, Host};
use crate::wait::{holds_within, until};
use crate::work::DEAD_LETTERS;
use crate::workers::process::Worker;
use crate::workers::{QUICK, shared_cache};

const QUEUE: &str = "computes";

const WORKERS: [&str; 3] = ["one", "two", "three"];

/// For each worker, so that three of them and their host fit on two.
const CORES: f64 = 0.25;

/// A handler that multiplies so many times and does nothing else.
fn handler(turns: u32) -> String {
    format!(
        r#"(module
  (import "oncue:handler/types@0.1.0" "[resource-drop]message" (func $drop (param i32)))
  (memory (export "memory") 1)
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) i32.const 1024)
  (func (export "oncue:handler/on-message@0.1.0#handle") (param $message i32) (result i32)
    (local $turn i32) (local $hash i32)
    (loop $again
      (local.set $hash (i32.xor (i32.mul (local.get $hash) (i32.const 16777619)) (local.get $turn)))
      (local.set $turn (i32.add (local.get $turn) (i32.const 1)))
      (br_if $again (i32.lt_u (local.get $turn) (i32.const {turns}))))
    (i32.store (i32.const 0) (local.get $hash))
    (call $drop (local.get $message))
    i32.const 16))"#
    )
}

/// How many messages a run has.
fn messages(for_a_test: usize, for_figures: usize) -> usize {
    match number_from("ONCUE_MEASURE", 0) {
        0 => for_a_test,
        _ => for_figures,
    }
}

/// A host whose one handler runs on workers only.
struct Farm {
    workers: Vec<Worker>,
    host: Host,
    home: Dirs,
}

impl Farm {
    fn new(turns: u32) -> Self {
        let home = Dirs::new();
        home.write(
            "computes.toml",
            "[process]\nruns-on = ['worker']\n[queue.computes]\n",
        );
        std::fs::write(home.path().join("h.wat"), handler(turns)).unwrap();
        let line = "plugin componentize h.wat --world message-handler -O plugins/computes.wasm";
        expect(&home, line, 0, "message-style handler");
        let host = home.start_with(&QUICK, &[]);
        host.wait_for_plugin(QUEUE, "ready");
        Self {
            workers: Vec::new(),
            host,
            home,
        }
    }

    fn add_worker(&mut self) {
        let name = WORKERS[self.workers.len()];
        let flags = ["--threads", "1", "--cache", shared_cache(&self.home)];
        self.workers
            .push(Worker::start(&self.host.url, name, &flags));
        wait_for_worker(&self.host, name, 1);
    }

    /// One of the host's counters, for each worker.
    fn counts(&self, counter: &str) -> [u64; 3] {
        WORKERS.map(|name| worker_view(&self.host, name)[counter].as_u64().unwrap_or(0))
    }

    /// Answers the time from the put of a backlog until its last message is committed.
    fn work_off(&self, messages: usize) -> Duration {
        self.host.put_together(QUEUE, &vec!["x"; messages]);
        let begun = Instant::now();
        until("the backlog's end", || self.host.depth(QUEUE) == 0);
        let time = begun.elapsed();
        self.host.wait_for_capacity();
        assert_eq!(self.host.depth(DEAD_LETTERS), 0);
        time
    }

    /// The same with capped workers; also answers the cores that each has used.
    fn work_off_capped(&self, messages: usize) -> (Duration, Vec<f64>) {
        let throttles = self.workers.iter().map(|it| Throttle::new(it.id(), CORES));
        let mut throttles: Vec<_> = throttles.collect();
        let time = std::thread::scope(|scope| {
            let run = scope.spawn(|| self.work_off(messages));
            holds_within(Duration::MAX, || {
                throttles.iter_mut().for_each(Throttle::adjust);
                run.is_finished()
            });
            run.join().unwrap()
        });
        (
            time,
            throttles
                .iter()
                .map(|it| it.used().div_duration_f64(time))
                .collect(),
        )
    }
}

#[test]
fn a_backlog_that_only_computes_is_shared_by_all_workers() {
    let (mut farm, messages) = (Farm::new(10_000_000), messages(12, 300));
    farm.host.alter(QUEUE, &json!({"max-tasks": WORKERS.len()}));
    let mut alone = None;
    for workers in 1..=WORKERS.len() {
        farm.add_worker();
        let before = farm.counts("messages");
        let (time, cores) = farm.work_off_capped(messages);
        let after = farm.counts("messages");
        let shares: Vec<u64> = (0..workers).map(|it| after[it] - before[it]).collect();
        let rate = messages as f64 / time.as_secs_f64();
        let speed_up = rate / *alone.get_or_insert(rate);
        eprintln!(
            "{workers} x {CORES} cores: {rate:.1} messages/s, {speed_up:.2} times; \
             messages {shares:?}, cores used {cores:.2?}"
        );
        assert!(!shares.contains(&0), "{shares:?}");
        assert_eq!(shares.iter().sum::<u64>(), messages as u64);
    }
}

#[test]
fn messages_that_are_sent_ahead_share_round_trips() {
    let (mut farm, messages) = (Farm::new(1), messages(100, 2000));
    farm.add_worker();
    let [single, some, many] = [1, 16, 256].map(|prefetch| {
        let change = json!({"prefetch": prefetch});
        farm.host
            .send_json("PATCH", "/v1/processes/computes", &change)
            .expect(200);
        let before = farm.counts("exchanges")[0];
        let rate = messages as f64 / farm.work_off(messages).as_secs_f64();
        let trips = (farm.counts("exchanges")[0] - before) as f64 / messages as f64;
        eprintln!("prefetch {prefetch}: {trips:.3} round trips a message, {rate:.0} messages/s");
        trips
    });
    assert!(single >= 1.0 && some < single && many < single);
}
