//! The auditor of several machines. It knows what clients, handlers and operators did, and reads
//! the stores. It decodes no request and calls no rule of the product.

mod calls;
mod census;
mod orders;
mod restores;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::message::Message;
use oncue_core::time::{Millis, Timestamp};
use oncue_manager::{ApiError, Clock, ManualClock};
use parking_lot::Mutex;

pub(super) use self::calls::Assignment;
use self::calls::Call;
pub(crate) use self::census::{Found, Holdings, read_queue};
use self::orders::Orders;
use self::restores::Restores;
use super::label::Label;
use crate::auditor::{Finding, Promise, SharedAuditor};
use crate::plan::{Address, Layout, Parcel, Setup};

pub(super) type SharedLedger = Arc<Mutex<Ledger>>;

/// Counts events, since many fall into one millisecond.
type Moment = u64;

/// A parcel that a client has put.
struct Entry {
    parcel: Parcel,
    first_put: Moment,
    acknowledged: Option<Moment>,
    /// Puts that were not refused.
    puts: u32,
}

pub(super) struct Ledger {
    /// Keeps the finding and the trace.
    journal: SharedAuditor,
    time: Arc<ManualClock>,
    layout: Layout,
    setup: Setup,
    moment: Moment,
    entries: BTreeMap<usize, Entry>,
    calls: Vec<Call>,
    /// Each task holds a clone of its machine's.
    tasks: Vec<Arc<()>>,
    /// The last order to drain a machine or take it back, and when by its manager's clock a drain
    /// was confirmed.
    drains: BTreeMap<Address, (Moment, Option<Timestamp>)>,
    /// Until then a call may run beside its repeat.
    overlaps_until: Millis,
    restores: Restores,
    orders: Orders,
    /// Until when the service behind each manager's protected queues is down.
    outages: BTreeMap<Address, Millis>,
    /// Managers whose `out` has had a limit.
    pub(super) limited: BTreeSet<Address>,
    pub(super) has_cancelled_a_move: bool,
}

impl Ledger {
    pub(super) fn new(
        journal: SharedAuditor,
        time: Arc<ManualClock>,
        layout: Layout,
        setup: Setup,
    ) -> Self {
        Self {
            journal,
            time,
            layout,
            setup,
            moment: 0,
            entries: BTreeMap::new(),
            calls: Vec::new(),
            tasks: layout.machines().map(|_| Arc::default()).collect(),
            drains: BTreeMap::new(),
            overlaps_until: 0,
            restores: Restores::default(),
            orders: Orders::default(),
            outages: BTreeMap::new(),
            limited: BTreeSet::new(),
            has_cancelled_a_move: false,
        }
    }

    fn fail(&self, promise: Promise, detail: String) -> Finding {
        self.journal.lock().fail(promise, detail)
    }

    pub(super) fn note(&self, machine: Address, line: fmt::Arguments<'_>) {
        self.journal
            .lock()
            .note(format_args!("  {}: {line}", self.layout.name(machine)));
    }

    pub(super) fn reach(&self, situation: &'static str) {
        self.journal.lock().reach(situation);
    }

    fn next_moment(&mut self) -> Moment {
        self.moment += 1;
        self.moment
    }

    pub(super) fn put_begins(&mut self, parcels: &[Parcel]) {
        let first_put = self.next_moment();
        for parcel in parcels {
            let new = Entry {
                parcel: parcel.clone(),
                first_put,
                acknowledged: None,
                puts: 0,
            };
            self.entries.entry(parcel.number).or_insert(new).puts += 1;
        }
    }

    pub(super) fn put_ends(&mut self, parcels: &[Parcel], answer: &Result<(), ApiError>) {
        let now = self.next_moment();
        for parcel in parcels {
            self.note(
                parcel.source,
                format_args!("put of m{}: {answer:?}", parcel.number),
            );
            let entry = self
                .entries
                .get_mut(&parcel.number)
                .expect("the put has begun");
            match answer {
                Ok(()) => entry.acknowledged = entry.acknowledged.or(Some(now)),
                Err(error) if error.code == Code::CommitUnknown => {}
                Err(_) => entry.puts -= 1,
            }
        }
    }

    pub(super) fn drain_begins(&mut self, machine: Address) -> Moment {
        let order = self.next_moment();
        self.drains.insert(machine, (order, None));
        order
    }

    pub(super) fn drain_is_confirmed(&mut self, machine: Address, order: Moment, at: Timestamp) {
        if self.drains.get(&machine) == Some(&(order, None)) {
            self.drains.insert(machine, (order, Some(at)));
            self.reach("machine drained");
        }
    }

    pub(super) fn outage_begins(&mut self, manager: Address, lasts: Millis) {
        self.outages.insert(manager, self.time.ran() + lasts);
    }

    /// For so long some worker cannot know that its calls were given up.
    pub(super) fn excuse_overlaps(&mut self, millis: Millis) {
        self.overlaps_until = self.overlaps_until.max(self.time.ran() + millis);
    }

    /// The label of a message, if the message is as it was put.
    fn identify(&self, message: &Message, body: &[u8]) -> Option<Label> {
        let header = &message.header;
        let label = Label::read(body).filter(|label| self.entries.contains_key(&label.parcel));
        ensure!(
            self,
            label.is_some(),
            NothingLost,
            "nobody has put {header:?}"
        );
        let label = label?;
        let parcel = &self.entries[&label.parcel].parcel;
        let is_whole = body == label.body(parcel)
            && header.priority == parcel.priority
            && header.group == parcel.group.map(|group| group.to_string())
            && (header.expires.is_some() == parcel.expires || message.dead_letter.is_some())
            && (header.properties.iter()).all(|(name, _)| match name.as_str() {
                "oncue-first-id" => header.group.is_some(),
                "oncue-restored" => self.restores.has_happened(),
                _ => false,
            });
        ensure!(
            self,
            is_whole,
            NothingLost,
            "{label} has changed on its way: {header:?}"
        );
        Some(label)
    }
}
