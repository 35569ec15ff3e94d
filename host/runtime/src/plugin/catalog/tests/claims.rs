//! Two plugins and one queue; a manager that refuses.

use super::*;

#[test]
fn with_no_queue_bound_both_are_quarantined() {
    let mut host = Host::new();
    let manifest = "[queue.inbox]\n";
    host.files(&[
        ("a.toml", manifest),
        ("a.wasm", "one"),
        ("inbox.wasm", "two"),
    ]);
    host.work(&[]);
    for plugin in ["a", "inbox"] {
        host.check(plugin, "quarantined");
        assert!(
            host.reason(plugin)
                .contains("\"a.toml\" and \"inbox.wasm\"")
        );
        assert!(host.reason(plugin).ends_with("[queue-claimed]"));
        assert!(host.queues(plugin).is_empty());
    }
    // One of them is withdrawn, and the other serves.
    host.files(&[("a.toml", "[queue.other]\n")]);
    host.work(&[]);
    host.check("a", "ready one");
    host.check("inbox", "ready two");
}

#[test]
fn the_bound_one_goes_on() {
    let mut host = Host::new();
    host.files(&[("inbox.wasm", "one")]);
    host.work(&[]);
    host.files(&[("a.toml", "[queue.inbox]\n"), ("a.wasm", "two")]);
    host.work(&[]);
    host.check("inbox", "ready one");
    host.check("a", "quarantined");
    let reason = host.reason("a");
    assert!(
        reason.contains("\"a.toml\"") && reason.contains("\"inbox.wasm\""),
        "{reason}"
    );
    // It goes on after a restart, and after a new version.
    let mut host = Host::after_restart(host.records);
    host.files(&[
        ("a.toml", "[queue.inbox]\n"),
        ("a.wasm", "two"),
        ("inbox.wasm", "three"),
    ]);
    host.work(&[]);
    host.check("inbox", "ready three");
    host.check("a", "quarantined");
    // A served plugin that claims another's queue serves on as it was.
    host.files(&[("b.wasm", "four")]);
    host.work(&[]);
    host.files(&[("b.toml", "[queue.inbox]\n")]);
    host.work(&[]);
    host.check("b", "quarantined four");
    assert_eq!(host.queues("b"), ["b"]);
    // The bound one goes: the first by name cannot be known to be meant, so neither serves...
    host.files(&[("inbox.wasm", "-")]);
    host.work(&[]);
    host.check("a", "quarantined");
    // ... until one is withdrawn.
    host.files(&[("b.toml", "-")]);
    host.work(&[]);
    host.check("a", "ready two");
    host.check("b", "ready four");
}

#[test]
fn a_plugin_is_quarantined_if_the_manager_refuses_its_archived_version_too() {
    let mut host = Host::new();
    host.files(&[("orders.wasm", "one")]);
    host.work(&[]);
    let mut host = Host::after_restart(host.records);
    host.refusals.insert(name("orders"), "invalid".to_owned());
    host.refuses_definitions = true;
    host.files(&[("orders.wasm", "one")]);
    host.work(&[]);
    host.check("orders", "quarantined");
    host.refusals.clear();
    host.catalog.retry();
    host.turn();
    host.work(&[]);
    host.check("orders", "ready one");
}

#[test]
fn the_managers_refusal_quarantines_until_it_is_withdrawn() {
    let mut host = Host::new();
    host.files(&[("orders.wasm", "one")]);
    host.work(&[]);
    let refusal = "queue \"orders\" is bound by an operator to \"x\" [queue-claimed]";
    host.refusals.insert(name("orders"), refusal.to_owned());
    host.files(&[("orders.wasm", "two")]);
    host.work(&[]);
    host.check("orders", "quarantined one");
    assert_eq!(host.reason("orders"), refusal);
    host.catalog.retry();
    host.turn();
    host.check("orders", "quarantined one");
    assert_eq!(host.warnings.len(), 1);
    host.refusals.clear();
    host.catalog.retry();
    host.turn();
    host.check("orders", "ready two");

    let mut host = Host::new();
    host.refusals.insert(name("orders"), refusal.to_owned());
    host.files(&[("orders.wasm", "one")]);
    host.work(&[]);
    host.check("orders", "quarantined");
    assert!(host.queues("orders").is_empty());
}

#[test]
fn a_queue_stays_with_its_stored_owner_and_never_passes_to_an_earlier_version() {
    const MANIFEST: &str = "[process]\ncomponent = 'pay-2.wasm'\n[queue.q]\n";
    const ONE: &str = "one|[queue.q]\n";
    const TWO: &str = "two|[queue.q]\n";
    // After a restore, only the store knows the queue's owner.
    let mut host = Host::new();
    let queue = QueueName::new("q").expect("a name");
    let stored = StoredFiles::from([(queue, (name("pay"), "pay-2.wasm".to_owned()))]);
    host.catalog.set_defined(BTreeSet::from([name("pay")]));
    let actions = host.catalog.adopt_files(stored);
    host.perform(actions);
    host.files(&[
        ("pay.toml", "oops"),
        ("pay-1.wasm", ONE),
        ("pay-2.wasm", TWO),
        ("rival.toml", "[queue.q]\n"),
        ("rival.wasm", "three"),
    ]);
    host.work(&[]);
    for plugin in ["pay", "pay-1", "pay-2", "rival"] {
        host.check(plugin, "quarantined");
    }
    host.files(&[("pay.toml", MANIFEST)]);
    host.work(&[]);
    host.check("pay", &format!("ready {TWO}"));
    host.files(&[("rival.toml", "-"), ("rival.wasm", "-")]);
    host.files(&[("pay.toml", "-"), ("pay-2.wasm", "-")]);
    host.work(&[]);
    host.check("pay-1", "quarantined");
    host.files(&[("pay-1.toml", "[queue.q]\n")]);
    host.work(&[]);
    host.check("pay-1", &format!("ready {ONE}"));
}

#[test]
fn a_queue_does_not_pass_to_a_replaced_or_rolled_back_version() {
    const ONE: &str = "one|[queue.q]\n";
    const TWO: &str = "two|[queue.q]\n";
    for (rolls_back, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut host = Host::new();
        for version in [ONE, TWO] {
            host.files(&[("pay.wasm", version)]);
            host.work(&[]);
        }
        let (mut current, mut retired) = (TWO, ONE);
        if rolls_back {
            let actions = host.catalog.rollback(&name("pay"), 1);
            host.perform(actions);
            host.turn();
            host.work(&[]);
            (current, retired) = (ONE, TWO);
        }
        host.files(&[("pay.wasm", "-"), ("copy.wasm", retired)]);
        if restarts {
            host = Host::after_restart(host.records);
            host.files(&[("copy.wasm", retired)]);
        }
        host.work(&[]);
        host.check("copy", "quarantined");
        assert!(host.reason("copy").contains("removed plugin \"pay\""));
        // The refused copy does not block a rename of the current version.
        host.files(&[("payments.wasm", current)]);
        host.work(&[]);
        host.check("payments", &format!("ready {current}"));
        host.check("copy", "quarantined");
    }
}

#[test]
fn a_rename_after_a_restore_does_not_undo_a_rollback() {
    use crate::plugin::archive::Pin;

    const TWO: &str = "two|[queue.q]\n";
    let mut host = Host::new();
    let pin = Pin {
        component: Digest::of(b"one"),
        instead_of: Digest::of(TWO.as_bytes()),
        rollout: None,
    };
    host.catalog.set_stored_pins([(name("pay"), pin)].into());
    let queue = QueueName::new("q").expect("a name");
    let stored = StoredFiles::from([(queue, (name("pay"), "pay.wasm".to_owned()))]);
    let actions = host.catalog.adopt_files(stored);
    host.perform(actions);
    host.files(&[("renamed.wasm", TWO)]);
    host.work(&[]);
    host.check("renamed", "quarantined");
    assert!(host.reason("renamed").contains("rolled back"));
}
