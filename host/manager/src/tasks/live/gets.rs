//! Gets and browses messages in the store for a task, and delivers the taken messages to its
//! handler.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::channel::envelope;
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::target::Wanted;
use oncue_store::{Browse, MessageState, Page, Select};

use super::session::LiveSession;
use super::shared_limits::has_room_for_get;
use crate::contract::port::{GetOptions, Got, MAX_WAIT, PortError};
use crate::contract::probe::SessionCall;
use crate::contract::task::Delivered;
use crate::queues::QueueState;
use crate::queues::damage::check_complete;
use crate::tasks::target::TargetGate;

/// The maximum number of messages per page when a handler browses a queue.
const MAX_BROWSE: u32 = 100;

/// How often a get checks whether the retry that blocks its queue after a crash has ended.
const SUSPECT_POLL: Duration = Duration::from_millis(20);

impl LiveSession {
    pub(super) async fn get_live(&self, options: GetOptions) -> Result<Got, PortError> {
        let queue = options.queue.as_ref().unwrap_or(&self.spec.queue);
        self.probe(SessionCall::Get(queue))?;
        let queue_state = self.may_get(queue)?;
        self.check_read_in_batch(queue)?;
        if queue_state.declared.is_some() {
            self.begin_declared_get(&queue_state, &options)?;
        }
        self.pipeline.flush_for_guest(self).await?;
        if self.spec.component.style.works_the_queue() && self.unit.lock().taken.is_empty() {
            let conflicts = self.queue_state.conflicts.load(Ordering::Relaxed);
            self.pipeline.lock_namespace_after(self, conflicts).await;
        }
        let wait = options.wait.unwrap_or(0).min(MAX_WAIT);
        let limit = Duration::from_millis(wait);
        let is_input = self.spec.component.style.works_the_queue() && *queue == self.spec.queue;
        let has_suspect = || !is_input && self.shared.store.has_suspect_in_flight();
        let had_suspect = has_suspect();
        let mut answer = if wait == 0 {
            self.try_get(&queue_state, &options)
        } else {
            let waiting = self.get_waiting(&queue_state, &options);
            let got = self.shared.clock.timeout(limit, waiting).await;
            got.unwrap_or(Ok(Got::Empty))
        };
        if matches!(answer, Ok(Got::Empty)) && (had_suspect || has_suspect()) {
            answer = Box::pin(self.get_behind_suspect(&queue_state, &options)).await;
        }
        self.report_first_get();
        if matches!(answer, Ok(Got::Empty))
            && (options.id.is_some() || options.correlation_id.is_some())
        {
            self.shared.check_undamaged(&queue_state.name)?;
        }
        answer
    }

    /// Prepares for a handler's get from a queue that an AMQP client declared. Fails if the queue
    /// is exclusive, and otherwise restarts its `x-expires` timer.
    ///
    /// Does nothing for the task's own input queue, because that queue was explicitly configured to
    /// use this handler.
    #[cold]
    fn begin_declared_get(&self, queue: &QueueState, get: &GetOptions) -> Result<(), PortError> {
        if queue.name == self.spec.queue {
            return Ok(());
        }
        if queue.declaration().is_some_and(|it| it.exclusive) {
            return Err(PortError::Other(format!(
                "queue \"{name}\" is exclusive to the AMQP connection that declared it; declare it \
                 without the exclusive flag to share it [queue-locked]",
                name = queue.name
            )));
        }
        let wait = get.wait.unwrap_or(0).min(MAX_WAIT);
        self.shared.renew_for_get(queue, wait);
        Ok(())
    }

    async fn get_waiting(
        &self,
        queue_state: &Arc<QueueState>,
        options: &GetOptions,
    ) -> Result<Got, PortError> {
        loop {
            let mut arrival = std::pin::pin!(queue_state.arrivals.notified());
            let mut boundary = std::pin::pin!(self.signals.changed.notified());
            let mut stop = std::pin::pin!(self.shared.stop.notified());
            arrival.as_mut().enable();
            boundary.as_mut().enable();
            stop.as_mut().enable();
            match self.try_get(queue_state, options)? {
                Got::Empty => {}
                answer => return Ok(answer),
            }
            tokio::select! {
                biased;
                () = arrival => {}
                () = boundary => {}
                () = stop => {}
            }
        }
    }

    /// Repeats a get that found nothing while another message was being retried after a crash.
    ///
    /// Such messages are delivered one at a time, and block their queues meanwhile. The get waits
    /// for its turn, because the handler would otherwise commit work that assumes an empty queue.
    #[cold]
    async fn get_behind_suspect(
        &self,
        queue_state: &Arc<QueueState>,
        options: &GetOptions,
    ) -> Result<Got, PortError> {
        loop {
            let is_retrying = || self.shared.store.has_suspect_in_flight();
            let was_retrying = is_retrying();
            let has_suspect = self.has_ready_suspect(&queue_state.name, options)?;
            match self.try_get(queue_state, options)? {
                Got::Empty if has_suspect && (was_retrying || is_retrying()) => {}
                answer => return Ok(answer),
            }
            self.shared.clock.sleep(SUSPECT_POLL).await;
        }
    }

    /// Returns whether the get could select a message that was in flight during a crash.
    fn has_ready_suspect(&self, queue: &QueueName, get: &GetOptions) -> Result<bool, PortError> {
        let (store, now) = (&self.shared.store, self.shared.now());
        let candidates = match get.id {
            Some(id) => Vec::from_iter(store.find(queue, id)?),
            None => {
                let browse = Browse {
                    queue: queue.clone(),
                    cursor: None,
                    max: MAX_BROWSE as usize,
                    now,
                    ready_only: true,
                };
                store.browse(&browse)?.messages
            }
        };
        Ok(candidates.iter().any(|found| {
            let (wanted, header) = (&get.correlation_id, &found.message.header);
            found.state == MessageState::Ready
                && found.message.attempts.interrupted_count > 0
                && (get.id.is_some() || wanted.is_none() || *wanted == header.correlation_id)
        }))
    }

    fn try_get(
        &self,
        queue_state: &Arc<QueueState>,
        options: &GetOptions,
    ) -> Result<Got, PortError> {
        if self.stop_requested() {
            return Err(PortError::Stopping);
        }
        let mut unit = self.unit.lock();
        if unit.taken.is_empty() && self.should_end() {
            return Ok(Got::Stop);
        }
        if !has_room_for_get(self, &unit)? {
            return Ok(Got::Stop);
        }
        self.memory.cover(&self.shared, unit.bytes())?;
        if !queue_state.attributes.load().get {
            return Err(PortError::Other(format!(
                "get is disabled for queue \"{queue}\" [get-disabled]",
                queue = queue_state.name
            )));
        }
        let select = match (&options.id, &options.correlation_id) {
            (Some(id), _) => Select::Id(*id),
            (None, Some(correlation)) => Select::Correlation(correlation.clone()),
            (None, None) => Select::Next,
        };
        // A target limits only a handler that gets from its own queue itself.
        let is_input =
            || self.spec.component.style.works_the_queue() && queue_state.name == self.spec.queue;
        let taken = match TargetGate::of(self).filter(|_| is_input()) {
            Some(target) => target.take_for_get(&unit, select)?,
            None => Some(self.take(unit.owner, queue_state, select, 1)?),
        };
        let Some(mut taken) = taken else {
            return Ok(Got::Stop);
        };
        let Some(message) = taken.pop() else {
            return Ok(Got::Empty);
        };
        let delivered = self.deliver(queue_state, message);
        self.shared.metrics.handlers.got.add(1);
        let slot = self.mark(&delivered);
        unit.got(Arc::clone(&delivered), slot);
        unit.call_reads.gets += 1;
        if self.spec.component.style.works_the_queue() {
            match &mut unit.trace {
                Some(trace) => trace.also(&delivered.message.header),
                None => unit.trace = self.traces.of(&self.shared, &self.spec, &delivered),
            }
            unit.input = Some(delivered.message.header.id);
            unit.requests = 0;
        }
        Ok(Got::Message(delivered))
    }

    /// Takes up to `most` messages from the task's queue, for a per-message handler.
    ///
    /// If the handler calls an external service, the limits on those calls may reduce the number.
    pub(crate) fn take_next(&self, most: usize) -> Result<Vec<Message>, PortError> {
        let owner = self.pipeline.owner();
        let Some(target) = TargetGate::of(self) else {
            return self.take(owner, &self.queue_state, Select::Next, most);
        };
        let taken = target.take_allowed(owner, Select::Next, Wanted::NewUnit(most))?;
        Ok(taken.unwrap_or_default())
    }

    /// Takes up to `max` messages from the task's queue, including messages whose puts are still
    /// being written to disk.
    pub(crate) fn take_uncommitted(&self, max: usize) -> Result<Vec<Message>, PortError> {
        let (owner, chain) = self.pipeline.owner_and_chain();
        let take = self.take_request(owner, &self.queue_state, Select::Next, max);
        Ok(self.shared.store.take_uncommitted(&take, &chain)?)
    }

    pub(crate) fn deliver(&self, queue_state: &QueueState, message: Message) -> Arc<Delivered> {
        let fresh = self.progress.lock().seen(message.header.id);
        self.delivered(queue_state, &queue_state.name, message, fresh)
    }

    /// Wraps `message` as the argument of a handler call. Use [`Self::deliver`] instead for a
    /// message that the handler fetches with `get`.
    #[inline]
    pub(crate) fn deliver_for_call(&self, message: Message) -> Arc<Delivered> {
        // Unlike `deliver`, this does not track whether the task has received the message before.
        // Only `get` needs that.
        self.delivered(&self.queue_state, &self.spec.queue, message, true)
    }

    #[inline]
    fn delivered(
        &self,
        from: &QueueState,
        name: &QueueName,
        mut message: Message,
        fresh: bool,
    ) -> Arc<Delivered> {
        envelope::redact(&mut message.header);
        let threshold = from.attributes.load().backout_threshold;
        let failed = message.attempts.backout_count;
        Arc::new(Delivered {
            skew: self.shared.shift_to_wall(&mut message),
            queue: name.clone(),
            attempts_left: threshold.saturating_sub(failed).max(1),
            message,
            fresh,
        })
    }

    /// Marks a message as in flight, so that crash recovery knows that it was being handled.
    ///
    /// Returns the index of the message's entry in the in-flight table, or `None` if no entry is
    /// available.
    #[inline]
    pub(super) fn mark(&self, delivered: &Delivered) -> Option<u32> {
        let Delivered { queue, message, .. } = delivered;
        let (id, count) = (message.header.id, message.attempts.interrupted_count);
        self.shared.in_flight.mark(queue, id, count, self.spec.id)
    }

    pub(super) async fn browse_live(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
        max: u32,
    ) -> Result<Page, PortError> {
        self.probe(SessionCall::Browse(queue))?;
        self.may_browse(queue)?;
        self.check_read_in_batch(queue)?;
        self.pipeline.flush_for_guest(self).await?;
        self.unit.lock().call_reads.browsed = true;
        let browse = Browse {
            queue: queue.clone(),
            cursor,
            max: max.min(MAX_BROWSE) as usize,
            now: self.shared.now(),
            ready_only: true,
        };
        let page = self.shared.store.browse(&browse)?;
        // A handler's page has no field that could report the omitted messages.
        check_complete(queue, page.damaged)?;
        Ok(self.shared.to_wall(page))
    }

    pub(super) async fn depth_live(&self, queue: &QueueName) -> Result<u64, PortError> {
        self.probe(SessionCall::Depth(queue))?;
        let queue_state = self.may_count(queue)?;
        self.check_read_in_batch(queue)?;
        self.pipeline.flush_for_guest(self).await?;
        self.unit.lock().call_reads.browsed = true;
        Ok(queue_state.depth())
    }
}
