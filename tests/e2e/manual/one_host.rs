//! The examples that need only one host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::terminal::{Terminal, follow, transcript};
use crate::host::Dirs;
use crate::work::sample;

/// Copies samples and their manifests into the reader's directory, without deploying them.
pub fn provide(home: &Dirs, samples: &[&str]) {
    for name in samples {
        let (sample, file) = (sample(name), home.path().join(name));
        fs::copy(sample.component, file.with_extension("wasm")).unwrap();
        fs::copy(sample.manifest.unwrap(), file.with_extension("toml")).unwrap();
    }
}

/// Follows a page against a new host.
fn check(page: &str, samples: &[&str]) {
    let home = Dirs::new();
    provide(&home, samples);
    let host = home.start();
    let terminal = Terminal::new(home.path(), &host.url);
    follow(&transcript(page), &mut [("", terminal)]);
}

#[test]
fn the_readme_example_echoes_its_message() {
    let home = Dirs::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    symlink(
        root.join("sample-plugins"),
        home.path().join("sample-plugins"),
    )
    .unwrap();
    symlink(target, home.path().join("target")).unwrap();
    let host = home.start();
    let terminal = Terminal::new(home.path(), &host.url);
    let readme = include_str!("../../../README.md");
    follow(&transcript(readme), &mut [("", terminal)]);
}

#[test]
fn the_install_example_creates_tokens() {
    check(page!("install"), &[]);
}

#[test]
fn the_plugins_example_deploys_a_handler() {
    check(include_str!("../../../plugins/README.md"), &["echo"]);
}

#[test]
fn the_queues_example_defines_applies_and_clears() {
    check(page!("queues"), &[]);
}

#[test]
fn the_databases_example_defines_and_exports_a_database() {
    let server = crate::closed_port::address().to_string();
    check(&page!("databases").replace("db.example.com", &server), &[]);
}

#[test]
fn the_exchanges_example_routes_and_publishes() {
    check(page!("exchanges"), &[]);
}

#[test]
fn the_rabbitmq_example_imports_definitions() {
    check(page!("rabbitmq"), &[]);
}

#[test]
fn the_state_example_edits_keys() {
    check(page!("state"), &["running-total"]);
}

#[test]
fn the_mqsc_example_defines_a_queue() {
    check(page!("mqsc"), &[]);
}

#[test]
fn the_schedules_example_puts_its_message() {
    check(page!("schedules"), &[]);
}

#[test]
fn the_troubleshooting_example_finds_both_causes() {
    check(page!("troubleshooting"), &["route-orders"]);
}

#[test]
fn the_messages_example_corrects_an_order() {
    check(page!("messages"), &["route-orders"]);
}

#[test]
fn the_rollouts_example_catches_a_broken_version() {
    check(page!("rollouts"), &["echo", "traps"]);
}

#[test]
fn the_targets_example_shares_its_limits() {
    check(page!("targets"), &[]);
}

#[test]
fn the_backup_example_restores_its_message() {
    check(page!("backup"), &[]);
}

#[test]
fn the_alarms_example_raises_an_alarm() {
    check(page!("alarms"), &[]);
}

#[test]
#[ignore = "needs curl: run .ci/tool-tests"]
fn the_http_example_puts_gets_and_acknowledges() {
    check(page!("http"), &[]);
}

#[test]
#[ignore = "needs curl: run .ci/tool-tests"]
fn the_metrics_example_counts_its_messages() {
    check(page!("metrics"), &[]);
}

#[test]
#[ignore = "needs curl: run .ci/tool-tests"]
fn the_traces_example_carries_its_context() {
    check(page!("traces"), &[]);
}

#[test]
fn the_disk_example_repairs_a_damaged_store() {
    const BODY: &[u8] = b"the damaged order";
    let home = Dirs::new();
    let host = home.start();
    let terminal = Terminal::new(home.path(), &host.url);
    host.define_plain("orders");
    host.put("orders", BODY);
    host.put("orders", b"the intact order");
    assert_eq!(host.stop(), 0);

    let log = home.data().join("store/0000000000000001.wal");
    let mut bytes = fs::read(&log).unwrap();
    let body = bytes.windows(BODY.len()).position(|it| it == BODY).unwrap();
    bytes[body] ^= 1;
    fs::write(log, bytes).unwrap();

    follow(&transcript(page!("disk")), &mut [("", terminal)]);
}
