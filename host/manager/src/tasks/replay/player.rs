//! Supplies a replayed handler with the inputs from a recording.
//!
//! Each operation gets the first unused result of an equal recorded operation, so another version
//! of the handler may perform its operations in a different order. Clocks and random numbers
//! continue when the recorded values run out. No result is invented for an operation that was not
//! recorded; the replay ends as diverged instead. Inputs that were shifted or skipped are reported
//! with the result, as is the order of the operations, since both can turn a failure into a
//! success.

use std::collections::BTreeMap;

use bytes::Bytes;
use oncue_core::names::QueueName;
use oncue_core::outcome::{CallEnd, Outcome};
use tokio::sync::oneshot;

use super::missed_errors::CallKinds;
use crate::contract::port::PutRequest;
use crate::contract::recording::{Answer, Call, GuestClock, Recording};
use crate::contract::replay::{
    AlteredInput, Arguments, Difference, IdShift, RefusedPut, ReplayEnd, Replayed,
    is_refusal_by_queue,
};
use crate::contract::routing::Publish;
use crate::contract::task::TaskCost;
use crate::tasks::progress::{backtrace, detail, outcome};

/// The maximum number of puts that a replay reports.
const MAX_PUTS: usize = 100;

/// The maximum number of bytes of each outgoing message body that are shown in the result of a
/// replay.
const MAX_PUT_BYTES: usize = 4 << 10;

/// The maximum number of destinations whose largest put a replay reports.
const MAX_DESTINATIONS: usize = 10_000;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// Tracks how many of one clock's recorded readings the replay has used.
#[derive(Clone, Copy, Default)]
struct ClockPosition {
    next: usize,
    /// A pair of simultaneous readings, `(replayed time, real time)`. Once a replay has used all
    /// recorded clock values, its clock advances in real time from this point.
    anchor: Option<(u64, u64)>,
    /// Whether the handler read the clock more often than was recorded.
    is_overrun: bool,
}

pub(super) struct Player {
    pub(super) recording: Recording,
    used: Vec<bool>,
    first_unused: usize,
    order: Vec<Option<usize>>,
    arguments: BTreeMap<usize, Arguments>,
    kinds: CallKinds,
    clocks: [ClockPosition; 3],
    more_random: fastrand::Rng,
    /// The offset for the ids of puts that have no recorded result.
    pub(super) id_shift: IdShift,
    /// The number of queues that was returned for a publish without a recorded result.
    pub(super) assumed_queues: Option<u32>,
    /// The number of random bytes that the handler has read.
    drawn: usize,
    /// Whether the handler asked to wait for a message or a reply. A replay skips such waits, so
    /// its timing may differ from the original run.
    pub(super) has_skipped_wait: bool,
    /// Whether the handler read a value that it wrote and that could have expired by then.
    pub(super) has_read_expiring: bool,
    /// The first get that asked to wait for a message and received a recorded empty result.
    pub(super) empty_wait: Option<Call>,
    /// The replay's in-memory copy of the handler's key-value state. It holds the entries that the
    /// handler has read or written in committed units of work. `None` means that the key does not
    /// exist.
    pub(super) state: BTreeMap<String, Option<Bytes>>,
    puts: Vec<(QueueName, Bytes)>,
    largest_puts: BTreeMap<QueueName, u64>,
    refused_puts: Vec<RefusedPut>,
    difference: Option<Difference>,
    pub(super) end: Option<ReplayEnd>,
    done: Option<oneshot::Sender<Replayed>>,
}

impl Player {
    pub(super) fn new(recording: Recording, done: oneshot::Sender<Replayed>) -> Self {
        Self {
            used: vec![false; recording.calls.len()],
            more_random: fastrand::Rng::with_seed(recording.time.0),
            id_shift: IdShift::of(&recording),
            assumed_queues: None,
            recording,
            first_unused: 0,
            order: Vec::new(),
            arguments: BTreeMap::new(),
            kinds: CallKinds::default(),
            drawn: 0,
            has_skipped_wait: false,
            has_read_expiring: false,
            empty_wait: None,
            clocks: Default::default(),
            state: BTreeMap::new(),
            puts: Vec::new(),
            largest_puts: BTreeMap::new(),
            refused_puts: Vec::new(),
            difference: None,
            end: None,
            done: Some(done),
        }
    }

    /// Sends the result of the replay to the waiting caller. Sends nothing if the task ended before
    /// the replay had an outcome.
    pub(super) fn finish(&mut self, cost: TaskCost) {
        if let (Some(done), Some(end)) = (self.done.take(), self.end.take()) {
            // The caller may have stopped waiting.
            let _ = done.send(Replayed {
                end,
                difference: self.difference.take(),
                order: std::mem::take(&mut self.order),
                altered_inputs: self.altered_inputs(),
                puts: std::mem::take(&mut self.puts),
                largest_puts: std::mem::take(&mut self.largest_puts),
                refused_puts: std::mem::take(&mut self.refused_puts),
                empty_wait: self.empty_wait.take(),
                arguments: std::mem::take(&mut self.arguments),
                cost,
            });
        }
    }

    /// Returns the index of the first recorded operation that equals `call` and has not been
    /// replayed yet.
    pub(super) fn find(&self, call: &Call) -> Option<usize> {
        (self.first_unused..self.used.len())
            .find(|at| !self.used[*at] && self.recording.calls[*at].call == *call)
    }

    /// Stores the unrecorded arguments of `call`. Call this before taking the call's result.
    pub(super) fn note_arguments(&mut self, call: &Call, arguments: Arguments) {
        if let Some(index) = self.find(call) {
            self.arguments.insert(index, arguments);
        }
    }

    /// Returns the recorded result of a call, and marks it as used.
    pub(super) fn take(&mut self, call: &Call) -> Option<Answer> {
        self.kinds.add(call);
        let found = self.find(call);
        if found != Some(self.first_unused) {
            self.differs(Some(call));
        }
        // Merging consecutive unrecorded calls bounds the list by the size of the recording.
        if self.order.last() != Some(&found) {
            self.order.push(found);
        }
        let found = found?;
        self.used[found] = true;
        while self.used.get(self.first_unused) == Some(&true) {
            self.first_unused += 1;
        }
        Some(self.recording.calls[found].answer.clone())
    }

    /// Returns the recorded result of this put, or `None` if the recording has none.
    pub(super) fn take_put(&mut self, request: &PutRequest) -> Option<Answer> {
        // A replay may put more messages to a queue than the original run did. If the last recorded
        // put to that queue failed, the extra puts get the same error.
        let queue = request.queue.clone();
        self.take_output(queue.clone(), &request.body, Call::Put { queue })
    }

    /// Returns the recorded result of this publish, or `None` if the recording has none.
    pub(super) fn take_publish(&mut self, publish: &Publish) -> Option<Answer> {
        // A replay may publish more messages to an exchange than the original run did. If the last
        // recorded publish to that exchange failed, the extra publishes get the same error.
        let exchange = publish.exchange.clone();
        self.take_output(
            exchange.stand_in(),
            &publish.body,
            Call::Publish { exchange },
        )
    }

    /// Notes that the replay accepted a body of `size` bytes for `queue`.
    pub(super) fn accepted(&mut self, queue: QueueName, size: usize) {
        if self.largest_puts.len() < MAX_DESTINATIONS || self.largest_puts.contains_key(&queue) {
            let largest = self.largest_puts.entry(queue).or_default();
            *largest = (*largest).max(size as u64);
        }
    }

    fn take_output(&mut self, queue: QueueName, body: &[u8], call: Call) -> Option<Answer> {
        if self.puts.len() < MAX_PUTS {
            let shown = &body[..body.len().min(MAX_PUT_BYTES)];
            self.puts.push((queue, Bytes::copy_from_slice(shown)));
        }
        let answer = self.take(&call).or_else(|| {
            let last = self
                .recording
                .calls
                .iter()
                .rfind(|entry| entry.call == call)?;
            matches!(last.answer, Answer::Refused(_)).then(|| last.answer.clone())
        });
        if let Some(Answer::Refused(error)) = &answer
            && is_refusal_by_queue(error)
            && self.refused_puts.len() < MAX_PUTS
        {
            let (size, error) = (body.len() as u64, error.clone());
            self.refused_puts.push(RefusedPut { call, size, error });
        }
        answer
    }

    fn differs(&mut self, replayed: Option<&Call>) {
        let recorded = self
            .recording
            .calls
            .get(self.first_unused)
            .map(|entry| &entry.call);
        if self.difference.is_none() && self.end.is_none() && recorded != replayed {
            self.difference = Some(Difference {
                number: self.first_unused + 1,
                recorded: recorded.cloned(),
                replayed: replayed.cloned(),
            });
        }
    }

    /// Returns the next value that the handler read from `clock` in the original run.
    ///
    /// Once those values run out, time advances at the rate of the real clock, whose current value
    /// is `real`.
    pub(super) fn read(&mut self, clock: GuestClock, real: u64) -> u64 {
        let position = &mut self.clocks[clock as usize];
        if let Some(reading) = self.recording.clocks.of(clock).get(position.next) {
            *position = ClockPosition {
                next: position.next + 1,
                anchor: Some((*reading, real)),
                is_overrun: false,
            };
            return *reading;
        }
        position.is_overrun = true;
        let start = match clock {
            GuestClock::Wall => self.recording.time.0.saturating_mul(NANOS_PER_MILLI),
            GuestClock::Monotonic => real,
            GuestClock::TimeLeft => return real,
        };
        let (reading, then) = *position.anchor.get_or_insert((start, real));
        reading.saturating_add(real.saturating_sub(then))
    }

    pub(super) fn draw(&mut self, bytes: &mut [u8]) {
        let left = self
            .recording
            .random
            .0
            .get(self.drawn..)
            .unwrap_or_default();
        self.drawn = self.drawn.saturating_add(bytes.len());
        let (recorded, more) = bytes.split_at_mut(bytes.len().min(left.len()));
        recorded.copy_from_slice(&left[..recorded.len()]);
        self.more_random.fill(more);
    }

    /// Returns the ways in which the replay could not reproduce the original run's conditions. For
    /// example, the handler read a different number of random bytes, or a wait was skipped.
    fn altered_inputs(&self) -> Vec<AlteredInput> {
        let mut altered = Vec::new();
        // A recording does not say where each draw began, so one more draw shifts all later ones.
        // If either run drew nothing, its end does not depend on random numbers.
        let (recorded, drawn) = (self.recording.random.0.len(), self.drawn);
        if recorded != drawn && recorded > 0 && drawn > 0 {
            altered.push(AlteredInput::Random { recorded, drawn });
        }
        // The recorded readings show the wait to the handler, unless extra readings shift them.
        let is_shifted = |clock: &ClockPosition| clock.is_overrun && clock.next > 1;
        let time_matters =
            self.recording.outcome == Outcome::PastDeadline || self.clocks.iter().any(is_shifted);
        if self.has_skipped_wait && time_matters {
            altered.push(AlteredInput::SkippedWait);
        }
        if self.has_read_expiring {
            altered.push(AlteredInput::StateExpiry);
        }
        let mut answers = self.recording.calls.iter().map(|entry| &entry.answer);
        if let Some(assumed) = self.assumed_queues
            && answers.any(|it| matches!(it, Answer::Queues(queues) if *queues != assumed))
        {
            altered.push(AlteredInput::QueueCount);
        }
        altered.extend(self.kinds.missed_error(&self.recording.calls, &self.used));
        altered
    }

    /// Records the outcome of the replayed handler call.
    pub(super) fn ended(&mut self, end: &CallEnd) {
        // A handler that calls `get` itself may succeed without fetching the message that
        // originally failed. The replay has then not tested that message, so it counts as diverged.
        self.differs(None);
        let entries = || self.recording.calls.iter().zip(&self.used);
        let was_got = |id| {
            entries().any(|(entry, used)| match &entry.answer {
                Answer::Message(got) => *used && got.0.message.header.id == id,
                _ => false,
            })
        };
        let missed = self.recording.failed_on.iter().find(|id| !was_got(**id));
        let end = match (outcome(end), missed) {
            (Outcome::Committed, Some(id)) if self.recording.message.is_none() => {
                ReplayEnd::Diverged(format!(
                    "the handler returned without getting message {id}, on \
                    which the original run failed"
                ))
            }
            (outcome, _) => ReplayEnd::Ended {
                outcome,
                detail: detail(end),
                backtrace: backtrace(end),
            },
        };
        self.end.get_or_insert(end);
    }
}
