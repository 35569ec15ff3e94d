//! The `queue-dead-letters` alarm. It is raised for each queue whose failed messages are waiting in
//! the dead-letter queue or in a backout queue. This module calls those two kinds of queue holders.
//!
//! The store has no index by source queue, so a holder is scanned after it changes. Each periodic
//! check scans a bounded part. Moves to a holder are also reported directly, so that a new alarm
//! does not wait for a long scan.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::alarm::{Alarm, Change};
use oncue_core::canary::canary;
use oncue_core::definition::Usage;
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::{Browse, Recovered, Store};

use super::alarms::MAX_LISTED;
use super::catalog::Catalog;
use super::context::Context;
use super::rows::{delete_row, host_rows, row};
use crate::queues::ManagerState;

/// The name prefix of the store rows that record which queues may hold dead letters.
///
/// Queue definitions alone do not show this. A queue may have been a backout queue in the past, or
/// may receive dead letters from another queue manager.
const FORMER_ROW_PREFIX: &str = "former-backout/";

/// The number of messages to read at a time when counting the dead letters on a queue.
const PAGE: usize = 32;

/// The maximum number of bytes to read in one step of the scan that counts dead letters.
const SWEEP_BYTES: u64 = 4 << 20;

/// The minimum and maximum read cost of one message in the scan that counts dead letters, in bytes.
/// The cost is capped because large bodies are not read.
const MESSAGE_BYTES: (u64, u64) = (4 << 10, 1 << 20);

/// The delay before retrying a failed or incomplete count of a queue's dead letters, in
/// milliseconds.
const RESCAN_DELAY: Millis = 60_000;

/// Numbers of dead letters by the queue that they came from.
type Origins = BTreeMap<QueueName, u64>;

/// A pair of counters for detecting changes to a queue: its depth, and the number of commits that
/// have removed messages from it.
type Version = (u64, u64);

/// Counts dead letters by the queue that they came from, and raises an alarm for each such queue.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterAlarms {
    /// The queues that have been configured as a backout queue at any time since the host started.
    backout_queues: BTreeSet<QueueName>,
    /// Queues that may be listed in the store as holding dead letters (see [`FORMER_ROW_PREFIX`]).
    /// They are tracked so that the entry can be removed when the queue is deleted.
    recorded: BTreeSet<QueueName>,
    /// The scan state of each non-empty backout or dead-letter queue.
    holders: BTreeMap<QueueName, Holder>,
    raised: BTreeSet<QueueName>,
}

#[derive(Debug, Default)]
struct Holder {
    origins: Origins,
    /// Whether this queue also held ordinary messages when its dead letters were last counted.
    has_ordinary: bool,
    /// The queue's version when the last completed scan for dead letters began. While the version
    /// is unchanged, the scan's result is still valid.
    scanned: Option<Version>,
    rescan_at: Option<Timestamp>,
    scan: Option<Scan>,
    last_read: Timestamp,
}

#[derive(Debug, Default)]
struct Scan {
    version: Version,
    cursor: Option<String>,
    messages: u64,
    found: Origins,
    has_ordinary: bool,
    /// The number of dead letters that arrived during this scan, by source queue. The scan itself
    /// may miss them, so they are counted as they arrive.
    arrived: Origins,
}

/// Returns the current backout queue of `queue`, if `next` is about to replace it.
///
/// Returns `None` if `next` is the same queue. Also returns `None` if the current backout queue is
/// undefined or is the manager's dead-letter queue.
pub(super) fn former_holder(
    catalog: &Catalog,
    queue: &QueueName,
    next: Option<&QueueName>,
) -> Option<QueueName> {
    let holder = catalog.backout_queue(queue)?;
    let is_given_up = next != Some(&holder) && !holder.is_dead_letter();
    (is_given_up && catalog.queues.get(&holder).is_some()).then_some(holder)
}

/// Returns a store write that records that the queue `holder` may contain dead letters. The
/// dead-letter alarm then still covers the queue after a restart, even if it is no longer a backout
/// queue.
pub(super) fn former_holder_row(holder: &QueueName) -> RecordChange {
    let name = format!("{FORMER_ROW_PREFIX}{holder}");
    row(RecordKind::Host, &name, &true)
}

/// The dead letters in one batch received from another queue manager, as `(local backout queue,
/// queue on which the message failed)`.
///
/// This list tells the receiver which of its queues serve as backout queues. Its own definitions
/// may not show that, because the failing queue may be defined only on the sender.
#[derive(Default)]
pub(crate) struct ReceivedDeadLetters(Vec<(QueueName, QueueName)>);

impl ReceivedDeadLetters {
    /// Collects the dead letters that `unit` puts on backout queues.
    ///
    /// Also adds the names of those queues to `unit` for saving, so that the dead-letter alarm
    /// still covers them after a restart.
    pub(crate) fn record(shared: &ManagerState, unit: &mut Unit) -> Self {
        let letters = Vec::from_iter(unit.puts.iter().filter_map(|put| {
            let (holder, origin) = (&put.queue, &put.dead_letter.as_ref()?.queue);
            let usage = shared.queue_state(holder)?.attributes.load().usage;
            let is_backout = usage != Usage::Transmission && !holder.is_dead_letter();
            (is_backout && holder != origin).then(|| (holder.clone(), origin.clone()))
        }));
        let holders = BTreeSet::from_iter(letters.iter().map(|(holder, _)| holder));
        unit.records
            .extend(holders.into_iter().map(former_holder_row));
        Self(letters)
    }

    /// Notifies the scheduler of these dead letters, so that it can raise their alarms. Call this
    /// after they have been committed.
    pub(crate) fn report(self, shared: &ManagerState) {
        for (holder, origin) in self.0 {
            shared.failing.keep_holder(&holder);
            shared.failing.new_dead_letters.add(&holder, &origin);
        }
    }
}

fn add(origins: &mut Origins, origin: &QueueName, count: u64) {
    if origins.len() < MAX_LISTED || origins.contains_key(origin) {
        *origins.entry(origin.clone()).or_default() += count;
    }
}

/// Merges the per-queue dead-letter counts in `other` into `origins`, keeping the larger count for
/// each queue.
fn merge(origins: &mut Origins, other: &Origins) {
    // The counts are not summed, because they may include the same messages. `add` accepts no new
    // queues once `origins` has `MAX_LISTED` entries.
    for (origin, count) in other {
        let known = origins.get(origin).copied().unwrap_or(0);
        add(origins, origin, count.saturating_sub(known));
    }
}

impl Holder {
    fn arrived(&mut self, origin: &QueueName, count: u64) {
        add(&mut self.origins, origin, count);
        match &mut self.scan {
            Some(scan) => add(&mut scan.arrived, origin, count),
            None => self.scanned = None,
        }
    }

    fn start_scan_if_due(&mut self, version: Version, now: Timestamp) {
        let is_due = self.scanned != Some(version) || self.rescan_at.is_some_and(|at| at <= now);
        if is_due && self.scan.is_none() {
            self.scan = Some(Scan {
                version,
                ..Scan::default()
            });
        }
    }

    /// Advances the scan that counts the dead letters on `queue` by one page. Returns the estimated
    /// number of bytes read.
    fn read_page(&mut self, store: &dyn Store, queue: &QueueName, now: Timestamp) -> u64 {
        let (least, most) = MESSAGE_BYTES;
        let Some(mut scan) = self.scan.take() else {
            return least;
        };
        self.last_read = now;
        let page = store.browse(&Browse {
            queue: queue.clone(),
            cursor: scan.cursor.take(),
            max: PAGE,
            // Includes dead letters that have just expired and are not marked yet.
            now: Timestamp(0),
            ready_only: false,
        });
        let Ok(page) = page else {
            (self.scanned, self.rescan_at) = (Some(scan.version), Some(now.after(RESCAN_DELAY)));
            return least;
        };
        let mut bytes = least;
        for message in page.messages.iter().map(|browsed| &browsed.message) {
            scan.messages += 1;
            bytes += message.header.size.clamp(least, most);
            match &message.dead_letter {
                Some(record) => {
                    for origin in record.origins() {
                        add(&mut scan.found, origin, 1);
                    }
                }
                None => scan.has_ordinary = true,
            }
        }
        scan.cursor = page.next;
        match scan.cursor {
            Some(_) => self.scan = Some(scan),
            None => self.finish(scan, now),
        }
        bytes
    }

    fn finish(&mut self, scan: Scan, now: Timestamp) {
        let (depth, _) = scan.version;
        self.scanned = scan.arrived.is_empty().then_some(scan.version);
        // A message that changes its state during a scan can be missed.
        self.rescan_at = (scan.messages != depth).then(|| now.after(RESCAN_DELAY));
        self.has_ordinary = scan.has_ordinary;
        self.origins = scan.found;
        merge(&mut self.origins, &scan.arrived);
    }
}

impl DeadLetterAlarms {
    fn is_holder(&self, queue: &QueueName) -> bool {
        queue.is_dead_letter() || self.backout_queues.contains(queue)
    }

    /// Returns whether `queue` is a backout or dead-letter queue that, as far as is known, contains
    /// only dead letters.
    pub(super) fn has_only_dead_letters(&self, queue: &QueueName) -> bool {
        self.is_holder(queue) && self.holders.get(queue).is_none_or(|it| !it.has_ordinary)
    }

    /// Loads the list of queues that were once used as backout queues, at startup. Those that are
    /// not empty may still hold dead letters, so the alarm continues to cover them.
    pub(super) fn recover(&mut self, shared: &ManagerState, recovered: &Recovered) {
        for (holder, _, _) in host_rows::<QueueName>(recovered, FORMER_ROW_PREFIX) {
            if shared.depth(&holder) > 0 {
                shared.failing.keep_holder(&holder);
                self.holders.entry(holder.clone()).or_default();
            }
            self.recorded.insert(holder);
        }
    }

    /// Starts tracking a non-empty queue if it is a backout or dead-letter queue.
    pub(super) fn watch(&mut self, queue: &QueueName) {
        if self.is_holder(queue) && !self.holders.contains_key(queue) {
            self.holders.insert(queue.clone(), Holder::default());
        }
    }

    /// Counts more of the dead letters on backout and dead-letter queues, stopping after
    /// [`SWEEP_BYTES`]. Starts with the queue that was read least recently.
    fn scan(&mut self, store: &dyn Store, now: Timestamp) {
        let scanning = self.holders.iter_mut().filter(|(_, it)| it.scan.is_some());
        let mut scanning: Vec<_> = scanning.collect();
        scanning.sort_by_key(|(_, holder)| holder.last_read);
        let mut bytes = 0;
        for (queue, holder) in scanning {
            while holder.scan.is_some() && bytes < SWEEP_BYTES {
                bytes += holder.read_page(store, queue, now);
            }
            if let Some(scan) = &holder.scan {
                merge(&mut holder.origins, &scan.found);
            }
        }
    }

    /// Returns the alarms to raise or clear, given the current dead-letter counts.
    fn changes(&mut self) -> Vec<(QueueName, Change)> {
        let mut texts: BTreeMap<&QueueName, String> = BTreeMap::new();
        for (holder, Holder { origins, .. }) in &self.holders {
            if canary("backout-queue-raises-no-alarm") && !holder.is_dead_letter() {
                continue;
            }
            for (origin, count) in origins {
                let part = format!("{} in queue \"{holder}\"", number_of(*count, "dead letter"));
                texts
                    .entry(origin)
                    .and_modify(|text| text.extend([" and ", part.as_str()]))
                    .or_insert_with(|| format!("queue \"{origin}\" has {part}"));
            }
        }
        let now_raised = texts.keys().map(|origin| (*origin).clone()).collect();
        let was_raised = std::mem::replace(&mut self.raised, now_raised);
        let all = was_raised.union(&self.raised);
        all.filter_map(|origin| {
            let was = was_raised.contains(origin);
            let change = Change::between(Alarm::QueueDeadLetters, was, texts.remove(origin))?;
            Some((origin.clone(), change))
        })
        .collect()
    }

    /// Returns the changes to the stored list of queues with dead letters when `queue` is deleted.
    ///
    /// `queue` is removed from the list. Its backout queue is added, because dead letters may
    /// remain there.
    pub(super) fn deletion(&self, catalog: &Catalog, queue: &QueueName) -> Vec<RecordChange> {
        let former = former_holder(catalog, queue, None);
        let mut rows = Vec::from_iter(former.as_ref().map(former_holder_row));
        if self.is_holder(queue) || self.recorded.contains(queue) {
            let name = format!("{FORMER_ROW_PREFIX}{queue}");
            rows.push(delete_row(RecordKind::Host, name));
        }
        rows
    }

    /// Records the backout queue of a queue that was defined, altered or deleted.
    pub(super) fn update_queue(&mut self, catalog: &Catalog, queue: &QueueName) {
        if catalog.queues.get(queue).is_none() {
            self.backout_queues.remove(queue);
            self.recorded.remove(queue);
        }
        self.backout_queues.extend(catalog.backout_queue(queue));
    }

    /// Raises or clears `queue-dead-letters`, once per periodic sweep.
    pub(super) fn check(&mut self, cx: &mut Context, now: Timestamp) {
        for ((holder, origin), count) in cx.shared.failing.new_dead_letters.take() {
            if !self.is_holder(&holder) {
                self.recorded.insert(holder.clone());
            }
            let holder = self.holders.entry(holder).or_default();
            holder.arrived(&origin, count);
        }
        let mut has_changed = false;
        self.holders.retain(|queue, holder| {
            let Some(state) = cx.shared.queue_state(queue).filter(|it| it.depth() > 0) else {
                has_changed = true;
                return false;
            };
            holder.start_scan_if_due((state.depth(), state.removals()), now);
            has_changed |= holder.scan.is_some();
            true
        });
        if has_changed {
            self.scan(cx.shared.store.as_ref(), now);
            for (origin, change) in self.changes() {
                cx.report_alarms(&origin, [change], now);
            }
        }
    }
}
