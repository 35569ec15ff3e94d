//! Stored definitions are not replaced by the manifest of a file that does not serve.

use super::*;

const ZERO: &str = "zero|[queue.oldest]\n";
const ONE: &str = "late one|[queue.first]\n";
const TWO: &str = "two|[queue.second]\n";

fn deployed(texts: &[&str]) -> Host {
    let mut host = Host::new();
    for text in texts {
        host.files(&[("p.wasm", text)]);
        host.work(&[]);
    }
    host
}

/// Starts a host whose store has definitions for plugin `p`.
fn restarted(records: BTreeMap<PluginName, Record>) -> Host {
    let mut host = Host::after_restart(records);
    host.catalog.set_defined([name("p")].into());
    host
}

#[test]
fn a_pinned_version_without_its_record_serves_with_the_stored_definitions() {
    for is_rollout in [false, true] {
        let pin = Pin {
            component: Digest::of(ONE.as_bytes()),
            instead_of: Digest::of(TWO.as_bytes()),
            rollout: is_rollout.then(Box::default),
        };
        let mut host = restarted(BTreeMap::new());
        host.catalog.set_stored_pins([(name("p"), pin)].into());
        host.files(&[("p.wasm", TWO)]);
        host.work(&[]);
        host.check("p", &format!("ready {ONE}"));
        let next = &host.published[&name("p")].next;
        let is_held = matches!(next, Some(Next::Running(next)) if next.style.is_err());
        assert_eq!(is_held, is_rollout);
        host.files(&[("p.toml", "no manifest")]);
        host.check("p", &format!("quarantined {ONE}"));
        assert_eq!(host.redefinitions, 0);
        host.files(&[("p.toml", "-"), ("p.wasm", ONE)]);
        host.work(&[]);
        assert_eq!(host.queues("p"), ["first"]);
    }
}

#[test]
fn a_refused_file_does_not_replace_stored_definitions() {
    for file in ["bad half", "bad|[queue.other]\n", "unreadable"] {
        let mut removed = deployed(&[ONE]);
        removed.files(&[("p.wasm", "-")]);
        removed.redefinitions = 0;
        for mut host in [restarted(BTreeMap::new()), removed] {
            host.files(&[("p.wasm", file)]);
            host.work(&[file]);
            host.check("p", "quarantined");
            assert_eq!(host.redefinitions, 0, "{file}");
            host.files(&[("p.wasm", ONE)]);
            host.work(&[]);
            assert_eq!(host.queues("p"), ["first"]);
        }

        let mut host = restarted(deployed(&[ONE]).records);
        host.files(&[("p.wasm", file)]);
        assert_eq!(host.redefinitions, 0, "{file}");
        host.work(&[file]);
        host.check("p", &format!("quarantined {ONE}"));
        assert_eq!(host.queues("p"), ["first"]);
    }
}

#[test]
fn an_older_version_does_not_replace_a_pinned_version_that_is_lost() {
    let mut old = deployed(&[ZERO, ONE, TWO]);
    let actions = old.catalog.rollback(&name("p"), 1);
    old.perform(actions);
    old.turn();
    old.work(&[]);
    let mut host = restarted(old.records);
    host.files(&[("p.wasm", TWO)]);
    assert_eq!(host.queues("p"), ["first"]);
    host.work(&[ONE]);
    host.check("p", "quarantined");
    assert_eq!(host.published[&name("p")].definitions, None);
}

#[test]
fn a_manifest_file_that_changed_with_a_refused_component_never_applies() {
    let mut host = restarted(deployed(&[ONE]).records);
    host.files(&[("p.toml", "[queue.other]\n"), ("p.wasm", "bad half")]);
    assert_eq!(host.redefinitions, 0);
    host.work(&["bad half"]);
    assert_eq!(host.queues("p"), ["first"]);
}

#[test]
fn a_start_falls_back_to_the_manifest_file_that_was_edited_after_a_rollback() {
    let (mut old, edited) = (deployed(&[ONE, TWO]), "[queue.edited]\n");
    let actions = old.catalog.rollback(&name("p"), 1);
    old.perform(actions);
    old.turn();
    old.work(&[]);
    old.files(&[("p.toml", edited)]);
    old.work(&[]);
    assert_eq!(old.queues("p"), ["edited"]);
    let mut host = restarted(old.records);
    host.files(&[("p.toml", edited), ("p.wasm", "bad half")]);
    host.work(&["bad half"]);
    host.check("p", &format!("quarantined {ONE}"));
    assert_eq!(host.queues("p"), ["edited"]);
}

#[test]
fn a_changed_manifest_file_applies_only_once_its_component_has_loaded() {
    let mut host = restarted(deployed(&[ONE]).records);
    host.files(&[("p.toml", "[queue.other]\n"), ("p.wasm", ONE)]);
    assert_eq!(host.redefinitions, 0);
    host.work(&[]);
    assert_eq!(host.queues("p"), ["other"]);
}
