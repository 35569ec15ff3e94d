//! Tests of workers, with the real binary at both ends and real plugins.

mod access;
mod life;
mod plugins;
pub mod process;

use serde_json::Value;

use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::{manifest, outcome_of, sample};

/// Flags that make a host start quickly, by skipping fuel calibration and most of the plugin wait.
pub const QUICK: [&str; 4] = ["--fuel", "1000 G", "--plugin-settle", "10ms"];

const ON_WORKERS: &str = "[process]\nruns-on = [\"worker\"]\n";

/// Deploys a sample that only workers may run.
pub fn drop_for_workers(home: &Dirs, name: &str, changes: &[(&str, &str)]) {
    let text = manifest(sample(name), changes);
    let text = match text.contains("[process]\n") {
        true => text.replace("[process]\n", ON_WORKERS),
        false => format!("{ON_WORKERS}{text}"),
    };
    home.write(&format!("{name}.toml"), text);
    home.copy(sample(name).component.as_ref(), &format!("{name}.wasm"));
}

/// Returns a path for a worker's `--cache` that links to the host's cache, so that each plugin is
/// compiled only once.
pub fn shared_cache(home: &Dirs) -> &str {
    let link = home.path().join("compiled");
    if !link.exists() {
        std::os::unix::fs::symlink(home.data().join("plugins-cache"), link).unwrap();
    }
    home.path().to_str().unwrap()
}

/// Puts a message, waits until a worker has committed it, and returns the task record.
pub fn handled(host: &Host, queue: &str, body: &[u8]) -> Value {
    let id = host.put(queue, body);
    let record = host.record_of(queue, &id);
    assert_eq!(outcome_of(&record, &id), "committed", "{record}");
    assert!(record["worker"].is_string(), "{record}");
    record
}

fn wait_for_text(host: &Host, path: &str, part: &str) {
    until(&format!("{part:?} in {path}"), || {
        host.get(path).json().to_string().contains(part)
    });
}
