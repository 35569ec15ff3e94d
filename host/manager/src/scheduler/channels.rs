//! Channels on the loop: their queue's trigger starts them, operators' actions are carried out,
//! and their state is explained and alarmed. The work itself is [`crate::tasks::channel`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};

use oncue_core::alarm::Alarm;
use oncue_core::channel::StopCause;
use oncue_core::definition::Usage;
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::channel::{self, ChannelFacts};
use oncue_core::trigger::{End, Explanation, Facts, HoldReason, Step, TaskEnd, TaskId, Verdict};
use oncue_store::StopReason;

use super::alarms::Subject;
use super::main_loop::Manager;
use super::store_state::StoreState;
use crate::contract::channel::{ChannelAction, ChannelTask};
use crate::contract::command::Answer;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::channel::Channel;
use crate::queues::event::{Event, LoopWaker};
use crate::tasks::channel::Sender;

/// How long a channel may retry before that is an alarm, milliseconds: longer than a restart.
const RETRY_GRACE: Millis = 60_000;

/// How long the alarm for dead letters at the receiver lasts after the latest one, milliseconds.
/// The sender does not learn when they are redriven.
const DEAD_LETTER_NOTICE: Millis = 3_600_000;

const NO_CHANNEL: ChannelFacts = ChannelFacts {
    hold: Some(HoldReason::NoChannel),
    until: None,
    is_owed: false,
};

/// A full disk refuses only puts, and sending may be all that can free it.
fn for_sending<'a>(mut facts: Facts<'a>, store: &StoreState) -> Facts<'a> {
    facts.store_stopped &= store.stopped != Some(StopReason::Full);
    facts
}

/// What only the loop knows of channels.
#[derive(Default)]
pub(crate) struct Transmissions {
    pub(super) by_queue: BTreeMap<QueueName, Arc<Channel>>,
    /// Operators' actions. The loop polls them, so none is left half done when its caller goes.
    pub(super) actions: Vec<ChannelTask>,
}

/// A channel's task. It reports its end also when it is dropped.
struct Running {
    shared: Arc<ManagerState>,
    channel: Arc<Channel>,
    task: TaskId,
    /// The channel's count at the start.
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
        self.shared
            .inbox
            .push(Event::ChannelEnded(self.task, queue, progressed));
    }
}

impl Manager {
    /// Steps 10 to 66 for a transmission queue.
    pub(super) fn ask_channel(&mut self, queue: &QueueName, now: Timestamp) {
        let Some(entry) = self.queues.get_mut(queue) else {
            return;
        };
        let (shared, task) = (&self.shared, self.next_task);
        let channel = self.transmissions.by_queue.get(queue);
        let facts = for_sending(entry.facts(&self.host, &self.processes), &self.store_state);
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
                // It fails at its first request, with the reason.
                None => self.transmissions.actions.push(Box::pin(running.run())),
            }
        });
        if let Some(queue_state) = shared.queue_state(queue) {
            let is_idle = entry.gate.running() == 0 && of_channel.hold.is_none();
            shared.set_wakes_on_messages(&queue_state, is_idle);
        }
        if let Verdict::Hold { reason, until } = verdict {
            self.after_asking(queue, End::NextQueue { reason, until }, trace, None, now);
        } else {
            entry.reason = None;
            self.next_task = TaskId(task.0 + 1);
            self.triggers += 1;
            self.count_fired(queue);
            self.notes.entry(queue.clone()).or_default().trace = trace;
        }
        self.write_control(queue);
        self.check_channel_alarms(queue, now);
    }

    /// Step 68.
    pub(super) fn channel_ended(
        &mut self,
        task: TaskId,
        queue: &QueueName,
        progressed: bool,
        now: Timestamp,
    ) {
        if let Some(queue_state) = self.shared.queue_state(queue) {
            self.absorb(&queue_state, now);
        }
        let channel = self.transmissions.by_queue.get(queue);
        let Some((entry, channel)) = self.queues.get_mut(queue).zip(channel) else {
            return;
        };
        channel.status.lock().is_running = false;
        // A channel that is held paces itself.
        let facts = channel.facts();
        let end = TaskEnd {
            progress: progressed && facts.hold.is_none(),
            found_nothing: facts.hold.is_some() || (entry.counted() == 0 && !facts.is_owed),
            ..TaskEnd::DONE
        };
        entry.gate.lower(task, &end, &entry.attributes, now);
        self.notes
            .entry(queue.clone())
            .or_default()
            .trace
            .pass(Step::ClearIndicator);
        self.ready.push(queue);
    }

    /// Begins an operator's action.
    pub(super) fn operate_channel(
        &mut self,
        channel: Arc<Channel>,
        action: ChannelAction,
        answer: Option<Answer<Result<u64, ApiError>>>,
    ) {
        let shared = Arc::clone(&self.shared);
        self.transmissions.actions.push(Box::pin(async move {
            let done = Sender::new(&shared, &channel).operate(action).await;
            if let Some(queue_state) = shared.queue_state(&channel.queue) {
                shared.mark(&queue_state);
            }
            if let Some(answer) = answer {
                let _ = answer.send(done);
            }
        }));
    }

    /// Whether an operator's action is under way: for tests, which step the loop by hand.
    #[must_use]
    pub fn has_channel_actions(&self) -> bool {
        !self.transmissions.actions.is_empty()
    }

    #[inline]
    pub(super) fn poll_channel_actions(&mut self) {
        if !self.transmissions.actions.is_empty() {
            let waker = Waker::from(Arc::new(LoopWaker(Arc::clone(&self.shared.inbox))));
            let mut context = Context::from_waker(&waker);
            let actions = &mut self.transmissions.actions;
            actions.retain_mut(|action| action.as_mut().poll(&mut context).is_pending());
        }
    }

    /// A channel may have work while its queue is empty, and the sweep passes over such queues.
    pub(super) fn sweep_channels(&mut self) {
        let mut with_dead_letters = Vec::new();
        for (queue, channel) in &self.transmissions.by_queue {
            if channel.facts().is_owed {
                self.ready.push(queue);
            }
            if channel.status.lock().progress.last_dead_letter.is_some() {
                with_dead_letters.push(queue.clone());
            }
        }
        for queue in with_dead_letters {
            self.check_remote_dead_letters(&queue, self.shared.now());
        }
    }

    /// Raises or clears the alarm for dead letters that a channel has made at its receiver.
    pub(super) fn check_remote_dead_letters(&mut self, queue: &QueueName, now: Timestamp) {
        let text = self.transmissions.by_queue.get(queue).and_then(|channel| {
            let status = channel.status.lock();
            let latest = status.progress.last_dead_letter?;
            (now.since(latest) < DEAD_LETTER_NOTICE).then(|| {
                format!(
                    "queue manager \"{}\" could not deliver messages from here to their queues: {} \
                     in all, the latest within the last hour",
                    channel.name,
                    number_of(status.progress.dead_letters, "dead letter")
                )
            })
        });
        let subject = Subject::Queue(queue.clone());
        self.turn_listed(subject, Alarm::ChannelDeadLetters, text, now);
    }

    fn check_channel_alarms(&mut self, queue: &QueueName, now: Timestamp) {
        let Some(channel) = self.transmissions.by_queue.get(queue) else {
            return;
        };
        let text = channel.facts().hold.map(|hold| hold.to_string());
        let status = channel.status.lock();
        let (stopped, retrying) = match (&status.progress.stop, &status.outage) {
            (Some(stop), _) if stop.cause != StopCause::Operator => (text, None),
            (None, Some(outage)) if now.since(outage.since) >= RETRY_GRACE => (None, text),
            _ => (None, None),
        };
        drop(status);
        self.turn_alarm(queue, Alarm::ChannelStopped, stopped, now);
        self.turn_alarm(queue, Alarm::ChannelRetrying, retrying, now);
        self.check_remote_dead_letters(queue, now);
    }

    /// Whether the queue's task, if it has one, is only another try of a failing channel.
    pub(super) fn is_channel_retrying(&self, queue: &QueueName) -> bool {
        let channel = self.transmissions.by_queue.get(queue);
        channel.is_some_and(|channel| channel.status.lock().outage.is_some())
    }

    /// The explanation of a transmission queue; `None` for any other.
    pub(super) fn explain_channel(
        &self,
        entry: &QueueEntry,
        now: Timestamp,
    ) -> Option<Explanation> {
        if entry.attributes.usage != Usage::Transmission {
            return None;
        }
        let (of_channel, state) = match self.transmissions.by_queue.get(&entry.name) {
            None => (NO_CHANNEL, "none".to_owned()),
            Some(channel) => {
                let (facts, status) = (channel.facts(), channel.status.lock());
                let mut state = format!("\"{}\" is {}", channel.name, status.word());
                if let Some(batch) = &status.progress.in_doubt {
                    state.push_str(&format!(", batch {} in doubt", batch.position.number));
                }
                (facts, state)
            }
        };
        let facts = for_sending(entry.facts(&self.host, &self.processes), &self.store_state);
        Some(channel::explain(&facts, &of_channel, state, now))
    }
}
