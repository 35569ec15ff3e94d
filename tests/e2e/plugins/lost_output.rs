//! A lost manifest does not replace stored definitions, even on a host without version histories.

use super::version;
use crate::host::{Dirs, Host};
use crate::work::sample;

#[test]
fn a_host_without_version_histories_does_not_discard_a_stored_output() {
    let home = Dirs::new();
    home.drop_sample(sample("shows-call"));
    let host = home.start();
    host.wait_for_plugin("shows-call", "ready");
    host.stop();
    // A backup contains the process definition, but not the version history.
    std::fs::remove_dir_all(home.data().join("plugins-kept")).expect("removed");
    std::fs::remove_file(home.plugins().join("shows-call.toml")).expect("removed");
    for _ in 0..2 {
        let host = home.start();
        let plugin = host.wait_for_plugin("shows-call", "quarantined");
        let reason = plugin["reason"].as_str().expect("a reason");
        assert!(reason.contains("\"shows-call.out\""), "{reason}");
        host.stop();
    }
    home.drop_sample(sample("shows-call"));
    home.start().wait_for_plugin("shows-call", "ready");
}

#[test]
fn a_lost_manifest_does_not_drop_queue_attributes_or_bindings() {
    const WINDOW: &str = "[queue.p]\nidempotency-window = '9h'\n";
    const BINDING: &str = "[exchange.x]\ntype = 'topic'\n[[binding]]\nexchange = 'x'\nkey = '#'\n";
    let home = Dirs::new();
    home.write("p.toml", format!("{WINDOW}{BINDING}"));
    home.write("p.wasm", version(1));
    let host = home.start();
    let is_refused = |host: &Host, loss: &str| {
        let plugin = host.wait_for_plugin("p", "quarantined");
        let reason = plugin["reason"].as_str().expect("a reason");
        assert!(reason.contains(loss), "{reason}");
    };
    host.wait_for_plugin("p", "ready");
    home.write("p.toml", "");
    is_refused(&host, "idempotency-window");
    host.stop();

    // A backup contains the definitions, but not the version history.
    std::fs::remove_dir_all(home.data().join("plugins-kept")).expect("removed");
    home.remove("p.toml");
    let host = home.start();
    is_refused(&host, "idempotency-window");
    assert_eq!(host.queue("p")["attributes"]["idempotency-window"], "9h");

    // Editing the manifest is deliberate.
    home.write("p.toml", BINDING);
    host.wait_for_plugin("p", "ready");
    assert_eq!(host.queue("p")["attributes"]["idempotency-window"], "10m");
    host.stop();

    // A blank manifest keeps the binding, which the embedded manifest then must not remove.
    home.write("p.toml", "");
    let host = home.start();
    host.wait_for_plugin("p", "ready");
    host.stop();
    let mut packed = version(1);
    packed.extend(b"\x00\x10\x0eoncue:manifest#");
    home.write("p.wasm", packed);
    home.remove("p.toml");
    is_refused(&home.start(), "the binding from");
}
