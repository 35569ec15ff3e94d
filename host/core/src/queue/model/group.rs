//! Tracks which messages of one message group may be taken, and by which task or consumer. The
//! rules are in the documentation of the parent module.

use std::collections::{BTreeMap, BTreeSet};

use super::order::{Key, key, priority};
use crate::message::{PRIORITIES, Sequence};
use crate::unit_of_work::OwnerId;

/// Whether and how a message blocks the delivery of other messages in its message group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The message is not in flight, delayed or parked. It can be delivered when its turn in the
    /// group comes.
    Free,
    /// The message is held by a task or the queue manager, or is leased to a consumer.
    InFlight(Holder),
    /// The message is waiting for a delay to end or for an operator to act. It blocks the later
    /// messages of its group.
    SetBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    Owner(OwnerId),
    /// The message is leased to a client. Until the lease ends, no other message in the same
    /// message group can be taken.
    Lease,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ModelGroup {
    free: [BTreeSet<Sequence>; PRIORITIES],
    set_back: BTreeSet<Sequence>,
    in_flight: BTreeMap<Holder, usize>,
    /// What this group currently contributes to the queue's indexes and counts, as computed by
    /// [`Self::list`]. The contribution is subtracted again when the group changes.
    pub(super) listed: Listing,
}

/// A summary of one message group: how many of its messages are ready or blocked, and which can be
/// delivered next. The queue builds its counts and indexes from these summaries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    pub(super) ready: [i64; PRIORITIES],
    pub(super) held: i64,
    /// The group's next message, if the group is not reserved for a particular task or consumer.
    pub(super) open: Option<Key>,
    /// The task or consumer for which the group is reserved, paired with the group's next message.
    /// The group is reserved while one of its messages is being processed.
    pub(super) own: Option<(OwnerId, Key)>,
    /// The first ready message of the message group at each priority.
    pub(super) firsts: Vec<Key>,
}

impl ModelGroup {
    pub(super) fn insert(&mut self, key: Key, member_state: MemberState) {
        match member_state {
            MemberState::Free => drop(self.free[priority(key)].insert(key.1)),
            MemberState::SetBack => drop(self.set_back.insert(key.1)),
            MemberState::InFlight(holder) => *self.in_flight.entry(holder).or_default() += 1,
        }
    }

    pub(super) fn remove(&mut self, key: Key, member_state: MemberState) {
        match member_state {
            MemberState::Free => drop(self.free[priority(key)].remove(&key.1)),
            MemberState::SetBack => drop(self.set_back.remove(&key.1)),
            MemberState::InFlight(holder) => {
                let count = self
                    .in_flight
                    .get_mut(&holder)
                    .expect("the member was inserted so");
                *count -= 1;
                if *count == 0 {
                    self.in_flight.remove(&holder);
                }
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.set_back.is_empty()
            && self.in_flight.is_empty()
            && self.free.iter().all(BTreeSet::is_empty)
    }

    /// Returns whether message `sequence` is ready for delivery as far as its message group is
    /// concerned.
    ///
    /// A message is blocked while any message of its group is being processed, or while an earlier
    /// one is waiting for a delay or an operator.
    pub(super) fn is_ready(&self, sequence: Sequence) -> bool {
        self.in_flight.is_empty() && sequence < self.barrier()
    }

    /// Returns the sequence number of the first message that blocks the rest of the group, or
    /// `u64::MAX` if there is none.
    ///
    /// A message blocks later ones while it waits for a delay to end or for an operator to act.
    fn barrier(&self) -> Sequence {
        self.set_back.first().copied().unwrap_or(Sequence(u64::MAX))
    }

    /// Computes how many of this group's messages are ready or blocked, and which can be delivered
    /// next.
    pub(super) fn list(&self) -> Listing {
        let barrier = self.barrier();
        let mut listing = Listing::default();
        let first = self.first_free(barrier);
        if !self.in_flight.is_empty() {
            listing.held = self.free.iter().map(|set| length(set.len())).sum();
            let mut holders = self.in_flight.keys();
            if let (Some(Holder::Owner(owner)), None) = (holders.next(), holders.next()) {
                listing.own = first.map(|key| (*owner, key));
            }
            return listing;
        }
        listing.open = first;
        for (priority, set) in self.free.iter().enumerate() {
            let before = count_before(set, barrier);
            listing.ready[priority] = length(before);
            listing.held += length(set.len() - before);
            if before > 0 {
                listing.firsts.extend(first_of(priority, set));
            }
        }
        listing
    }

    fn first_free(&self, barrier: Sequence) -> Option<Key> {
        let firsts = self
            .free
            .iter()
            .enumerate()
            .filter_map(|(p, set)| first_of(p, set));
        firsts.min_by_key(|key| key.1).filter(|key| key.1 < barrier)
    }
}

fn first_of(priority: usize, set: &BTreeSet<Sequence>) -> Option<Key> {
    let priority = u8::try_from(priority).expect("there are ten priorities");
    set.first().map(|sequence| key(priority, *sequence))
}

fn length(count: usize) -> i64 {
    i64::try_from(count).expect("memory ends before an i64 does")
}

/// Counts the elements of `set` that are less than `barrier`.
fn count_before(set: &BTreeSet<Sequence>, barrier: Sequence) -> usize {
    // Walk both sides of `barrier` together and stop at the end of the shorter side. This is fast
    // because one side is usually empty.
    let (mut before, mut behind) = (set.range(..barrier), set.range(barrier..));
    let mut walked = 0;
    loop {
        match (before.next(), behind.next()) {
            (None, _) => return walked,
            (_, None) => return set.len() - walked,
            _ => walked += 1,
        }
    }
}
