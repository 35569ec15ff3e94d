//! A lost manifest does not replace stored definitions, even on a host without version histories.

use super::{plugin_view, serves, version};
use crate::host::{Dirs, Host};
use crate::wait::until;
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

/// Returns a version of the `echo` sample with `manifest` embedded in it.
fn packed(number: u8, manifest: &str) -> Vec<u8> {
    let section = [&[14][..], b"oncue:manifest", manifest.as_bytes()].concat();
    let length = u8::try_from(section.len()).expect("a short manifest");
    [&version(number)[..], &[0, length], &section].concat()
}

#[test]
fn a_lost_manifest_changes_nothing_that_it_defined() {
    const EMBEDDED: &str = "[queue.p]\nmax-tasks = 2\n[exchange.x]\ntype = 'topic'\n";
    let component = packed(1, EMBEDDED);
    for (manifest, loss) in [
        ("[process]\nrollout.share = 10\n", "its rollout.share"),
        ("[process]\ncomponent = 'p-2.wasm'\n", "its component"),
        ("[queue.p]\nmax-tasks = 3\n", "its max-tasks"),
        ("[queue.other]\n", "its process"),
        (
            "[queue.p]\nmax-tasks = 2\n[exchange.x]\ntype = 'topic'\ninternal = true\n",
            "redefined",
        ),
        ("# No settings.\n", "would change its max-tasks"),
        ("[queue.p]\nmax-tasks = 2\n", "would be created"),
    ] {
        let home = Dirs::new();
        home.write("p.toml", manifest);
        home.write("p.wasm", &component);
        home.write("p-2.wasm", version(2));
        let host = home.start();
        let serving = host.wait_for_plugin("p", "ready")["digest"].clone();
        let is_refused = |host: &Host| {
            let plugin = host.wait_for_plugin("p", "quarantined");
            let reason = plugin["reason"].as_str().expect("a reason");
            assert!(reason.contains(loss), "{reason}");
            plugin
        };
        home.remove("p.toml");
        assert_eq!(is_refused(&host)["digest"], serving);
        host.stop();
        // A backup contains the definitions, but not the version history.
        std::fs::remove_dir_all(home.data().join("plugins-kept")).expect("removed");
        is_refused(&home.start());
    }
}

#[test]
fn a_reinstall_without_the_manifest_file_does_not_change_the_remaining_queue() {
    let home = Dirs::new();
    let component = packed(1, "[queue.p]\n");
    home.write("p.toml", "[queue.p]\nidempotency-window = '9h'\n");
    home.write("p.wasm", &component);
    let host = home.start();
    host.wait_for_plugin("p", "ready");
    home.remove("p.wasm");
    home.remove("p.toml");
    until("the removal", || plugin_view(&host, "p").is_null());
    home.write("p.wasm", &component);
    host.wait_for_plugin("p", "quarantined");
    assert_eq!(host.queue("p")["attributes"]["idempotency-window"], "9h");
}

#[test]
fn a_packed_plugin_changes_its_settings_in_an_upgrade_or_a_reinstall() {
    let home = Dirs::new();
    let deploy = |host: &Host, number: u8| {
        let manifest =
            format!("[process.grants]\nput = ['echo.out']\n[queue.p]\nmax-tasks = {number}\n");
        let component = packed(number, &manifest);
        home.write("p.wasm", &component);
        serves(host, "p", &component);
        assert_eq!(host.queue("p")["attributes"]["max-tasks"], number);
    };
    let host = home.start();
    host.define_plain("echo.out");
    deploy(&host, 2);
    host.stop();
    let host = home.start();
    deploy(&host, 3);
    home.remove("p.wasm");
    until("the removal", || plugin_view(&host, "p").is_null());
    deploy(&host, 4);
}

#[test]
fn a_lost_manifest_does_not_add_an_embedded_binding() {
    const EXCHANGE: &str = "[exchange.x]\ntype = 'topic'\n";
    let home = Dirs::new();
    let embedded = format!("{EXCHANGE}[[binding]]\nexchange = 'x'\nkey = '#'\n");
    home.write("p.toml", EXCHANGE);
    home.write("p.wasm", packed(1, &embedded));
    let host = home.start();
    host.wait_for_plugin("p", "ready");
    home.remove("p.toml");
    let reason = host.wait_for_plugin("p", "quarantined")["reason"].to_string();
    assert!(reason.contains("would be added"), "{reason}");
}

#[test]
fn a_named_component_does_not_take_the_queue_after_a_restore() {
    let home = Dirs::new();
    home.write("p.toml", "[process]\ncomponent = 'p-2.wasm'\n[queue.q]\n");
    home.write("p-2.wasm", packed(1, "[queue.q]\n"));
    let host = home.start();
    host.wait_for_plugin("p", "ready");
    host.stop();
    // A backup contains the definitions, but not the version history.
    std::fs::remove_dir_all(home.data().join("plugins-kept")).expect("removed");
    home.remove("p.toml");
    let host = home.start();
    let reason = host.wait_for_plugin("p-2", "quarantined")["reason"].to_string();
    assert!(reason.contains("p.toml"), "{reason}");
    assert_eq!(host.queue("q")["attributes"]["process"], "p");
}

#[test]
fn removed_plugins_are_remembered_after_a_restore() {
    let home = Dirs::new();
    home.drop_sample(sample("shows-call"));
    home.write("p.toml", "[process]\ncomponent = 'p-2.wasm'\n[queue.q]\n");
    home.write("p-2.wasm", packed(1, "[queue.q]\n"));
    let host = home.start();
    host.wait_for_plugin("shows-call", "ready");
    host.wait_for_plugin("p", "ready");
    let component = std::fs::read(home.plugins().join("shows-call.wasm")).expect("read");
    for file in ["shows-call.wasm", "shows-call.toml", "p.toml"] {
        home.remove(file);
    }
    for plugin in ["shows-call", "p"] {
        until("the removal", || plugin_view(&host, plugin).is_null());
    }
    // The command returns only after a complete scan, which saves the records.
    let _ = crate::host::oncue(&host, &["plugin", "wait"]);
    host.stop();
    home.write("shows-call.wasm", &component);
    // The second round checks that a quarantined plugin keeps its stored record.
    for _ in 0..2 {
        // A backup contains the store, but not the version history.
        std::fs::remove_dir_all(home.data().join("plugins-kept")).expect("removed");
        let host = home.start();
        for (plugin, hint) in [("shows-call", "shows-call.out"), ("p-2", "p.toml")] {
            // The reason can change once the component has been compiled.
            until(hint, || {
                let reason = host.wait_for_plugin(plugin, "quarantined")["reason"].to_string();
                reason.contains(hint)
            });
        }
        host.stop();
    }
}

#[test]
fn a_removed_plugins_paused_process_admits_a_redeploy_and_holds_its_queue() {
    let home = Dirs::new();
    let component = packed(1, "[process.grants]\nput = ['echo.out']\n[queue.p]\n");
    let run = |host: &Host, verb: &str| {
        let (code, _, said) = crate::host::oncue(host, &[verb, "--process", "p"]);
        assert_eq!(code, 0, "{said}");
    };
    home.write("p.wasm", &component);
    let host = home.start();
    host.wait_for_plugin("p", "ready");
    run(&host, "pause");
    home.remove("p.wasm");
    until("the removal", || plugin_view(&host, "p").is_null());
    host.stop();
    let host = home.start();
    home.write("p.wasm", &component);
    host.wait_for_plugin("p", "ready");

    home.remove("p.wasm");
    until("the removal", || plugin_view(&host, "p").is_null());
    home.write("renamed.wasm", &component);
    let reason = super::quarantined(&host, "renamed");
    assert!(reason.contains("oncue resume --process p"), "{reason}");
    assert_eq!(host.queue("p")["attributes"]["process"], "p");
    run(&host, "resume");
    host.wait_for_plugin("renamed", "ready");
}

#[test]
fn a_rename_does_not_drop_state_or_an_operators_settings_without_consent() {
    for (command, loss) in [
        ("process alter p batch=2", "an operator's settings"),
        ("state set p total 12", "key-value state"),
    ] {
        let home = Dirs::new();
        let component = packed(1, "[process.grants]\nput = ['echo.out']\n[queue.p]\n");
        home.write("p.wasm", &component);
        let host = home.start();
        let run = |command: &str| {
            let (code, _, said) = crate::host::oncue(&host, &Vec::from_iter(command.split(' ')));
            assert_eq!(code, 0, "{said}");
        };
        host.wait_for_plugin("p", "ready");
        run(command);
        home.remove("p.wasm");
        until("the removal", || plugin_view(&host, "p").is_null());
        home.write("renamed.wasm", &component);
        let reason = super::quarantined(&host, "renamed");
        assert!(reason.contains(loss), "{reason}");
        run("queue alter p process=renamed");
        host.wait_for_plugin("renamed", "ready");
        // The consent must not keep the queue with a plugin that gives it up.
        home.write("renamed.toml", "[queue.other]\n");
        until("the release", || {
            host.queue("p")["attributes"]["process"] == ""
        });
        run("pause --process renamed");
        home.write("third.toml", "[queue.p]\n");
        home.write("third.wasm", version(2));
        assert!(super::quarantined(&host, "third").contains("is paused"));
    }
}
