//! Starts and monitors channels, explains their state, and runs operators' actions on them. The
//! sending itself is in [`crate::tasks::channel`].

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::alarm::Alarm;
use oncue_core::channel::StopCause;
use oncue_core::definition::{ChannelDefinition, Fault, QueueDefinition, Usage};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::quantity::number_of;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::channel::{self, ChannelFacts};
use oncue_core::trigger::{Explanation, Facts, HoldReason, Step, TaskEnd, TaskId, Trace, Verdict};
use oncue_core::unit_of_work::RecordKind;
use oncue_store::{Recovered, StopReason};

use super::alarms::Subject;
use super::catalog::Catalog;
use super::context::Context;
use super::notes::Notes;
use super::rows::{host_rows, read};
use crate::contract::channel::{ChannelAction, ChannelTask};
use crate::contract::command::Answer;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::channel::Channel;
use crate::queues::event::Event;
use crate::queues::lost_marks::REPORTED_FOR;
use crate::tasks::channel::Sender;

pub(crate) type PlannedChannel = (ManagerName, ChannelDefinition);

/// The prefix of the store row that holds a channel's definition.
pub(super) const CHANNEL_ROW: &str = "channel/";

/// How long a channel may retry before an alarm is raised, in milliseconds. This allows for a
/// restart of the receiver.
const RETRY_GRACE: Millis = 60_000;

/// How long the alarm `channel-dead-letters` stays raised, in milliseconds.
///
/// A timeout is needed because the remote manager does not report when the problem is fixed.
const NOTICE: Millis = 3_600_000;

const NO_CHANNEL: ChannelFacts = ChannelFacts {
    hold: Some(HoldReason::NoChannel),
    until: None,
    is_owed: false,
};

/// Clears `facts.store_stopped` if the store stopped because it is full, and returns `facts`.
///
/// A channel must keep sending in that case. A full store rejects only new puts, and sending may be
/// the only way to free space.
fn for_sending<'a>(mut facts: Facts<'a>, stopped: Option<StopReason>) -> Facts<'a> {
    facts.store_stopped &= !stopped.is_some_and(StopReason::blocks_only_puts);
    facts
}

/// The channels, indexed by transmission queue, and the operator actions in progress on them.
#[derive(Default)]
pub(crate) struct ChannelTable {
    pub(super) by_queue: BTreeMap<QueueName, Arc<Channel>>,
    /// The operator actions in progress. The scheduler polls them, so they complete even if the
    /// caller disconnects.
    pub(super) actions: Vec<ChannelTask>,
}

/// A task that sends a channel's messages to another queue manager. Dropping it notifies the
/// scheduler that the task has ended.
struct Running {
    shared: Arc<ManagerState>,
    channel: Arc<Channel>,
    task: TaskId,
    /// The number of batches that the channel had sent when the task started. Used to tell whether
    /// the task made progress.
    sent_batches: u64,
}

impl Running {
    async fn run(self) {
        Sender::new(&self.shared, &self.channel).run().await;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let progressed = self.channel.status.lock().sent_batches > self.sent_batches;
        let queue = self.channel.queue.clone();
        let ended = Event::ChannelEnded(self.task, queue, progressed);
        self.shared.inbox.push(ended);
    }
}

impl ChannelTable {
    /// Decides whether a channel should start sending the messages on its transmission queue,
    /// `queue`. If so, starts the sending task.
    pub(super) fn run_trigger(
        &mut self,
        catalog: &mut Catalog,
        stopped: Option<StopReason>,
        queue: &QueueName,
        task: TaskId,
        now: Timestamp,
    ) -> Option<(Verdict, Trace)> {
        let entry = catalog.queues.get_mut(queue)?;
        let shared = &catalog.shared;
        let channel = self.by_queue.get(queue);
        let facts = for_sending(entry.facts(&catalog.host, &catalog.processes), stopped);
        let of_channel = channel.map_or(NO_CHANNEL, |channel| {
            channel.status.lock().may_send = channel::may_send(&facts);
            channel.facts()
        });
        let verdict = channel::verdict(&facts, &of_channel, now);
        let trace = channel::run(entry, &verdict, task, now, || {
            let Some(channel) = channel.cloned() else {
                return;
            };
            let mut status = channel.status.lock();
            status.is_running = true;
            let sent_batches = status.sent_batches;
            drop(status);
            let running = Running {
                shared: Arc::clone(shared),
                channel,
                task,
                sent_batches,
            };
            match &shared.channels.link {
                Some(link) => link.spawn(Box::pin(running.run())),
                // Without a transport the task fails at its first request and reports why.
                None => self.actions.push(Box::pin(running.run())),
            }
        });
        if let Some(queue_state) = shared.queue_state(queue) {
            let is_idle = entry.gate.running() == 0 && of_channel.hold.is_none();
            shared.set_wakes_on_messages(&queue_state, is_idle);
        }
        if matches!(verdict, Verdict::Fire(_)) {
            entry.reason = None;
        }
        Some((verdict, trace))
    }

    /// Records that a channel's sender task has ended, so that the scheduler can start another.
    /// `queue` is the channel's transmission queue.
    pub(super) fn task_ended(
        &self,
        cx: &mut Context,
        notes: &mut Notes,
        task: TaskId,
        queue: &QueueName,
        progressed: bool,
        now: Timestamp,
    ) {
        let channel = self.by_queue.get(queue);
        let Some((entry, channel)) = cx.catalog.queues.get_mut(queue).zip(channel) else {
            return;
        };
        channel.status.lock().is_running = false;
        // A stopped or retrying channel has its own backoff, so the trigger must not add one.
        let facts = channel.facts();
        let end = TaskEnd {
            progress: progressed && facts.hold.is_none(),
            found_nothing: facts.hold.is_some() || (entry.counted() == 0 && !facts.is_owed),
            ..TaskEnd::DONE
        };
        entry.gate.lower(task, &end, &entry.attributes, now);
        notes.note(queue).trace.pass(Step::ClearIndicator);
        cx.ready.push(queue);
    }

    /// Begins an operator's `action` on a channel: a stop, a start or a reset. The result is sent
    /// to `answer`.
    pub(super) fn operate(
        &mut self,
        shared: &Arc<ManagerState>,
        channel: Arc<Channel>,
        action: ChannelAction,
        answer: Option<Answer<Result<u64, ApiError>>>,
    ) {
        let shared = Arc::clone(shared);
        self.actions.push(Box::pin(async move {
            let done = Sender::new(&shared, &channel).operate(action).await;
            if let Some(queue_state) = shared.queue_state(&channel.queue) {
                shared.mark(&queue_state);
            }
            if let Some(answer) = answer {
                let _ = answer.send(done);
            }
        }));
    }

    #[inline]
    pub(super) fn poll_actions(&mut self, shared: &ManagerState) {
        if !self.actions.is_empty() {
            let actions = &mut self.actions;
            actions.retain_mut(|action| shared.inbox.poll(action).is_pending());
        }
    }

    /// Schedules the channels that must contact their peer although they may have no messages to
    /// send, for example to learn whether the last batch arrived.
    ///
    /// The scheduler's regular check would miss them, because it skips empty queues.
    pub(super) fn sweep(&self, cx: &mut Context) {
        for (queue, channel) in &self.by_queue {
            let now = cx.shared.now();
            channel.follow_forwarding(now);
            if channel.facts().is_owed {
                cx.ready.push(queue);
            }
            let status = channel.status.lock();
            let latest = (status.progress.last_dead_letter).or(status.progress.last_repeat);
            // A forwarded request can stop the channel without any change to its queue.
            let has_fault = status.progress.has_fault();
            drop(status);
            if has_fault {
                self.check_alarms(cx, queue, now);
            } else if latest.is_some() || cx.shared.channels.restored_redrive.time().is_some() {
                self.check_notices(cx, queue, now);
            }
        }
    }

    /// Raises or clears the alarms about messages that were recently sent from `queue`: those that
    /// the remote queue manager dead-lettered, and those that may be duplicates.
    pub(super) fn check_notices(&self, cx: &mut Context, queue: &QueueName, now: Timestamp) {
        let (mut dead_letters, mut duplicates) = (None, None);
        if let Some(channel) = self.by_queue.get(queue) {
            let (peer, progress) = (&channel.name, &channel.status.lock().progress);
            let is_within = |it: Option<Timestamp>, span| it.is_some_and(|it| now.since(it) < span);
            dead_letters = is_within(progress.last_dead_letter, NOTICE).then(|| {
                format!(
                    "queue manager \"{peer}\" could not deliver some messages sent from here. It \
                     dead-lettered them ({total} in total, the latest within the last \
                     hour). Check the dead letters on \"{peer}\"",
                    total = number_of(progress.dead_letters, "dead letter")
                )
            });
            let redrive = cx.shared.channels.restored_redrive.time();
            let unchecked = redrive.filter(|_| redrive != progress.checked_redrive);
            duplicates = is_within(progress.last_repeat.max(unchecked), REPORTED_FOR).then(|| {
                format!(
                    "queue manager \"{peer}\" may receive duplicates from here. After a \
                     restore or a repair, handlers, consumers, schedules and redrives can repeat \
                     messages that were already delivered, and neither end can identify them"
                )
            });
        }
        let subject = Subject::Queue(queue.clone());
        cx.set_alarm(
            subject.clone(),
            Alarm::ChannelDeadLetters,
            dead_letters,
            now,
        );
        cx.set_alarm(subject, Alarm::ChannelDuplicates, duplicates, now);
    }

    pub(super) fn check_alarms(&self, cx: &mut Context, queue: &QueueName, now: Timestamp) {
        let Some(channel) = self.by_queue.get(queue) else {
            return;
        };
        let text = channel.facts().hold.map(|hold| hold.to_string());
        // An outage is not stored, so only the alarm shows that it began before a restart.
        let key = (Subject::Queue(queue.clone()), Alarm::ChannelRetrying);
        let was_retrying = cx.alarms.is_listed(&key) || cx.alarms.was_raised(queue, key.1);
        let has_messages = cx.shared.depth(queue) > 0;
        let status = channel.status.lock();
        let is_untried = has_messages && status.may_send && !status.is_in_step;
        let (stopped, retrying) = match (&status.progress.stop, &status.outage) {
            (Some(stop), _) if stop.cause != StopCause::Operator => (text, None),
            (None, Some(it)) if was_retrying || now.since(it.since) >= RETRY_GRACE => (None, text),
            (None, None) if was_retrying && is_untried => {
                let name = &channel.name;
                let text = format!("channel \"{name}\" was retrying, and has not reconnected yet");
                (None, Some(text))
            }
            _ => (None, None),
        };
        drop(status);
        cx.set_queue_alarm(queue, Alarm::ChannelStopped, stopped, now);
        cx.set_queue_alarm(queue, Alarm::ChannelRetrying, retrying, now);
        self.check_notices(cx, queue, now);
    }

    /// Returns whether the queue's channel is retrying after a failure.
    pub(super) fn is_retrying(&self, queue: &QueueName) -> bool {
        let channel = self.by_queue.get(queue);
        channel.is_some_and(|channel| channel.status.lock().outage.is_some())
    }

    /// Returns whether `entry` is a transmission queue whose messages cannot be sent, because its
    /// channel is stopped, retrying or missing.
    pub(super) fn holds(&self, entry: &QueueEntry) -> bool {
        let channel = self.by_queue.get(&entry.name);
        entry.attributes.usage == Usage::Transmission
            && channel.is_none_or(|channel| channel.facts().hold.is_some())
    }

    /// Explains why a transmission queue's messages are or are not being sent. Returns `None` for
    /// any other kind of queue.
    pub(super) fn explain(
        &self,
        catalog: &Catalog,
        stopped: Option<StopReason>,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<Explanation> {
        if entry.attributes.usage != Usage::Transmission {
            return None;
        }
        let (of_channel, state) = match self.by_queue.get(&entry.name) {
            None => (NO_CHANNEL, "no channel uses this queue".to_owned()),
            Some(channel) => {
                let (facts, status) = (channel.facts(), channel.status.lock());
                let mut state = format!("\"{}\" is {}", channel.name, status.word());
                if let Some(batch) = &status.progress.in_doubt {
                    state.push_str(&format!(", batch {} in doubt", batch.position.number));
                }
                (facts, state)
            }
        };
        let facts = for_sending(entry.facts(&catalog.host, &catalog.processes), stopped);
        Some(channel::explain(&facts, &of_channel, state, now))
    }

    /// Returns a validation error if a channel uses `queue` and the new definition, `wanted`,
    /// changes its `usage` from `transmission`.
    pub(super) fn usage_fault(&self, queue: &QueueName, wanted: &QueueDefinition) -> Option<Fault> {
        let name = &self.by_queue.get(queue)?.name;
        let message = format!("must stay \"transmission\" while channel \"{name}\" uses the queue");
        (wanted.resolve().usage != Usage::Transmission).then(|| Fault::new("usage", message))
    }

    /// Creates or updates a channel in memory after its definition has been stored, and returns the
    /// channel.
    pub(super) fn install(
        &mut self,
        cx: &mut Context,
        (name, definition): PlannedChannel,
        now: Timestamp,
    ) -> Result<Arc<Channel>, ApiError> {
        let channel = match (
            cx.shared.channels.get(&name),
            definition.resolve().queue_for(&name),
        ) {
            (None, Some(queue)) => Arc::new(Channel::open(&cx.shared, name.clone(), queue)?),
            _ => cx.shared.channels.named(&name)?,
        };
        let mut status = channel.status.lock();
        status.definition = definition;
        status.try_again(now);
        drop(status);
        let by_name = &cx.shared.channels.by_name;
        by_name.write().insert(name, Arc::clone(&channel));
        let queue = channel.queue.clone();
        self.by_queue.insert(queue, Arc::clone(&channel));
        cx.ready.push(&channel.queue);
        Ok(channel)
    }

    /// Restores the channels from the store.
    ///
    /// Call this before the scheduler or any request runs. Otherwise, either could take a message
    /// that was already sent to the remote queue manager but not yet acknowledged.
    pub(super) fn recover(
        &mut self,
        cx: &mut Context,
        started: Timestamp,
        recovered: &Recovered,
    ) -> Result<(), ApiError> {
        for (name, row, bytes) in host_rows(recovered, CHANNEL_ROW) {
            self.install(cx, (name, read(RecordKind::Host, row, bytes)?), started)?;
        }
        Ok(())
    }
}
