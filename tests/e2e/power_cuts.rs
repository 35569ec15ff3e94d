//! Kills the host at each durable step of the store, with a simulated power cut every second time.
//!
//! For a long run, use `ONCUE_KILLS=1000 cargo test --test e2e power_cuts -- --ignored
//! --nocapture`.

use std::time::Duration;

use serde_json::json;

use crate::chance::{chance, kills};
use crate::host::{Dirs, Host};
use crate::ledger::Ledger;
use crate::mount::Disk;
use crate::wait::until;

/// Fail points, each with how often it is passed at most before it acts. `None` is any moment,
/// which reaches the steps within a table's or a manifest's writing.
const STEPS: [Option<(&str, u32)>; 7] = [
    Some(("commit.before-sync.abort", 40)),
    Some(("commit.after-sync.abort", 40)),
    Some(("log.roll.abort", 4)),
    Some(("log.cut.abort", 4)),
    Some(("log.claim.abort", 1)),
    Some(("fold.keyspace.abort", 8)),
    None,
];

/// Deaths after which a store is judged and a new one begun.
const DEATHS_PER_STORE: u32 = 100;

/// So short a log that it is folded every few puts.
const FLAGS: &[&str] = &[
    "--plugin-settle",
    "1ms",
    "--store-reserve",
    "0",
    "--store-log",
    "64 KiB",
];

#[test]
#[ignore = "needs root: run .ci/tool-tests"]
fn death_and_power_cuts_at_every_durable_step_lose_nothing_and_double_nothing() {
    die_at_every_step(Some(Disk::mount(1024)));
}

#[test]
fn death_at_every_durable_step_loses_nothing_and_doubles_nothing() {
    die_at_every_step(None);
}

/// With a disk of its own, every second death also cuts the power.
fn die_at_every_step(disk: Option<Disk>) {
    let mut chance = chance("power cuts");
    for first in (0..kills()).step_by(DEATHS_PER_STORE as usize) {
        let home = disk
            .as_ref()
            .map_or_else(Dirs::new, |disk| Dirs::within(&disk.path()));
        prepare(&home);
        disk.iter().for_each(Disk::sync);
        let ledger = Ledger::default();
        let end = kills().min(first + DEATHS_PER_STORE);
        for death in first..end {
            match STEPS[death as usize % STEPS.len()] {
                Some((point, most)) => {
                    die_at(&home, &ledger, &format!("{point}:{}", chance.u32(1..=most)))
                }
                None => {
                    let host = home.start_with(FLAGS, &[]);
                    let time = Duration::from_millis(chance.u64(20..300));
                    ledger.load_for(&host, time, || host.signal("KILL"));
                }
            }
            if let Some(disk) = disk.as_ref().filter(|_| death % 2 == 1) {
                disk.cut_power();
                disk.restore_power();
            }
        }
        let (code, text) = home.offline(&["verify"]);
        assert_eq!(code, 0, "{text}");
        assert!(ledger.counts().acknowledged > 0);
        ledger.drain_and_judge(&home);
        eprintln!(
            "power cuts: judged after death {end}, {:?}",
            ledger.counts()
        );
    }
}

/// A message that is in flight at many deaths in a row is rightly taken for their cause.
fn prepare(home: &Dirs) {
    Ledger::prepare(home);
    let host = home.start();
    for queue in ["echo", "running-total"] {
        let patient = json!({"backout-threshold": 200, "retry": {"initial": "1ms", "max": "2ms"}});
        host.alter(queue, &patient);
    }
    assert_eq!(host.stop(), 0);
}

fn die_at(home: &Dirs, ledger: &Ledger, point: &str) {
    let is_gone = |host: &Host| host.request("GET", "/livez", &[], &[]).is_err();
    match home.try_start(FLAGS, &[("ONCUE_FAIL_POINT", point)]) {
        Ok(host) => ledger.load(&host, || until(point, || is_gone(&host))),
        Err(log) => assert!(log.contains("SIGABRT"), "{point}: {log}"),
    }
}
