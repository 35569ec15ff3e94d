//! Hears what clients ask, what handlers do and what passes between manager and store, and compares
//! it with the oracle. It draws no random number, so a new check changes no run.

/// Unless the condition holds: notes the broken promise, and returns.
macro_rules! ensure {
    ($auditor:ident, $holds:expr, $promise:ident, $($detail:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            $auditor.fail($crate::auditor::Promise::$promise, format!($($detail)+));
            return Default::default();
        }
    };
}

mod alarms;
mod clients;
mod contents;
mod explain;
mod heir;
mod service;
mod tasks;
mod units;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use oncue_core::message::Sequence;
use oncue_core::time::Millis;
use oncue_manager::{Clock, ManualClock};
use parking_lot::Mutex;

pub(crate) use self::alarms::ALARM_SWEEPS;
pub(crate) use self::clients::Wish;
pub(crate) use self::contents::Contents;
pub(crate) use self::tasks::Call;
pub(crate) use self::units::Submitted;
use crate::oracle::{Effects, Oracle, Rules};
use crate::plan::{Letter, Queue, SERVED, Setup};

pub(crate) type SharedAuditor = Arc<Mutex<Auditor>>;

/// What the product promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// The store holds what was committed, unchanged, and nothing else.
    NothingLost,
    NothingTwice,
    /// A unit has all effects of its successful calls, and none of the others.
    WholeUnits,
    Order,
    /// A message is charged, delayed, moved or removed as its history says.
    Attempts,
    /// What is due happens within the bound.
    Service,
    /// Stalled queues and dead letters have an alarm.
    Alarms,
    /// No start or put goes past a definition or the capacity.
    Limits,
    /// What clients and operators are told is true.
    TrueAnswers,
    /// The host starts on a sound disk, and neither panics nor spins.
    StaysUp,
    /// No host of a shared store is confirmed while another holds the lease.
    OneOwner,
    /// Each of them comes to the same rows.
    SameCopies,
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub promise: Promise,
    pub detail: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.promise, self.detail)
    }
}

/// Whose code runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Actor {
    Recovery,
    MainLoop,
    Task(u64),
    Client(usize),
    /// What the manager finishes for clients that vanished.
    Background,
}

pub(crate) struct Auditor {
    setup: Setup,
    is_shared: bool,
    clock: Arc<ManualClock>,
    /// Steady time less the time that has really passed.
    epoch: Millis,
    pub(crate) oracle: Oracle,
    pub(crate) actor: Actor,
    pub(crate) rules: BTreeMap<Queue, Rules>,
    /// The rules after an order that is not answered yet.
    ordered: BTreeMap<Queue, Rules>,
    /// Batches whose outcome the store could not tell, in order.
    in_doubt: Vec<Vec<Effects>>,
    /// Every message that was submitted, with the number of calls for it.
    letters: BTreeMap<Sequence, (Arc<Letter>, usize)>,
    leases: Vec<clients::Lease>,
    /// Messages that handlers worked on when the process was killed.
    interrupted: BTreeSet<Sequence>,
    process: Process,
    finding: OnceCell<Finding>,
    pub(crate) trace: Option<Vec<String>>,
    /// How often each situation came about.
    pub(crate) reached: BTreeMap<&'static str, u64>,
}

/// What ends with the host's process.
#[derive(Default)]
struct Process {
    tasks: BTreeMap<u64, tasks::Task>,
    wishes: BTreeMap<usize, (Wish, Millis)>,
    /// When a consumer last had each queue open.
    last_consumer: BTreeMap<Queue, Millis>,
    /// When a task of each queue last ended, or failed to start.
    last_end: BTreeMap<Queue, Millis>,
    owed_since: BTreeMap<service::Duty, Millis>,
    alarm_gaps: alarms::Gaps,
    /// Refused units and lapses of the lease. Each may undo calls of the tasks that run.
    refusals: u64,
    is_draining: bool,
}

impl Auditor {
    pub(crate) fn new(setup: Setup, clock: Arc<ManualClock>, is_traced: bool) -> Self {
        Self {
            setup,
            is_shared: false,
            epoch: clock.now().0 - clock.ran(),
            clock,
            oracle: Oracle::default(),
            actor: Actor::Recovery,
            rules: SERVED
                .map(|queue| (queue, Rules::new(setup.max_tasks)))
                .into(),
            ordered: BTreeMap::new(),
            in_doubt: Vec::new(),
            letters: BTreeMap::new(),
            leases: Vec::new(),
            interrupted: BTreeSet::new(),
            process: Process::default(),
            finding: OnceCell::new(),
            trace: is_traced.then(Vec::new),
            reached: BTreeMap::new(),
        }
    }

    pub(crate) fn now(&self) -> Millis {
        self.epoch + self.clock.ran()
    }

    /// Keeps the first finding; what follows it proves nothing.
    pub(crate) fn fail(&self, promise: Promise, detail: String) -> Finding {
        self.finding
            .get_or_init(|| Finding { promise, detail })
            .clone()
    }

    pub(crate) fn verdict(&self) -> Result<(), Finding> {
        self.finding.get().cloned().map_or(Ok(()), Err)
    }

    pub(crate) fn note(&mut self, line: fmt::Arguments<'_>) {
        if let (Some(trace), None) = (&mut self.trace, self.finding.get()) {
            trace.push(format!("{:>6} ms  {line}", self.clock.ran()));
        }
    }

    pub(crate) fn reach(&mut self, situation: &'static str) {
        *self.reached.entry(situation).or_default() += 1;
    }

    fn label(&self, sequence: Sequence) -> &str {
        let known = self.letters.get(&sequence);
        known.map_or("an unknown message", |(letter, _)| &letter.label)
    }

    /// The rules that may be in force: two while an order is under way.
    fn possible_rules(&self, queue: Queue) -> impl Iterator<Item = &Rules> {
        self.rules
            .get(queue)
            .into_iter()
            .chain(self.ordered.get(queue))
    }

    pub(crate) fn host_drains(&mut self) {
        self.process.is_draining = true;
    }

    /// The process is gone; with `leaves_marks` the next one can read what was in flight.
    pub(crate) fn host_ended(&mut self, leaves_marks: bool) {
        let process = std::mem::take(&mut self.process);
        let in_flight = process.tasks.into_values().flat_map(|task| task.working_on);
        self.interrupted = in_flight
            .filter(|_| leaves_marks && !process.is_draining)
            .collect();
        self.actor = Actor::Recovery;
    }

    /// The manager is open and shows `steady`, which may be off by `slip`.
    pub(crate) fn host_recovered(&mut self, steady: Millis, slip: Millis) {
        let off = steady.abs_diff(self.now());
        ensure!(
            self,
            off <= slip,
            Attempts,
            "a restart moved time by {off} ms"
        );
        self.epoch = steady - self.clock.ran();
        for sequence in std::mem::take(&mut self.interrupted) {
            let is_gone = !self.oracle.messages.contains_key(&sequence);
            let label = self.label(sequence);
            ensure!(
                self,
                is_gone,
                Attempts,
                "{label} was in flight and is no suspect"
            );
        }
    }
}
