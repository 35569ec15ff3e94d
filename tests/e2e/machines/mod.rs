//! Workers and channels together, judged from the outside: under faults, across a network, and by
//! what more machines bring.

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

/// What a host shows of a worker; null for one that it does not know.
fn worker_view(host: &Host, name: &str) -> Value {
    let view = host.get("/v1/workers").expect(200).json();
    let mut workers = view["workers"].as_array().unwrap().iter();
    workers
        .find(|it| it["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Waits until a worker has its seat and has loaded so many plugins.
fn wait_for_worker(host: &Host, name: &str, plugins: usize) {
    until(&format!("worker {name} to be ready"), || {
        let view = worker_view(host, name);
        let components = view["components"].as_array().into_iter().flatten();
        view["state"] == "ready"
            && components.filter(|it| it["state"] == "ready").count() == plugins
    });
}
