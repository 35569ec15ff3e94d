//! Observes a handler's host calls during a test, and injects a fault by refusing a call or
//! stopping the handler.
//!
//! The probe also records the queues that the handler uses, so that those covered by a grant
//! pattern can be defined. Calls are numbered from 1 across the whole run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_manager::contract::port::PortError;
use oncue_manager::contract::probe::{Probe, SessionCall};
use oncue_manager::contract::task::Delivered;
use parking_lot::Mutex;

use super::responses::Outside;

/// The maximum number of a handler's calls to the host that a test run records in detail. Further
/// calls are only counted.
const MAX_CALLS: usize = 10_000;

/// The maximum number of queue names that are recorded in one run.
const MAX_QUEUES: usize = 1_000;

/// The fault to inject into a test run. Calls, puts and commits are numbered from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum InjectedFault {
    /// No fault is injected.
    #[default]
    None,
    /// The handler is terminated at its Nth call to the host.
    CutAt(usize),
    /// The handler's Nth put or request is refused as if the queue were full.
    RefusePut(usize),
    /// The handler's Nth successful commit is refused as a state conflict, so that its messages are
    /// delivered again.
    Redeliver(usize),
}

/// The handler's calls to the host that have been recorded so far in a test run.
#[derive(Debug, Default)]
struct Observations {
    calls: Vec<String>,
    counted: usize,
    puts: usize,
    was_injected: bool,
    /// The messages for which an attempt began after the fault was injected.
    attempted_after_fault: BTreeSet<MessageId>,
    queues: BTreeSet<QueueName>,
    failures: BTreeMap<MessageId, (Outcome, String)>,
}

/// Records a handler's host calls in a test run, and injects a fault into one of them.
#[derive(Debug)]
pub(super) struct CallProbe {
    outside: Arc<Outside>,
    injected: InjectedFault,
    seen: Mutex<Observations>,
}

impl CallProbe {
    pub(super) fn new(injected: InjectedFault, outside: Arc<Outside>) -> Self {
        Self {
            outside,
            injected,
            seen: Mutex::default(),
        }
    }

    /// Returns the descriptions of the host calls so far, and the total number of calls.
    pub(super) fn calls(&self) -> (Vec<String>, usize) {
        let seen = self.seen.lock();
        (seen.calls.clone(), seen.counted)
    }

    /// Returns whether the test's planned fault has been injected into one of the handler's calls.
    pub(super) fn was_injected(&self) -> bool {
        self.seen.lock().was_injected
    }

    /// Returns whether an attempt at `message` began after the fault was injected into a call.
    pub(super) fn was_attempted_after_fault(&self, message: MessageId) -> bool {
        self.seen.lock().attempted_after_fault.contains(&message)
    }

    /// Returns the number of puts and requests that the handler has made.
    pub(super) fn puts(&self) -> usize {
        self.seen.lock().puts
    }

    /// Returns the queues that the handler has tried to use.
    pub(super) fn queues(&self) -> BTreeSet<QueueName> {
        self.seen.lock().queues.clone()
    }

    /// Returns the outcome and the reason of a message's latest failed or deferred attempt.
    pub(super) fn last_failure(&self, message: MessageId) -> Option<(Outcome, String)> {
        self.seen.lock().failures.get(&message).cloned()
    }
}

impl Probe for CallProbe {
    fn entered(&self, message: &Delivered) {
        let id = message.message.header.id;
        self.outside.begin_attempt(id);
        let mut seen = self.seen.lock();
        if seen.was_injected {
            seen.attempted_after_fault.insert(id);
        }
    }

    fn failed(&self, message: MessageId, outcome: Outcome, detail: &str) {
        let failure = (outcome, detail.to_owned());
        self.seen.lock().failures.insert(message, failure);
    }

    fn before(&self, call: SessionCall<'_>) -> Result<(), PortError> {
        let mut seen = self.seen.lock();
        seen.counted += 1;
        if seen.calls.len() < MAX_CALLS {
            seen.calls.push(call.to_string());
        }
        let queue = match call {
            SessionCall::Get(queue)
            | SessionCall::Browse(queue)
            | SessionCall::Depth(queue)
            | SessionCall::Put(queue)
            | SessionCall::Request(queue) => Some(queue),
            _ => None,
        };
        if let Some(queue) = queue.filter(|_| seen.queues.len() < MAX_QUEUES) {
            seen.queues.insert(queue.clone());
        }
        let puts_to = match call {
            SessionCall::Put(queue) | SessionCall::Request(queue) => Some(queue),
            _ => None,
        };
        seen.puts += usize::from(puts_to.is_some());
        match (self.injected, puts_to) {
            (InjectedFault::CutAt(number), _) if number == seen.counted => {
                seen.was_injected = true;
                Err(PortError::Cut(format!(
                    "the test stopped the handler at call {number}: {call}"
                )))
            }
            (InjectedFault::RefusePut(number), Some(queue)) if number == seen.puts => {
                seen.was_injected = true;
                Err(PortError::Full(format!(
                    "queue \"{queue}\" is full (the test refuses put {number}); raise \
                     max-depth or drain it [queue-full]"
                )))
            }
            _ => Ok(()),
        }
    }
}
