//! Step 50: the ledger of task slots, memory and fuel. All that a task needs is reserved, or none.
//!
//! The ledger is arithmetic: it measures nothing and enforces nothing. A [`Grant`] cannot be copied
//! and must be given back; one that is dropped instead is a fault of ours, seen in debug builds.
//! Among many small tasks a large one would wait for ever; so for the queue that waits longest, and
//! for that one only, freed capacity is set aside.
//!
//! Fuel is work that was promised, and nothing runs out when more is promised. So it only bounds
//! how many tasks run side by side: a queue without a task is never refused for what others hold.

use std::collections::{BTreeMap, BTreeSet};

use crate::names::QueueName;
use crate::time::{Millis, Timestamp};

mod resources;

pub use resources::{Demand, RefusalCounts, Resources, Shortage};

/// After waiting so long for resources, milliseconds, a queue has freed capacity set aside for it.
pub const STARVED_AFTER: Millis = 1_000;

/// What one task holds. Given back by [`Ledger::give_back`]; never just dropped.
#[derive(Debug)]
#[must_use = "a grant that is not given back is lost to the ledger"]
pub struct Grant {
    id: u64,
    demand: Demand,
    /// Its queue had no other task.
    is_first: bool,
    returned: bool,
}

impl Grant {
    /// Identity within the ledger.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// What it grants.
    #[must_use]
    pub fn demand(&self) -> Demand {
        self.demand
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        // A panic elsewhere has already lost more than this.
        debug_assert!(
            self.returned || std::thread::panicking(),
            "grant {} was dropped, not given back",
            self.id
        );
    }
}

#[derive(Clone, Copy, Debug)]
struct WaitingQueue {
    since: Timestamp,
    demand: Demand,
}

/// Capacity, what is granted of it, and who waits.
#[derive(Debug, Default)]
pub struct Ledger {
    capacity: Resources,
    in_use: Resources,
    /// What each grant holds at present: a lent slot and lent fuel are not counted.
    grants: BTreeMap<u64, Resources>,
    /// Most grants at a time, lent slots or not; `None` when the sandbox sets no bound.
    instances: Option<u32>,
    next_id: u64,
    headroom: Option<u64>,
    refused: RefusalCounts,
    waiting: BTreeMap<QueueName, WaitingQueue>,
    /// Those that wait for a slot or memory, longest first.
    longest: BTreeSet<(Timestamp, QueueName)>,
    /// Those that wait for fuel, longest first. Each has a task, so nothing is set aside for them.
    short_of_fuel: BTreeSet<(Timestamp, QueueName)>,
}

impl Ledger {
    /// An empty ledger.
    #[must_use]
    pub fn new(capacity: Resources) -> Self {
        Self {
            capacity,
            ..Self::default()
        }
    }

    /// The same for a sandbox that holds so many instances. A task that lends its slot keeps its
    /// instance, so the slot is of use to another only while the sandbox has room.
    #[must_use]
    pub fn with_instances(self, instances: Option<u32>) -> Self {
        Self { instances, ..self }
    }

    /// Reserves a slot, memory and fuel for a queue's next task, all or none. A refused queue waits
    /// from then on, until it is granted or [forgotten](Self::forget).
    ///
    /// # Errors
    /// The first resource that lacks.
    pub fn reserve(
        &mut self,
        queue: &QueueName,
        demand: Demand,
        now: Timestamp,
    ) -> Result<Grant, Shortage> {
        self.grant(queue, demand, false, now)
    }

    /// As [`Self::reserve`], for a queue that has no task: the fuel of others does not count.
    ///
    /// # Errors
    /// The first resource that lacks.
    pub fn reserve_first(
        &mut self,
        queue: &QueueName,
        demand: Demand,
        now: Timestamp,
    ) -> Result<Grant, Shortage> {
        self.grant(queue, demand, true, now)
    }

    fn grant(
        &mut self,
        queue: &QueueName,
        demand: Demand,
        is_first: bool,
        now: Timestamp,
    ) -> Result<Grant, Shortage> {
        let wanted = Resources::of(demand);
        self.admit(queue, wanted, Resources::default(), is_first, now)?;
        self.next_id += 1;
        let id = self.next_id;
        self.grants.insert(id, wanted);
        self.in_use = self.in_use.plus(wanted);
        Ok(Grant {
            id,
            demand,
            is_first,
            returned: false,
        })
    }

    /// Changes what a grant holds, whole or not at all; its own amounts count as free.
    ///
    /// # Errors
    /// The unchanged grant, and the first resource that lacks.
    pub fn exchange(
        &mut self,
        queue: &QueueName,
        mut grant: Grant,
        demand: Demand,
        now: Timestamp,
    ) -> Result<Grant, (Grant, Shortage)> {
        let own = self.holding(&grant);
        let wanted = Resources {
            slots: own.slots,
            ..Resources::of(demand)
        };
        if let Err(refusal) = self.admit(queue, wanted, own, grant.is_first, now) {
            return Err((grant, refusal));
        }
        self.in_use = self.in_use.less(own).plus(wanted);
        self.grants.insert(grant.id, wanted);
        grant.demand = demand;
        Ok(grant)
    }

    /// Takes a grant back.
    pub fn give_back(&mut self, mut grant: Grant) {
        grant.returned = true;
        let own = self.grants.remove(&grant.id);
        debug_assert!(own.is_some(), "grant {} is of another ledger", grant.id);
        self.in_use = self.in_use.less(own.unwrap_or_default());
    }

    /// A task that waits for a reply gives its slot back, and keeps the rest.
    pub fn lend_slot(&mut self, grant: &Grant) {
        self.set_slots(grant, 0);
    }

    /// The task goes on. What it waits for is there, so nothing that is set aside stands before it.
    ///
    /// # Errors
    /// No slot is free: ask again when one is.
    pub fn retake_slot(&mut self, grant: &Grant) -> Result<(), Shortage> {
        let held = self.holding(grant).slots > 0;
        if !held && self.free().slots == 0 {
            return Err(Shortage::Slots {
                slots: self.capacity.slots,
            });
        }
        self.set_slots(grant, 1);
        Ok(())
    }

    fn set_slots(&mut self, grant: &Grant, slots: u32) {
        if let Some(own) = self.grants.get_mut(&grant.id) {
            self.in_use.slots = self
                .in_use
                .slots
                .saturating_sub(own.slots)
                .saturating_add(slots);
            own.slots = slots;
        }
    }

    /// A task that waits lends its fuel. It has it back when it works again, free or not.
    pub fn lend_fuel(&mut self, grant: &Grant, is_lent: bool) {
        if let Some(own) = self.grants.get_mut(&grant.id) {
            let others = self.in_use.fuel.saturating_sub(own.fuel);
            own.fuel = if is_lent { 0 } else { grant.demand.fuel };
            self.in_use.fuel = others.saturating_add(own.fuel);
        }
    }

    /// What a grant holds at present, without what it has lent.
    #[must_use]
    pub fn holding(&self, grant: &Grant) -> Resources {
        self.grants.get(&grant.id).copied().unwrap_or_default()
    }

    fn admit(
        &mut self,
        queue: &QueueName,
        wanted: Resources,
        own: Resources,
        is_first: bool,
        now: Timestamp,
    ) -> Result<(), Shortage> {
        let demand = Demand {
            memory: wanted.memory,
            fuel: wanted.fuel,
        };
        match self.lacking(queue, wanted, own, is_first, now) {
            None => {
                self.forget(queue);
                Ok(())
            }
            Some(refusal) => {
                self.refused.count(refusal);
                let curable = !matches!(refusal, Shortage::Headroom { .. });
                if curable && self.could_ever(demand).is_ok() {
                    self.wait(queue, demand, refusal, now);
                } else {
                    self.forget(queue);
                }
                Err(refusal)
            }
        }
    }

    /// What a reservation would be refused for now; `is_first` as in [`Self::reserve_first`].
    #[must_use]
    pub fn lacks(
        &self,
        queue: &QueueName,
        demand: Demand,
        is_first: bool,
        now: Timestamp,
    ) -> Option<Shortage> {
        self.lacking(
            queue,
            Resources::of(demand),
            Resources::default(),
            is_first,
            now,
        )
    }

    /// A queue that another machine's ledger has refused waits here too. No refusal is counted.
    pub fn line_up(&mut self, queue: &QueueName, demand: Demand, is_first: bool, now: Timestamp) {
        match self.lacks(queue, demand, is_first, now) {
            None | Some(Shortage::Headroom { .. }) => self.forget(queue),
            Some(refusal) => self.wait(queue, demand, refusal, now),
        }
    }

    /// Whether the queue is among those that [wait](Self::waiting).
    #[must_use]
    pub fn is_awaited_by(&self, queue: &QueueName) -> bool {
        self.waiting.contains_key(queue)
    }

    #[inline]
    fn lacking(
        &self,
        queue: &QueueName,
        wanted: Resources,
        own: Resources,
        is_first: bool,
        now: Timestamp,
    ) -> Option<Shortage> {
        let aside = match self.starved(now) {
            Some((starved, demand)) if starved != queue => Resources::of(demand),
            _ => Resources::default(),
        };
        let free = self.capacity.less(self.in_use.less(own)).less(aside);
        if wanted.slots > free.slots {
            return Some(Shortage::Slots {
                slots: self.capacity.slots,
            });
        }
        if let Some(slots) = self.instances
            && wanted.slots > own.slots
            && self.grants.len() >= slots.saturating_sub(aside.slots) as usize
        {
            return Some(Shortage::Slots { slots });
        }
        if wanted.memory > free.memory {
            return Some(Shortage::Memory {
                wanted: wanted.memory,
                free: free.memory,
            });
        }
        let fuel = if is_first {
            self.capacity.fuel
        } else {
            free.fuel
        };
        if wanted.fuel > fuel {
            return Some(Shortage::Fuel {
                wanted: wanted.fuel,
                free: fuel,
            });
        }
        let more = wanted.memory.saturating_sub(own.memory);
        let headroom = self.headroom.filter(|headroom| more > *headroom)?;
        Some(Shortage::Headroom {
            wanted: more,
            free: headroom,
        })
    }

    fn wait(&mut self, queue: &QueueName, demand: Demand, refusal: Shortage, now: Timestamp) {
        let entry = self
            .waiting
            .entry(queue.clone())
            .or_insert(WaitingQueue { since: now, demand });
        entry.demand = demand;
        let place = (entry.since, queue.clone());
        let (joins, leaves) = match refusal {
            Shortage::Fuel { .. } => (&mut self.short_of_fuel, &mut self.longest),
            _ => (&mut self.longest, &mut self.short_of_fuel),
        };
        leaves.remove(&place);
        joins.insert(place);
    }

    /// The queue waits no longer: it is granted, or has nothing to start.
    pub fn forget(&mut self, queue: &QueueName) {
        if let Some(waiting) = self.waiting.remove(queue) {
            let place = (waiting.since, queue.clone());
            self.longest.remove(&place);
            self.short_of_fuel.remove(&place);
        }
    }

    /// The one queue for which freed capacity is set aside, and what it needs: it waits longest,
    /// for over [`STARVED_AFTER`], and what the running tasks will return can satisfy it.
    #[must_use]
    pub fn starved(&self, now: Timestamp) -> Option<(&QueueName, Demand)> {
        // Who waits for more than the capacity is passed over; there is such a one only after the
        // capacity was lowered.
        self.longest
            .iter()
            .take_while(|(since, _)| now.since(*since) > STARVED_AFTER)
            .filter_map(|(_, queue)| Some((queue, self.waiting.get(queue)?.demand)))
            .find(|(_, demand)| self.could_ever(*demand).is_ok())
    }

    /// The queues held at 52 for want of what tasks will return, longest first. They are to be
    /// asked when capacity is freed; and while there is one, a task whose quantum is spent ends.
    pub fn waiting(&self) -> impl Iterator<Item = &QueueName> {
        self.longest
            .iter()
            .chain(&self.short_of_fuel)
            .map(|(_, queue)| queue)
    }

    /// Whether a queue waits for fuel to start a further task.
    #[must_use]
    pub fn is_short_of_fuel(&self) -> bool {
        !self.short_of_fuel.is_empty()
    }

    /// Whether any queue is held at 52 for want of what tasks will return.
    #[must_use]
    pub fn anyone_waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the demand could be met by an idle host. One that could not is refused at load.
    ///
    /// # Errors
    /// The first resource of which the whole capacity is too little.
    pub fn could_ever(&self, demand: Demand) -> Result<(), Shortage> {
        let Resources {
            slots,
            memory,
            fuel,
        } = self.capacity;
        if slots == 0 {
            Err(Shortage::Slots { slots })
        } else if demand.memory > memory {
            Err(Shortage::Memory {
                wanted: demand.memory,
                free: memory,
            })
        } else if demand.fuel > fuel {
            Err(Shortage::Fuel {
                wanted: demand.fuel,
                free: fuel,
            })
        } else {
            Ok(())
        }
    }

    /// Sets the capacity. When lowered below what is in use, nothing is granted until tasks return.
    pub fn set_capacity(&mut self, capacity: Resources) {
        self.capacity = capacity;
    }

    /// Sets the real memory that the machine has to spare, bytes; `None` when it is not known.
    pub fn set_headroom(&mut self, headroom: Option<u64>) {
        self.headroom = headroom;
    }

    /// The whole.
    #[must_use]
    pub fn capacity(&self) -> Resources {
        self.capacity
    }

    /// What is granted.
    #[must_use]
    pub fn in_use(&self) -> Resources {
        self.in_use
    }

    /// What is not granted, set aside or not.
    #[must_use]
    pub fn free(&self) -> Resources {
        self.capacity.less(self.in_use)
    }

    /// Grants outstanding: as many as tasks in process, at rest.
    #[must_use]
    pub fn grants(&self) -> usize {
        self.grants.len()
    }

    /// How often step 50 stopped at 52.
    #[must_use]
    pub fn refused(&self) -> RefusalCounts {
        self.refused
    }
}

#[cfg(test)]
mod tests;
