//! The final count: where each parcel has ended, and by which calls.

use std::collections::BTreeMap;

use bytes::Bytes;
use oncue_core::message::{DeadLetterReason, Message};
use oncue_core::names::QueueName;
use oncue_core::outcome::CallEnd;
use oncue_core::time::Timestamp;
use oncue_store::{Browse, Store, StoreError};

use super::{Entry, Label, Ledger};
use crate::plan::{
    Address, Conduct, DEAD_LETTERS, HANDLED, HOMED, MISSING, OUT, Queue, RECEIPTS, TICKS, label_of,
    name,
};

/// More messages than a run has.
const ALL: usize = 1_000;

pub(crate) struct Found {
    pub(crate) message: Message,
    pub(crate) body: Bytes,
}

pub(crate) fn read_queue(store: &dyn Store, queue: QueueName) -> Result<Vec<Found>, StoreError> {
    let browse = Browse {
        queue,
        cursor: None,
        max: ALL,
        now: Timestamp(0),
        ready_only: false,
    };
    let mut all = Vec::new();
    for message in store
        .browse(&browse)?
        .messages
        .into_iter()
        .map(|it| it.message)
    {
        let body = store.read_body(&message.body, 0, message.header.size)?;
        all.push(Found { message, body });
    }
    Ok(all)
}

/// What has come to rest in one store.
pub(crate) struct Holdings {
    /// Of `out`, and dead letters.
    ended: Vec<Found>,
    receipts: Vec<Found>,
    ticks: Vec<Found>,
    counters: BTreeMap<Queue, i64>,
}

impl Holdings {
    pub(crate) fn of(store: &dyn Store) -> Result<Self, StoreError> {
        let (mut ended, mut counters) = (read_queue(store, name(OUT))?, BTreeMap::new());
        ended.extend(read_queue(store, name(DEAD_LETTERS))?);
        for plugin in HANDLED {
            for key in store.state_keys(plugin, None, 1)? {
                let value = store.state(plugin, &key)?;
                let sum = value.and_then(|(value, _)| label_of(&value).parse().ok());
                counters.extend(sum.map(|sum| (plugin, sum)));
            }
        }
        Ok(Self {
            ended,
            receipts: read_queue(store, name(RECEIPTS))?,
            ticks: match read_queue(store, name(TICKS)) {
                Err(StoreError::UnknownQueue(_)) => Vec::new(),
                ticks => ticks?,
            },
            counters,
        })
    }
}

/// Where a parcel has ended.
struct Ending<'a> {
    manager: Address,
    label: Label,
    message: &'a Message,
    entry: &'a Entry,
}

impl Ending<'_> {
    fn reason(&self) -> Option<DeadLetterReason> {
        self.message
            .dead_letter
            .as_ref()
            .map(|record| record.reason)
    }
}

impl Ledger {
    /// Takes the holdings of each manager in turn. No parcel is on its way.
    pub(crate) fn check_census(&self, stores: &[Holdings]) {
        let mut endings = Vec::new();
        for (manager, holdings) in stores.iter().enumerate() {
            for Found { message, body } in &holdings.ended {
                let Some(label) = self.identify(message, body) else {
                    return;
                };
                endings.push(Ending {
                    manager,
                    entry: &self.entries[&label.parcel],
                    label,
                    message,
                });
            }
            self.check_counters(manager, holdings);
            self.check_ticks(manager, &holdings.ticks);
        }
        self.entries
            .values()
            .for_each(|entry| self.check_once(entry, &endings));
        for ending in &endings {
            ending
                .label
                .calls
                .iter()
                .for_each(|call| self.check_effect(*call));
            self.check_place(ending);
        }
        endings.retain(|it| it.entry.parcel.group.is_some() && !self.is_rewound(&it.entry.parcel));
        for first in &endings {
            let later = endings
                .iter()
                .filter(|second| first.entry.precedes(second.entry));
            later.for_each(|second| self.check_order(first, second));
        }
        self.check_origins();
    }

    fn check_once(&self, entry: &Entry, endings: &[Ending<'_>]) {
        let parcel = &entry.parcel;
        let own: Vec<_> = endings
            .iter()
            .filter(|it| it.label.parcel == parcel.number)
            .collect();
        ensure!(
            self,
            entry.puts > 0 || own.is_empty(),
            TrueAnswers,
            "{parcel:?} was refused, and is there"
        );
        if own.is_empty() && entry.acknowledged.is_some() {
            ensure!(
                self,
                self.restores.excuses_loss(parcel),
                NothingLost,
                "{parcel:?} is gone"
            );
            self.reach("lost by a restore");
        }
        // What was set aside says of itself that it may have arrived.
        let times = own
            .iter()
            .filter(|it| it.reason() != Some(DeadLetterReason::InDoubt))
            .count();
        if times > 1 {
            let is_excused = self.restores.excuses_double(parcel);
            ensure!(
                self,
                is_excused,
                NothingTwice,
                "{parcel:?} is there {times} times"
            );
            self.reach("doubled by a reset");
        }
    }

    fn check_effect(&self, number: usize) {
        let call = &self.calls[number];
        let (input, end) = (&call.input, &call.end);
        ensure!(
            self,
            *end == Some(CallEnd::Ok),
            WholeUnits,
            "call {number} for {input} took effect after {end:?}"
        );
        ensure!(
            self,
            !call.was_misled,
            TrueAnswers,
            "call {number} for {input} took effect on a wrong guess"
        );
        if call.is_trial {
            self.reach("next version committed");
        }
        if self.layout.is_worker(call.machine) {
            self.reach("handled on a worker");
        }
    }

    fn check_place(&self, ending: &Ending<'_>) {
        let Ending {
            manager,
            label,
            message,
            entry,
        } = ending;
        let stop = entry.parcel.stops[label.calls.len()];
        let is_at = |queue| stop == (queue, *manager);
        let is_right = match ending.reason() {
            None => is_at(OUT),
            Some(DeadLetterReason::Undeliverable) => {
                is_at(MISSING) || (is_at(OUT) && self.limited.contains(manager))
            }
            Some(DeadLetterReason::InDoubt) => self.restores.has_set_aside(*manager),
            Some(DeadLetterReason::Rejected) => {
                entry.parcel.script.get(label.calls.len()) == Some(&Conduct::Reject)
            }
            Some(DeadLetterReason::Backout(_)) => {
                message.attempts.backout_count == self.setup.backout_threshold
            }
            Some(_) => false,
        };
        let (record, attempts) = (&message.dead_letter, message.attempts);
        ensure!(
            self,
            is_right,
            Attempts,
            "{label} ends at manager{manager}: {record:?}, {attempts:?}"
        );
        self.check_attempts(label, attempts);
        self.reach(ending.reason().map_or("arrived", |reason| reason.words().0));
    }

    /// At each stop, the call that took effect for the first came before that for the second.
    fn check_order(&self, first: &Ending<'_>, second: &Ending<'_>) {
        let (one, other) = (&first.label, &second.label);
        for (early, late) in one.calls.iter().zip(&other.calls) {
            let queue = self.calls[*early].queue;
            if queue == HOMED && self.has_cancelled_a_move {
                return;
            }
            ensure!(
                self,
                early < late,
                Order,
                "{other} has overtaken {one} on {queue}"
            );
            let owner = |call: usize| self.layout.owner(self.calls[call].machine);
            if owner(*early) != owner(*late) {
                self.reach("order kept over a move");
            }
        }
        let is_turned_away = |it: &Ending<'_>| it.reason() == Some(DeadLetterReason::Undeliverable);
        // A put at the last stop's own manager is not held behind a channel's dead letter.
        let last_putter = other.calls.last().map(|call| self.calls[*call].machine);
        let came_by_channel = last_putter.is_none_or(|it| self.layout.owner(it) != second.manager);
        if is_turned_away(first) && came_by_channel {
            let has_passed = second.reason().is_none();
            ensure!(
                self,
                !has_passed,
                Order,
                "{other} has overtaken the dead letter {one}"
            );
            if is_turned_away(second) {
                self.reach("group held behind a dead letter");
            }
        }
        let have_arrived = [first, second]
            .iter()
            .all(|it| it.reason().is_none() || is_turned_away(it));
        let is_in_order = first.message.header.id.sequence < second.message.header.id.sequence;
        ensure!(
            self,
            is_in_order || !have_arrived,
            Order,
            "{other} has overtaken {one} on {OUT}"
        );
    }

    /// Each second has one scheduled message, or is counted as missed by the next one.
    fn check_ticks(&self, manager: Address, ticks: &[Found]) {
        let read = |tick: &Found| {
            let property = |wanted: &str| {
                let mut properties = tick.message.header.properties.iter();
                properties.find_map(|(name, value)| (name == wanted).then(|| value.clone()))
            };
            // The seconds of `2026-01-31T12:00:07Z`.
            let second =
                property("oncue-schedule-time").and_then(|it| it.get(17..19)?.parse().ok());
            let missed = property("oncue-schedule-missed").and_then(|it| it.parse().ok());
            (second.expect("a tick has a time"), missed.unwrap_or(0))
        };
        let ticks: Vec<(u64, u64)> = ticks.iter().map(read).collect();
        for ((before, _), (second, missed)) in ticks.iter().zip(ticks.iter().skip(1)) {
            let is_next = (before + 1 + missed) % 60 == *second;
            ensure!(
                self,
                is_next,
                NothingTwice,
                "the schedule of manager{manager} has doubled or lost a time: {ticks:?}"
            );
            self.reach("schedule fired");
        }
    }

    /// The calls that left a receipt were told 1, 2, 3 and so on, up to the stored sum.
    fn check_counters(&self, manager: Address, holdings: &Holdings) {
        let mut told = BTreeMap::<_, Vec<_>>::new();
        for Found { message, body } in &holdings.receipts {
            let number = Label::read(body).and_then(|mut label| label.calls.pop());
            let number = number.expect("a receipt names its call");
            self.check_effect(number);
            let (sum, id) = self.calls[number].counted.unzip();
            ensure!(
                self,
                id == Some(message.header.id),
                TrueAnswers,
                "call {number} was told a wrong id"
            );
            told.entry(self.calls[number].queue)
                .or_default()
                .extend(sum);
        }
        for plugin in HANDLED {
            let stored = holdings.counters.get(plugin).copied().unwrap_or(0);
            let mut sums = told.remove(plugin).unwrap_or_default();
            sums.sort_unstable();
            let is_right = sums.iter().copied().eq(1..=stored);
            ensure!(
                self,
                is_right,
                WholeUnits,
                "{plugin} at manager{manager} has {stored} after {sums:?}"
            );
        }
    }
}

impl Entry {
    /// Whether both are of one group, and their client can tell that this one was put first.
    fn precedes(&self, other: &Self) -> bool {
        let is_one_unit =
            self.first_put == other.first_put && self.acknowledged == other.acknowledged;
        self.parcel.group == other.parcel.group
            && self.acknowledged.is_some_and(|at| {
                at < other.first_put || (is_one_unit && self.parcel.number < other.parcel.number)
            })
    }
}
