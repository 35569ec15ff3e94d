//! The loop: one turn takes all that has happened, asks the rule for every queue that it may
//! concern, and says when it wants the next turn.
//!
//! A turn never waits for the disk. A test calls
//! [`Manager::turn`] by hand with a manual clock; [`crate::queue_manager`] calls it on a thread of
//! its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use oncue_core::admission::{Grant, Ledger};
use oncue_core::canary::canary;
use oncue_core::fairness::Fairness;
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::process_table::ProcessTable;
use oncue_core::queue_table::QueueTable;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::process::HostState;
use oncue_core::trigger::{TaskId, Trace};

use super::alarms::Alarms;
use super::machines::{Machines, Place};
use super::orders::Orders;
use super::retention::Retention;
use super::schedules::Schedules;
use super::sweep::Sweep;
use crate::contract::command::Answer;
use crate::contract::plugin::PluginUpdate;
use crate::observe::metrics::LoopCounts;
use crate::queues::event::{Event, Timer};
use crate::queues::pending::Pending;
use crate::queues::{ManagerState, Moment, Phase, QueueState};
use crate::tasks::{TaskHost, TaskSession};

/// Longest time between two turns, in milliseconds.
pub const MAX_SLEEP: Millis = 1000;

/// A task in process.
#[derive(Debug)]
pub(crate) struct ActiveTask {
    pub(crate) queue: QueueName,
    pub(crate) process: ProcessName,
    /// The machine that runs it, and of whose ledger its grant is.
    pub(crate) place: Place,
    pub(crate) grant: Grant,
    /// Not the owner: a session that its host has lost must be seen to end.
    pub(crate) session: Weak<TaskSession>,
    /// Steps that led to its start.
    pub(crate) trace: Trace,
    /// Milliseconds from the event that fired the trigger to the start.
    pub(crate) start_latency: Millis,
    /// [`QueueState::removals`] at its start.
    pub(crate) removals: u64,
    /// The trigger's type.
    pub(crate) kind: &'static str,
    /// What held it before, as [`Note::held`].
    pub(crate) held: Vec<(&'static str, u64)>,
}

/// What the loop remembers of a queue beside its entry in the queue table, for people. There is
/// none for a queue of which nothing was ever heard.
#[derive(Debug, Default, Clone)]
pub(crate) struct Note {
    /// Steps of the last trigger that got past step 14.
    pub(crate) trace: Trace,
    /// When the change came for which the rule is asked next.
    pub(crate) changed: Option<Moment>,
    /// Reasons that have held it since it fired last, with their times; kept only for traces.
    pub(crate) held: Vec<(&'static str, u64)>,
    /// When it is looked at again by itself.
    pub(crate) next_check: Option<Timestamp>,
    /// Where the last sweep stopped looking for parked messages.
    pub(crate) parked_from: Option<String>,
}

/// The queue manager's state. Owned by one thread.
pub struct Manager {
    pub(crate) shared: Arc<ManagerState>,
    pub(crate) task_host: Arc<dyn TaskHost>,
    pub(crate) queues: QueueTable,
    pub(crate) processes: ProcessTable,
    pub(crate) plugins: BTreeMap<PluginName, PluginUpdate>,
    pub(crate) rollouts: super::rollouts::Rollouts,
    /// The plugins directory has not been read since the start: whatever is missing may be there.
    pub(crate) plugins_awaited: bool,
    /// The run before this one was of version 0.1.0.
    pub(crate) is_upgraded: bool,
    /// The host's own; each worker has another.
    pub(crate) ledger: Ledger,
    pub(crate) machines: Machines,
    pub(crate) host: HostState,
    pub(crate) running: BTreeMap<TaskId, ActiveTask>,
    /// Tasks that wait for a reply, and the queue that it must come from.
    pub(crate) waits: BTreeMap<TaskId, QueueName>,
    pub(crate) resuming: super::requesters::Resuming,
    /// Queues whose next message is a suspect while another suspect is in flight.
    pub(crate) behind_suspect: BTreeSet<QueueName>,
    pub(crate) suspect_turn: super::suspects::SuspectTurn,
    pub(crate) ready: Fairness,
    pub(crate) notes: HashMap<QueueName, Note>,
    pub(crate) timers: BinaryHeap<Reverse<Timer>>,
    pub(crate) pending: Vec<Pending>,
    pub(crate) next_task: TaskId,
    pub(crate) sweep: Sweep,
    pub(crate) alarms: Alarms,
    pub(crate) host_alarms: super::host_alarms::Onsets,
    pub(crate) store_state: super::store_state::StoreState,
    pub(crate) alarm_queues: super::alarm_queues::AlarmQueues,
    pub(crate) targets: super::targets::Targets,
    pub(crate) schedules: Schedules,
    pub(crate) homes: super::homes::HomeTable,
    pub(crate) transmissions: super::channels::Transmissions,
    pub(crate) grace: super::due::Grace,
    pub(crate) next_checkpoint: Timestamp,
    pub(crate) retention: Retention,
    pub(crate) keeps_expired_dead_letters: bool,
    /// When old task records are looked for.
    pub(crate) records_looked: Timestamp,
    pub(crate) orders: Orders,
    pub(crate) random: fastrand::Rng,
    /// What the program was built from.
    pub(crate) build: crate::contract::status::BuildView,
    pub(crate) started: Timestamp,
    /// [`crate::Clock::ran`], as at the beginning of this turn.
    pub(crate) ran: Millis,
    pub(crate) triggers: u64,
    pub(crate) asked: u64,
    pub(crate) outcomes: BTreeMap<&'static str, u64>,
    pub(crate) counts: LoopCounts,
    pub(crate) idle_waiters: Vec<Answer<()>>,
    /// How real memory headroom is measured, if it is.
    pub(crate) headroom: Option<Box<dyn Fn() -> Option<u64> + Send>>,
}

impl Drop for Manager {
    /// What still runs has outlived its manager: its grants end with the ledger.
    fn drop(&mut self) {
        while let Some((_, running)) = self.running.pop_first() {
            let ledger = self.machines.ledger(running.place, &mut self.ledger);
            ledger.give_back(running.grant);
        }
    }
}

impl Manager {
    /// One turn. Answers with the steady time at which the next one is wanted, events aside.
    pub fn turn(&mut self) -> Timestamp {
        let now = self.read_clocks();
        self.host.draining =
            self.shared.phase() != Phase::Running && !canary("start-while-draining");
        self.check_lease(now);
        self.poll_commits();
        // First what time alone has changed, so that the rule sees the state as it is now.
        let due = self.apply_due(now);
        let (mut events, mut dirty) = self.shared.inbox.take();
        for queue_state in &dirty {
            self.absorb(queue_state, now);
        }
        self.follow_workers(now);
        let mut begun = Vec::new();
        for event in events.drain(..) {
            self.handle(event, now, &mut begun);
        }
        self.advance_orders(now);
        // After the events: queues that wait for capacity which a task's end has freed stand in
        // line before a queue that has just been served.
        for queue_state in dirty.drain(..) {
            self.ready.push(&queue_state.name);
        }
        for queue in &begun {
            self.ready.push(queue);
        }
        self.shared.inbox.give_back(events, dirty);
        self.admit_next_suspect();
        self.fire_timers(now);
        self.put_scheduled(now);
        let swept = self.sweep(now);
        if swept {
            self.shared.backups.release_idle(now);
            self.retain_records(now);
            self.rollouts.judge(self.ran);
            self.limit_suspect_turn(now);
            self.check_clock_alarm(now);
            self.check_damage_alarm(now);
            self.check_host_alarms(now);
            self.sweep_channels();
            self.check_schedule_alarms(now);
            self.sweep_targets(now);
            self.sweep_homes(now);
            self.forget_past_alarms(now);
            self.checkpoint_if_due(now);
            self.lend_fuel_of_waiting();
            self.sweep_machines(now);
        }
        self.follow_workers(now);
        while let Some(queue) = self.ready.next() {
            self.ask(&queue, now);
        }
        self.poll_channel_actions();
        self.put_alarms(now);
        self.end_quanta(swept);
        if self.host.draining {
            self.end_requests();
        }
        if self.running.is_empty() && self.orders.is_idle() {
            for answer in self.idle_waiters.drain(..) {
                // Whoever asked may have gone.
                let _ = answer.send(());
            }
        }
        self.next_turn(now, due)
    }

    fn next_turn(&self, now: Timestamp, due: Option<Timestamp>) -> Timestamp {
        let mut next = now.after(MAX_SLEEP).min(self.sweep.next);
        if let Some(Reverse(timer)) = self.timers.peek() {
            next = next.min(timer.at);
        }
        if let Some(look) = self.schedules.next_look() {
            next = next.min(self.shared.time.skew().to_steady(look));
        }
        if !self.behind_suspect.is_empty() || self.store_state.is_untold() {
            next = next.min(now.after(super::suspects::LOOK_PERIOD));
        }
        match due {
            Some(due) if !self.host.store_stopped && !canary("loop-sleeps-past-due") => {
                next.min(due)
            }
            _ => next,
        }
    }

    /// Takes the change that has gathered in a queue's state. The caller has the queue asked.
    pub(crate) fn absorb(&mut self, queue_state: &Arc<QueueState>, now: Timestamp) {
        // What happened to a queue that was deleted since is nothing to another one of its name.
        if queue_state.is_gone() {
            return;
        }
        let Some(entry) = self.queues.get_mut(&queue_state.name) else {
            return;
        };
        // Not before: the changes of a queue that is still being defined wait for its entry.
        let delta = queue_state.take_delta();
        let removals = queue_state.removals();
        entry
            .watch
            .notice(&entry.counts, &delta, removals, self.ran);
        entry.apply(&delta, now);
        if let Some(marked) = queue_state.take_marked() {
            let note = self.notes.entry(queue_state.name.clone()).or_default();
            note.changed.get_or_insert(marked);
        }
        entry.waiting_inputs = queue_state.waiting_inputs.load(Ordering::SeqCst);
        let closed = Timestamp(queue_state.last_input_closed.load(Ordering::SeqCst));
        if closed.0 > 0 {
            entry.last_input_closed = entry.last_input_closed.max(Some(closed));
        }
        if entry.counts.depth() <= 0 {
            queue_state.lift_limit();
        }
        let (watch, counts) = (&entry.watch, &entry.counts);
        if watch.needs_check(&queue_state.name, &entry.attributes, counts)
            || queue_state.is_refused()
        {
            self.check_alarms(&queue_state.name, now);
        }
    }

    /// Adds to `begun` the queue of a task that has made its first get.
    fn handle(&mut self, event: Event, now: Timestamp, begun: &mut Vec<QueueName>) {
        match event {
            Event::FirstGet(task) => begun.extend(self.first_get(task)),
            Event::TaskWaits(task, target) => self.task_waits(task, target),
            Event::TaskResumes(task, answer) => self.task_resumes(task, answer),
            Event::Orphaned(units) => {
                self.pending.extend(units);
                self.poll_commits();
            }
            Event::CircuitChanged(target) => self.target_changed(&target, now),
            Event::TaskEnded(_) if canary("forget-step-68") => {}
            Event::TaskEnded(end) => self.task_ended(*end, now),
            Event::ChannelEnded(task, queue, sent) => self.channel_ended(task, &queue, sent, now),
            Event::Command(command) => self.command(*command, now),
            Event::StoreStopped(why) => self.store_told(why, now),
        }
    }

    /// Has every queue asked for which the answer can be another one.
    pub(crate) fn ask_all(&mut self) {
        for entry in self.queues.iter().filter(|entry| !entry.is_idle()) {
            self.ready.push(&entry.name);
        }
        self.sweep_channels();
    }

    /// The start of a task is over; answers the queue that is to be asked.
    fn first_get(&mut self, task: TaskId) -> Option<QueueName> {
        let running = self.running.get(&task)?;
        let entry = self.queues.get_mut(&running.queue)?;
        let news = entry.gate.first_get_answered(task);
        news.then(|| running.queue.clone())
    }

    fn fire_timers(&mut self, now: Timestamp) {
        while let Some(Reverse(timer)) = self.timers.peek() {
            if timer.at > now {
                break;
            }
            if let Some(Reverse(timer)) = self.timers.pop()
                && let Some(note) = self.notes.get_mut(&timer.queue)
                && note.next_check == Some(timer.at)
            {
                note.next_check = None;
                self.ready.push(&timer.queue);
            }
        }
    }

    /// Has a queue asked at `at`; an earlier wish stands.
    pub(crate) fn set_timer(&mut self, queue: &QueueName, at: Timestamp) {
        let note = self.notes.entry(queue.clone()).or_default();
        if note.next_check.is_none_or(|earlier| at < earlier) {
            note.next_check = Some(at);
            self.timers.push(Reverse(Timer {
                at,
                queue: queue.clone(),
            }));
        }
    }

    /// Asks tasks to end at their next boundary.
    pub(crate) fn stop_tasks(&self, which: impl Fn(&ActiveTask) -> bool) {
        for running in self.running.values().filter(|running| which(running)) {
            if let Some(session) = running.session.upgrade() {
                session.stop_at_boundary();
            }
        }
    }

    /// Steady time now, which [`Self::turn`] answers in.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.shared.now()
    }

    /// How often the rule was asked since the start.
    #[must_use]
    pub fn asked(&self) -> u64 {
        self.asked
    }

    /// Queues on the dirty list: for tests, which step it by hand.
    #[must_use]
    pub fn dirty_len(&self) -> usize {
        self.shared.inbox.dirty_len()
    }

    /// Loses what waits on the dirty list, as a fault would: for tests of the sweep.
    pub fn lose_dirty_list(&self) {
        self.shared.inbox.lose_dirty_list();
    }

    /// Another manager of the same store entered (58) or left (66) its trigger process for the
    /// queue. Called by a shared store's leased indicator when there is one; until then by tests of
    /// two managers.
    pub fn set_elsewhere(&mut self, queue: &QueueName, running: bool) {
        if let Some(entry) = self.queues.get_mut(queue) {
            entry.gate.set_elsewhere(running);
            self.ready.push(queue);
        }
    }

    /// Begins to stop, as [`crate::QueueManager::shutdown`] does: for tests, which step it by hand.
    pub fn drain(&self) {
        self.shared.enter(Phase::Draining);
        self.shared.inbox.wake_loop();
    }

    /// True when something asks for a turn: for tests, which step it by hand. What waits quietly
    /// does not.
    #[must_use]
    pub fn wants_turn(&self) -> bool {
        self.shared.inbox.is_wanted()
    }

    /// True when nothing of the manager's own is under way: for tests, which step it by hand.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.orders.is_idle() && self.running.is_empty()
    }
}
