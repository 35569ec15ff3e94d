//! Commands that follow a copy into the plugins directory at once.

use std::fs::{self, File};

use super::{MANIFEST, digest, handles, host_with_version_1, plugin_view, version};
use crate::host::{Dirs, Host, oncue};
use crate::wait::until;
use crate::work::{DEAD_LETTERS, sample};

/// Runs a command that must end with this code; answers what it said.
fn check(host: &Host, command: &str, wanted: i32) -> String {
    let (code, _, said) = oncue(host, &command.split(' ').collect::<Vec<_>>());
    assert_eq!(code, wanted, "{command}: {said}");
    said
}

#[test]
fn a_redrive_right_after_a_copy_reaches_the_new_version_or_says_that_it_was_refused() {
    let home = Dirs::new();
    home.write("p.toml", format!("{MANIFEST}backout-threshold = 1\n"));
    // It rejects what is no order.
    home.write(
        "p.wasm",
        fs::read(sample("running-total").component).unwrap(),
    );
    let host = home.start();
    host.define_plain("echo.out");
    host.wait_for_plugin("p", "ready");
    let id = host.put("p", b"hello");
    host.dead_letter(&id);

    home.write("p.wasm", "no component");
    let said = check(&host, "dlq redrive --from p", 0);
    assert!(said.contains("its latest file was refused"), "{said}");
    host.dead_letter(&id);

    let _of_another_plugin = File::create(home.plugins().join("slow.wasm")).unwrap();
    home.write("p.wasm", version(2));
    check(&host, "dlq redrive --all", 0);
    until("the message to be handled", || {
        host.depth("echo.out") + host.depth(DEAD_LETTERS) == 1
    });
    assert_eq!(host.bodies("echo.out"), ["hello"]);
}

#[test]
fn plugin_wait_ends_when_the_file_serves_or_is_refused_or_the_time_is_over() {
    let (home, host) = host_with_version_1();
    home.write("p.wasm", version(2));
    check(&host, "plugin wait p", 0);
    handles(&host, "p", &version(2));
    check(&host, "plugin wait", 0);
    check(&host, "plugin wait nobody", 3);
    check(&host, "plugin wait p --timeout 2h", 2);

    let writer = File::create(home.plugins().join("p.wasm")).unwrap();
    let late = host.get("/v1/plugins/p?wait=600ms").expect(503).json();
    assert_eq!(late["code"], "plugin-loading");
    assert!(late.to_string().contains("still being written"), "{late}");
    assert_eq!(plugin_view(&host, "p")["state"], "ready");
    handles(&host, "p", &version(2));
    drop(writer);
    for command in ["plugin wait p", "plugin wait"] {
        let said = check(&host, command, 4);
        assert!(said.contains("\"p.wasm\" is empty"), "{said}");
    }
}

#[test]
fn a_rollback_right_after_a_copy_takes_back_that_copy() {
    let (home, host) = host_with_version_1();
    home.write("p.wasm", version(2));
    let said = check(&host, "plugin rollback p", 0);
    assert!(said.contains(&digest(&version(1))[..12]), "{said}");
    check(&host, "plugin wait p", 0);
    handles(&host, "p", &version(1));
}
