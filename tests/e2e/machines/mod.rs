//! Black-box tests of workers and channels together: faults, separate networks, and scaling.

mod cycles;
mod main_job;
mod network;
mod restores;
mod scaling;
mod scene;
mod throttle;

use serde_json::Value;

use crate::host::Host;
use crate::wait::until;

/// Returns a host's status for the worker `name`, or null if the worker is unknown.
fn worker_view(host: &Host, name: &str) -> Value {
    let view = host.get("/v1/workers").expect(200).json();
    let mut workers = view["workers"].as_array().unwrap().iter();
    workers
        .find(|it| it["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Waits until a worker has joined and has loaded `plugins` plugins.
fn wait_for_worker(host: &Host, name: &str, plugins: usize) {
    until(&format!("worker {name} to be ready"), || {
        let view = worker_view(host, name);
        let components = view["components"].as_array().into_iter().flatten();
        view["state"] == "ready"
            && components.filter(|it| it["state"] == "ready").count() == plugins
    });
}
