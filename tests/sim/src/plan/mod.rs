//! What a seed stands for. A plan is drawn whole before it runs, and any of its steps may be left
//! out, which is how a failure is shrunk.

mod consumers;
mod draw;
mod faults;
mod payments;
mod spread;
mod spread_draw;

use std::fmt;

use oncue_core::definition::TriggerType;
use oncue_core::names::QueueName;
use oncue_core::time::Millis;

pub(crate) use self::consumers::{
    CLIENTS, CONSUMED, DEFINED, Deed, Occurrence, QUORUM, Submission,
};
pub(crate) use self::faults::{
    Fault, HOSTS, Harm, Mishap, STORE_LEASE, Sharing, Statement, Trap, Whom,
};
pub(crate) use self::payments::{BOOKING, Handling, Incident, Payment};
pub(crate) use self::spread::{
    Address, Conduct, Event, HANDLED, HOMED, Layout, MISSING, Medium, ONLINE, PROTECTED, Parcel,
    RECEIPTS, TICKS, Trouble, UNRESTRICTED, WORKER_TIMEOUT, Weather,
};

/// By how much the clock advances at once. Every length of time in a plan is a multiple.
pub(crate) const TICK: Millis = 10;
pub(crate) const GUARD_INTERVAL: Millis = 100;
/// Within which a sound host has stopped, or handled everything.
pub(crate) const PATIENCE: Millis = 60_000;

pub(crate) type Queue = &'static str;

/// The queues that have a handler, each from a plugin of its name.
pub(crate) const SERVED: [Queue; 3] = ["a", "b", "c"];
/// The one whose handler is of trigger style.
pub(crate) const TRIGGER_STYLE: Queue = "c";
/// The one that has [`OUT`] as its backout queue.
pub(crate) const WITH_BACKOUT_QUEUE: Queue = "b";
/// Where each successful call leaves a message.
pub(crate) const OUT: Queue = "out";
pub(crate) const DEAD_LETTERS: Queue = "oncue.dead-letter";
pub(crate) const QUEUES: [Queue; 5] = ["a", "b", "c", OUT, DEAD_LETTERS];

pub(crate) const LEASE: Millis = 300;
pub(crate) const DEFERRAL: Millis = 60;
pub(crate) const RETRY_INITIAL: Millis = 30;
pub(crate) const RETRY_MAX: Millis = 100;
pub(crate) const BACKOFF_MAX: Millis = 40;
pub(crate) const LINGER: Millis = 30;
pub(crate) const TRIGGER_DEPTH: usize = 3;
pub(crate) const TRIGGER_MAX_WAIT: Millis = 400;
pub(crate) const HOP_LIMIT: u8 = 3;
/// A `max-depth` that no run reaches.
pub(crate) const DEEP: u64 = 1_000_000;

pub(crate) fn name(queue: Queue) -> QueueName {
    QueueName::new(queue).expect("a queue's name")
}

pub(crate) fn queue_of(name: &QueueName) -> Queue {
    let queue = QUEUES.into_iter().find(|queue| *queue == name.as_str());
    queue.expect("a queue of the plan")
}

/// Everything that happens in one run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// The fault that is planted in the product.
    pub canary: Option<&'static str>,
    pub(crate) setup: Setup,
    /// `None` for one host.
    pub(crate) sharing: Option<Sharing>,
    /// `None` without channels and workers.
    pub(crate) layout: Option<Layout>,
    /// Whether the handlers book payments in a database.
    pub(crate) has_database: bool,
    /// Whether subscribed clients read the queues, instead of handlers.
    pub(crate) has_consumers: bool,
    pub(crate) steps: Vec<Step>,
}

impl Plan {
    /// The numbers of its steps.
    #[must_use]
    pub fn numbers(&self) -> Vec<usize> {
        self.steps.iter().map(|step| step.number).collect()
    }

    /// The same plan with only those steps.
    #[must_use]
    pub fn only(&self, numbers: &[usize]) -> Self {
        let mut plan = self.clone();
        plan.steps.retain(|step| numbers.contains(&step.number));
        plan
    }
}

/// What holds for a whole run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) slots: u32,
    pub(crate) max_tasks: u32,
    pub(crate) batch: usize,
    pub(crate) backout_threshold: u32,
    pub(crate) fifo: bool,
    /// Whether slow handlers give their puts a delay or an expiry.
    pub(crate) has_timed_puts: bool,
    pub(crate) sweep_period: Millis,
    pub(crate) idle_wait: Millis,
    pub(crate) window_rows: usize,
    pub(crate) layer_bytes: u64,
    pub(crate) speeds: Speeds,
}

/// How likely each part is to go next, when it has work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speeds {
    pub(crate) main_loop: usize,
    pub(crate) committer: usize,
    pub(crate) fold: usize,
    pub(crate) answers: usize,
    pub(crate) futures: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) number: usize,
    pub(crate) action: Action,
    /// How many moves the host gets before the next step.
    pub(crate) moves: u32,
    /// Seeds the choices within this step, so that leaving another out changes little.
    pub(crate) chance: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Ask(Request),
    /// The same by a client that vanishes instead of waiting for the answer.
    AskAndVanish(Request),
    Order(Queue, Order),
    /// Time passes, and the host keeps up.
    Pass(Millis),
    /// Time passes, and the disk does not answer.
    Stall(Millis),
    /// Time passes, and the whole process stands still.
    Freeze(Millis),
    SetClock {
        by: i64,
    },
    /// The host comes to rest and all that it shows is compared with the oracle.
    Audit,
    FailNextStart,
    /// The reserve is reached; with `completely` no file can grow.
    FillDisk {
        completely: bool,
    },
    FreeDisk,
    FailDisk {
        after_calls: u32,
    },
    /// The host ends inside a call to its disk or tables, be it during a start.
    Die {
        after_calls: u32,
        end: End,
    },
    Restart(End),
    /// A bit of a file flips, or its end is lost, while the host is down.
    Damage,
    Fault(Fault),
    Spread(Event),
    Payments(Incident),
    Consumers(Occurrence),
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Put(Vec<Letter>),
    Get {
        queue: Queue,
        max: u32,
        wait: Millis,
    },
    GetById,
    Ack,
    Nack,
    Extend,
    Remove,
    Redrive,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Order {
    Pause(bool),
    TriggerOn(bool),
    Trigger(TriggerType),
    TriggerPriority(u8),
    MaxTasks(u32),
    MaxDepth(u64),
    GetEnabled(bool),
    /// A new version of the component comes, or the file is gone.
    Component(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Stop,
    Kill,
    PowerCut,
}

/// A message as its sender means it.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Letter {
    /// Unique in a run. What a handler puts is named after its input: `m7/out`.
    pub(crate) label: String,
    pub(crate) queue: Queue,
    pub(crate) priority: u8,
    pub(crate) group: Option<u8>,
    pub(crate) delay: Option<Millis>,
    pub(crate) expiry: Option<Millis>,
    pub(crate) volatile: bool,
    /// Its label is its idempotency key.
    pub(crate) keyed: bool,
    /// How often the label is repeated in the body.
    pub(crate) padding: usize,
    /// What the handler does at each call; the last one is repeated.
    pub(crate) script: Vec<Act>,
}

impl Letter {
    pub(crate) fn has_timer(&self) -> bool {
        self.delay.is_some() || self.expiry.is_some()
    }

    pub(crate) fn body(&self) -> Vec<u8> {
        format!("{} ", self.label).repeat(1 + self.padding).into()
    }
}

pub(crate) fn label_of(body: &[u8]) -> String {
    let first = body.split(|byte| *byte == b' ').next();
    String::from_utf8_lossy(first.unwrap_or_default()).into()
}

impl fmt::Debug for Letter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} {:?}", self.label, self.queue, self.script)?;
        let options = [
            (self.priority > 0).then(|| format!("priority={}", self.priority)),
            self.group.map(|group| format!("group={group}")),
            self.delay.map(|delay| format!("delay={delay}")),
            self.expiry.map(|expiry| format!("expiry={expiry}")),
            self.volatile.then(|| "volatile".to_owned()),
            self.keyed.then(|| "keyed".to_owned()),
        ];
        let mut options = options.iter().flatten();
        options.try_for_each(|option| write!(f, " {option}"))
    }
}

/// One call of a handler. Each puts to [`OUT`] first, so that a failure has something to undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    Succeed,
    /// Succeeds after a while.
    Dawdle,
    /// Adds one to a counter in its state, and takes a while.
    Count,
    PutTo(Queue),
    /// Puts a message to its own queue that does the same.
    Loop,
    /// Counts, then asks for a retry; in trigger style it backs its unit out.
    BackOut,
    Reject,
    Defer,
    Trap,
    /// Does nothing until its deadline.
    Hang,
    /// The sandbox fails, for no fault of the message.
    HostFails,
    /// The host loses the task without a word.
    Vanish,
}
