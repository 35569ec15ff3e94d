//! A version that was rolled back does not serve again because something else is lost.

use super::*;

/// A host that has rolled back from "two" to "late one". After a restart, [`Host::work`] cannot
/// load that version if it is named.
fn rolled_back() -> Host {
    let mut host = Host::new();
    for text in ["late one", "two"] {
        host.files(&[("p.wasm", text)]);
        host.work(&[]);
    }
    let actions = host.catalog.rollback(&name("p"), 1);
    host.perform(actions);
    host.turn();
    host.work(&[]);
    host.check("p", "ready late one");
    host
}

/// Starts with the store of `old`, and with these records of kept versions.
fn restored(old: &Host, records: BTreeMap<PluginName, Record>) -> Host {
    let pin = old.catalog.pin_to_store(&name("p")).expect("a pin");
    let mut host = Host::after_restart(records);
    host.catalog.set_stored_pins([(name("p"), pin)].into());
    host
}

#[test]
fn nothing_serves_while_the_pinned_version_cannot_be_loaded() {
    let old = rolled_back();
    for records in [BTreeMap::new(), old.records.clone()] {
        let mut host = restored(&old, records);
        host.files(&[("p.wasm", "two")]);
        host.work(&["late one"]);
        host.check("p", "quarantined");
        let record = host.catalog.promoted(&name("p"), "").expect("promoted");
        host.catalog.set_record(&name("p"), record);
        host.turn();
        host.check("p", "ready two");
        assert_eq!(host.catalog.pin_to_store(&name("p")), None);
    }
}

#[test]
fn the_embedded_manifest_of_a_held_back_version_does_not_apply_after_a_restore() {
    const ONE: &str = "late one|[queue.first]\n";
    const TWO: &str = "two|[queue.second]\n";
    const THREE: &str = "three|[process]\nrollout.share = 10\n[queue.third]\n";
    let held_back = |file: &str, is_rollout: bool| {
        let pin = Pin {
            component: Digest::of(ONE.as_bytes()),
            instead_of: Digest::of(TWO.as_bytes()),
            rollout: is_rollout.then(Box::default),
        };
        let mut host = Host::new();
        host.catalog.set_stored_pins([(name("p"), pin)].into());
        host.files(&[("p.wasm", file)]);
        host.check("p", "compiling");
        assert_eq!(host.published[&name("p")].definitions, None);
        host.work(&[ONE]);
        host.check("p", "quarantined");
        assert_eq!(host.published[&name("p")].definitions, None);
        host
    };
    for is_rollout in [false, true] {
        for (file, queue) in [(TWO, "second"), (THREE, "third")] {
            let mut host = held_back(file, is_rollout);
            let record = host.catalog.promoted(&name("p"), "").expect("promoted");
            host.catalog.set_record(&name("p"), record);
            host.turn();
            host.check("p", &format!("ready {file}"));
            assert_eq!(host.queues("p"), [queue]);
        }

        let mut host = held_back(TWO, is_rollout);
        host.files(&[("second.wasm", "other")]);
        host.work(&[ONE]);
        host.check("second", "ready other");
        assert_eq!(host.published[&name("p")].definitions, None);
        host.files(&[("p.wasm", ONE)]);
        host.work(&[]);
        host.check("p", &format!("ready {ONE}"));
        assert_eq!(host.queues("p"), ["first"]);

        let mut host = held_back(TWO, is_rollout);
        host.files(&[("p.toml", "[queue.beside]\n")]);
        host.work(&[ONE]);
        host.check("p", "quarantined");
        assert_eq!(host.queues("p"), ["beside"]);
    }
}

#[test]
fn the_stand_in_for_a_bad_manifest_is_not_the_version_that_was_rolled_back() {
    let mut host = Host::after_restart(rolled_back().records);
    host.files(&[("p.toml", "no manifest"), ("p.wasm", "two")]);
    host.work(&[]);
    host.check("p", "quarantined late one");
}

#[test]
fn a_stored_rollback_does_not_apply_to_another_file() {
    let mut host = restored(&rolled_back(), BTreeMap::new());
    host.files(&[("p.wasm", "three")]);
    host.work(&[]);
    host.check("p", "ready three");
    assert_eq!(host.catalog.pin_to_store(&name("p")), None);
}

#[test]
fn a_third_version_does_not_bypass_its_share_after_a_restored_rollback() {
    let manifest = ("p.toml", "[process]\nrollout.share = 10\n");
    for first_file in ["two", "three"] {
        let mut host = restored(&rolled_back(), BTreeMap::new());
        for file in [first_file, "three"] {
            host.files(&[manifest, ("p.wasm", file)]);
            host.work(&["late one"]);
            host.check("p", "quarantined");
        }
        let record = host.catalog.promoted(&name("p"), "").expect("promoted");
        host.catalog.set_record(&name("p"), record);
        host.turn();
        host.check("p", "ready three");
    }
}

#[test]
fn an_interrupted_copy_of_the_same_file_does_not_end_a_rollback() {
    for is_restarted in [false, true] {
        let mut host = rolled_back();
        host.files(&[("p.wasm", "bad half of two")]);
        host.work(&["bad half of two"]);
        host.check("p", "quarantined late one");
        assert!(host.published[&name("p")].previous.is_empty());
        if is_restarted {
            host = Host::after_restart(host.records);
        }
        host.files(&[("p.wasm", "two")]);
        host.work(&[]);
        host.check("p", "ready late one");
    }
}

#[test]
fn the_pinned_version_stays_in_the_archive_if_its_record_is_lost() {
    let mut host = restored(&rolled_back(), BTreeMap::new());
    let pinned = Digest::of(b"late one");
    // The archive is cleaned up after the first scan, before any file has settled.
    host.turn();
    assert!(host.catalog.components().contains(&pinned));
    host.files(&[("p.wasm", "two")]);
    host.work(&[]);
    host.check("p", "ready late one");
    assert!(host.catalog.components().contains(&pinned));
}
