//! Describes the machine and the build, so that saved figures can be interpreted later.

use std::process::Command;

use serde_json::{Value, json};

/// Returns a JSON description of the machine and the build. Unavailable values are null.
pub(crate) fn facts(load_before: &str) -> Value {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let time = std::time::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_secs());
    json!({
        "cores": cores,
        "cpu": field("/proc/cpuinfo", "model name"),
        "memory": field("/proc/meminfo", "MemTotal"),
        "kernel": read("/proc/sys/kernel/osrelease"),
        "load-before": load_before,
        "load-after": load(),
        "revision": revision(),
        "profile": if cfg!(debug_assertions) { "debug" } else { "release" },
        "arguments": std::env::args().skip(1).collect::<Vec<_>>(),
        "unix-time": time,
    })
}

/// Returns the system's load averages over one, five and fifteen minutes.
pub(crate) fn load() -> String {
    let text = read("/proc/loadavg").unwrap_or_default();
    text.split_whitespace()
        .take(3)
        .collect::<Vec<_>>()
        .join(" ")
}

fn read(file: &str) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    Some(text.trim().to_owned())
}

/// Returns the first value for `name` in a file of `name : value` lines.
fn field(file: &str, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

/// Returns the current Git revision, marked as dirty if there are uncommitted changes.
fn revision() -> Option<String> {
    let arguments = ["describe", "--always", "--dirty", "--abbrev=12"];
    let answer = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(answer.stdout).ok()?;
    answer.status.success().then(|| text.trim().to_owned())
}
