//! Runs a random load with reloads, traps, restarts and a disk that fills and empties. Totals must
//! match, and the host's resource usage must not grow.
//!
//! `ONCUE_SOAK=3600 cargo test --test e2e soak -- --ignored --nocapture` runs for an hour. A
//! restart would hide a leak, so one process runs for the middle three fifths of the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::chance::{chance, number_from};
use crate::host::{Dirs, Host};
use crate::ledger::{Ledger, browse, drain};
use crate::mount::Disk;
use crate::wait::{holds_within, until};
use crate::work::{DEAD_LETTERS, sample};

/// Small bounds, so that they are reached soon.
const FLAGS: &[&str] = &[
    "--plugin-settle",
    "10ms",
    "--store-log",
    "2 MiB",
    "--task-records",
    "1 MiB",
    "--store-reserve",
    "64 MiB",
    "--store-ballast",
    "4 MiB",
];

/// What is watched, and by how much it may grow while bounded caches fill.
const GROWTH_MAX: [(&str, u64); 4] = [
    ("memory in MiB", 96),
    ("descriptors", 32),
    ("threads", 4),
    ("disk in MiB", 32),
];

/// The rest after a round lets tasks end and instances go.
const REST_MS: std::ops::Range<u64> = 0..2000;

struct Soak {
    host: Host,
    home: Dirs,
    disk: Option<Disk>,
    chance: fastrand::Rng,
    /// Acknowledged puts whose effect has not been seen yet, by their queue.
    pending: BTreeMap<&'static str, BTreeSet<String>>,
    total: u64,
    events: BTreeMap<&'static str, u64>,
}

impl Soak {
    fn new(disk: Option<Disk>) -> Self {
        let home = disk
            .as_ref()
            .map_or_else(Dirs::new, |disk| Dirs::within(&disk.path()));
        home.drop_sample(sample("traps"));
        Ledger::prepare(&home);
        let host = home.start_with(FLAGS, &[]);
        host.wait_for_plugin("traps", "ready");
        Self {
            host,
            home,
            disk,
            chance: chance("soak"),
            pending: BTreeMap::new(),
            total: 0,
            events: BTreeMap::new(),
        }
    }

    fn count(&mut self, event: &'static str) {
        *self.events.entry(event).or_default() += 1;
    }

    /// False when the disk is full.
    fn put(&mut self, queue: &'static str) -> bool {
        let amount = self.chance.u64(..1000);
        let padding = " ".repeat(1 << self.chance.u8(..if queue == "echo" { 17 } else { 8 }));
        let body = json!({"kind": "all", "amount": amount}).to_string() + &padding;
        let answer = self
            .host
            .post(&format!("/v1/queues/{queue}/messages"), body.as_bytes())
            .json();
        let Some(id) = answer["id"].as_str() else {
            assert_eq!(answer["code"], "store-full");
            return false;
        };
        self.pending.entry(queue).or_default().insert(id.to_owned());
        self.total += if queue == "running-total" { amount } else { 0 };
        self.count(queue);
        true
    }

    fn round(&mut self, may_restart: bool) {
        for _ in 0..self.chance.u8(1..30) {
            assert!(self.put("echo") && self.put("running-total"));
        }
        match self.chance.u8(..16) {
            0..=3 => assert!(self.put("traps")),
            4 | 5 => self.reload(),
            6 => self.fill_and_empty_the_disk(),
            7..=9 if may_restart => {
                self.host
                    .signal(if self.chance.bool() { "KILL" } else { "TERM" });
                until("the host's end", || !self.host.is_running());
                self.host = self.home.start_with(FLAGS, &[]);
                self.count("restarts");
            }
            _ => {}
        }
        // Effects often wait for some rounds, so that they reach the tables.
        if self.chance.u8(..6) == 0 {
            self.judge();
        }
        holds_within(Duration::from_millis(self.chance.u64(REST_MS)), || false);
    }

    fn reload(&mut self) {
        let mut component = std::fs::read(sample("echo").component).unwrap();
        component.extend([0, 3, 1, b'v', self.chance.u8(..3)]);
        self.home.write("echo.wasm", component);
        self.count("reloads");
    }

    fn fill_and_empty_the_disk(&mut self) {
        let Some(disk) = &self.disk else { return };
        let filler = disk.fill_but(self.chance.u64(1 << 20..8 << 20));
        until("a refusal", || !self.put("echo"));
        std::fs::remove_file(filler).unwrap();
        until("room again", || self.put("echo"));
        self.count("full disks");
    }

    /// Each put has had its one effect. The effects are cleared away.
    fn judge(&mut self) {
        let host = &self.host;
        host.wait_for_depth("traps", 0);
        drain(host);
        for (queue, effects, field) in [
            ("echo", "echo.out", "correlation-id"),
            ("traps", DEAD_LETTERS, "id"),
        ] {
            let mut seen: Vec<_> = browse(host, effects)
                .iter()
                .map(|it| it[field].as_str().unwrap().to_owned())
                .collect();
            seen.sort();
            assert_eq!(
                seen,
                Vec::from_iter(self.pending.remove(queue).unwrap_or_default())
            );
        }
        let totals = browse(host, "totals");
        assert_eq!(
            totals.len(),
            self.pending.remove("running-total").unwrap().len()
        );
        let last = totals.last().unwrap()["id"].as_str().unwrap();
        assert_eq!(
            host.get(&format!("/v1/queues/totals/messages/{last}"))
                .json()["total"],
            self.total
        );
        for queue in ["echo.out", "totals", DEAD_LETTERS] {
            host.post(&format!("/v1/queues/{queue}/clear"), &[])
                .expect(200);
        }
    }

    /// In the order of [`GROWTH_MAX`].
    fn measure(&self) -> [u64; 4] {
        let count = |what| {
            std::fs::read_dir(format!("/proc/{}/{what}", self.host.id()))
                .unwrap()
                .count() as u64
        };
        [
            self.host.resident() >> 20,
            count("fd"),
            count("task"),
            bytes_in(&self.home.data()) >> 20,
        ]
    }
}

/// Files that go away meanwhile count nothing.
fn bytes_in(path: &std::path::Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |it| it.len()),
    }
}

#[test]
#[ignore = "needs root: run .ci/tool-tests"]
fn a_host_under_every_kind_of_trouble_stays_flat_and_its_sums_agree() {
    run(Soak::new(Some(Disk::mount(1024))));
}

#[test]
fn a_host_under_traps_reloads_and_restarts_stays_flat_and_its_sums_agree() {
    run(Soak::new(None));
}

fn run(mut soak: Soak) {
    let fifth = Duration::from_secs(number_from("ONCUE_SOAK", 10).into()) / 5;
    let medians = [true, false, false, false, true].map(|may_restart| {
        let (begun, mut measures) = (Instant::now(), Vec::new());
        while measures.is_empty() || begun.elapsed() < fifth {
            soak.round(may_restart);
            measures.push(soak.measure());
        }
        let medians: [u64; 4] = std::array::from_fn(|which| {
            measures.sort_by_key(|measure| measure[which]);
            measures[measures.len() / 2][which]
        });
        eprintln!(
            "soak: memory, descriptors, threads, disk {medians:?} after {:?}",
            soak.events
        );
        medians
    });
    for (which, (what, growth_max)) in GROWTH_MAX.into_iter().enumerate() {
        let (early, late) = (medians[1][which], medians[3][which]);
        assert!(late <= early + growth_max, "{what}: from {early} to {late}");
    }
    assert!(soak.put("running-total"));
    soak.judge();
    assert_eq!(soak.host.stop(), 0);
    let (code, text) = soak.home.offline(&["verify"]);
    assert_eq!(code, 0, "{text}");
}
