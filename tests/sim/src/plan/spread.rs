//! The words of a plan for several managers and their workers.

use std::fmt;
use std::ops::Range;

use oncue_core::time::Millis;
use oncue_manager::contract::channel::ResetChoice;

use super::{End, Queue};

/// A machine. Managers come first, then workers.
pub(crate) type Address = usize;

pub(crate) const WORKER_TIMEOUT: Millis = 1_000;

/// The queues with a handler that each manager has.
pub(crate) const HANDLED: [Queue; 4] = ["a", ONLINE, super::TRIGGER_STYLE, HOMED];
/// Its handler is granted the network, so a call cannot be taken back.
pub(crate) const ONLINE: Queue = "b";
/// It has one home among all managers: at first, the first.
pub(crate) const HOMED: Queue = "h";
/// What even a restricted worker's token covers.
pub(crate) const UNRESTRICTED: [&str; 3] = ["a", ONLINE, HOMED];
/// Where a call that counts leaves a message, at its own manager.
pub(crate) const RECEIPTS: Queue = "receipts";
/// Where a schedule puts a message each second.
pub(crate) const TICKS: Queue = "ticks";
/// The queues that get a circuit breaker, and whose handlers fail in an outage.
pub(crate) const PROTECTED: [Queue; 2] = ["a", HOMED];
/// No manager has it.
pub(crate) const MISSING: Queue = "missing";

/// The machines of a run, and what holds for all of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) managers: usize,
    /// In all. They are dealt out to the managers.
    pub(crate) workers: usize,
    /// The number of managers, from the first, that have two hosts and a shared store.
    pub(crate) shared_stores: usize,
    pub(crate) worker_timeout: Millis,
    /// A manager that has a worker runs no task itself.
    pub(crate) spares_hosts: bool,
    pub(crate) prefetch: u32,
    pub(crate) channel_batch: u32,
}

impl Layout {
    pub(crate) fn managers(&self) -> Range<Address> {
        0..self.managers
    }

    pub(crate) fn machines(&self) -> Range<Address> {
        0..self.managers + self.workers
    }

    /// Each sender with each receiver.
    pub(crate) fn channels(self) -> impl Iterator<Item = (Address, Address)> {
        self.managers()
            .flat_map(move |from| self.peers(from).map(move |to| (from, to)))
    }

    pub(crate) fn peers(self, manager: Address) -> impl Iterator<Item = Address> {
        self.managers().filter(move |other| *other != manager)
    }

    pub(crate) fn is_worker(&self, machine: Address) -> bool {
        machine >= self.managers
    }

    /// The first of a manager's several workers has a token for some queues only.
    pub(crate) fn is_restricted(&self, machine: Address) -> bool {
        machine / self.managers == 1 && self.machines().contains(&(machine + self.managers))
    }

    /// Whether this is a manager whose processes must run on workers.
    pub(crate) fn is_spared(&self, machine: Address) -> bool {
        self.spares_hosts && machine < self.managers.min(self.workers)
    }

    /// The manager whose tasks a machine runs.
    pub(crate) fn owner(&self, machine: Address) -> Address {
        machine % self.managers
    }

    pub(crate) fn name(&self, machine: Address) -> String {
        let kind = if self.is_worker(machine) {
            "worker"
        } else {
            "manager"
        };
        format!("{kind}{machine}")
    }
}

/// How the network treats packets; the last three in percent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weather {
    pub(crate) latency: Millis,
    pub(crate) losses: u8,
    pub(crate) delays: u8,
    pub(crate) repeats: u8,
}

impl Weather {
    pub(crate) const FAIR: Self = Self {
        latency: 1,
        losses: 0,
        delays: 0,
        repeats: 0,
    };
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// One unit, at the parcels' source. A parcel that was put before is a repeat under its key.
    Put(Vec<Parcel>),
    Pass(Millis),
    Weather(Weather),
    /// Nothing reaches a machine, or leaves it, or neither.
    Partition {
        around: Address,
        inward: bool,
        outward: bool,
        lasts: Millis,
    },
    Trouble(Address, Trouble, Millis),
    /// Ends the owner of a shared store. Its other host takes over after that time.
    Failover(Address, End, Millis),
    Drain(Address, bool),
    /// A new version of each component.
    Reload(Address),
    /// So many more messages fit a manager's `out`; `None` for any number.
    Room(Address, Option<u64>),
    StopChannel(Address, Address),
    /// Resets every stopped channel; with `None`, starts it.
    Resume(Option<ResetChoice>),
    Save(Address, Medium),
    /// From what was saved last.
    Restore(Address),
    /// To that manager, or to the next if it is the home.
    Move(Address),
    CancelMove,
    /// Turns on the breakers and the schedule at every manager.
    Configure,
    /// The service behind a manager's protected queues is down for a while.
    Outage(Address, Millis),
    /// A next version of each component gets a share of the messages, until a reload or restart.
    Rollout {
        at: Address,
        is_bad: bool,
    },
    /// Pauses a queue at those managers.
    Pause(Queue, Vec<Address>),
    /// Pauses the transmission queue of a channel. Unlike a stop, this lets moves use the channel.
    Stall(Address, Address),
    /// Resumes every queue that was paused.
    Unpause,
    /// Redrives what channels could not deliver to a manager's `out`.
    Redrive(Address),
}

/// What befalls a machine for a while.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trouble {
    Down(End),
    Frozen,
    DiskStalls,
    DiskIsFull,
    DiskFails { after_calls: u32 },
    PowerFails { after_calls: u32 },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Medium {
    Backup,
    /// A snapshot of the file system: the store keeps its origin.
    Copy,
}

/// A message that handlers pass on from stop to stop.
#[derive(Clone, Default)]
pub(crate) struct Parcel {
    pub(crate) number: usize,
    pub(crate) source: Address,
    /// The last one has no handler.
    pub(crate) stops: Vec<(Queue, Address)>,
    /// What each of the handlers does with it.
    pub(crate) script: Vec<Conduct>,
    /// All members of a group have the same source and stops.
    pub(crate) group: Option<usize>,
    pub(crate) priority: u8,
    pub(crate) delay: Option<Millis>,
    pub(crate) expires: bool,
    pub(crate) keyed: bool,
    /// Bytes of the body after its label.
    pub(crate) padding: usize,
}

impl fmt::Debug for Parcel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{} from {} to", self.number, self.source)?;
        self.stops
            .iter()
            .try_for_each(|(queue, at)| write!(f, " {queue}@{at}"))?;
        write!(f, " {:?}", self.script)?;
        self.group
            .map_or(Ok(()), |group| write!(f, " group={group}"))
    }
}

/// What a handler does after it has put a parcel to its next stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conduct {
    Succeed,
    Dawdle,
    /// The first call is long, and its worker is cut off for longer than the timeout.
    LoseLink,
    /// Adds one to a counter in its state, and leaves a receipt.
    Count,
    /// Puts to a missing queue too, and succeeds anyway.
    Misaddress,
    RetryOnce,
    DeferOnce,
    Trap,
    Reject,
    /// Kills each worker that runs it, and traps on a host.
    Poison,
}
