//! The open unit of work of a task: the messages it took, its puts, and its state reads and writes,
//! with savepoints.
//!
//! This is only bookkeeping and never calls the store. `live::pipeline` turns it into a commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::canary::canary;
use oncue_core::channel::envelope;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{
    Disposition, OwnerId, Put, Revision, Settle, StateRead, StateWrite, Unit,
};

use super::publish_counts::PublishCounts;
use super::reads::CallReads;
use super::request_marks;
use super::request_positions::RequestPositions;
use crate::contract::task::Delivered;
use crate::observe::traces::call::CallTrace;
use crate::queues::{ManagerState, QueueState, state_expiry};
use crate::tasks::rollout::PendingCalls;

/// A message that the unit of work has taken.
#[derive(Clone, Debug)]
pub(crate) struct TakenMessage {
    pub(crate) delivered: Arc<Delivered>,
    /// The action that the commit applies to the message, such as removing it. `None` returns the
    /// message to its queue unchanged.
    pub(crate) disposition: Option<Disposition>,
    /// The index of the message's entry in the file that tracks in-flight messages for crash
    /// recovery.
    pub(crate) in_flight: Option<u32>,
    /// Whether the handler received this message as the reply in a request/reply call.
    pub(crate) is_reply: bool,
    /// Whether the handler sent a request to another queue while processing this message.
    ///
    /// If so, the store holds a `RequestMark` that guards against sending the request twice. The
    /// mark must be deleted together with the message.
    pub(crate) has_requests: bool,
    /// How many requests of the current handler call were sent, or matched with an earlier one.
    pub(crate) accepted_requests: u32,
    /// Whether the handler succeeded for this message. If so, the task's history reports the
    /// message as committed once the unit of work is durable.
    pub(crate) is_done: bool,
    /// Whether the new version in a rollout handled this message.
    pub(crate) is_by_next_version: bool,
    /// The calls that a rollout counts once this message's unit of work is durable.
    pub(crate) rollout_calls: Option<Box<PendingCalls>>,
    /// The tracing spans of the handler call for this message. They are not emitted until the
    /// commit is durable.
    pub(crate) trace: Option<Box<CallTrace>>,
}

impl TakenMessage {
    /// Returns the queue name and sequence number that identify the message in the store.
    pub(crate) fn place(&self) -> (QueueName, Sequence) {
        (
            self.delivered.queue.clone(),
            self.delivered.message.header.id.sequence,
        )
    }
}

#[derive(Debug)]
pub(crate) struct OpenUnit {
    /// The id under which this unit of work has claimed its messages in the store.
    pub(crate) owner: OwnerId,
    pub(crate) taken: Vec<TakenMessage>,
    pub(crate) puts: Vec<Put>,
    /// The bookkeeping for the handler's publishes:
    ///
    /// - the counts to add to the statistics after the commit;
    /// - the destination queues that must still exist at the commit.
    pub(super) publishes: Option<Box<PublishCounts>>,
    /// The puts that forward a message and inherit its expiry. Each entry has the put's id and the
    /// inherited expiry time, beyond which the copy must not live.
    pub(crate) inherited_expiries: Vec<(MessageId, Timestamp)>,
    /// When [`Self::start_timers`] last postponed the delays and expiry times of the puts. This
    /// keeps a second call from adding the same interval again.
    timers_moved: Timestamp,
    /// Whether any put in this unit of work has a delivery delay.
    ///
    /// This includes puts to remote queues. Those carry the delay in their routing data and leave
    /// `Put::due` unset.
    pub(crate) has_delays: bool,
    /// The total size of the bodies and properties in `puts` and of the entries in `writes`, in
    /// bytes.
    pub(crate) output_bytes: u64,
    /// The in-memory size of the messages that the unit of work has taken, in bytes.
    pub(crate) input_bytes: u64,
    /// The revision of each state key at the time it was read.
    pub(crate) reads: BTreeMap<String, Option<Revision>>,
    /// The value that was written to each state key. `None` deletes the key.
    pub(crate) writes: BTreeMap<String, Option<Bytes>>,
    /// The highest hop count among the current call's input messages. Each message that the handler
    /// puts gets this count plus one, which lets the host detect loops between handlers.
    pub(crate) hop: u8,
    /// The message that the handler is working on. If the handler runs its own `get` loop, this is
    /// the most recently fetched message.
    pub(crate) input: Option<MessageId>,
    /// The number of request/reply calls that the handler has made while working on the message
    /// `input`.
    pub(crate) requests: u32,
    /// The positions of those calls, and of the calls of earlier attempts.
    pub(super) request_positions: Option<Box<RequestPositions>>,
    /// The data that the current handler call has read, which is saved if the call fails.
    pub(crate) call_reads: CallReads,
    /// The trace of the current handler call. For a trigger-style handler, the trace covers the
    /// whole unit of work.
    pub(crate) trace: Option<Box<CallTrace>>,
}

/// A position to which a unit of work can be rolled back.
#[derive(Clone, Debug)]
pub(crate) struct Savepoint {
    pub(crate) taken: usize,
    puts: usize,
    publishes: Option<Box<PublishCounts>>,
    output_bytes: u64,
    input_bytes: u64,
    writes: BTreeMap<String, Option<Bytes>>,
}

impl OpenUnit {
    pub(crate) fn new(owner: OwnerId) -> Self {
        Self {
            owner,
            taken: Vec::new(),
            puts: Vec::new(),
            publishes: None,
            inherited_expiries: Vec::new(),
            timers_moved: Timestamp(0),
            has_delays: false,
            output_bytes: 0,
            input_bytes: 0,
            reads: BTreeMap::new(),
            writes: BTreeMap::new(),
            hop: 0,
            input: None,
            requests: 0,
            request_positions: None,
            call_reads: CallReads::default(),
            trace: None,
        }
    }

    /// Returns the bytes that the unit of work keeps in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.input_bytes + self.output_bytes
    }

    /// Returns the first message that the unit of work took from `queue`.
    pub(crate) fn first_from(&self, queue: &QueueName) -> Option<&Delivered> {
        let mut taken = self.taken.iter().map(|taken| &*taken.delivered);
        taken.find(|delivered| delivered.queue == *queue)
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint {
            taken: self.taken.len(),
            puts: self.puts.len(),
            publishes: self.publishes.clone(),
            output_bytes: self.output_bytes,
            input_bytes: self.input_bytes,
            writes: self.writes.clone(),
        }
    }

    /// Discards the puts and key-value writes made since `savepoint`. Returns the messages fetched
    /// since then, which the caller must return to their queues.
    ///
    /// Key-value reads are not discarded, so the commit still detects conflicts on those keys.
    #[must_use]
    pub(crate) fn roll_back(&mut self, savepoint: &Savepoint) -> Vec<TakenMessage> {
        if !canary("failed-call-keeps-puts") {
            self.puts.truncate(savepoint.puts);
        }
        self.publishes.clone_from(&savepoint.publishes);
        self.output_bytes = savepoint.output_bytes;
        self.input_bytes = savepoint.input_bytes;
        if !canary("failed-call-keeps-state") {
            self.writes.clone_from(&savepoint.writes);
        }
        self.taken.split_off(savepoint.taken.min(self.taken.len()))
    }

    /// Returns the messages taken and the puts made since `savepoint`.
    pub(crate) fn since(&self, savepoint: &Savepoint) -> (&[TakenMessage], &[Put]) {
        let taken = self.taken.get(savepoint.taken..).unwrap_or_default();
        let puts = self.puts.get(savepoint.puts..).unwrap_or_default();
        (taken, puts)
    }

    /// Adds an input message to the unit of work. `in_flight` is the index of the message's entry
    /// in the crash recovery file, if it has one.
    pub(crate) fn got(&mut self, delivered: Arc<Delivered>, in_flight: Option<u32>) {
        self.hop = self.hop.max(delivered.message.header.hop_count);
        self.input_bytes += delivered.bytes_in_memory();
        if self.taken.is_empty() {
            // Most units have one message, and `push` alone would allocate room for four.
            self.taken.reserve_exact(1);
        }
        self.taken.push(TakenMessage {
            delivered,
            disposition: None,
            in_flight,
            is_reply: false,
            has_requests: false,
            accepted_requests: 0,
            is_done: false,
            is_by_next_version: false,
            rollout_calls: None,
            trace: None,
        });
    }

    pub(crate) fn put(&mut self, put: Put) {
        if self.puts.is_empty() {
            // Most units have one put, and each takes several hundred bytes.
            self.puts.reserve_exact(1);
        }
        self.output_bytes += put.body.len() as u64 + put.header.property_bytes();
        self.puts.push(put);
    }

    /// Remembers `queue` so that the commit can check that it has not been deleted since the put.
    /// This is used for queues that are reached through an exchange or were declared by a client.
    #[cold]
    pub(super) fn note_destination(&mut self, queue: &Arc<QueueState>) {
        self.publishes
            .get_or_insert_default()
            .note_destination(queue);
    }

    /// Returns the name of a queue that was deleted after the handler put a message to it, if any.
    /// The unit of work must not commit in that case.
    ///
    /// Checks only client-declared queues and queues reached through an exchange.
    #[inline]
    pub(super) fn deleted_destination(&self) -> Option<&QueueName> {
        // The store identifies queues by name, so a commit could deliver the message to a new queue
        // with the same name.
        let noted = self.publishes.as_ref()?;
        let mut queues = self.puts.iter().map(|put| &put.queue);
        queues.find(|queue| noted.was_deleted(queue))
    }

    /// Makes the delays and expiry times of this unit's puts count from the commit instead of from
    /// the `put` call, as the handler API promises.
    ///
    /// Otherwise a slow handler could commit a message that has already expired.
    #[inline]
    pub(crate) fn start_timers(&mut self, shared: &ManagerState) {
        if self.has_delays || self.puts.iter().any(|put| put.header.expires.is_some()) {
            self.move_timers(shared);
        }
    }

    #[cold]
    fn move_timers(&mut self, shared: &ManagerState) {
        let now = shared.now();
        let moved = std::mem::replace(&mut self.timers_moved, now);
        self.inherited_expiries.sort_unstable();
        let inherited = &self.inherited_expiries;
        for put in &mut self.puts {
            if !has_timer(put) {
                continue;
            }
            let elapsed = now.since(put.header.put_time.max(moved));
            if let Ok(index) = inherited.binary_search_by_key(&put.header.id, |(id, _)| *id) {
                // A shorter `x-message-ttl` of the destination counts from the commit, but it must
                // not make the copy outlive its original.
                let latest = inherited[index].1;
                let extended = |time: Timestamp| time.after(elapsed).min(latest).max(time);
                put.header.expires = put.header.expires.map(extended);
                continue;
            }
            // The put time moves too, because a message's lifetime is measured from it.
            if elapsed > 0 && !keeps_put_time(shared, put, now) {
                put.header.put_time = put.header.put_time.after(elapsed);
            }
            put.header.expires = put.header.expires.map(|time| time.after(elapsed));
            put.due = put.due.map(|time| time.after(elapsed));
        }
    }

    /// Adds the reply from a request/reply call to the messages that this unit of work consumes.
    /// `asked` is the queue to which the request was sent.
    pub(crate) fn got_reply(&mut self, asked: &QueueName, delivered: Arc<Delivered>) {
        self.call_reads
            .replies
            .push((asked.clone(), Arc::clone(&delivered)));
        self.got(delivered, None);
        if let Some(taken) = self.taken.last_mut() {
            taken.is_reply = true;
        }
    }

    /// Returns the entry of the message that the handler is working on.
    pub(crate) fn taken_input(&mut self) -> Option<&mut TakenMessage> {
        let (input, mut taken) = (self.input?, self.taken.iter_mut());
        taken.rfind(|taken| taken.delivered.message.header.id == input)
    }

    /// Sets the action that the commit applies to a message, such as removing it. `None` returns
    /// the message to its queue unchanged.
    pub(crate) fn decide(&mut self, delivered: &Delivered, disposition: Option<Disposition>) {
        let id = delivered.message.header.id;
        if let Some(taken) = self
            .taken
            .iter_mut()
            .find(|taken| taken.delivered.message.header.id == id)
        {
            taken.disposition = disposition;
        }
    }

    /// Stores the tracing spans of the handler call for `delivered`, to be emitted once the unit of
    /// work is durable.
    pub(crate) fn keep_trace(&mut self, delivered: &Delivered, trace: Option<Box<CallTrace>>) {
        let id = delivered.message.header.id;
        let mut taken = self.taken.iter_mut();
        if let Some(taken) = taken.find(|taken| taken.delivered.message.header.id == id) {
            taken.trace = trace;
        }
    }

    /// Marks every input message as done, and sets `disposition` on each message that has no
    /// disposition yet.
    pub(crate) fn settle_rest(&mut self, disposition: &Disposition) {
        for taken in &mut self.taken {
            taken.disposition.get_or_insert_with(|| disposition.clone());
            taken.is_done = true;
        }
    }

    /// Returns whether the task may begin its next unit of work before this one has committed.
    /// `count` is the number of handler calls in this unit.
    pub(crate) fn can_be_pipelined(&self, count: usize) -> bool {
        // The handler may only have put messages. It must not have taken extra messages, used
        // key-value state, browsed or sent requests. A message that was in flight during a crash
        // must be retried on its own. An idempotency key would be invisible to the next unit until
        // the commit.
        let is_suspect =
            |taken: &TakenMessage| taken.delivered.message.attempts.interrupted_count > 0;
        self.taken.len() == count
            && self.reads.is_empty()
            && self.writes.is_empty()
            && self.requests == 0
            && !self.call_reads.browsed
            && !self.call_reads.listed_keys
            && !self.taken.iter().any(is_suspect)
            && self.puts.iter().all(|put| put.key.is_none())
    }

    /// Moves the buffered changes into a `Unit` for the store to commit. `namespace` is the
    /// handler's key-value namespace.
    ///
    /// The result holds the puts, the key-value reads and writes, and the action chosen for each
    /// input message, such as removal or retry. Messages without an action are left out.
    #[must_use]
    pub(crate) fn take_commit(&mut self, namespace: &str) -> Unit {
        let mut settles = Vec::with_capacity(self.taken.len());
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        for taken in &self.taken {
            if let Some(disposition) = &taken.disposition {
                if taken.has_requests && matches!(disposition, Disposition::Remove) {
                    writes.push(request_marks::deletion(taken.delivered.message.header.id));
                }
                let (queue, sequence) = taken.place();
                settles.push(Settle {
                    queue,
                    sequence,
                    disposition: disposition.clone(),
                });
            }
        }
        let namespace = || namespace.to_owned();
        let read = |(key, revision)| StateRead {
            namespace: namespace(),
            key,
            revision,
        };
        let mut records = Vec::new();
        let write = |(key, value): (String, _)| StateWrite {
            namespace: match key.starts_with(state_expiry::MARK) {
                true => {
                    records.resize_with(1, state_expiry::guard);
                    state_expiry::NAMESPACE.to_owned()
                }
                false => namespace(),
            },
            key,
            value,
        };
        // Most units use no state, and even collecting an empty map is costly.
        if !self.reads.is_empty() {
            reads.extend(std::mem::take(&mut self.reads).into_iter().map(read));
        }
        if !self.writes.is_empty() {
            writes.extend(std::mem::take(&mut self.writes).into_iter().map(write));
        }
        Unit {
            owner: Some(self.owner),
            settles,
            made_persistent: Vec::new(),
            puts: std::mem::take(&mut self.puts),
            reads,
            writes,
            records,
            task: None,
            keep_tasks: None,
            adopted: None,
            key_taken_is_conflict: true,
            chain: None,
            refuse_when_busy: false,
        }
    }
}

/// Returns whether a new message is timestamped with the time of the `put` call instead of the time
/// of the commit.
///
/// If the result is `false` but the queue's trigger needs the `put` time, saves that time in
/// `shared`.
fn keeps_put_time(shared: &ManagerState, put: &Put, now: Timestamp) -> bool {
    // `trigger-max-wait` needs the `put` time. It checks only how long the first message has
    // waited, so the first message must be the oldest. If the queue also sets expiry times, the
    // timestamp must be postponed along with the expiry time. Only the interval between the two
    // shows whether the queue or the sender set the expiry.
    let keeps = shared.look_up(&put.queue, |queue| {
        let attributes = queue.attributes.load();
        let limit = queue.declaration().and_then(|it| it.arguments.message_ttl);
        if attributes.trigger_max_wait.is_none() {
            return false;
        }
        let has_expiry = attributes.default_expiry.or(limit).is_some();
        if has_expiry {
            shared.moved_puts.note(queue, put.header.put_time, now);
        }
        !has_expiry
    });
    keeps == Some(true)
}

/// Returns whether a put may have a delivery delay or an expiry time.
fn has_timer(put: &Put) -> bool {
    // A put to a remote queue does not store its delay in `put.due`, so assume that it has one.
    put.due.is_some() || put.header.expires.is_some() || envelope::target(&put.header).is_some()
}
