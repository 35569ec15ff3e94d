//! A test topology in which orders are put to `paris`, cross a channel to `berlin`, and are handled
//! by its two workers. Each connection uses TLS and a token, and passes through a fault proxy.

use std::slice;
use std::time::Duration;

use serde_json::json;

use super::wait_for_worker;
use crate::auth::token;
use crate::channels::site::Site;
use crate::shared::orders::{HANDLERS, Orders};
use crate::shared::proxy::Proxy;
use crate::wait::until;
use crate::work::DEAD_LETTERS;
use crate::workers::process::Worker;
use crate::workers::{QUICK, drop_for_workers, shared_cache};

pub const WORKERS: [&str; 2] = ["ada", "bob"];

/// The timeout for workers and the channel. It may expire on a busy machine, which is harmless.
pub const TIMEOUT: Duration = Duration::from_secs(1);

const EFFECTS: [&str; 2] = ["echo.out", "totals"];

pub struct Scene {
    pub workers: Vec<Worker>,
    pub worker_lines: [Proxy; 2],
    pub channel_line: Proxy,
    pub paris: Site,
    pub berlin: Site,
    pub orders: Orders,
    worker_token: String,
}

impl Scene {
    pub fn new() -> Self {
        let (mut paris, mut berlin) = (Site::new("paris"), Site::new("berlin"));
        for handler in HANDLERS {
            drop_for_workers(&berlin.home, handler, &[]);
        }
        let worker_token = token(
            &berlin.home,
            &["farm", "--role", "application", "--work", "*"],
        );
        start(&mut berlin);
        start(&mut paris);
        for (handler, effects) in HANDLERS.into_iter().zip(EFFECTS) {
            berlin.define_plain(effects);
            berlin.wait_for_plugin(handler, "ready");
            // With two tasks, both workers are busy and compete to update the sum.
            berlin.alter(handler, &json!({"max-tasks": 2}));
        }
        let port = berlin.url.rsplit(':').next().unwrap().parse().unwrap();
        let channel_line = Proxy::opaque(port);
        paris.connect_with(&berlin, &url(&channel_line), &["--transfer", "*"]);
        let attributes = format!("timeout={TIMEOUT:?} max-retry-delay=200ms batch=8");
        paris.says(&format!("channel alter berlin {attributes}"), 0, "");
        let mut scene = Self {
            workers: Vec::new(),
            worker_lines: WORKERS.map(|_| Proxy::opaque(port)),
            channel_line,
            paris,
            berlin,
            orders: Orders::for_manager("berlin"),
            worker_token,
        };
        scene.workers = vec![scene.start_worker(0), scene.start_worker(1)];
        scene
    }

    pub fn start_worker(&self, index: usize) -> Worker {
        let flags = [
            ["--token", &self.worker_token],
            ["--ca-file", &self.berlin.ca_file()],
            ["--cache", shared_cache(&self.berlin.home)],
        ];
        let url = url(&self.worker_lines[index]);
        Worker::spawn(&mut Worker::command(
            &url,
            WORKERS[index],
            flags.as_flattened(),
        ))
    }

    /// Puts orders while `meanwhile` runs, or until `paris` is gone.
    pub fn under_load<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        self.orders.load(slice::from_ref(&self.paris), meanwhile)
    }

    pub fn put(&self, count: usize) {
        (0..count).for_each(|_| self.orders.put_until_acknowledged(&self.paris));
    }

    /// Waits until each handler has committed again.
    pub fn wait_for_effects(&self) {
        for (queue, before) in EFFECTS.map(|queue| (queue, self.berlin.depth(queue))) {
            until(&format!("more on {queue}"), || {
                self.berlin.depth(queue) > before
            });
        }
    }

    pub fn wait_for_delivery(&self) {
        until("the channel to deliver everything", || {
            let view = self.paris.channel("berlin");
            assert_ne!(view["state"], "stopped", "{view}");
            view["depth"] == 0
        });
    }

    /// Waits until the system has recovered by itself, without a further put to wake it.
    pub fn wait_for_recovery(&mut self) {
        self.wait_for_delivery();
        for (worker, name) in self.workers.iter_mut().zip(WORKERS) {
            assert!(worker.is_running(), "{name} has ended");
            wait_for_worker(&self.berlin, name, HANDLERS.len());
        }
        crate::ledger::drain(&self.berlin);
        self.check_logs();
    }

    pub fn check_logs(&self) {
        let of_workers = self.workers.iter().map(Worker::log);
        for log in of_workers.chain([self.paris.log(), self.berlin.log()]) {
            assert!(!log.contains("panicked"));
        }
    }

    /// Checks the orders against the data that `berlin` has stored on disk.
    pub fn judge(mut self) {
        // Send one more order per handler, so that the last sum reflects the stored state.
        self.put(HANDLERS.len());
        self.wait_for_recovery();
        self.berlin.wait_for_capacity();
        assert_eq!(self.paris.depth(DEAD_LETTERS), 0);
        start(&mut self.berlin);
        self.orders.judge_effects(&self.berlin);
    }
}

/// Starts a site's host, after killing it if it is running.
pub fn start(site: &mut Site) {
    let timeout = format!("{TIMEOUT:?}");
    site.restart(
        &[
            QUICK,
            ["--worker-timeout", &timeout, "--store-ballast", "0"],
        ]
        .concat(),
    );
}

fn url(proxy: &Proxy) -> String {
    format!("https://127.0.0.1:{}", proxy.port)
}
