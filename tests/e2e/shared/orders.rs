//! A ledger of numbered orders that can be put through any host. Each output identifies its order,
//! so a put in doubt cannot mask a put that was refused but stored.
//!
//! Odd orders go to `echo`, which forwards them. Even orders go to `running-total`, which adds
//! their number to a stored sum and puts each sum. The differences between the sums identify the
//! orders.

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
    /// The suffix for queue names in puts: `@MANAGER` for a remote queue, and otherwise empty.
    suffix: String,
    offered: AtomicU64,
    /// The message id of each acknowledged order, by order number.
    acknowledged: Mutex<BTreeMap<u64, String>>,
    /// The error code of each refused order, by order number.
    refused: Mutex<BTreeMap<u64, String>>,
}

/// A guard that stops the load on drop, including when the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Orders {
    /// Creates a ledger whose orders are addressed to queues of the remote manager `name`.
    pub fn for_manager(name: &str) -> Self {
        Self {
            suffix: format!("@{name}"),
            ..Self::default()
        }
    }

    /// Puts the next order. Returns whether it was acknowledged, or `None` if there was no
    /// response.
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

    /// Compares the responses to the puts with the handlers' output. `host` must remain the owner.
    pub fn judge(&self, host: &Host) {
        // Send one more order per handler, so that the last sum reflects this host's state.
        for _ in HANDLERS {
            self.put_until_acknowledged(host);
        }
        self.judge_effects(host);
    }

    /// Like [`Self::judge`], but puts no further orders. All orders must have reached `host`.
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

/// Gets all messages of a queue, and returns the numeric `field` of each body.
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
