//! The oracle for payments. It compares the database's table with the announcements, and knows only
//! what clients, operators and handlers did.

use std::collections::{BTreeMap, BTreeSet};

use crate::auditor::Promise;
use crate::plan::{Handling, Payment, Queue};

struct Entry {
    payment: Payment,
    is_acknowledged: bool,
    /// Whether an operator or a restore may have removed the message before it was booked.
    may_be_removed: bool,
    /// Whether a restore went back to a store without the message, which then has no announcement.
    is_rewound: bool,
    calls: u32,
}

/// Where the payments have ended, as lists of their numbers.
pub(super) struct Census {
    pub(super) booked: Vec<usize>,
    pub(super) announced: Vec<usize>,
    pub(super) dead: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Books {
    entries: BTreeMap<usize, Entry>,
}

impl Books {
    pub(super) fn put_begins(&mut self, payments: &[Payment]) {
        for payment in payments {
            let entry = Entry {
                payment: *payment,
                is_acknowledged: false,
                may_be_removed: false,
                is_rewound: false,
                calls: 0,
            };
            self.entries.insert(payment.number, entry);
        }
    }

    pub(super) fn acknowledged(&mut self, payments: &[Payment]) {
        for payment in payments {
            self.entry(payment.number).is_acknowledged = true;
        }
    }

    fn entry(&mut self, number: usize) -> &mut Entry {
        self.entries
            .get_mut(&number)
            .expect("a payment of the plan")
    }

    /// Counts a call for a payment, and returns what the handler is to do in it.
    pub(super) fn call_begins(&mut self, number: usize) -> Handling {
        let entry = self.entry(number);
        entry.calls += 1;
        match entry.payment.handling {
            Handling::RetryOnce | Handling::DeadlockOnce | Handling::IgnoreErrorOnce
                if entry.calls > 1 =>
            {
                Handling::Succeed
            }
            handling => handling,
        }
    }

    pub(super) fn clear_begins(&mut self, queue: Queue) {
        let entries = self.entries.values_mut();
        for entry in entries.filter(|entry| entry.payment.queue == queue) {
            entry.may_be_removed = true;
        }
    }

    /// Returns the payments whose announcement a restore from a backup of this moment must keep or
    /// bring back. Others may be missing from the backup, or expire before their row is read.
    pub(super) fn covered(&self) -> BTreeSet<usize> {
        let is_covered = |entry: &&Entry| {
            let payment = entry.payment;
            entry.is_acknowledged && payment.is_persistent && payment.expiry.is_none()
        };
        let covered = self.entries.values().filter(is_covered);
        covered.map(|entry| entry.payment.number).collect()
    }

    pub(super) fn restored(&mut self, covered: &BTreeSet<usize>) {
        for (number, entry) in &mut self.entries {
            if !covered.contains(number) {
                (entry.may_be_removed, entry.is_rewound) = (true, true);
            }
        }
    }

    /// Returns the first broken promise.
    pub(super) fn check(&self, census: &Census) -> Result<(), (Promise, String)> {
        for (number, entry) in &self.entries {
            let times = |list: &[usize]| list.iter().filter(|other| *other == number).count();
            let (booked, announced) = (times(&census.booked), times(&census.announced));
            let (dead, payment) = (times(&census.dead), entry.payment);
            // A restored payment that expires becomes a dead letter, even if it was booked.
            let may_be_in_doubt = entry.is_rewound && payment.expiry.is_some();
            let dead = dead.saturating_sub(usize::from(may_be_in_doubt));
            let is_rejected = payment.handling == Handling::Reject;
            let must_end = entry.is_acknowledged
                && !entry.may_be_removed
                && payment.is_persistent
                && payment.expiry.is_none();
            let broken = if booked + dead > 1 || announced > 1 {
                Promise::NothingTwice
            } else if announced > booked
                || (announced < booked && !entry.is_rewound)
                || (is_rejected && booked > 0)
            {
                Promise::WholeUnits
            } else if dead > 0 && !is_rejected {
                Promise::Attempts
            } else if must_end && booked + dead == 0 {
                Promise::NothingLost
            } else {
                continue;
            };
            let detail = format!(
                "{payment:?} is booked {booked} times, announced {announced} times and a dead \
                 letter {dead} times"
            );
            return Err((broken, detail));
        }
        Ok(())
    }
}
