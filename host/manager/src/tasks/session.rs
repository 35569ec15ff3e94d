//! A running task as its host sees it: the open unit of work, gets and puts on the guest's behalf,
//! and the end.
//!
//! Everything a handler does goes through here and into one unit of work, which [`super::settle`]
//! commits or undoes. [`super::grants`] says what it may use.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use oncue_core::message::{Body, Message};
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;
use oncue_store::{Select, Take};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedRwLockWriteGuard};

use super::about_to_poll::AboutToPoll;
use super::memory::MemoryAccount;
use super::notes::Noticed;
use super::open_unit::OpenUnit;
use super::pipeline::{Pipeline, may_pipeline};
use super::progress::Progress;
use super::remote::PromisedId;
use super::replay::{Player, Recorder};
use super::rollout::Rollout;
use super::seats::Seat;
use super::shadow::Shadow;
use super::target::SharedTarget;
use crate::contract::port::{GetOptions, Got, MAX_WAIT, PortError};
use crate::contract::probe::SessionCall;
use crate::contract::task::{Delivered, Refusal, TaskCost, TaskSpec};
use crate::observe::traces::call::TriggerTrace;
use crate::queues::event::{Event, TaskEnd};
use crate::queues::{ManagerState, Moment, Phase, QueueState};

/// Messages of one browse page for a guest.
pub const MAX_BROWSE: u32 = 100;

/// A running task. Shared between its host and the manager; the unit of work inside belongs to the
/// one task.
pub struct TaskSession {
    pub(crate) shared: Arc<ManagerState>,
    pub(crate) spec: TaskSpec,
    pub(crate) queue_state: Arc<QueueState>,
    pub(crate) unit: Mutex<OpenUnit>,
    /// Units under way and messages fetched ahead. Locked after `unit`, never before it.
    pub(crate) pipeline: Mutex<Pipeline>,
    /// Units may be submitted before the last one is durable.
    pub(crate) pipelines: bool,
    pub(crate) progress: Mutex<Progress>,
    pub(crate) started: Timestamp,
    /// When the change came that triggered, by
    /// the stopwatch; 0 once the guest was entered, or for
    /// none.
    event_micros: AtomicU64,
    /// The same, kept for its trace.
    pub(crate) event_began: AtomicU64,
    /// The trigger in the trace of the task's first recorded message.
    pub(crate) traced: Mutex<Option<TriggerTrace>>,
    /// Set by the manager: end at the next unit boundary.
    boundary_stop: AtomicBool,
    boundary: Notify,
    /// The lease of a shared store lapsed while it ran.
    pub(crate) met_lapse: AtomicBool,
    first_answered: AtomicBool,
    /// It has looked for a message at least once.
    tried: AtomicBool,
    /// Messages settled by units that this task has submitted, for the quantum.
    pub(crate) served: AtomicU32,
    /// Fuel burnt so far, for fairness.
    pub(crate) fuel: AtomicU64,
    /// Held while this task's unit runs alone in its namespace.
    pub(crate) alone: Mutex<Option<OwnedRwLockWriteGuard<()>>>,
    /// Requests made with no message in flight: their ordinals, over all units of the task.
    pub(crate) requests: AtomicU32,
    /// Set by the manager: the queue that a request waits for cannot start beside this task.
    giving_way: AtomicBool,
    pub(super) refusals: Mutex<BTreeMap<String, u64>>,
    /// Texts that must not stand in the record, by their names.
    pub(super) hidden: OnceLock<Vec<(String, String)>>,
    /// Its queue's target, if that has one; set before the task starts.
    pub(crate) target: OnceLock<SharedTarget>,
    /// The worker that it runs on; set before it starts.
    pub(super) seat: OnceLock<Arc<Seat>>,
    /// The rollout that it takes part in; set before it starts.
    pub(crate) rollout: OnceLock<Arc<Rollout>>,
    finished: AtomicBool,
    pub(crate) about_to_poll: AboutToPoll,
    pub(crate) memory: MemoryAccount,
    pub(super) noticed: Mutex<Noticed>,
    /// The inputs of the running call. Nothing else is locked while it is.
    pub(super) recorder: Mutex<Recorder>,
    /// Set in a replay.
    pub(super) player: OnceLock<Box<Mutex<Player>>>,
    /// Set on a worker.
    pub(super) shadow: OnceLock<Arc<Shadow>>,
    /// Set at the owner of a task that runs on a worker.
    pub(super) promised_id: PromisedId,
}

impl std::fmt::Debug for TaskSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskSession")
            .field("task", &self.spec.id)
            .finish_non_exhaustive()
    }
}

/// Messages after which a task gives way to queues that are held for want of resources.
pub const QUANTUM_MESSAGES: u32 = 256;

/// Milliseconds after which it does.
pub const QUANTUM_MILLIS: u64 = 100;

impl TaskSession {
    /// A session for a task that is about to start.
    #[must_use]
    pub fn new(
        shared: Arc<ManagerState>,
        queue_state: Arc<QueueState>,
        mut spec: TaskSpec,
    ) -> Arc<Self> {
        // Each message that it has bears the name.
        spec.queue = spec.queue.apart();
        shared.shift_to_wall(&mut spec.trigger);
        let owner = shared.new_owner();
        let started = shared.now();
        shared.running.fetch_add(1, Ordering::SeqCst);
        Arc::new(Self {
            unit: Mutex::new(OpenUnit::new(owner)),
            pipeline: Mutex::new(Pipeline::new(owner)),
            pipelines: may_pipeline(&shared, &spec),
            progress: Mutex::new(Progress::default()),
            noticed: Mutex::default(),
            recorder: Mutex::new(Recorder::new(spec.attributes.recordings)),
            player: OnceLock::new(),
            shadow: OnceLock::new(),
            promised_id: OnceLock::new(),
            shared,
            spec,
            queue_state,
            started,
            event_micros: AtomicU64::new(0),
            event_began: AtomicU64::new(0),
            traced: Mutex::new(None),
            boundary_stop: AtomicBool::new(false),
            boundary: Notify::new(),
            met_lapse: AtomicBool::new(false),
            first_answered: AtomicBool::new(false),
            tried: AtomicBool::new(false),
            served: AtomicU32::new(0),
            fuel: AtomicU64::new(0),
            alone: Mutex::new(None),
            requests: AtomicU32::new(0),
            giving_way: AtomicBool::new(false),
            refusals: Mutex::new(BTreeMap::new()),
            hidden: OnceLock::new(),
            target: OnceLock::new(),
            seat: OnceLock::new(),
            rollout: OnceLock::new(),
            finished: AtomicBool::new(false),
            about_to_poll: AboutToPoll::default(),
            memory: MemoryAccount::default(),
        })
    }

    /// What is run.
    #[must_use]
    pub fn spec(&self) -> &TaskSpec {
        &self.spec
    }

    /// The change that triggered came then.
    pub(crate) fn begun_by(&self, event: Moment) {
        self.event_micros.store(event.micros, Ordering::Relaxed);
        self.event_began.store(event.micros, Ordering::Relaxed);
    }

    /// The guest is about to be entered: its instance is made, its handler not yet called.
    pub fn guest_begins(&self) {
        // Only the task itself asks, so it sees its own change.
        let event = self.event_micros.load(Ordering::Relaxed);
        if event > 0 {
            self.event_micros.store(0, Ordering::Relaxed);
            let waited = self.shared.micros().saturating_sub(event);
            self.shared.metrics.start_times.record_micros(waited);
        }
    }

    /// Whose state the task reads and writes.
    #[must_use]
    pub(crate) fn namespace(&self) -> &str {
        self.spec.component.plugin.as_str()
    }

    /// Asks the task to end at its next unit boundary, and wakes a get that waits to begin one.
    pub fn stop_at_boundary(&self) {
        self.boundary_stop.store(true, Ordering::SeqCst);
        self.boundary.notify_waiters();
    }

    /// Has a get that waits look again whether the task should end: the quantum may be spent.
    pub(crate) fn look_again(&self) {
        self.boundary.notify_waiters();
    }

    /// Ends a request that waits: what it waits for cannot start beside this task.
    pub(crate) fn give_way(&self) {
        self.giving_way.store(true, Ordering::SeqCst);
        self.boundary.notify_waiters();
    }

    /// True when a request of this task was ended so.
    pub(crate) fn is_giving_way(&self) -> bool {
        self.giving_way.load(Ordering::SeqCst)
    }

    /// Woken by [`Self::stop_at_boundary`], [`Self::look_again`] and [`Self::give_way`].
    pub(crate) fn boundary(&self) -> &Notify {
        &self.boundary
    }

    /// True when no further unit should begin: the manager asked, the host is stopping or may
    /// have lost the store, the task deadline is over, or the quantum is spent while another queue
    /// is held for want of resources.
    #[must_use]
    pub fn should_end(&self) -> bool {
        if self.boundary_stop.load(Ordering::SeqCst) || self.shared.phase() != Phase::Running {
            return true;
        }
        let ran = self.shared.now().since(self.started);
        if ran >= self.spec.attributes.task_deadline || self.shared.is_lease_lapsed() {
            return true;
        }
        let served = self.served.load(Ordering::Relaxed);
        // The first look for a message is never cut off: on a busy host a task may wait longer for
        // its worker than its quantum lasts, and would else end with nothing done, again and again.
        let tried = self.tried.load(Ordering::Relaxed);
        let spent = served >= QUANTUM_MESSAGES || (tried && ran >= QUANTUM_MILLIS);
        spent && self.is_room_wanted() && !self.has_sent_ahead()
    }

    /// True when the host cuts running tasks off now.
    #[must_use]
    pub fn stop_requested(&self) -> bool {
        self.shared.phase() == Phase::Cancelling
    }

    /// Resolves when the host cuts running tasks off: the guest is ended, nothing is charged.
    pub async fn stopped(&self) {
        match self.shadow.get() {
            Some(shadow) => Box::pin(shadow.stopped()).await,
            None => self.shared.reached(Phase::Cancelling).await,
        }
    }

    /// [`Self::get`] on a host.
    pub(super) async fn get_live(&self, options: GetOptions) -> Result<Got, PortError> {
        let queue = options
            .queue
            .clone()
            .unwrap_or_else(|| self.spec.queue.clone());
        self.probe(SessionCall::Get(&queue))?;
        let queue_state = self.may_get(&queue)?;
        self.guest_catches_up().await?;
        if self.spec.component.style.works_the_queue() && self.unit.lock().taken.is_empty() {
            let conflicts = self.queue_state.conflicts.load(Ordering::Relaxed);
            self.run_alone_after(conflicts).await;
        }
        let wait = options.wait.unwrap_or(0).min(MAX_WAIT);
        let limit = std::time::Duration::from_millis(wait);
        let answer = if wait == 0 {
            self.try_get(&queue_state, &options)
        } else {
            self.shared
                .clock
                .timeout(limit, self.get_waiting(&queue_state, &options))
                .await
                .unwrap_or(Ok(Got::Empty))
        };
        self.first_get_answered();
        answer
    }

    async fn get_waiting(
        &self,
        queue_state: &Arc<QueueState>,
        options: &GetOptions,
    ) -> Result<Got, PortError> {
        loop {
            let mut arrival = std::pin::pin!(queue_state.arrivals.notified());
            let mut boundary = std::pin::pin!(self.boundary.notified());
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
        let bound = if self.queue_state.is_limited() {
            1
        } else {
            self.spec.attributes.max_unit
        };
        if unit.taken.len() >= bound as usize || unit.input_bytes >= self.byte_limit() {
            return Ok(Got::Stop);
        }
        self.account(unit.bytes())?;
        if !queue_state.attributes.load().get {
            return Err(PortError::Other(format!(
                "get is disabled for queue \"{}\" [get-disabled]",
                queue_state.name
            )));
        }
        let select = match (&options.id, &options.correlation_id) {
            (Some(id), _) => Select::Id(*id),
            (None, Some(correlation)) => Select::Correlation(correlation.clone()),
            (None, None) => Select::Next,
        };
        let Some(mut taken) = self.take_for_get(&unit, queue_state, select)? else {
            return Ok(Got::Stop);
        };
        let Some(message) = taken.pop() else {
            return Ok(Got::Empty);
        };
        let delivered = self.deliver(queue_state, message);
        self.shared.metrics.handlers.got.add(1);
        let slot = self.mark(&delivered);
        unit.got(Arc::clone(&delivered), slot);
        if self.spec.component.style.works_the_queue() {
            match &mut unit.trace {
                Some(trace) => trace.also(&delivered.message.header),
                None => unit.trace = self.trace_of(&delivered),
            }
            unit.input = Some(delivered.message.header.id);
            unit.requests = 0;
        }
        Ok(Got::Message(delivered))
    }

    pub(crate) fn take(
        &self,
        owner: OwnerId,
        queue_state: &QueueState,
        select: Select,
        max: usize,
    ) -> Result<Vec<Message>, PortError> {
        let take = self.what_to_take(owner, queue_state, select, max);
        self.shared
            .store
            .take(&take)
            .map_err(|error| PortError::Other(error.to_string()))
    }

    /// As [`Self::take`] of the next messages of its own queue, those among them that are not yet
    /// durable.
    pub(crate) fn take_uncommitted(&self, max: usize) -> Result<Vec<Message>, PortError> {
        let (owner, chain) = self.owner_and_chain();
        let take = self.what_to_take(owner, &self.queue_state, Select::Next, max);
        self.shared
            .store
            .take_uncommitted(&take, &chain)
            .map_err(|error| PortError::Other(error.to_string()))
    }

    fn what_to_take(
        &self,
        owner: OwnerId,
        queue_state: &QueueState,
        select: Select,
        max: usize,
    ) -> Take {
        self.tried.store(true, Ordering::Relaxed);
        Take {
            queue: queue_state.name.clone(),
            owner,
            select,
            max,
            fifo: queue_state.attributes.load().delivery == oncue_core::definition::Delivery::Fifo,
            skip_suspects: false,
            now: self.shared.now(),
        }
    }

    pub(crate) fn deliver(&self, queue_state: &QueueState, mut message: Message) -> Arc<Delivered> {
        let skew = self.shared.shift_to_wall(&mut message);
        let threshold = queue_state.attributes.load().backout_threshold;
        let mut progress = self.progress.lock();
        let fresh = progress.seen(message.header.id);
        Arc::new(Delivered {
            queue: queue_state.name.clone(),
            attempts_left: threshold
                .saturating_sub(message.attempts.backout_count)
                .max(1),
            message,
            skew,
            fresh,
        })
    }

    pub(crate) fn first_get_answered(&self) {
        if !self.first_answered.swap(true, Ordering::SeqCst) {
            let begun = Event::FirstGet(self.spec.id);
            // Where no second task may run beside this one, nothing can follow from it.
            if self.spec.queue_attributes.max_tasks == 1 {
                self.shared.inbox.push_quietly(begun);
            } else {
                self.shared.inbox.push(begun);
            }
        }
    }

    /// Reads a part of a body; less at its end.
    ///
    /// # Errors
    /// See [`PortError`].
    pub fn read_body(
        &self,
        message: &Delivered,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, PortError> {
        if matches!(message.message.body, Body::Stored { .. }) && self.is_replay() {
            let id = message.message.header.id;
            return Err(self.diverge(&format!("the body of message {id}")));
        }
        self.shared
            .store
            .read_body(&message.message.body, offset, length)
            .map_err(|error| PortError::Other(error.to_string()))
    }

    /// The task has ended. Called once, last; what is still open is undone, uncharged.
    pub fn finish(&self, mut cost: TaskCost) {
        if self.mark_finished() {
            return;
        }
        if let Some(shadow) = self.shadow.get() {
            return shadow.finish(self, cost);
        }
        cost.refused = self
            .refusals
            .lock()
            .iter()
            .map(|(what, times)| Refusal {
                what: what.clone(),
                times: *times,
            })
            .collect();
        if self.is_replay() {
            return self.finish_replay(cost);
        }
        self.hand_over();
        self.release_all();
        let progress = std::mem::take(&mut *self.progress.lock());
        cost.notes = self.notes(progress.detail.as_deref(), &cost.log_tail);
        let (now, tried) = (self.shared.now(), self.tried.load(Ordering::Relaxed));
        let mut end = TaskEnd::new(&self.spec, self.started, now, progress, tried, cost);
        end.trigger = self.traced.lock().take();
        self.shared.inbox.push(Event::TaskEnded(Box::new(end)));
    }

    /// The host could not start the task: there is no end to report.
    pub(crate) fn abandon(&self) {
        self.mark_finished();
    }

    /// Marks the task as finished. Returns true if it already was.
    fn mark_finished(&self) -> bool {
        let was_finished = self.finished.swap(true, Ordering::SeqCst);
        if !was_finished {
            self.shared.running.fetch_sub(1, Ordering::SeqCst);
        }
        was_finished
    }
}

impl Drop for TaskSession {
    fn drop(&mut self) {
        if !self.finished.load(Ordering::SeqCst) {
            // The host lost the task (a panic, a worker's end): its unit is undone and the manager
            // is told.
            self.progress.lock().fail(
                None,
                Outcome::StartFailed,
                "the host lost the task".to_owned(),
                None,
            );
            self.finish(TaskCost::default());
        }
    }
}
