//! Tests that a real host serves the right plugin version as files are added, changed and removed.

mod bad_files;
mod cache;
mod command_line;
mod crashes;
mod files;
pub(crate) mod guarded;
mod holds;
mod lost_output;
mod modules;
mod names;
mod packed;
mod reloads;
mod rollback;
mod rollout;
mod twins;
mod unfolding;
mod waiting;

use std::fmt::Write as _;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::{outcome_of, sample};

/// The manifest of a plugin that serves the queue `p` and may put to `echo.out`.
pub(crate) const MANIFEST: &str =
    "[process.grants]\nput = [\"echo.out\"]\n\n[queue.p]\ntrigger = \"first\"\n";

/// Returns the `echo` sample with a custom section that gives each `number` a different digest.
pub(crate) fn version(number: u8) -> Vec<u8> {
    let mut bytes = std::fs::read(sample("echo").component).expect("the sample is read");
    bytes.extend([0, 9, 7]);
    bytes.extend(*b"version");
    bytes.push(number);
    bytes
}

/// Returns the digest by which a host identifies a component.
pub(crate) fn digest(component: &[u8]) -> String {
    let mut text = String::new();
    for byte in Sha256::digest(component) {
        write!(text, "{byte:02x}").expect("a string takes it");
    }
    text
}

/// Starts a host that serves version 1 of the plugin `p`.
fn host_with_version_1() -> (Dirs, Host) {
    let home = Dirs::new();
    home.write("p.toml", MANIFEST);
    home.write("p.wasm", version(1));
    let host = home.start();
    host.define_plain("echo.out");
    serves(&host, "p", &version(1));
    (home, host)
}

/// Waits until a plugin is ready with this component, and asserts that it handles a message.
pub(crate) fn serves(host: &Host, plugin: &str, component: &[u8]) {
    let wanted = digest(component);
    until(&format!("{plugin} to be ready with {wanted}"), || {
        let view = plugin_view(host, plugin);
        view["state"] == "ready" && view["digest"] == wanted.as_str()
    });
    handles(host, plugin, component);
}

/// Puts a message, and asserts that this component handles it.
pub(crate) fn handles(host: &Host, queue: &str, component: &[u8]) {
    let id = host.put(queue, b"hello");
    let record = host.record_of(queue, &id);
    assert_eq!(outcome_of(&record, &id), "committed", "{record}");
    assert_eq!(record["digest"], digest(component).as_str(), "{record}");
}

/// Returns the host's status for a plugin, or null if the plugin is unknown.
pub(crate) fn plugin_view(host: &Host, plugin: &str) -> Value {
    let answer = host.get(&format!("/v1/plugins/{plugin}"));
    if answer.status == 404 {
        Value::Null
    } else {
        answer.expect(200).json()
    }
}

/// Waits until a plugin is quarantined, and returns the reason.
pub(crate) fn quarantined(host: &Host, plugin: &str) -> String {
    let view = host.wait_for_plugin(plugin, "quarantined");
    view["reason"].as_str().expect("a reason").to_owned()
}

/// Reads a file from `tests/fixtures`.
fn fixture(name: &str) -> Vec<u8> {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fixtures")
        .join(name);
    std::fs::read(path).expect("the fixture is read")
}

#[test]
fn plugin_wait_reports_a_deleted_process() {
    let (_home, host) = host_with_version_1();
    until("the process to be deleted", || {
        crate::host::oncue(&host, &["process", "delete", "p"]).0 == 0
    });
    crate::drain::says(&host, "plugin wait p", 0, "oncue process define p");
}

#[test]
fn deleting_a_queue_or_process_warns_if_a_plugin_will_define_it_again() {
    let (_home, host) = host_with_version_1();
    host.define_plain("own");
    for (kind, name, returns) in [
        ("queue", "p", true),
        ("process", "p", true),
        ("queue", "own", false),
    ] {
        let (code, _, said) = crate::host::oncue(&host, &[kind, "delete", name]);
        assert_eq!(code, 0, "{said}");
        assert_eq!(said.contains("at the next restart"), returns, "{said}");
    }
}
