//! Tracks the databases that running tasks use, the queues that wait for them, and their alarms.
//!
//! A task reserves one connection of each granted database for as long as it runs, so a free
//! connection is a condition for starting it. `health` monitors a database and keeps its messages
//! in doubt (those whose transaction has an unknown outcome), and `resolve` settles those messages.
//! A database is tracked once a task has used it or it has a message in doubt.

mod committed_puts;
mod health;
mod read_only;
mod resolve;
mod restores;
mod shared_puts;
mod storage;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use oncue_core::alarm::Alarm;
use oncue_core::canary::canary;
use oncue_core::definition::{Grants, ProcessAttributes};
use oncue_core::message::MessageId;
use oncue_core::names::{DatabaseName, ProcessName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::trigger::explain::{Condition, Explanation};
use oncue_core::trigger::{self, ConditionSource, HoldReason, TaskId, Verdict};
use oncue_core::unit_of_work::Unit;

use self::health::Health;
use self::restores::Restored;
use self::storage::StorageFailures;
use super::alarms::Subject;
use super::catalog::Catalog;
use super::context::Context;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::databases::intent::Doubt;
use crate::queues::databases::last_commits;

#[derive(Default)]
struct Database {
    /// The tasks that have reserved a connection.
    running: BTreeSet<TaskId>,
    /// The queues that cannot start a task because this database is busy or unavailable, in the
    /// order in which they will be served.
    waiting: VecDeque<QueueName>,
    health: Health,
    storage: StorageFailures,
}

impl Database {
    /// Returns the reason why a queue must wait for a connection, or `None` if it can have one now.
    fn hold(
        &self,
        shared: &ManagerState,
        name: &DatabaseName,
        queue: &QueueName,
    ) -> Option<HoldReason> {
        // Without a definition, the start itself fails and says why.
        let pool_size = shared.database_definitions.get(name)?.pool_size;
        if let Some(why) = self.health.obstacle(shared, name) {
            return Some(HoldReason::DatabaseUnavailable(why));
        }
        let is_behind = self.waiting.front().is_some_and(|first| first != queue);
        let is_busy = is_behind || self.running.len() >= pool_size as usize;
        is_busy.then(|| HoldReason::DatabaseBusy(name.clone()))
    }

    /// Schedules a periodic check for transactions lost in a failover or a restore, if the host
    /// remembers any commits and a process has a grant for the database.
    fn watch_commits(&mut self, cx: &mut Context, name: &DatabaseName, now: Timestamp) {
        let pools = cx.shared.databases.pools.as_ref();
        let is_needed = pools.is_some_and(|it| it.expects_commits(name))
            && (cx.catalog.processes.iter())
                .any(|(_, it)| (it.attributes.grants.databases()).any(|granted| granted == name));
        let definition = cx.shared.database_definitions.get(name);
        let retention = definition.map(|it| it.inbox_retention);
        (self.health).schedule_recheck(retention.filter(|_| is_needed), now);
        // The results of earlier checks are saved too, so that a restart does not report the same
        // failover again.
        // A running task must store its mark in the unit of work that removes its message.
        if self.running.is_empty()
            && let Some(write) = last_commits::record_plain(&cx.shared, name)
        {
            let unit = Unit {
                writes: vec![write],
                ..Unit::default()
            };
            cx.commits.submit(unit, None);
        }
    }

    /// Lets the next queue on this database's waiting list try to start a task.
    fn admit_next(&mut self, cx: &mut Context) {
        // Queues that are no longer blocked by a database lose their place.
        self.waiting.retain(|queue| {
            let reason = cx.catalog.queues.get(queue).and_then(|entry| entry.reason);
            matches!(reason, Some("database-busy" | "database-unavailable"))
        });
        if let Some(next) = self.waiting.front() {
            cx.ready.push(next);
        }
    }
}

/// The scheduler's state for each database that handlers use: its health, the tasks that use it and
/// the queues that wait for it.
#[derive(Default)]
pub(crate) struct DatabaseTable {
    by_name: BTreeMap<DatabaseName, Database>,
    pub(super) restored: Restored,
}

fn grants_of<'a>(catalog: &'a Catalog, entry: &QueueEntry) -> Option<&'a Grants> {
    let process = catalog.processes.get(entry.attributes.process.as_ref()?)?;
    Some(&process.attributes.grants)
}

/// Checks that `process` may use every database listed in its `grants`. Each database must be
/// defined, and must list the process in its `processes` attribute.
#[cold]
pub(super) fn check_grants(
    shared: &ManagerState,
    process: &ProcessName,
    attributes: &ProcessAttributes,
) -> Result<(), String> {
    for name in attributes.grants.databases() {
        let definition = shared.database_definitions.for_process(name, process);
        definition.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Saves the encryption key for `oncue_inbox`, the table of handled messages in a handler's
/// database.
///
/// Called as soon as a database is defined, so that every later backup of the store contains the
/// key.
pub(crate) fn store_secret(cx: &mut Context) {
    match cx.shared.databases.secret.write(&cx.shared) {
        Ok(None) => {}
        Ok(Some(write)) => {
            let unit = Unit {
                writes: vec![write],
                ..Unit::default()
            };
            cx.commits.submit(unit, None);
        }
        Err(error) => tracing::warn!(%error,
            "could not read from the store the key that encrypts oncue_inbox, the table of handled \
             messages in a handler's database. A backup made now may lack this key"),
    }
}

/// Locks the messages in `doubts` at startup. Their handlers' database transactions may have
/// committed, so the messages must not be redelivered until the outcome is known.
pub(super) fn hold_recovered(
    shared: &ManagerState,
    doubts: BTreeMap<MessageId, Doubt>,
) -> Result<(), ApiError> {
    if doubts.is_empty() || canary("intents-forgotten") {
        return Ok(());
    }
    let (owner, mut doubts) = (shared.new_owner(), Vec::from_iter(doubts.into_values()));
    for doubt in &mut doubts {
        let key = &doubt.intent.key;
        let taken = shared.store.take_any(owner, &key.queue, key.message)?;
        doubt.holder = taken.map(|_| owner);
    }
    shared.hold_in_doubt(doubts);
    Ok(())
}

impl DatabaseTable {
    /// Returns whether any database has been used. If not, no other method needs to be called.
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        !self.by_name.is_empty()
    }

    pub(super) fn add_doubts(&mut self, doubts: Vec<Doubt>, now: Timestamp) {
        for doubt in doubts {
            let database = self.by_name.entry(doubt.intent.database.clone());
            database.or_default().health.add(doubt, now);
        }
    }

    /// Arranges a check of a database on which a task could not begin a transaction.
    pub(super) fn suspect(&mut self, name: DatabaseName) {
        self.by_name.entry(name).or_default().health.needs_check = true;
    }

    /// Records that a handler's write failed because database `name` is read-only. The handler is
    /// expected to retry within `retry` milliseconds.
    pub(super) fn write_refused(&mut self, name: &DatabaseName, retry: Millis, now: Timestamp) {
        let database = self.by_name.entry(name.clone()).or_default();
        database.health.write_refused(name, retry, now);
    }

    /// Records that database `name` reported a failure of its disk or files.
    pub(super) fn storage_failed(&mut self, name: &DatabaseName, error: String, now: Timestamp) {
        let database = self.by_name.entry(name.clone()).or_default();
        database.storage.record(name, error, now);
    }

    /// Checks whether a busy or unavailable database keeps `queue` from starting a task. If so,
    /// adds the queue to that database's waiting list and returns the reason.
    ///
    /// In either case, the queue is removed from all other waiting lists.
    pub(super) fn hold(
        &mut self,
        cx: &mut Context,
        queue: &QueueName,
        now: Timestamp,
    ) -> Option<HoldReason> {
        // A queue counts as blocked only if its trigger would otherwise start a task now.
        let entry = cx.catalog.queues.get(queue)?;
        let facts = cx.catalog.facts(entry);
        let held = grants_of(&cx.catalog, entry)
            .filter(|grants| grants.has_database() && facts.running < facts.attributes.max_tasks)
            .filter(|_| matches!(trigger::evaluate(&facts, now), Verdict::Fire(_)))
            .and_then(|grants| {
                grants.databases().find_map(|name| {
                    let reason = self.by_name.get(name)?.hold(&cx.shared, name, queue)?;
                    Some((name.clone(), reason))
                })
            });
        for (name, database) in &mut self.by_name {
            let place = database.waiting.iter().position(|other| other == queue);
            let waits = held.as_ref().is_some_and(|(by, _)| by == name);
            match place {
                None if waits => database.waiting.push_back(queue.clone()),
                Some(place) if !waits => {
                    database.waiting.remove(place);
                    database.admit_next(cx);
                }
                _ => {}
            }
        }
        held.map(|(_, reason)| reason)
    }

    /// Asks other tasks to release their connections to database `name`, so that `queue` can start
    /// a task.
    ///
    /// Returns `true` on a deadlock, which the caller must break: a task holds a connection while
    /// it waits for a reply from `queue`'s handler.
    pub(super) fn make_room(&self, cx: &Context, name: &DatabaseName, queue: &QueueName) -> bool {
        // Only queues with more connections than `queue` must give one up. Their tasks end after
        // their current time slice.
        let running = |queue: &QueueName| cx.catalog.running(queue).unwrap_or(0);
        let (own, mut is_awaited) = (running(queue), false);
        for id in self
            .by_name
            .get(name)
            .into_iter()
            .flat_map(|it| &it.running)
        {
            is_awaited |= cx.tasks.waits.get(id) == Some(queue);
            if let Some(task) = cx.tasks.running.get(id)
                && (own == 0 || running(&task.queue) > own + 1)
                && let Some(session) = task.session.upgrade()
            {
                session.want_connection();
            }
        }
        is_awaited
    }

    /// Reserves connections for a newly started task, one to each database that the task may use.
    #[cold]
    pub(super) fn started(&mut self, task: TaskId, grants: &Grants, now: Timestamp) {
        for name in grants.databases() {
            let database = self.by_name.entry(name.clone()).or_default();
            database.running.insert(task);
            if grants.database.as_ref() == Some(name) {
                database.health.uses_inbox(now);
            }
        }
    }

    /// Frees the connections of a task that has ended.
    pub(super) fn task_ended(&mut self, cx: &mut Context, task: TaskId) {
        for database in self.by_name.values_mut() {
            if database.running.remove(&task) {
                database.admit_next(cx);
            }
        }
    }

    /// Polls each database's background job, and wakes the queues that were waiting for a database
    /// that is now available.
    pub(super) fn advance(&mut self, cx: &mut Context, now: Timestamp) {
        for (name, database) in &mut self.by_name {
            let (was_down, was_read_only) =
                (database.health.is_down(), database.health.is_read_only());
            if !database.health.advance(&cx.catalog, name, now) {
                continue;
            }
            let health = &database.health;
            if (was_down && !health.is_down()) || (was_read_only && !health.is_read_only()) {
                // The outage made these queues back off.
                let processes = cx.catalog.processes.iter();
                let users = processes.filter(|(_, process)| {
                    (process.attributes.grants.databases()).any(|granted| granted == name)
                });
                let users = BTreeSet::from_iter(users.map(|(process, _)| process.clone()));
                cx.clear_holds_where(|process| users.contains(process));
            }
            database.admit_next(cx);
        }
    }

    /// Returns the earliest time at which any unavailable database should be retried.
    pub(super) fn next_attempt(&self) -> Option<Timestamp> {
        let all = self.by_name.values();
        all.filter_map(|it| it.health.next_attempt()).min()
    }

    /// Updates the alarms, and forgets the databases that were deleted.
    pub(super) fn sweep(&mut self, cx: &mut Context, now: Timestamp) {
        self.by_name.retain(|name, database| {
            cx.shared.database_definitions.get(name).is_some()
                || !(database.running.is_empty() && database.health.is_idle())
        });
        let (mut down, mut in_doubt) = (Vec::new(), restores::changed_inboxes(&cx.catalog));
        let mut needs_operator = !in_doubt.is_empty();
        let mut lost = Vec::new();
        for (name, database) in &mut self.by_name {
            if database.health.is_down() {
                // An unusable inbox table stops being an outage when no process needs it any more.
                let mut processes = cx.catalog.processes.iter();
                database.health.needs_inbox =
                    processes.any(|(_, it)| it.attributes.grants.database.as_ref() == Some(name));
            }
            database.watch_commits(cx, name, now);
            let (outage, doubts) = database.health.alarms(&cx.shared, name, now);
            down.extend(outage.or_else(|| database.storage.alarm(now)));
            needs_operator |= doubts.iter().any(|it| it.contains(resolve::INBOX_REPLACED));
            in_doubt.extend(doubts);
            let loss = (cx.shared.databases.pools.as_ref()).and_then(|it| it.lost_commits(name));
            lost.extend(loss.map(|detail| (name.clone(), detail)));
            database.admit_next(cx);
        }
        in_doubt.extend(cx.losses.update_lost_commits(lost, now));
        let late_puts = std::mem::take(&mut *cx.shared.databases.late_puts.lock());
        in_doubt.extend(cx.losses.update_late_puts(late_puts, now));
        *cx.shared.databases.with_lost_commits.lock() = cx.losses.databases_with_lost_commits();
        needs_operator |= cx.losses.has_database_alarms();
        let key = (Subject::Host, Alarm::MessagesInDoubt);
        let mut is_escalated = false;
        // The notification that the alarm has cleared keeps the alarm's last severity.
        if !in_doubt.is_empty() {
            let flag = &cx.shared.databases.needs_operator;
            let was_critical = flag.swap(needs_operator, Ordering::Relaxed);
            is_escalated = needs_operator && !was_critical && cx.alarms.is_listed(&key);
        }
        for (alarm, texts) in [
            (Alarm::HandlerDatabaseDown, down),
            (Alarm::MessagesInDoubt, in_doubt),
        ] {
            let raised = (!texts.is_empty()).then(|| texts.join("; "));
            cx.set_alarm(Subject::Host, alarm, raised, now);
        }
        if is_escalated {
            cx.alarms.escalate(&cx.catalog, &key, now);
        }
    }

    /// Adds one line to the `explain` command's output for each database that the queue's handler
    /// may use. The line says whether a connection is available.
    pub(super) fn explain(
        &self,
        catalog: &Catalog,
        entry: &QueueEntry,
        explanation: &mut Explanation,
    ) {
        let shared = &catalog.shared;
        for name in grants_of(catalog, entry)
            .into_iter()
            .flat_map(Grants::databases)
        {
            let (known, defined) = (
                self.by_name.get(name),
                shared.database_definitions.get(name),
            );
            let hold = known.and_then(|database| database.hold(shared, name, &entry.name));
            let value = match (&hold, &defined) {
                (Some(HoldReason::DatabaseUnavailable(why)), _) => why.clone(),
                (_, None) => format!("{name}: not defined"),
                (_, Some(defined)) => format!(
                    "{name}: {} of {} connections in use",
                    known.map_or(0, |database| database.running.len()),
                    defined.pool_size
                ),
            };
            let holds = hold.is_none() && defined.is_some();
            // An outage is the real reason why a queue backs off or has only messages in doubt.
            let hold = hold.filter(|hold| match explanation.verdict.reason() {
                Some(HoldReason::BackingOff { .. } | HoldReason::InOpenUnit(_)) => {
                    matches!(hold, HoldReason::DatabaseUnavailable(_))
                }
                other => other.is_none(),
            });
            let decides = hold.is_some();
            if let Some(reason) = hold {
                (explanation.conditions.iter_mut()).for_each(|other| other.decides = false);
                explanation.verdict = Verdict::hold(reason);
            }
            explanation.conditions.push(Condition {
                name: "database-connection",
                holds,
                value,
                source: ConditionSource::Process,
                decides,
            });
        }
    }
}
