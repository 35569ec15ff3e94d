//! A plugin version whose calls crash the host is quarantined; a kill blames no plugin.

use serde_json::json;

use crate::host::Dirs;
use crate::wait::until;
use crate::work::sample;

/// Aborts the host in the first get, which the trigger-style sample `drain` makes during its call.
const ABORT_IN_GET: [(&str, &str); 1] = [("ONCUE_FAIL_POINT", "take.after-hold.abort")];

#[test]
fn a_plugin_that_crashes_the_host_twice_is_quarantined_until_its_record_is_deleted() {
    let home = Dirs::new();
    let host = home.start();
    host.define("drained", json!({"trigger": "none"}));
    host.define("drain", json!({}));
    host.put("drain", b"payment");
    assert_eq!(host.stop(), 0);
    home.drop_sample(sample("drain"));
    for _ in 0..2 {
        if let Ok(mut host) = home.try_start(&[], &ABORT_IN_GET) {
            until("the crash", || !host.is_running());
        }
    }

    let host = home.start_with(&["--plugin-rescan", "100ms"], &[]);
    let plugin = host.wait_for_plugin("drain", "quarantined");
    let reason = plugin["reason"].as_str().unwrap();
    assert!(reason.contains("plugin-crashes"), "{reason}");
    // A rescan can load the plugin again, to see whether its crash record is gone.
    until("the hold", || {
        host.reason("drain") == "component-quarantined"
    });
    assert_eq!(host.depth("drain"), 1);

    std::fs::remove_dir_all(home.data().join("plugin-crashes")).unwrap();
    host.wait_for_depth("drained", 1);
}

#[test]
fn kills_and_traps_during_calls_quarantine_no_plugin() {
    let home = Dirs::new();
    home.drop_sample(sample("spins"));
    home.drop_sample(sample("traps"));
    for signal in ["KILL", "ABRT", "ABRT"] {
        let host = home.start();
        for name in ["traps", "spins"] {
            host.wait_for_plugin(name, "ready");
            host.put(name, b"work");
            until("a task", || !host.tasks(name).is_empty());
        }
        host.signal(signal);
        host.wait();
    }
    assert!(!home.data().join("plugin-crashes").exists());
}
