//! Lists, explains and operates queues.

use oncue_access::audit::Entry;
use oncue_access::identity::Right;
use oncue_api_types::HomeView;
use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_manager::api::QueueFlow;
use oncue_manager::contract::home::MoveOrder;
use oncue_manager::contract::status::{
    Explanation, QueueFilter, QueuePage, QueueView, VisibleQueues,
};

use super::facet::facet;
use crate::error::Result;
use crate::homes::Home;
use crate::operation::Operation::*;
use crate::redaction;
use crate::session::Subject::*;

/// The maximum number of AMQP consumers that [`Queues::explain`] lists.
const EXPLAINED_CONSUMERS: usize = 100;

/// The text that introduces the consumer statistics in the output of [`Queues::explain`].
const CONSUMERS_NOTE: &str = " (AMQP consumers: ";

/// The note that [`Queues::explain`] adds for a backout queue with triggering turned off. Only
/// clients with the `observe` right see it.
const BACKOUT_NOTE: &str = "; this is a backout queue, so any dead letters on it need an \
     operator to redrive or discard them, unless an application reads the queue";

/// Removes the trailing "(AMQP consumers: ...)" note from `sentence`, a queue status summary
/// received from another queue manager.
fn remove_consumers_note(sentence: &mut String) {
    // The note is not sent as a separate field, so it has to be found by searching. It cannot be
    // rebuilt from the list of consumers either, because that list may be truncated.
    if let Some(start) = sentence.rfind(CONSUMERS_NOTE) {
        sentence.truncate(start);
    }
}

facet!(Queues, queues, "queues");

impl Queues<'_> {
    /// Returns a page of the queues that match `filter` and that the caller may see. `filter.seen`
    /// is overwritten to enforce that restriction.
    pub async fn list(self, mut filter: QueueFilter) -> Result<QueuePage> {
        filter.seen = self.visible();
        let work = async {
            self.recount(None).await;
            self.handle().queues().list(filter).await
        };
        let mut page = self.perform(ListQueues, OnHost, work).await?;
        for queue in &mut page.queues {
            redaction::queue(self.identity(), queue);
            redaction::reveal_cause(self.identity(), queue.failures.as_mut());
        }
        Ok(page)
    }

    /// Returns the counters of all queues that the caller may see.
    pub fn flows(self) -> Vec<QueueFlow> {
        let mut flows = self.handle().queues().flows();
        flows.retain(|flow| self.identity().sees(&flow.queue));
        flows
    }

    /// Returns one queue.
    pub async fn show(self, queue: &QueueName) -> Result<QueueView> {
        let work = async {
            self.recount(Some(queue)).await;
            self.handle().queues().get(queue.clone()).await
        };
        let mut view = self.perform(ShowQueue, OnQueue(queue), work).await?;
        redaction::queue(self.identity(), &mut view);
        redaction::reveal_cause(self.identity(), view.failures.as_mut());
        Ok(view)
    }

    /// Returns a queue's status, including the age of its oldest message. Unlike [`Self::show`],
    /// this may read from the store.
    ///
    /// If the read fails, the result has the age of the oldest ready message instead, and
    /// `oldest_message_unread` is set.
    pub async fn show_with_age(self, queue: &QueueName) -> Result<QueueView> {
        let mut view = self.show(queue).await?;
        view.oldest_message_age = view.oldest_age;
        let counts = view.counts;
        if counts.leased + counts.retrying + counts.group_held + counts.parked > 0 {
            let name = queue.clone();
            let read = self.scanning(move |it| it.queues().oldest_message_age(&name));
            match read.await {
                Ok(age) => view.oldest_message_age = view.oldest_age.max(age),
                Err(_) => view.oldest_message_unread = Some(true),
            }
        }
        Ok(view)
    }

    /// Explains why a queue is or is not starting handler tasks. Also returns the remote queue
    /// manager that stores the queue, if any.
    ///
    /// - Set `names_no_other` to hide the names of all other queues.
    /// - Set `with_cause` to include the handler's error message, if the client may read it.
    ///
    /// Messages for a remote queue (`QUEUE@MANAGER`) wait on a local transmission queue. That queue
    /// is explained instead, if the client may see it.
    pub async fn explain(
        self,
        queue: &QueueName,
        names_no_other: bool,
        with_cause: bool,
    ) -> Result<(Explanation, Option<Home>)> {
        let work = async {
            let channel = queue
                .manager()
                .and_then(|to| self.handle().channels().get(&to).ok());
            let way_out = channel.map(|channel| channel.transmission_queue);
            let way_out = way_out.filter(|it| self.identity().sees(it));
            let queue = way_out.unwrap_or_else(|| queue.clone());
            let only = queue.clone();
            let seen = match names_no_other {
                true => VisibleQueues::by(move |other| *other == only),
                false => self.visible(),
            };
            self.handle().queues().explain(queue, seen).await
        };
        let mut view = self.perform(ExplainQueue, OnQueue(queue), work).await?;
        view.cause = view.cause.filter(|_| with_cause);
        if view.reason == Some("trigger-type-none")
            && !names_no_other
            && !view.queue.is_dead_letter()
            && self.dead_letters().is_holder(&view.queue)
        {
            view.sentence.push_str(BACKOUT_NOTE);
        }
        // A caller that may not list consumers still gets the rest of the explanation.
        let consumers = self.consumers().list(Some(&view.queue)).unwrap_or_default();
        if !consumers.is_empty() {
            let unacked: u64 = consumers.iter().map(|it| u64::from(it.unacked)).sum();
            let count = consumers.len();
            let note = format!("{CONSUMERS_NOTE}{count}, unacknowledged messages: {unacked})");
            view.sentence.push_str(&note);
        }
        view.consumers = consumers
            .into_iter()
            .take(EXPLAINED_CONSUMERS)
            .map(Into::into)
            .collect();
        let home = self.home_of(&view.queue);
        Ok((redaction::explanation(self.identity(), view), home))
    }

    /// Redacts the summary of a [`Self::explain`] result that came from another queue manager,
    /// removing details that the client may not see.
    ///
    /// `sentence` is the summary, and `reason` is the result's reason code.
    pub fn redact_verdict(self, queue: &QueueName, reason: Option<&str>, sentence: &mut String) {
        if !self.identity().may(Right::Observe) {
            remove_consumers_note(sentence);
            *sentence = sentence.replace(BACKOUT_NOTE, "");
        }
        redaction::remote_explanation(self.identity(), queue, reason, sentence);
    }

    /// Redacts one line of the checklist in a [`Self::explain`] result that came from another queue
    /// manager.
    ///
    /// Each line shows whether a condition for starting a task is met, and `value` is its text. For
    /// the condition that decided the outcome, pass the result's reason code as `reason`. Otherwise
    /// pass `None`.
    pub fn redact_condition(
        self,
        name: &str,
        is_met: bool,
        reason: Option<&str>,
        value: &mut String,
    ) {
        redaction::holds::condition(self.identity(), name, is_met, reason, value);
    }

    /// Removes a queue's messages, and returns how many there were.
    pub async fn clear(self, queue: &QueueName) -> Result<u64> {
        let work = self.handle().messages().clear(queue);
        let count = |count: &u64, entry: &mut Entry| entry.messages = Some(*count);
        self.perform_with(ClearQueue, OnQueue(queue), work, count)
            .await
    }

    /// Turns a queue's trigger on or off.
    pub async fn trigger(self, queue: &QueueName, on: bool) -> Result<QueueView> {
        let work = async {
            if !on {
                self.check_queue_stop(queue)?;
            }
            self.handle().queues().set_trigger(queue.clone(), on).await
        };
        let mut view = self.perform(TriggerQueue, OnQueue(queue), work).await?;
        redaction::queue(self.identity(), &mut view);
        Ok(view)
    }

    /// Pauses or resumes a queue.
    pub async fn pause(self, queue: &QueueName, paused: bool) -> Result<QueueView> {
        let operation = if paused { PauseQueue } else { ResumeQueue };
        let work = async {
            if paused {
                self.check_queue_stop(queue)?;
            }
            self.handle().queues().pause(queue.clone(), paused).await?;
            self.handle().queues().get(queue.clone()).await
        };
        let mut view = self.perform(operation, OnQueue(queue), work).await?;
        redaction::queue(self.identity(), &mut view);
        Ok(view)
    }

    /// Puts a queue's scheduled message immediately, without waiting for its next scheduled time.
    pub async fn run_schedule(self, queue: &QueueName) -> Result<MessageId> {
        let work = async {
            self.check_early_delivery(queue)?;
            self.handle().queues().run_schedule(queue.clone()).await
        };
        self.perform(RunSchedule, OnQueue(queue), work).await
    }

    /// Returns which queue manager stores a queue's messages.
    pub async fn home(self, queue: &QueueName) -> Result<HomeView> {
        let work = async { self.handle().homes().get(queue) };
        let view = self.perform(ShowHome, OnQueue(queue), work).await?;
        Ok(redaction::home(self.identity(), view))
    }

    /// Returns each visible queue that another manager stores, with the name of that manager.
    #[must_use]
    pub fn remote_homes(self) -> Vec<(QueueName, ManagerName)> {
        if !self.handle().homes().in_use() {
            return Vec::new();
        }
        let with_home = |flow: QueueFlow| {
            let home = self.handle().homes().elsewhere(&flow.queue)?;
            Some((flow.queue, home))
        };
        self.flows().into_iter().filter_map(with_home).collect()
    }

    /// Returns the managers to which the caller could move a queue.
    pub fn possible_homes(self) -> Result<Vec<ManagerName>> {
        self.authorize(MoveQueue, OnHost)?;
        let channels = self.handle().channels().list()?.channels;
        Ok(channels.into_iter().map(|channel| channel.name).collect())
    }

    /// Begins or cancels moving a queue to another queue manager.
    pub async fn move_home(self, queue: &QueueName, order: MoveOrder) -> Result<HomeView> {
        let destination = format!("{queue}@{}", order.to);
        let work = self.handle().homes().move_queue(queue.clone(), order);
        let describe = |_: &HomeView, entry: &mut Entry| entry.object = destination;
        let view = self
            .perform_with(MoveQueue, OnQueue(queue), work, describe)
            .await?;
        Ok(redaction::home(self.identity(), view))
    }
}

#[cfg(test)]
mod tests {
    use super::remove_consumers_note;

    #[test]
    fn only_the_note_about_consumers_is_removed() {
        for note in ["", " (AMQP consumers: 2, unacknowledged messages: 7)"] {
            let mut sentence = format!("the queue is idle (no trigger){note}");
            remove_consumers_note(&mut sentence);
            assert_eq!(sentence, "the queue is idle (no trigger)");
        }
    }
}
