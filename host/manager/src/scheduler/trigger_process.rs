//! Steps 10 to 66 for one queue: the shell around core's `trigger::run`. It gives the facts,
//! makes the session, has the task started, and writes down what must be durable.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::admission::Shortage;
use oncue_core::canary::canary;
use oncue_core::definition::{TriggerType, Usage};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::trigger::process::{Ask, End, Report};
use oncue_core::trigger::{Step, TaskId, Trace};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Store;

use super::machines::Place;
use super::machines::placing::Choice;
use super::main_loop::{ActiveTask, Manager};
use crate::contract::status::HostEvent;
use crate::contract::task::TaskSpec;
use crate::queues::QueueState;
use crate::tasks::TaskSession;

/// Reasons to hold that are kept of one queue between two triggers, for traces.
const MAX_HELD: usize = 16;

/// The session of a task that reached step 64, and its machine.
type Begun = Option<(Place, Arc<TaskSession>)>;

impl Manager {
    /// Asks the rule for one queue and performs the trigger process if it fires.
    pub(crate) fn ask(&mut self, queue: &QueueName, now: Timestamp) {
        if self.shared.homes.is_used() && self.stop_for_home(queue, now) {
            return;
        }
        let Some(queue_state) = self.shared.queue_state(queue) else {
            return;
        };
        if self.orders.is_frozen(queue) {
            return;
        }
        if let Some(headroom) = &self.headroom {
            self.ledger.set_headroom(headroom());
        }
        let mut choice = None;
        if self.machines.is_in_use
            && let Some(entry) = self.queues.get_mut(queue)
        {
            look_at_times(entry, self.shared.store.as_ref());
            choice = self.choose(queue, now);
        }
        let mut begun = None;
        let Some(report) = self.run_steps(&queue_state, choice.as_mut(), &mut begun, now) else {
            return;
        };
        if self.machines.is_in_use {
            self.after_placing(queue, choice, &report.end, now);
        }
        let trace = report.trace;
        if trace.has(Step::SetIndicator) {
            // Used up, whether or not a task came of it: an id never means two starts.
            self.next_task = TaskId(self.next_task.0 + 1);
        }
        if let (End::Held { .. }, Some((_, session))) = (&report.end, &begun) {
            session.abandon();
        }
        tracing::debug!(%queue, %trace, "asked");
        self.write_control(queue);
        self.after_asking(queue, report.end, trace, begun, now);
    }

    /// The trigger process on the chosen machine, or on the host. A channel's leaves no report.
    #[inline]
    fn run_steps(
        &mut self,
        queue_state: &Arc<QueueState>,
        choice: Option<&mut Choice>,
        begun: &mut Begun,
        now: Timestamp,
    ) -> Option<Report> {
        let (queue, shared, notes) = (&queue_state.name, &self.shared, &self.notes);
        let entry = self.queues.get_mut(queue)?;
        self.asked += 1;
        // Never twice: the rule must see what the choice has seen.
        if !self.machines.is_in_use {
            look_at_times(entry, shared.store.as_ref());
        }
        if entry.attributes.usage == Usage::Transmission {
            self.ask_channel(queue, now);
            return None;
        }
        let site = self
            .machines
            .site(choice, &mut self.ledger, self.task_host.as_ref());
        let ask = Ask {
            host: &self.host,
            processes: &self.processes,
            now,
            task: self.next_task,
            unplaced: site.unplaced,
        };
        let queue_attributes = Arc::clone(&entry.attributes);
        let (targets, ready) = (&mut self.targets, &mut self.ready);
        let report = targets.run(entry, site.ledger, ready, &ask, |start, target| {
            let spec = TaskSpec {
                id: start.task,
                queue: queue.clone(),
                queue_attributes,
                process: start.message.process.clone(),
                attributes: Arc::clone(&start.process.attributes),
                component: start.version.clone(),
                trigger: start.message.clone(),
            };
            let session = TaskSession::new(Arc::clone(shared), Arc::clone(queue_state), spec);
            if let Some(event) = notes.get(queue).and_then(|note| note.changed) {
                session.begun_by(event);
            }
            if let Some(target) = target {
                session.target.get_or_init(|| Arc::clone(target));
            }
            *begun = Some((site.place, Arc::clone(&session)));
            let started = site.starter.start(session, &self.rollouts);
            started.map_err(|error| error.to_string())
        });
        let wakes = wakes_on_messages(&report.end, entry.attributes.trigger);
        shared.set_wakes_on_messages(queue_state, wakes);
        Some(report)
    }

    pub(super) fn after_asking(
        &mut self,
        queue: &QueueName,
        end: End,
        trace: Trace,
        begun: Begun,
        now: Timestamp,
    ) {
        let acted = trace.has(Step::CompleteTrigger);
        let (reason, until) = match end {
            End::Started { task, grant } => {
                self.started(queue, task, grant, trace, begun, now);
                (None, None)
            }
            End::NextQueue { reason, until } => (Some(reason.as_str()), until),
            End::AlreadyInProcess => (Some("already-in-process"), None),
            End::InsufficientResources(refusal) => {
                let reason = oncue_core::trigger::HoldReason::from(refusal);
                tracing::debug!(%queue, %reason, "insufficient resources");
                if !matches!(refusal, Shortage::Headroom { .. }) {
                    self.make_way(queue);
                }
                (Some(reason.as_str()), Some(now.after(self.sweep.period)))
            }
            End::Held {
                reason, retry_at, ..
            } => {
                // It is tried again every second; only what is new is worth a line.
                let known = self.queues.get(queue).and_then(|entry| entry.reason);
                if known != Some(reason.as_str()) {
                    tracing::info!(%queue, %reason, "a start is held");
                }
                (Some(reason.as_str()), Some(retry_at))
            }
        };
        if let Some(reason) = reason {
            self.counts.hold(reason);
        }
        if acted {
            self.notes.entry(queue.clone()).or_default().trace = trace;
        } else if let Some(note) = self.notes.get_mut(queue) {
            // The rule did not fire for it; a start that is held still waits since it came.
            note.changed = None;
        }
        if let Some(entry) = self.queues.get_mut(queue)
            && entry.reason != reason
        {
            entry.reason = reason;
            if let (Some(reason), Some(_)) = (reason, &self.shared.tracer) {
                let held = &mut self.notes.entry(queue.clone()).or_default().held;
                if held.len() < MAX_HELD {
                    held.push((reason, self.shared.trace_time()));
                }
            }
            self.shared.emit(|| HostEvent::Held {
                queue: queue.clone(),
                reason,
                time: now,
            });
        }
        if let Some(at) = until
            && !canary("hold-sets-no-timer")
        {
            self.set_timer(queue, at);
        }
    }

    fn started(
        &mut self,
        queue: &QueueName,
        task: TaskId,
        grant: oncue_core::admission::Grant,
        trace: Trace,
        begun: Begun,
        now: Timestamp,
    ) {
        let Some((place, session)) = begun else {
            self.ledger.give_back(grant);
            return;
        };
        self.triggers += 1;
        self.count_fired(queue);
        let note = self.notes.get_mut(queue);
        let taken = note.map(|note| (note.changed.take(), std::mem::take(&mut note.held)));
        let (event, held) = taken.unwrap_or_default();
        let event = event.map(|event| event.time);
        let start_latency = self.shared.now().since(event.unwrap_or(now));
        let process = &session.spec.process;
        self.shared.emit(|| HostEvent::TaskStarted {
            task,
            queue: queue.clone(),
            process: process.clone(),
            steps: trace.numbers(),
            time: now,
        });
        let running = ActiveTask {
            queue: queue.clone(),
            process: process.clone(),
            place,
            grant,
            session: Arc::downgrade(&session),
            trace,
            start_latency,
            kind: session.spec.queue_attributes.trigger.as_str(),
            held,
            removals: session.queue_state.removals(),
        };
        self.running.insert(task, running);
        // A second task may be due where max-tasks allows.
        self.ready.push(queue);
    }

    pub(super) fn count_fired(&mut self, queue: &QueueName) {
        let entry = self.queues.get(queue);
        let place = match entry.map(|entry| entry.attributes.trigger) {
            Some(TriggerType::Every) => 1,
            Some(TriggerType::Depth) => 2,
            // One of type none fires never.
            _ => 0,
        };
        if let Some(count) = self.counts.fired.get_mut(place) {
            *count += 1;
        }
    }

    /// Makes a change of trigger control durable. Ordered before every commit of the task that it
    /// led to, since the store commits in order.
    pub(crate) fn write_control(&mut self, queue: &QueueName) {
        if self.orders.is_frozen(queue) {
            return;
        }
        let Some(entry) = self.queues.get_mut(queue) else {
            return;
        };
        let Some(record) = entry.gate.take_control_change() else {
            return;
        };
        let value = serde_json::to_vec(&record).map(Bytes::from).ok();
        let change = RecordChange {
            kind: RecordKind::Control,
            name: queue.to_string(),
            value,
        };
        self.submit(
            Unit {
                records: vec![change],
                ..Unit::default()
            },
            None,
        );
    }
}

/// Whether messages that become ready can change the answer.
fn wakes_on_messages(end: &End, trigger: TriggerType) -> bool {
    match end {
        // A start of type first waits for the one under way, however many messages there are.
        End::NextQueue { reason, .. } => reason.wakes_on_messages(trigger == TriggerType::First),
        // No message brings a worker.
        End::Held { step, .. } => *step != Step::NoResources,
        _ => true,
    }
}

/// What the rule must know of the messages' times, where it looks at them.
fn look_at_times(entry: &mut QueueEntry, store: &dyn Store) {
    let attributes = &entry.attributes;
    if attributes.trigger == TriggerType::Depth && attributes.trigger_max_wait.is_some() {
        entry.oldest_counted = store.oldest(&entry.name, attributes.trigger_priority);
    }
    let counts = &entry.counts;
    let waits = counts.delayed + counts.retrying + counts.deferred + counts.leased > 0;
    entry.next_due = if waits { store.next_due() } else { None };
}
