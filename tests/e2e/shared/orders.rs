//! A ledger of numbered orders, put through any host. Each effect names its order, so a put in
//! doubt cannot hide one that was refused and stored.
//!
//! Odd orders go to `echo`, which moves them on. Even ones go to `running-total`, which adds their
//! number to a sum in its state and puts each sum: the steps between the sums are the orders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};

use crate::host::Host;
use crate::ledger::drain;
use crate::wait::{holds_within, until};

pub const HANDLERS: [&str; 2] = ["running-total", "echo"];

#[derive(Default)]
pub struct Orders {
    /// What follows a queue's name in a put: `@` and a manager, or nothing.
    suffix: String,
    offered: AtomicU64,
    /// With the message's id.
    acknowledged: Mutex<BTreeMap<u64, String>>,
    /// With the error's code.
    refused: Mutex<BTreeMap<u64, String>>,
}

/// Ends the load, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Orders {
    /// Orders for the handlers of another queue manager than the one that they are put to.
    pub fn for_manager(name: &str) -> Self {
        Self {
            suffix: format!("@{name}"),
            ..Self::default()
        }
    }

    /// Whether the next order was acknowledged; none without an answer.
    fn put(&self, host: &Host) -> Option<bool> {
        let number = self.offered.fetch_add(1, Relaxed) + 1;
        let order = json!({"kind": "all", "amount": number, "note": "x".repeat(500)}).to_string();
        let queue = HANDLERS[number as usize % 2];
        let path = format!("/v1/queues/{queue}{}/messages", self.suffix);
        let answer = host.request("POST", &path, &[], order.as_bytes()).ok()?;
        let (list, field) = match answer.status {
            200 | 201 => (&self.acknowledged, "id"),
            _ => (&self.refused, "code"),
        };
        let said = answer.json()[field].as_str().expect(field).to_owned();
        if said != "commit-unknown" {
            list.lock().unwrap().insert(number, said);
        }
        Some(field == "id")
    }

    pub fn put_until_acknowledged(&self, host: &Host) {
        until("an acknowledged put", || self.put(host) == Some(true));
    }

    /// Puts through each host while `meanwhile` runs, or until that host is gone.
    pub fn load<T>(&self, hosts: &[Host], meanwhile: impl FnOnce() -> T) -> T {
        let stop = &AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(stop);
            for host in hosts {
                let is_over = move || stop.load(Relaxed) || self.put(host).is_none();
                scope.spawn(move || holds_within(Duration::MAX, is_over));
            }
            meanwhile()
        })
    }

    pub fn wait_for_more(&self, count: usize) {
        let acknowledged = || self.acknowledged.lock().unwrap().len();
        let wanted = acknowledged() + count;
        until("more acknowledged puts", || acknowledged() >= wanted);
    }

    /// Holds the answers against what the handlers have put. The host must stay the owner.
    pub fn judge(&self, host: &Host) {
        // One more for each handler, so that the last sum shows the state that this host has.
        for _ in HANDLERS {
            self.put_until_acknowledged(host);
        }
        self.judge_effects(host);
    }

    /// The same without further orders. All must have reached this host.
    pub fn judge_effects(&self, host: &Host) {
        drain(host);
        assert_eq!(host.browse("oncue.dead-letter"), [] as [Value; 0]);
        let mut sums = numbers(host, "totals", "total");
        sums.push(0);
        sums.sort_unstable();
        let mut effects = numbers(host, "echo.out", "amount");
        effects.extend(sums.windows(2).map(|pair| pair[1] - pair[0]));

        let offered = self.offered.load(Relaxed);
        let acknowledged = self.acknowledged.lock().unwrap();
        let refused = self.refused.lock().unwrap();
        let mut handled = BTreeSet::new();
        for number in effects {
            assert!((1..=offered).contains(&number), "{number} was never put");
            assert!(handled.insert(number), "{number} took effect twice");
            assert_eq!(
                refused.get(&number),
                None,
                "{number} was refused and stored"
            );
        }
        let mut ids = BTreeSet::new();
        for (number, id) in acknowledged.iter() {
            assert!(
                handled.contains(number),
                "{number} ({id}) was acknowledged and lost"
            );
            assert!(ids.insert(id), "two messages had the id {id}");
        }
        eprintln!(
            "{offered} orders: {} acknowledged, {} in effect, {} refused {:?}",
            acknowledged.len(),
            handled.len(),
            refused.len(),
            refused.values().collect::<BTreeSet<_>>()
        );
    }
}

/// Gets all messages of a queue; answers a field of each body.
fn numbers(host: &Host, queue: &str, field: &str) -> Vec<u64> {
    let path = format!("/v1/queues/{queue}/get?max=1000&lease=1h");
    let mut found = Vec::new();
    loop {
        let answer = host.post(&path, &[]);
        if answer.status == 204 {
            return found;
        }
        for message in answer.expect(200).json().as_array().unwrap() {
            let body: Value = serde_json::from_str(message["body"].as_str().unwrap()).unwrap();
            found.push(body[field].as_u64().unwrap());
        }
    }
}
