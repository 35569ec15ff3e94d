//! A handler's output is not discarded because its manifest is gone.

use super::*;

const OUTPUT: &str = "[process]\noutput = 'out'\n";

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
        for _ in 0..2 {
            deploy(&mut host, "-", component);
            host.check("p", &format!("quarantined {component}"));
            assert!(host.reason("p").contains("output to queue \"out\""));
            assert!(has_output(&host));
            host = Host::after_restart(host.records);
        }
        for manifest in ["", "-"] {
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
