//! The scheduler loop. Each iteration, called a turn, handles all pending events, evaluates the
//! trigger of every affected queue, and returns when the next turn is due.
//!
//! A turn never waits for the disk. Tests call [`Manager::turn`] with a manual clock, and
//! [`crate::queue_manager`] calls it on its own thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::alarm::{AlarmInput, Now, lowest_served_priority};
use oncue_core::canary::canary;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};

use super::channels::ChannelTable;
use super::checkpoint::Checkpoints;
use super::clock_steps::check_clock_alarm;
use super::context::Context;
use super::databases::DatabaseTable;
use super::dead_letter_alarms::DeadLetterAlarms;
use super::declared::DeclaredTable;
use super::due::DueMessages;
use super::expired_state::ExpiredState;
use super::homes::HomeTable;
use super::homes::strays::relay_strays;
use super::host_alarms::check_volatile_alarm;
use super::machines::Machines;
use super::notes::Notes;
use super::progress_alarms::Stalls;
use super::retention::RecordRetention;
use super::schedules::Schedules;
use super::staged::CommandQueue;
use super::stale_marks::StaleMarks;
use super::stats::Stats;
use super::store_state::{StoreState, check_damage_alarm, check_share_alarms};
use super::suspects::Suspects;
use super::sweep::{Sweep, retry_parked};
use super::targets::Targets;
use super::unserved::name_quarantine;
use crate::contract::status::AlarmsView;
use crate::queues::event::Event;
use crate::queues::{ManagerState, Phase, QueueState};

/// The maximum time between two iterations of the scheduler loop, in milliseconds.
pub const MAX_SLEEP: Millis = 1000;

/// The scheduler, which decides when tasks start. It runs on one thread and coordinates the
/// components that hold its state.
pub struct Manager {
    pub(crate) shared: Arc<ManagerState>,
    pub(crate) cx: Context,
    pub(crate) machines: Machines,
    pub(crate) targets: Targets,
    pub(crate) databases: DatabaseTable,
    pub(crate) schedules: Schedules,
    pub(crate) declared: DeclaredTable,
    pub(crate) homes: HomeTable,
    pub(crate) channels: ChannelTable,
    pub(crate) notes: Notes,
    pub(crate) suspects: Suspects,
    pub(crate) due: DueMessages,
    pub(crate) sweep: Sweep,
    pub(crate) stalls: Stalls,
    pub(crate) dead_letters: DeadLetterAlarms,
    pub(crate) store_state: StoreState,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) retention: RecordRetention,
    pub(crate) expired_state: ExpiredState,
    pub(crate) stale_marks: StaleMarks,
    pub(crate) commands: CommandQueue,
    pub(crate) stats: Stats,
    pub(crate) random: fastrand::Rng,
}

impl Drop for Manager {
    /// Releases the capacity that is reserved for tasks which are still running, and logs the
    /// loss of undelivered alarm messages.
    fn drop(&mut self) {
        self.cx.alarms.receivers.warn_of_undelivered();
        while let Some((_, running)) = self.cx.tasks.running.pop_first() {
            let ledger = self.machines.ledger_mut(running.place);
            ledger.give_back(running.grant);
        }
    }
}

impl Manager {
    /// Runs one iteration of the scheduler loop, and returns the time at which the next is due if
    /// no event arrives.
    pub fn turn(&mut self) -> Timestamp {
        let now = self.read_clocks();
        self.shared.channels.late.suspension.note_turn(now);
        self.cx.catalog.host.draining = self.shared.phase() != Phase::Running;
        if canary("start-while-draining") {
            self.cx.catalog.host.draining = false;
        }
        if self.shared.member().is_some() {
            self.follow_store(now);
        }
        self.cx.commits.poll();
        // Apply expired timers first, so that triggers are evaluated on current state.
        let due = self.due.apply(&mut self.cx, &mut self.stalls, now);
        let (mut events, mut dirty) = self.shared.inbox.take();
        for queue_state in &dirty {
            self.absorb(queue_state, now);
        }
        self.follow_workers(now);
        let mut begun = Vec::new();
        for event in events.drain(..) {
            self.handle(event, now, &mut begun);
        }
        if self.declared.is_used() {
            self.advance_declared(now);
        }
        self.advance_commands(now);
        if self.databases.is_used() {
            self.databases.advance(&mut self.cx, now);
        }
        // Do this after the events, so that queues waiting for freed capacity come before a queue
        // that was just served.
        for queue_state in dirty.drain(..) {
            self.cx.ready.push(&queue_state.name);
        }
        for queue in &begun {
            self.cx.ready.push(queue);
        }
        self.shared.inbox.give_back(events, dirty);
        self.suspects.admit_next(&mut self.cx, &self.machines);
        self.notes.fire_timers(&mut self.cx.ready, now);
        self.schedules.put_due(&mut self.cx, now);
        let swept = self.sweep(now);
        if swept {
            self.run_periodic_checks(now);
        }
        self.follow_workers(now);
        while let Some(queue) = self.cx.ready.next() {
            self.evaluate(&queue, now);
        }
        self.channels.poll_actions(&self.shared);
        self.expired_state.poll(&self.cx, now);
        self.cx.alarms.receivers.flush(&self.cx.catalog, now);
        self.machines.end_quanta(&self.cx.tasks, swept);
        if self.cx.catalog.host.draining {
            self.machines.end_requests(&self.cx);
        }
        if self.cx.tasks.running.is_empty() && self.commands.is_idle() {
            for answer in self.cx.tasks.idle_waiters.drain(..) {
                // The caller may have stopped waiting.
                let _ = answer.send(());
            }
        }
        self.next_turn(now, due)
    }

    /// Runs the host-wide periodic checks. Called each time the scheduler has finished checking all
    /// queues.
    fn run_periodic_checks(&mut self, now: Timestamp) {
        let (cx, started) = (&mut self.cx, self.stats.started);
        self.shared.backups.release_idle(now);
        self.shared.declared.unlogged.write_due(now);
        self.retention.prune(cx, now);
        self.expired_state.sweep(cx, now);
        self.stale_marks.sweep(cx, now);
        super::rollouts::check_rollouts(cx, now);
        self.suspects.limit_turn(&self.shared, now);
        check_clock_alarm(cx, now);
        check_volatile_alarm(cx, now);
        check_damage_alarm(cx, now);
        self.store_state.check_stall_alarm(cx, now);
        check_share_alarms(cx, now);
        let store = &mut self.store_state;
        store.host_alarms.check(cx, store.stopped, now);
        self.channels.sweep(cx);
        self.schedules.check_alarms(cx, now);
        self.targets.sweep(cx, now);
        if self.databases.is_used() || cx.losses.has_database_alarms() {
            self.databases.sweep(cx, now);
        }
        self.homes.sweep(cx, now);
        cx.alarms.expire_previous(&cx.catalog, started, now);
        self.checkpoints.sweep(cx, &self.stalls, now);
        self.machines.lend_fuel_of_waiting(cx);
        self.machines.sweep(cx, now);
    }

    fn next_turn(&self, now: Timestamp, due: Option<Timestamp>) -> Timestamp {
        let mut next = now.after(MAX_SLEEP).min(self.sweep.next);
        if let Some(timer) = self.notes.next_timer() {
            next = next.min(timer);
        }
        if let Some(look) = self.schedules.next_look() {
            next = next.min(self.shared.time.skew().to_steady(look));
        }
        if self.databases.is_used()
            && let Some(attempt) = self.databases.next_attempt()
        {
            next = next.min(attempt);
        }
        if self.declared.is_used()
            && let Some(work) = self.declared.next_turn(now)
        {
            next = next.min(work);
        }
        if !self.suspects.blocked.is_empty() || self.store_state.is_unreported() {
            next = next.min(now.after(super::suspects::LOOK_PERIOD));
        }
        if canary("loop-sleeps-past-due") {
            return next;
        }
        let due = due.filter(|_| !self.cx.catalog.host.store_stopped);
        due.map_or(next, |due| next.min(due))
    }

    /// Applies the changes that other threads have recorded in `queue_state`, such as new message
    /// counts, to the scheduler's copy of the queue's state.
    ///
    /// The caller must then schedule an evaluation of the queue's trigger.
    pub(super) fn absorb(&mut self, queue_state: &Arc<QueueState>, now: Timestamp) {
        // Changes to a deleted queue must not affect a new queue with the same name.
        if queue_state.is_gone() {
            return;
        }
        let Some(entry) = self.cx.catalog.queues.get_mut(&queue_state.name) else {
            return;
        };
        // Take the changes only now, so that those of a queue that is still being defined are kept.
        let delta = queue_state.take_delta();
        let (removals, ran) = (queue_state.removals(), self.cx.ran);
        entry.watch.notice(&entry.counts, &delta, removals, ran);
        entry.apply(&delta, now);
        if let Some(marked) = queue_state.take_marked() {
            let note = self.notes.note(&queue_state.name);
            note.changed.get_or_insert(marked);
        }
        entry.waiting_inputs = queue_state.waiting_inputs.load(Ordering::SeqCst);
        if entry.waiting_inputs > 0 {
            self.cx
                .tasks
                .yield_to_consumer(&self.shared, &queue_state.name);
        }
        let closed = Timestamp(queue_state.last_input_closed.load(Ordering::SeqCst));
        if closed.0 > 0 {
            entry.last_input_closed = entry.last_input_closed.max(Some(closed));
        }
        if entry.counts.depth() <= 0 {
            queue_state.lift_limit();
        }
        if queue_state.declared.is_some() {
            self.declared.changed(queue_state, now);
        }
        let (watch, counts) = (&entry.watch, &entry.counts);
        if watch.needs_check(&queue_state.name, &entry.attributes, counts)
            || queue_state.is_refused()
        {
            self.check_alarms(&queue_state.name, now);
        }
    }

    /// Handles one scheduler event. If the event reports that a task has finished starting, adds
    /// the task's queue to `begun`.
    fn handle(&mut self, event: Event, now: Timestamp, begun: &mut Vec<QueueName>) {
        let cx = &mut self.cx;
        match event {
            Event::FirstGet(task) => begun.extend(cx.tasks.first_get(&mut cx.catalog, task)),
            Event::TaskWaits(task, target) => self.machines.task_waits(cx, task, target),
            Event::TaskResumes(task, answer) => self.machines.task_resumes(cx, task, answer),
            Event::Orphaned(units) => {
                cx.commits.pending.extend(units);
                cx.commits.poll();
            }
            Event::InDoubt(doubts) => self.databases.add_doubts(doubts, now),
            Event::DatabaseFailed(name) => self.databases.suspect(name),
            Event::WriteRefused(name, retry) => self.databases.write_refused(&name, retry, now),
            Event::DatabaseStorageFailed(name, why) => {
                self.databases.storage_failed(&name, why, now);
            }
            Event::CircuitChanged(target) => self.targets.refresh(cx, &target, now),
            Event::TaskEnded(_) if canary("forget-step-68") => {}
            Event::TaskEnded(end) => self.task_ended(*end, now),
            Event::ChannelEnded(task, queue, sent) => {
                if let Some(queue_state) = self.shared.queue_state(&queue) {
                    self.absorb(&queue_state, now);
                }
                self.channels
                    .task_ended(&mut self.cx, &mut self.notes, task, &queue, sent, now);
            }
            Event::DeleteDeclared(queue, answer) => {
                self.declared.deletions.begin(queue, answer, now);
            }
            Event::Command(command) => self.command(*command, now),
            Event::StoreStopped(why) => {
                self.store_state.told = why;
                self.follow_store(now);
            }
        }
    }

    /// Schedules the evaluation of every queue that is not idle.
    pub(super) fn evaluate_all(&mut self) {
        for entry in self.cx.catalog.queues.iter().filter(|it| !it.is_idle()) {
            self.cx.ready.push(&entry.name);
        }
        self.channels.sweep(&mut self.cx);
    }

    /// Returns the raised alarms, newest first.
    #[must_use]
    pub fn alarms_view(&self) -> AlarmsView {
        self.cx.alarms.view(&self.shared)
    }

    /// Returns the host's current monotonic time. The wake-up time that [`Self::turn`] returns is
    /// on the same clock.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.shared.now()
    }

    /// Returns the number of trigger evaluations since the host started.
    #[must_use]
    pub fn asked(&self) -> u64 {
        self.stats.asked
    }

    /// Returns the number of queues with change notifications that the scheduler has yet to
    /// process. Used by tests.
    #[must_use]
    pub fn dirty_len(&self) -> usize {
        self.shared.inbox.dirty_len()
    }

    /// Discards the list of changed queues, so that tests can verify that the periodic check of all
    /// queues recovers from lost notifications.
    pub fn lose_dirty_list(&self) {
        self.shared.inbox.lose_dirty_list();
    }

    /// Simulates another queue manager starting a task for `queue`. While `running` is true, this
    /// manager starts no task for the queue.
    ///
    /// Used by tests in which two managers share a store.
    pub fn set_elsewhere(&mut self, queue: &QueueName, running: bool) {
        if let Some(entry) = self.cx.catalog.queues.get_mut(queue) {
            entry.gate.set_elsewhere(running);
            self.cx.ready.push(queue);
        }
    }

    /// Begins a shutdown, like [`crate::QueueManager::shutdown`]. Used by tests that drive the
    /// scheduler manually.
    pub fn drain(&self) {
        self.shared.enter(Phase::Draining);
        self.shared.inbox.wake_loop();
    }

    /// Returns whether a wake-up of the scheduler is pending. Used by tests that step the loop
    /// manually.
    #[must_use]
    pub fn wants_turn(&self) -> bool {
        self.shared.inbox.is_wanted()
    }

    /// Returns whether no task, command or scheduler commit is in progress. Used by tests that step
    /// the loop manually.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let Context { commits, tasks, .. } = &self.cx;
        commits.pending.is_empty()
            && self.commands.is_idle()
            && self.declared.is_idle()
            && tasks.running.is_empty()
    }

    /// Runs the next batch of the periodic sweep, if one is due. The sweep checks every queue's
    /// trigger and alarms, in case a notification was lost.
    ///
    /// Returns `true` if this batch completed a pass over all queues.
    fn sweep(&mut self, now: Timestamp) -> bool {
        let Some(mut due) = self.sweep.due(now) else {
            return false;
        };
        while let Some(queue_state) = self.sweep.next_changed(&mut self.random, &mut due) {
            self.sweep_one(&queue_state, now);
        }
        let all = self.sweep.finish_round();
        if all {
            for queue in self.stalls.idle(&self.cx.catalog) {
                match self.shared.queue_state(&queue) {
                    Some(queue_state) => self.check_all_alarms(&queue_state, now),
                    None => self.stalls.end(&mut self.cx, &queue, now),
                }
            }
            self.dead_letters.check(&mut self.cx, now);
            self.cx.check_alarm_delivery(now);
        }
        all
    }

    fn sweep_one(&mut self, queue_state: &Arc<QueueState>, now: Timestamp) {
        self.absorb(queue_state, now);
        if canary("sweep-checks-no-alarms") {
            // The injected fault skips the checks below.
        } else if !self.cx.catalog.host.draining {
            self.check_all_alarms(queue_state, now);
        }
        self.dead_letters.watch(&queue_state.name);
        self.cx.ready.push(&queue_state.name);
        let Some(entry) = self.cx.catalog.queues.get_mut(&queue_state.name) else {
            return;
        };
        if entry.counts.counted(0) > 0 && (entry.waiting_inputs > 0 || entry.gate.running() > 0) {
            // A get may be waiting behind a suspect that can now run, and no arrival would wake it.
            queue_state.arrivals.notify_waiters();
        }
        if entry.is_idle() {
            entry.counts.trim();
            queue_state.rest();
        } else if entry.attributes.home_elsewhere(&self.shared.name).is_some() {
            // A command may be writing the first part of a move, which is not a stray.
            if self.commands.is_idle() {
                relay_strays(&mut self.cx, &self.homes, &queue_state.name);
            }
        } else if entry.counts.parked > 0 && self.shared.check_no_move(&entry.name).is_ok() {
            retry_parked(&mut self.cx, &mut self.notes, &queue_state.name, now);
        }
    }

    /// Updates all of a queue's alarms, including those for a queue that is stalled or keeps
    /// failing. Called periodically.
    pub(super) fn check_all_alarms(&mut self, queue_state: &QueueState, now: Timestamp) {
        let (queue, ran) = (&queue_state.name, self.cx.ran);
        self.check_alarms(queue, now);
        let had_missed = self.stalls.missed_for(ran, queue).is_some();
        let (dead_letters, channels) = (&self.dead_letters, &self.channels);
        self.stalls
            .check(&mut self.cx, dead_letters, channels, queue_state, now);
        // An idle queue is not checked again, so alarms about expiry must clear with the stall.
        if had_missed && self.stalls.missed_for(ran, queue).is_none() {
            self.check_alarms(queue, now);
        }
    }

    /// Checks a queue's alarms. Called after a relevant change, and in each periodic check of the
    /// queue.
    pub(super) fn check_alarms(&mut self, queue: &QueueName, now: Timestamp) {
        let Some(entry) = self.cx.catalog.queues.get(queue) else {
            return;
        };
        let both = Now {
            time: now,
            ran: self.cx.ran,
        };
        let (mut watch, consumed) = (entry.watch, &self.cx.consumed);
        let missed_for = self.stalls.missed_for(both.ran, queue);
        let needs_handler = || entry.attributes.process.is_some() || !consumed.contains(entry);
        let has_work = entry.counted() > 0 || (missed_for.is_some() && needs_handler());
        // A component that appears missing may exist until the plugins directory has been read.
        let is_known = has_work && !self.cx.catalog.plugins_awaited;
        let unserved = is_known.then(|| self.cx.catalog.unserved(entry)).flatten();
        let queue_state = self.shared.queue_state(queue);
        let declaration = queue_state.as_ref().and_then(|it| it.declaration());
        let mut seen = AlarmInput {
            queue,
            facts: self.cx.catalog.facts(entry),
            oldest: None,
            refused: queue_state.as_ref().is_some_and(|it| it.take_refused()),
            declaration,
            unserved: unserved.as_ref(),
            is_for_consumers: declaration.is_some() && entry.attributes.process.is_none(),
            may_wait: consumed.may_wait(entry, declaration),
            missed_for,
        };
        if seen.is_for_consumers {
            // Clients consume such a queue, so the lack of a process is no error.
            (seen.facts.held, seen.unserved) = (None, None);
        }
        if self.channels.is_retrying(queue) {
            seen.facts.running = 0;
        }
        if watch.wants_oldest(&seen, both) {
            let priority = lowest_served_priority(&entry.attributes);
            seen.oldest = self.shared.store.oldest(queue, priority);
        }
        let mut changes = watch.check_alarms(&seen, both);
        if let Some(reason) = &unserved {
            name_quarantine(&self.cx.catalog, reason, &mut changes);
        }
        if let Some(entry) = self.cx.catalog.queues.get_mut(queue) {
            entry.watch = watch;
        }
        self.cx.report_alarms(queue, changes, now);
    }

    /// Reevaluates every queue's trigger if the store has stopped or resumed accepting writes, or
    /// if the reason for a stop has changed. An expired lease on a shared store counts as a stop.
    fn follow_store(&mut self, now: Timestamp) {
        if self.store_state.refresh(&mut self.cx, now) {
            self.evaluate_all();
        }
    }

    /// Returns whether an operator's command on a channel, such as start or stop, is still in
    /// progress. Used by tests that drive the scheduler manually.
    #[must_use]
    pub fn has_channel_actions(&self) -> bool {
        !self.channels.actions.is_empty()
    }

    /// Reads the clocks at the start of an iteration of the scheduler loop, and returns the host's
    /// monotonic time.
    pub(crate) fn read_clocks(&mut self) -> Timestamp {
        self.cx.ran = self.shared.clock.ran();
        let wall = self.shared.clock.now();
        if !self.shared.time.agrees(self.cx.ran, wall) {
            self.follow_wall_clock();
        }
        self.shared.time.at(self.cx.ran)
    }

    /// Detects a jump of the wall clock by comparing it with the monotonic clock. After a jump,
    /// updates the clock alarm, adjusts the schedules and saves the new time in the store.
    #[cold]
    pub(super) fn follow_wall_clock(&mut self) {
        let Some(step) = self.shared.time.follow(self.shared.clock.as_ref()) else {
            return;
        };
        tracing::warn!(millis = step.by, "the clock was {step}");
        check_clock_alarm(&mut self.cx, step.at);
        let schedules = self.schedules.clock_stepped(step.by, self.shared.wall());
        self.checkpoints.write(&mut self.cx, schedules, step.at);
    }

    /// Reads the workers' reports, and sends the workers any changed instructions.
    #[inline]
    fn follow_workers(&mut self, now: Timestamp) {
        if self.machines.seats.has_news() {
            self.machines.read_reports(&self.cx.catalog, now);
            self.machines_changed(now);
        }
        if self.machines.orders_due_now {
            self.machines.send_worker_orders(&self.cx);
        }
    }

    /// Reevaluates where tasks can run after a machine has joined, left or changed which tasks it
    /// may run.
    pub(super) fn machines_changed(&mut self, now: Timestamp) {
        self.machines.reconcile(&mut self.cx);
        self.evaluate_all();
        self.machines.update_in_use(&self.cx.catalog);
        self.machines.send_worker_orders(&self.cx);
        self.machines.check_worker_alarm(&mut self.cx, now);
    }
}
