//! Graceful shutdown, abrupt termination and power loss.

use std::time::Duration;

use serde_json::json;

use crate::chance::{chance, kills};
use crate::host::Dirs;
use crate::ledger::{Ledger, browse};
use crate::mount::Disk;
use crate::wait::until;

/// A spell of load before an end, in milliseconds.
const LOAD_MS: std::ops::Range<u64> = 20..300;

#[test]
fn sigterm_under_load_drains_loses_nothing_and_the_next_host_goes_on() {
    let mut chance = chance("sigterm");
    let home = Dirs::new();
    Ledger::prepare(&home);
    let ledger = Ledger::default();
    for _ in 0..4 {
        let host = home.start_with(&["--plugin-settle", "10ms"], &[]);
        let time = Duration::from_millis(chance.u64(LOAD_MS));
        ledger.load_for(&host, time, || host.signal("TERM"));
        let (code, log) = host.wait();
        assert_eq!(code, 0, "{log}");
        // Within the deadline: nothing had to be cut off.
        assert!(log.contains("all tasks finished"), "{log}");
        assert!(!log.contains("requests were aborted"), "{log}");
    }
    eprintln!("sigterm: {:?}", ledger.counts());
    for code in ledger.refusals() {
        assert_eq!(code, "draining");
    }
    // What was owed is started with no put.
    ledger.drain_and_judge(&home);
}

#[test]
fn a_task_that_outlives_the_deadline_is_cut_off_and_its_message_is_back_uncharged() {
    let home = Dirs::new();
    let sleeps = oncue_artifacts::ALL
        .iter()
        .find(|s| s.name == "sleeps")
        .unwrap();
    let manifest = "[process]\ndeadline = \"10m\"\ntask-deadline = \"20m\"\n[queue.sleeps]\n";
    std::fs::write(home.plugins().join("sleeps.toml"), manifest).unwrap();
    home.copy(std::path::Path::new(sleeps.component), "sleeps.wasm");
    for start in 0..2 {
        let host = home.start_with(&["--shutdown-deadline", "500ms"], &[]);
        host.wait_for_plugin("sleeps", "ready");
        if start == 0 {
            host.put("sleeps", b"get");
        }
        // At the second start with no put.
        until("the task", || host.queue("sleeps")["running"] == 1);
        until("the message in flight", || {
            browse(&host, "sleeps")[0]["state"] == "in-unit"
        });
        host.signal("TERM");
        let (code, log) = host.wait();
        assert_eq!(code, 0, "{log}");
        assert!(log.contains("tasks were aborted"), "{log}");
    }
    std::fs::remove_file(home.plugins().join("sleeps.wasm")).unwrap();
    let host = home.start();
    let messages = browse(&host, "sleeps");
    assert_eq!(messages.len(), 1);
    assert_eq!(messages[0]["state"], "ready");
    assert_eq!(messages[0]["backout-count"], 0);
    assert_eq!(messages[0]["interrupted-count"], 0);
}

#[test]
fn a_second_signal_ends_at_once_and_loses_nothing() {
    let home = Dirs::new();
    Ledger::prepare(&home);
    let ledger = Ledger::default();
    let host = home.start();
    ledger.load_for(&host, Duration::from_millis(50), || {
        host.signal("TERM");
        host.signal("INT");
    });
    let (code, log) = host.wait();
    // The end may have come between the two.
    assert!(
        code == 0 || log.contains("immediately on a second signal"),
        "{code}: {log}"
    );
    ledger.drain_and_judge(&home);
}

#[test]
#[ignore = "needs root: run .ci/tool-tests"]
fn sigterm_sigkill_and_power_cuts_in_a_loop_under_load() {
    end_in_a_loop(Some(Disk::mount(512)));
}

#[test]
fn sigterm_sigkill_and_aborts_in_a_loop_under_load() {
    end_in_a_loop(None);
}

/// Without a disk of its own, an abort between write and sync takes the place of the power cut.
fn end_in_a_loop(disk: Option<Disk>) {
    let mut chance = chance("shutdown");
    let home = disk
        .as_ref()
        .map_or_else(Dirs::new, |disk| Dirs::within(&disk.path()));
    Ledger::prepare(&home);
    if let Some(disk) = &disk {
        disk.sync();
    }
    let ledger = Ledger::default();
    let mut ends = [0_u32; 3];
    for round in 0..kills() {
        // Each way of ending is followed by each other one.
        let end = if round < 6 {
            [0, 2, 1, 2, 0, 1][round as usize]
        } else {
            chance.usize(0..3)
        };
        ends[end] += 1;
        let point = format!("commit.before-sync.abort:{}", chance.u32(10..100));
        let aborts = end == 2 && disk.is_none();
        let environment = [("ONCUE_FAIL_POINT", point.as_str())];
        let environment = if aborts { &environment[..] } else { &[] };
        // The backlog of earlier rounds can reach the fail point at any time after the start.
        let host = match home.try_start(&["--plugin-settle", "10ms"], environment) {
            Err(log) if aborts && log.contains("SIGABRT") => continue,
            started => started.unwrap(),
        };
        if chance.bool() {
            until("the plugin", || {
                match host.request("GET", "/v1/plugins/echo", &[], &[]) {
                    Err(_) if aborts => true,
                    answer => answer.unwrap().json()["state"] == "ready",
                }
            });
        }
        let time = Duration::from_millis(chance.u64(LOAD_MS));
        ledger.load_for(&host, time, || match (end, &disk) {
            (0, _) => host.signal("TERM"),
            (2, Some(disk)) => {
                host.freeze();
                disk.cut_power();
                host.signal("KILL");
            }
            _ => host.signal("KILL"),
        });
        if end == 0 {
            assert_eq!(host.wait().0, 0);
        } else {
            host.kill();
        }
        if let Some(disk) = disk.as_ref().filter(|_| end == 2) {
            disk.restore_power();
        }
    }
    eprintln!(
        "shutdown: TERM, KILL, power {ends:?}; {:?}",
        ledger.counts()
    );
    assert!(ledger.counts().acknowledged > 0);
    ledger.drain_and_judge(&home);
    // Not needed by the judgement; shows that the queue manager still takes new definitions.
    let host = home.start();
    host.define("new", json!({"trigger": "none"}));
}
