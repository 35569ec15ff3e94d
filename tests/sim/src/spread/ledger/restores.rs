//! What a restore excuses: only parcels that the store has held since it was saved, and those only
//! if a channel on their way has stopped until an operator decided.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::unit_of_work::Unit;
use oncue_manager::contract::channel::{ChannelView, ResetChoice, StopCause};

use super::{Found, Label, Ledger, Moment};
use crate::plan::{Address, HOMED, Parcel};

type Channel = (Address, Address);

#[derive(Default)]
struct Saved {
    at: Moment,
    /// Parcels that were on their way in the store.
    waiting: BTreeSet<usize>,
    /// Parcels that were written to it afterwards.
    written: BTreeSet<usize>,
}

#[derive(Default)]
pub(super) struct Restores {
    saved: BTreeMap<Address, Saved>,
    restored: BTreeSet<Address>,
    /// Parcels that a restore has set back, and when first.
    rewound: BTreeMap<usize, Moment>,
    /// Those whose very put it has undone, which no channel can know.
    forgotten: BTreeSet<usize>,
    resets: Vec<(Channel, Moment, ResetChoice)>,
    /// Channels that were in use when one end got a new origin.
    must_stop: BTreeSet<Channel>,
    /// Some move has been ordered.
    pub(super) has_moves: bool,
}

impl Restores {
    pub(super) fn has_happened(&self) -> bool {
        !self.restored.is_empty()
    }

    /// What operators chose on a parcel's way after it was set back.
    fn choices(&self, parcel: &Parcel) -> Vec<ResetChoice> {
        let stops = parcel.stops.iter().map(|(_, manager)| *manager);
        let way: Vec<_> = [parcel.source]
            .into_iter()
            .chain(stops.clone())
            .zip(stops)
            .collect();
        // The home of that queue may have been any manager.
        let is_anywhere = self.has_moves && parcel.stops.iter().any(|(queue, _)| *queue == HOMED);
        let since = self.rewound.get(&parcel.number).unwrap_or(&Moment::MAX);
        let resets = self
            .resets
            .iter()
            .filter(|(channel, at, _)| (is_anywhere || way.contains(channel)) && at > since);
        resets.map(|(.., choice)| *choice).collect()
    }

    pub(super) fn excuses_loss(&self, parcel: &Parcel) -> bool {
        self.forgotten.contains(&parcel.number) || !self.choices(parcel).is_empty()
    }

    /// Setting aside cannot hold back what a handler puts anew.
    pub(super) fn excuses_double(&self, parcel: &Parcel) -> bool {
        let risks_it = |choice| choice == ResetChoice::Resend || !parcel.script.is_empty();
        self.choices(parcel).into_iter().any(risks_it)
    }

    pub(super) fn has_set_aside(&self, manager: Address) -> bool {
        let mut resets = self.resets.iter();
        resets.any(|((from, _), _, choice)| (*from, *choice) == (manager, ResetChoice::SetAside))
    }
}

impl Ledger {
    pub(crate) fn submitted(&mut self, manager: Address, unit: &Unit) {
        for put in &unit.puts {
            let Some(label) = Label::read(&put.body) else {
                continue;
            };
            self.note(
                manager,
                format_args!("writes {label} to {} as {}", put.queue, put.header.id),
            );
            if let Some(saved) = self.restores.saved.get_mut(&manager) {
                saved.written.insert(label.parcel);
            }
        }
    }

    pub(crate) fn saved(&mut self, manager: Address, waiting: &[Found]) {
        let labels = waiting.iter().filter_map(|found| Label::read(&found.body));
        let waiting = labels.map(|label| label.parcel).collect();
        let saved = Saved {
            at: self.next_moment(),
            waiting,
            written: BTreeSet::new(),
        };
        self.restores.saved.insert(manager, saved);
    }

    pub(crate) fn restored(&mut self, manager: Address) {
        let now = self.next_moment();
        let restores = &mut self.restores;
        let saved = &restores.saved[&manager];
        for number in saved.waiting.union(&saved.written) {
            restores.rewound.entry(*number).or_insert(now);
            let entry = &self.entries[number];
            if entry.parcel.source == manager && entry.acknowledged > Some(saved.at) {
                restores.forgotten.insert(*number);
            }
        }
        restores.restored.insert(manager);
        restores.must_stop.retain(|(from, _)| *from != manager);
        self.orders.restored(manager);
        self.drains
            .retain(|machine, _| self.layout.owner(*machine) != manager);
    }

    pub(crate) fn is_rewound(&self, parcel: &Parcel) -> bool {
        self.restores.rewound.contains_key(&parcel.number)
    }

    pub(crate) fn origin_changes(&mut self, channel: Channel) {
        self.restores.must_stop.insert(channel);
    }

    /// An operator finds a channel stopped.
    pub(crate) fn check_stop(&mut self, (from, to): Channel, view: &ChannelView, cause: StopCause) {
        let detail = view.detail.as_deref().unwrap_or_default();
        self.note(from, format_args!("{detail}"));
        self.reach(cause.as_str());
        self.restores.must_stop.remove(&(from, to));
        let is_told = view.state == "stopped" && detail.contains("oncue channel");
        ensure!(
            self,
            is_told,
            TrueAnswers,
            "a stopped channel names no cure: {view:?}"
        );
        let was_restored = |manager| self.restores.restored.contains(&manager);
        let is_true = match cause {
            StopCause::Operator => true,
            StopCause::SenderRestored => was_restored(from),
            StopCause::ReceiverRestored | StopCause::Gap => was_restored(to),
            StopCause::SenderBehind | StopCause::OtherSender => {
                was_restored(from) || was_restored(to)
            }
            _ => false,
        };
        ensure!(
            self,
            is_true,
            TrueAnswers,
            "untrue, at manager{from}: {detail}"
        );
    }

    pub(crate) fn reset_begins(&mut self, channel: Channel, choice: ResetChoice) {
        let now = self.next_moment();
        self.restores.resets.push((channel, now, choice));
    }

    pub(super) fn check_origins(&self) {
        let silent = &self.restores.must_stop;
        ensure!(
            self,
            silent.is_empty(),
            TrueAnswers,
            "channels went on at a new origin: {silent:?}"
        );
    }
}
