//! A handler's output is not discarded because its manifest is gone.

use super::super::super::bounds::MAX_REMOVED_OUTPUTS;
use super::*;

const OUTPUT: &str = "[process]\noutput = 'out'\n";
/// A manifest for a plugin with another name, which serves queue `p` with `p.wasm`.
const NAMED: &str = "[process]\ncomponent = 'p.wasm'\noutput = 'out'\n[queue.p]\n";

fn deploy(host: &mut Host, manifest: &str, component: &str) {
    host.files(&[("p.toml", manifest), ("p.wasm", component)]);
    host.work(&[component, "command"]);
}

fn has_output(host: &Host) -> bool {
    let definitions = host.published[&name("p")].definitions.as_ref();
    attributes(definitions.expect("definitions"))
        .output
        .is_some()
}

#[test]
fn a_command_keeps_its_output_until_a_manifest_drops_it() {
    for component in ["command", "command|[process]\n"] {
        let mut host = Host::new();
        deploy(&mut host, OUTPUT, component);
        for manifest in ["-", "-", "", " \n"] {
            deploy(&mut host, manifest, component);
            host.check("p", &format!("quarantined {component}"));
            assert!(host.reason("p").contains("went to queue \"out\""));
            assert!(has_output(&host));
            host = Host::after_restart(host.records);
        }
        for manifest in ["# No output.\n", "", "-"] {
            deploy(&mut host, manifest, component);
            host.check("p", &format!("ready {component}"));
            assert!(!has_output(&host));
        }
    }
}

#[test]
fn a_build_that_lacks_the_embedded_manifest_is_refused() {
    let packed = format!("command|{OUTPUT}rollout.share = 10\n");
    let mut host = Host::new();
    deploy(&mut host, "-", &packed);
    deploy(&mut host, "-", "command");
    host.check("p", &format!("quarantined {packed}"));
    assert!(has_output(&host));
}

#[test]
fn a_handler_that_loses_no_output_runs_without_its_manifest() {
    for (manifest, component) in [("[process]\n", "command"), (OUTPUT, "message")] {
        let mut host = Host::new();
        deploy(&mut host, manifest, component);
        deploy(&mut host, "-", component);
        host.check("p", &format!("ready {component}"));
    }
}

#[test]
fn a_blank_manifest_does_not_drop_the_output() {
    let mut host = Host::new();
    deploy(&mut host, OUTPUT, "command");
    deploy(&mut host, "", "command");
    host.check("p", "quarantined command");
    assert!(has_output(&host));
}

#[test]
fn a_removed_command_does_not_come_back_without_its_manifest() {
    for restarts in [false, true] {
        let mut host = Host::new();
        deploy(&mut host, OUTPUT, "command");
        deploy(&mut host, "-", "-");
        host.check("p", "none");
        assert!(host.catalog.components().is_empty());
        if restarts {
            host = Host::after_restart(host.records);
        }
        deploy(&mut host, "-", "command");
        host.check("p", "quarantined");
        assert!(host.reason("p").contains("went to queue \"out\""));
        deploy(&mut host, "# No output.\n", "command");
        host.check("p", "ready command");
        deploy(&mut host, "-", "-");
        assert!(host.records[&name("p")].outputs.is_empty());
    }
}

#[test]
fn a_named_component_does_not_take_the_queue_of_its_lost_manifest() {
    for (lost, restarts) in [("-", false), ("-", true), ("", false), ("", true)] {
        let mut host = Host::new();
        host.files(&[("prod.toml", NAMED), ("p.wasm", "command")]);
        host.work(&["command"]);
        if restarts {
            host = Host::after_restart(host.records);
        }
        host.files(&[("prod.toml", lost), ("p.wasm", "command")]);
        host.work(&["command"]);
        host.check("p", "quarantined");
        assert!(host.reason("p").contains("Restore \"prod.toml\""));
        host.files(&[("prod.toml", NAMED)]);
        host.work(&["command"]);
        host.check("prod", "ready command");
        host.check("p", "none");
    }
}

#[test]
fn only_the_last_handler_of_a_queue_decides_whether_it_has_an_output() {
    let mut host = Host::new();
    host.files(&[("prod.toml", NAMED), ("p.wasm", "command")]);
    host.work(&["command"]);
    host.files(&[("prod.toml", "-"), ("other.wasm", "command")]);
    host.work(&["command"]);
    host.check("other", "ready command");
    for manifest in ["# No output.\n", "-"] {
        deploy(&mut host, manifest, "command");
        host.check("p", "ready command");
    }
    assert!(host.records[&name("prod")].outputs.is_empty());
}

#[test]
fn the_outputs_of_removed_plugins_are_bounded() {
    let mut host = Host::new();
    for number in 0..=MAX_REMOVED_OUTPUTS {
        let (manifest, component) = (format!("p{number}.toml"), format!("p{number}.wasm"));
        host.files(&[(manifest.as_str(), OUTPUT), (component.as_str(), "command")]);
        host.work(&["command"]);
        host.files(&[(manifest.as_str(), "-"), (component.as_str(), "-")]);
    }
    assert_eq!(host.records.len(), MAX_REMOVED_OUTPUTS);
}

#[test]
fn a_named_component_does_not_take_the_queue_through_its_embedded_manifest() {
    const PACKED: &str = "one|[queue.q]\n";
    for restarts in [false, true] {
        let mut host = Host::new();
        let manifest = "[process]\ncomponent = 'p.wasm'\n[queue.q]\n";
        host.files(&[("prod.toml", manifest), ("p.wasm", PACKED)]);
        host.work(&[]);
        if restarts {
            host = Host::after_restart(host.records);
        }
        host.files(&[("prod.toml", "-"), ("p.wasm", PACKED)]);
        host.work(&[]);
        host.check("prod", "none");
        host.check("p", "quarantined");
        assert!(host.queues("p").is_empty());
        for manifest in ["[queue.q]\n", "-"] {
            deploy(&mut host, manifest, PACKED);
            host.check("p", &format!("ready {PACKED}"));
        }
    }
}

#[test]
fn a_reinstall_is_refused_only_if_the_same_component_loses_its_overrides() {
    const ONE: &str = "one|[queue.q]\n";
    const TWO: &str = "two|[queue.q]\n";
    for (manifest, component, state) in [
        ("[queue.other]\n", ONE, "quarantined".to_owned()),
        ("[queue.other]\n", TWO, format!("ready {TWO}")),
        ("# The same.\n[queue.q]\n", ONE, format!("ready {ONE}")),
    ] {
        let mut host = Host::new();
        deploy(&mut host, manifest, ONE);
        for _ in 0..2 {
            deploy(&mut host, "-", "-");
            host = Host::after_restart(host.records);
            deploy(&mut host, "-", component);
            host.check("p", &state);
        }
    }
}
