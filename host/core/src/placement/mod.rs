//! Step 50 across machines: which of them may run a task, and which is least loaded.
//!
//! Each machine has a [`Ledger`] of its own, which says whether there is room now. This module says
//! whether room would help.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;

use crate::admission::{Demand, Ledger, Shortage};
use crate::canary::canary;
use crate::definition::ProcessAttributes;
use crate::names::{Label, QueueName};
use crate::quantity::{format_bytes, format_count};
use crate::time::{Millis, Timestamp};
use crate::trigger::gate::doubled;

mod offer;

pub use offer::{MAX_COMPONENTS, Offer, WorkerRights};

/// The label, and the name, of the machine that the manager runs on.
pub const HOST: &str = "host";

/// The label of every worker.
pub const WORKER: &str = "worker";

/// Most labels of a machine, and of `runs-on`.
pub const MAX_LABELS: usize = 32;

/// How long a machine is passed over after a failed start, at first and at most; milliseconds.
const FIRST_PENALTY: Millis = 1_000;
const MAX_PENALTY: Millis = 60_000;

/// What a task asks of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Need<'a> {
    pub queue: &'a QueueName,
    pub labels: &'a [Label],
    pub secrets: &'a [String],
    pub digest: &'a str,
    pub demand: Demand,
}

/// A machine as the rule sees it.
#[derive(Clone, Copy, Debug)]
pub struct Machine<'a> {
    pub name: &'a str,
    pub labels: &'a BTreeSet<Label>,
    /// `None` for the host, which may run everything and has loaded everything.
    pub worker: Option<(&'a Offer, &'a WorkerRights)>,
    pub is_drained: bool,
    pub threads: u32,
    pub ledger: &'a Ledger,
}

/// Why a machine cannot run a task, however idle it is. The most lasting comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit<'a> {
    LacksLabel(&'a Label),
    QueueWithheld,
    SecretWithheld(&'a str),
    TooSmall(Shortage),
    Drained,
    Leaving,
    Refused(&'a str),
    Loading,
}

impl<'a> Machine<'a> {
    /// The first of these labels that it does not have.
    #[must_use]
    pub fn lacks<'b>(&self, labels: &'b [Label]) -> Option<&'b Label> {
        let kind = if self.worker.is_some() { WORKER } else { HOST };
        let is_built_in = |label: &Label| [kind, self.name].contains(&label.as_str());
        labels
            .iter()
            .find(|label| !is_built_in(label) && !self.labels.contains(*label))
    }

    /// What of the task its token does not cover.
    #[must_use]
    pub fn forbidden(&self, queue: &QueueName, secrets: &'a [String]) -> Option<Unfit<'a>> {
        let (_, rights) = self.worker?;
        if !rights.covers_queue(queue) && !canary("placement-ignores-token") {
            return Some(Unfit::QueueWithheld);
        }
        rights.withheld(secrets).map(Unfit::SecretWithheld)
    }

    /// Why it takes no tasks at all.
    #[must_use]
    pub fn withdrawn(&self) -> Option<Unfit<'a>> {
        if self.is_drained && !canary("drained-machine-gets-tasks") {
            return Some(Unfit::Drained);
        }
        self.worker?.0.is_leaving.then_some(Unfit::Leaving)
    }

    /// Why it cannot run the task; `None` when it can as soon as it has room.
    #[must_use]
    pub fn unfit(&self, need: &Need<'a>) -> Option<Unfit<'a>> {
        self.lacks(need.labels)
            .map(Unfit::LacksLabel)
            .or_else(|| self.forbidden(need.queue, need.secrets))
            .or_else(|| {
                self.ledger
                    .could_ever(need.demand)
                    .err()
                    .map(Unfit::TooSmall)
            })
            .or_else(|| self.withdrawn())
            .or_else(|| match self.worker?.0.components.get(need.digest) {
                Some(loaded) => loaded.as_ref().err().map(|why| Unfit::Refused(why)),
                None => Some(Unfit::Loading),
            })
    }

    /// A task that has lent its slot is no load.
    #[must_use]
    pub fn load(&self) -> Load {
        Load {
            tasks: self.ledger.in_use().slots,
            threads: self.threads,
        }
    }
}

impl fmt::Display for Machine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.worker {
            Some(_) => write!(f, "worker \"{}\"", self.name),
            None => f.write_str("the host"),
        }
    }
}

impl fmt::Display for Unfit<'_> {
    /// What follows the machine's name in a sentence.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::LacksLabel(label) => write!(f, "lacks the label \"{label}\""),
            Self::QueueWithheld => f.write_str("has a token without the right work on this queue"),
            Self::SecretWithheld(name) => write!(f, "has a token without the secret \"{name}\""),
            Self::TooSmall(Shortage::Slots { .. }) => f.write_str("has no task slots"),
            Self::TooSmall(Shortage::Fuel { wanted, free }) => {
                let (wanted, all) = (format_count(wanted), format_count(free));
                write!(f, "has fuel {all} in all, and a task needs {wanted}")
            }
            Self::TooSmall(
                Shortage::Memory { wanted, free } | Shortage::Headroom { wanted, free },
            ) => {
                let (wanted, all) = (format_bytes(wanted), format_bytes(free));
                write!(f, "has memory {all} in all, and a task needs {wanted}")
            }
            Self::Drained => f.write_str("is drained"),
            Self::Leaving => f.write_str("is stopping"),
            Self::Refused(why) => write!(f, "could not load the component ({why})"),
            Self::Loading => f.write_str("is loading the component"),
        }
    }
}

/// Tasks for each thread.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub tasks: u32,
    pub threads: u32,
}

impl Load {
    #[must_use]
    pub fn compare(self, other: Self) -> Ordering {
        let weight = |a: Self, b: Self| u64::from(a.tasks) * u64::from(b.threads);
        weight(self, other).cmp(&weight(other, self))
    }

    /// Whether one of its tasks, if it ended now, would be started again on `other`. After such a
    /// move the reverse never holds, so tasks do not go back and forth.
    #[must_use]
    pub fn gives_to(self, other: Self) -> bool {
        let tasks = self.tasks.saturating_sub(1);
        other.compare(Self { tasks, ..self }).is_lt()
    }
}

/// Starts of one process that failed on one machine. Until the penalty ends, the machine is chosen
/// only where no other fits.
#[derive(Clone, Debug, Default)]
pub struct Penalty {
    failures: u32,
    pub until: Timestamp,
    pub why: String,
}

impl Penalty {
    /// Starts that were under way together count once.
    pub fn add(&mut self, why: &str, now: Timestamp) {
        self.failures = self.failures.saturating_add(u32::from(now >= self.until));
        let doublings = self.failures.saturating_sub(1);
        self.until = now.after(doubled(FIRST_PENALTY, doublings, MAX_PENALTY));
        self.why = offer::one_line(why);
    }
}

impl ProcessAttributes {
    /// Whether `runs-on` keeps its tasks from every worker.
    #[must_use]
    pub fn is_host_only(&self) -> bool {
        self.runs_on.iter().any(|label| label.as_str() == HOST)
    }

    /// Whether its demand must fit the host's capacity. That cannot depend on which workers are
    /// connected: at a start none is.
    #[must_use]
    pub fn must_fit_host(&self) -> bool {
        self.runs_on.is_empty() || self.is_host_only()
    }
}
