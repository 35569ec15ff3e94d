//! Answers queries, including `explain`, with views of the scheduler's state.

use std::collections::BTreeMap;

use oncue_core::alarm::Alarm;
use oncue_core::code::Code;
use oncue_core::definition::{
    Layered, Origin, PROCESS_ATTRIBUTES, Patch, QUEUE_ATTRIBUTES, Rearm, Style,
};
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_core::outcome::Outcome;
use oncue_core::process_table::{ComponentState, ProcessEntry};
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::Schedule;
use oncue_core::time::Timestamp;
use oncue_core::trigger::{self, ConditionSource, Control, HoldReason, Verdict};

use super::catalog::Catalog;
use super::context::Context;
use super::declared::warnings::declaration_warnings;
use super::definitions::databases::{database_view, database_views};
use super::failure_views::{Urgency, queue_failures, urgency, with_failures};
use super::homes::holds::explain_home;
use super::main_loop::Manager;
use super::plugins::handlers;
use super::staged::reply;
use super::unserved::{explain_declared, served_condition, unserved_warning};
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::numbers::{
    LoopView, MAX_QUEUES, QueueNumbers, QueuesView, QueuesWanted, TRIGGER_TYPES,
};
use crate::contract::plugin::PluginView;
use crate::contract::status::{
    ConditionView, Explanation, ProcessView, QueueFilter, QueuePage, QueuePlace, QueueSort,
    QueueView, StatusView, VisibleQueues,
};
use crate::queues::{ManagerState, Phase};

/// The offset in an explanation at which the last failure's error belongs, that error, and the
/// outcome of the failed task.
type LastCause = (usize, String, Outcome);

impl Manager {
    /// Answers a query.
    pub(super) fn answer(&mut self, question: Command, now: Timestamp) {
        let (cx, machines) = (&self.cx, &self.machines);
        let catalog = &cx.catalog;
        match question {
            Command::Queues(filter, answer) => reply(answer, self.queue_page(&filter, now)),
            Command::Queue(name, answer) => reply(answer, self.queue_view(&name, now)),
            Command::Processes(after, max, answer) => {
                let names = catalog.processes.iter().map(|(name, _)| name);
                let names = names.filter(|name| after.as_ref().is_none_or(|it| *name > it));
                let views = names.filter_map(|name| process_view(cx, name).ok());
                reply(answer, views.take(max).collect());
            }
            Command::Process(name, answer) => reply(answer, process_view(cx, &name)),
            Command::Explain(name, seen, answer) => reply(answer, self.explain(&name, &seen, now)),
            Command::Plugins(after, max, answer) => {
                let plugins = catalog.plugins.iter();
                let plugins =
                    plugins.filter(|(name, _)| after.as_ref().is_none_or(|it| *name > it));
                let views = plugins.map(|(_, plugin)| catalog.rollouts.plugin_view(plugin));
                let views = views.map(with_failures(catalog));
                reply(answer, views.take(max).collect());
            }
            Command::PluginOne(name, answer) => reply(answer, plugin_view(catalog, &name)),
            Command::Handlers(queues, answer) => reply(answer, handlers(cx, queues.as_ref())),
            Command::Running(answer) => reply(answer, cx.tasks.view()),
            Command::Status(answer) => reply(answer, self.status_view(now)),
            Command::Ledger(answer) => reply(answer, machines.ledger_view(&cx.tasks)),
            Command::Metrics(answer) => reply(answer, self.loop_view(self.status_view(now))),
            Command::QueueMetrics(wanted, answer) => reply(answer, queues_view(catalog, &wanted)),
            Command::Alarms(answer) => reply(answer, cx.alarms.view(&self.shared)),
            Command::Targets(answer) => reply(answer, self.targets.view(&self.shared, now)),
            Command::Databases(answer) => reply(answer, database_views(catalog)),
            Command::DatabaseOne(name, answer) => reply(answer, database_view(catalog, &name)),
            Command::Workers(answer) => reply(answer, machines.workers_view(&cx.tasks, now)),
            Command::WorkerComponent(rights, digest, answer) => {
                reply(answer, machines.worker_component(catalog, &rights, &digest))
            }
            Command::UntilIdle(answer) => self.cx.tasks.idle_waiters.push(answer),
            // The other commands go through the command queue.
            _ => {}
        }
    }

    /// Returns the view of a queue.
    pub(super) fn queue_view(
        &self,
        name: &QueueName,
        now: Timestamp,
    ) -> Result<QueueView, ApiError> {
        let entry = self.cx.catalog.queue(name)?;
        Ok(self.view_of(entry, now))
    }

    /// Returns one page of the queues that match the filter. Full views are built only for that
    /// page.
    fn queue_page(&self, filter: &QueueFilter, now: Timestamp) -> QueuePage {
        let search = filter.search.to_ascii_lowercase();
        let keeps_although_empty = |entry: &QueueEntry| {
            filter.keeps_troubled
                && (urgency(&self.shared, entry) >= Urgency::DeadLetters
                    || self.cx.alarms.of_queue(&entry.name).next().is_some())
        };
        let wanted = |entry: &QueueEntry| {
            (!filter.non_empty || entry.counts.depth() > 0 || keeps_although_empty(entry))
                && !(filter.no_reserved && entry.name.is_reserved())
                && (!filter.scheduled || entry.attributes.schedule.is_some())
                && (!filter.troubled || urgency(&self.shared, entry) >= Urgency::DeadLetters)
                && (search.is_empty() || entry.name.as_str().to_ascii_lowercase().contains(&search))
        };
        let (mut found, mut defined): (Vec<(u64, &QueueEntry)>, u64) = (Vec::new(), 0);
        let queues = self.cx.catalog.queues.iter();
        for entry in queues.filter(|it| filter.seen.has(&it.name)) {
            defined += 1;
            if wanted(entry) {
                found.push((sort_key(&self.shared, entry, filter.sort), entry));
            }
        }
        // The table is in the order of names, and a stable sort keeps it among equals.
        match (filter.sort, filter.descending) {
            (QueueSort::Name, false) => {}
            (QueueSort::Name, true) => found.reverse(),
            (_, false) => found.sort_by_key(|(key, _)| *key),
            (_, true) => found.sort_by_key(|(key, _)| std::cmp::Reverse(*key)),
        }
        let matching = found.len() as u64;
        let after = filter.after.as_ref();
        let first = after.map_or(0, |after| {
            found.partition_point(|(key, entry)| !comes_after(filter, after, *key, &entry.name))
        });
        let first = first.saturating_add(filter.offset).min(found.len());
        let max = filter.max.unwrap_or(usize::MAX);
        let last = first.saturating_add(max).min(found.len());
        let part = &found[first..last];
        let next = part.last().filter(|_| last < found.len());
        QueuePage {
            queues: part.iter().map(|(_, it)| self.view_of(it, now)).collect(),
            next: next.map(|(key, entry)| QueuePlace {
                key: *key,
                name: entry.name.clone(),
            }),
            matching,
            defined,
        }
    }

    fn view_of(&self, entry: &QueueEntry, now: Timestamp) -> QueueView {
        let verdict = self.explanation(entry, now).verdict;
        let (counted, reason) = (entry.counted(), verdict.reason());
        let queue_state = self.shared.queue_state(&entry.name);
        let oldest = self.shared.store.oldest(&entry.name, 0);
        let is_damaged = self.shared.store.damaged_messages(&entry.name) > 0;
        let damage = is_damaged.then_some(Alarm::StoreDamaged.as_str());
        let catalog = &self.cx.catalog;
        let unserved = unserved_warning(catalog, entry);
        let unserved_reason = unserved.as_ref().and_then(|_| catalog.unserved(entry));
        QueueView {
            name: entry.name.clone(),
            depth: u64::try_from(entry.counts.depth()).unwrap_or(0),
            declaration: (queue_state.as_ref()).and_then(|it| Some(it.declared.as_ref()?.view())),
            puts: queue_state.map_or(0, |queue_state| queue_state.puts()),
            counted,
            running: entry.gate.running(),
            owed: counted.saturating_sub(u64::from(entry.gate.starting())),
            verdict: word(&verdict),
            reason: reason.map(reason_code),
            reason_text: reason.map(|reason| self.store_state.reason_text(reason)),
            control: entry.gate.control().as_str(),
            start_owed: entry.gate.start_owed(),
            paused: entry.paused,
            waiting_inputs: entry.waiting_inputs,
            oldest_age: oldest.map(|oldest| now.since(oldest)),
            oldest_message_age: None,
            oldest_message_unread: None,
            stalled_for: self.stalls.duration(self.cx.ran, &entry.name),
            alarms: self.cx.alarms.of_queue(&entry.name).chain(damage).collect(),
            next_scheduled: self.schedules.next(&entry.name, self.shared.to_wall(now)),
            warnings: queue_warnings(catalog, entry, unserved),
            unserved: unserved_reason.as_ref().map(reason_code),
            next_scheduled_local: self.schedules.next_local(&self.shared, entry, now),
            failures: self.shared.failures_of(&entry.name, &entry.counts),
            counts: *entry.counts,
            attributes: (*entry.attributes).clone(),
            origins: origins(&entry.definition, QUEUE_ATTRIBUTES.iter().map(|a| a.name)),
        }
    }

    fn explain(
        &self,
        name: &QueueName,
        seen: &VisibleQueues,
        now: Timestamp,
    ) -> Result<Explanation, ApiError> {
        let entry = self.cx.catalog.queue(name)?;
        let explained = self.explanation(entry, now);
        let note = self.notes.by_queue.get(name).cloned().unwrap_or_default();
        let conditions = explained.conditions.into_iter();
        let conditions = conditions.map(|condition| ConditionView {
            name: condition.name.to_owned(),
            holds: condition.holds,
            decides: condition.decides,
            value: condition.value,
            source: source(entry, condition.source),
        });
        let (sentence, cause) = self.sentence(name, &explained.verdict, seen, now);
        let mut view = Explanation {
            queue: name.clone(),
            verdict: word(&explained.verdict),
            reason: explained.verdict.reason().map(reason_code),
            sentence,
            is_start_failure: matches!(cause, Some((.., Outcome::StartFailed))),
            cause: cause.map(|(offset, text, _)| (offset, text)),
            unserved: self.cx.catalog.unserved(entry).as_ref().map(reason_code),
            conditions: conditions
                .chain(served_condition(&self.cx.catalog, entry))
                .chain(self.machines.condition(&self.cx.catalog, entry, now))
                .chain(self.store_state.owner_condition(&self.shared))
                .collect(),
            consumers: Vec::new(),
            last_trace: note.trace.numbers(),
            last_fired: self.shared.to_wall(entry.gate.last_fired()),
            next_check: self.shared.to_wall(note.next_check),
            next_scheduled: self.schedules.next(name, self.shared.to_wall(now)),
            next_scheduled_local: self.schedules.next_local(&self.shared, entry, now),
            now: self.shared.to_wall(now),
        };
        explain_declared(&self.cx.catalog, entry, &mut view);
        // The reason code stays the same, because it is the reason why no task starts.
        let has_no_trigger = view.reason == Some(HoldReason::TriggerTypeNone.as_str());
        // If get is disabled, gets over HTTP fail too, so the sentence below would mislead.
        if has_no_trigger && entry.attributes.get && (entry.paused || self.cx.catalog.host.paused) {
            let what = if entry.paused { "queue" } else { "host" };
            view.sentence = format!(
                "queue \"{name}\" is held: it has no trigger, and the {what} is paused, so AMQP \
                 consumers receive no messages; gets over HTTP are not paused"
            );
        }
        Ok(view)
    }

    /// Returns a sentence that explains why a queue does or does not start a task. Also returns the
    /// cause of the last failure, for [`Explanation::cause`].
    fn sentence(
        &self,
        name: &QueueName,
        verdict: &Verdict,
        seen: &VisibleQueues,
        now: Timestamp,
    ) -> (String, Option<LastCause>) {
        let mut cause = None;
        let (reason, until) = match verdict {
            Verdict::Fire(cause) => {
                let sentence = format!("queue \"{name}\" triggers now ({})", cause.as_str());
                return (sentence, None);
            }
            Verdict::Hold { reason, until } => (reason, until),
        };
        let (cx, machines) = (&self.cx, &self.machines);
        let why = self.store_state.reason_text(reason);
        let mut sentence = format!("queue \"{name}\" is held: {why}");
        sentence.extend(machines.describe(&cx.catalog, name, reason, now));
        sentence.push_str(&machines.describe_holders(&cx.tasks, name, reason, seen, now));
        if self.suspects.blocked.contains(name) {
            sentence.push_str(
                " (its next message was in flight when the host crashed; such messages run one \
                 at a time, and another is running now)",
            );
        } else if matches!(
            reason,
            HoldReason::RetryDelay(_) | HoldReason::BackingOff { .. }
        ) {
            cause = self.append_last_failure(name, &mut sentence);
        }
        if let Some(until) = until {
            let wait = oncue_core::quantity::format_duration(until.since(now));
            sentence.push_str(&format!("; next check in {wait}"));
        }
        (sentence, cause)
    }

    /// Appends the queue's last failure if its record is still in memory, and returns its cause.
    fn append_last_failure(&self, queue: &QueueName, text: &mut String) -> Option<LastCause> {
        let records = self.shared.records.newest_first();
        let record = records.iter().find(|record| {
            record.queue == *queue && record.outcome.is_some_and(Outcome::is_failure)
        })?;
        let (task, ending) = (record.id, record.outcome?);
        let outcome = ending.as_str();
        let detail = record.detail.as_deref().unwrap_or_default();
        text.push_str(&format!(" (task {task} was the last to fail, {outcome}"));
        let offset = text.len();
        text.push_str(&format!("; see \"oncue task show {task}\" for details)"));
        Some((offset, oncue_core::cause::summary(detail), ending))
    }

    fn status_view(&self, now: Timestamp) -> StatusView {
        let store = self.shared.store_status();
        let depth = |entry: &QueueEntry| u64::try_from(entry.counts.depth()).unwrap_or(0);
        let queues = &self.cx.catalog.queues;
        let dead_letters = queues.get(&QueueName::dead_letter()).map_or(0, depth);
        let backout_dead_letters = self.shared.failing.backout_dead_letters();
        let failing = queue_failures(&self.cx.catalog).filter(|(_, it)| it.failing);
        StatusView {
            name: self.cx.catalog.host.manager.clone(),
            version: env!("CARGO_PKG_VERSION"),
            build: self.stats.build.clone(),
            phase: match self.shared.phase() {
                Phase::Running => "running",
                Phase::HandingOver | Phase::Draining | Phase::Cancelling => "draining",
            },
            paused: self.cx.catalog.host.paused,
            started: self.shared.to_wall(self.stats.started),
            now: self.shared.to_wall(now),
            queues: queues.len() as u64,
            depth: queues.iter().map(depth).sum(),
            running: self.cx.tasks.running.len() as u64,
            triggers: self.stats.triggers,
            asked: self.stats.asked,
            outcomes: self.stats.outcomes.clone(),
            failing_queues: failing.count() as u64,
            dead_letters,
            backout_dead_letters,
            alarms: self.shared.alarm_counts.active(),
            store: crate::contract::status::store_word(store.stopped),
            hosts: self.shared.hosts().summary,
            disk_used: store.disk_used,
            disk_free: store.disk_free,
            commits: store.commits,
            syncs: store.syncs,
        }
    }

    /// Returns the scheduler's part of [`MetricsView`].
    fn loop_view(&self, status: StatusView) -> LoopView {
        let (tasks, counts) = (&self.cx.tasks, &self.stats.counts);
        let mut view = LoopView {
            status,
            ledger: self.machines.ledger_view(tasks),
            workers: self.machines.workers_view(tasks, self.now()).workers,
            targets: self.targets.view(&self.shared, self.now()).targets,
            databases: database_views(&self.cx.catalog),
            refused: self.machines.refusals(),
            counts: Counts::NOTHING,
            counted: 0,
            owed: 0,
            pending: 0,
            starting: 0,
            waiting_inputs: 0,
            held: BTreeMap::new(),
            fired: std::array::from_fn(|place| {
                let name = TRIGGER_TYPES.get(place).copied().unwrap_or_default();
                (name, counts.fired.get(place).copied().unwrap_or(0))
            }),
            suppressed: counts.held.clone(),
            processes: counts.processes(),
            plugins: BTreeMap::new(),
            rollouts: self.cx.catalog.rollouts.views(),
            ready: Vec::new(),
        };
        for entry in self.cx.catalog.queues.iter() {
            view.waiting_inputs += u64::from(entry.waiting_inputs);
            if !entry.is_idle() {
                view.add(
                    entry,
                    super::unserved::awaits_clients(&self.cx.catalog, entry),
                );
            }
        }
        for plugin in self.cx.catalog.plugins.values() {
            *view.plugins.entry(plugin.state.as_str()).or_default() += 1;
        }
        view
    }

    /// Returns every condition that decides whether a queue's trigger fires. This includes
    /// conditions about the external service that its handler calls, and about which manager stores
    /// the queue.
    fn explanation(&self, entry: &QueueEntry, now: Timestamp) -> trigger::Explanation {
        let (catalog, stopped) = (&self.cx.catalog, self.store_state.stopped);
        if let Some(explanation) = self.channels.explain(catalog, stopped, entry, now) {
            return explanation;
        }
        let mut explanation = trigger::explain(&self.cx.catalog.facts(entry), now);
        if let Some(target) = self.targets.of_queue(&entry.name) {
            target.lock().explain(entry, &mut explanation, now);
        }
        self.databases.explain(catalog, entry, &mut explanation);
        if self.shared.homes.is_used() {
            explain_home(&self.cx.catalog, entry, &mut explanation);
        }
        explanation
    }
}

/// Returns the key by which a queue is sorted in a list. The key does not change merely because
/// time passes, so pagination cursors stay valid.
fn sort_key(shared: &ManagerState, entry: &QueueEntry, sort: QueueSort) -> u64 {
    match sort {
        QueueSort::Name => 0,
        QueueSort::Failures => urgency(shared, entry) as u64,
        QueueSort::Depth => u64::try_from(entry.counts.depth()).unwrap_or(0),
        QueueSort::Running => u64::from(entry.gate.running()),
        // An empty queue has no oldest message, so skip the store lookup.
        QueueSort::OldestAge if entry.counts.depth() <= 0 => 0,
        QueueSort::OldestAge => {
            let oldest = shared.store.oldest(&entry.name, 0);
            // Older messages get larger keys, and every key is above that of an empty queue.
            oldest.map_or(0, |oldest| u64::MAX - oldest.0)
        }
    }
}

/// Returns the view of a process definition.
pub(super) fn process_view(cx: &Context, name: &ProcessName) -> Result<ProcessView, ApiError> {
    let entry = cx.catalog.process(name)?;
    let (component, reason, digest) = match &entry.component {
        ComponentState::Ready(version, _) => ("ready", None, Some(version.digest.clone())),
        ComponentState::Compiling => ("compiling", None, None),
        ComponentState::Missing => ("missing", None, None),
        ComponentState::Quarantined(why) => ("quarantined", Some(why.clone()), None),
    };
    let queues = cx.catalog.queues.iter();
    let bound = queues.filter(|entry| entry.attributes.process.as_ref() == Some(name));
    let tasks = cx.tasks.running.values();
    let running = tasks.filter(|task| task.process == *name).count();
    let warnings = entry.definition.warnings();
    let warnings = warnings.iter().map(ToString::to_string);
    Ok(ProcessView {
        name: name.clone(),
        component,
        component_reason: reason,
        digest,
        paused: entry.paused,
        running: u32::try_from(running).unwrap_or(u32::MAX),
        queues: bound.map(|entry| entry.name.clone()).collect(),
        attributes: (*entry.attributes).clone(),
        origins: origins(&entry.definition, PROCESS_ATTRIBUTES.iter().map(|a| a.name)),
        warnings: warnings.chain(style_warning(entry)).collect(),
    })
}

/// Returns the warnings about a queue definition that is valid but probably unintended. The
/// warning that no handler can run (`unserved`) comes first, where redaction expects it.
fn queue_warnings(catalog: &Catalog, entry: &QueueEntry, unserved: Option<String>) -> Vec<String> {
    let schedule = entry.attributes.schedule.as_deref();
    let cron = schedule.and_then(Schedule::warning);
    let control = control_warning(entry);
    let mut warnings: Vec<String> = unserved.into_iter().chain(cron).chain(control).collect();
    if let Some(state) = catalog.shared.queue_state(&entry.name)
        && let Some(declared) = &state.declared
    {
        warnings.extend(declaration_warnings(entry, &declared.declaration));
    }
    warnings
}

/// Returns a warning if the queue sets `trigger-control` but its trigger is in the other state.
///
/// Only a change of the attribute switches the trigger. Without the warning, setting the same value
/// again would appear to succeed.
fn control_warning(entry: &QueueEntry) -> Option<String> {
    let is_on = match entry.gate.control() {
        Control::On => true,
        Control::OffByOperator => false,
        // With automatic rearming, the trigger is off only until its task ends.
        Control::OffByDepth => entry.attributes.rearm == Rearm::Auto,
    };
    if is_on == entry.attributes.trigger_control
        || entry.definition.origin("trigger-control") == Origin::Default
    {
        return None;
    }
    let (actual, wanted) = if is_on { ("on", "off") } else { ("off", "on") };
    let queue = &entry.name;
    Some(format!(
        "the trigger of queue \"{queue}\" is {actual} although trigger-control is {wanted}; to \
         turn it {wanted}, run \"oncue trigger {wanted} {queue}\""
    ))
}

/// Returns whether a queue sorts after the pagination cursor `after`.
fn comes_after(filter: &QueueFilter, after: &QueuePlace, key: u64, name: &QueueName) -> bool {
    let by_name = name.cmp(&after.name);
    let order = match (filter.sort, filter.descending) {
        (QueueSort::Name, false) => by_name,
        (QueueSort::Name, true) => by_name.reverse(),
        // Ties are in ascending name order in both directions.
        (_, false) => key.cmp(&after.key).then(by_name),
        (_, true) => after.key.cmp(&key).then(by_name),
    };
    order.is_gt()
}

fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Fire(_) => "fire",
        Verdict::Hold { .. } => "hold",
    }
}

pub(super) fn origins<P: Patch>(
    definition: &Layered<P>,
    names: impl Iterator<Item = &'static str>,
) -> BTreeMap<String, Origin> {
    names
        .map(|name| (name.to_owned(), definition.origin(name)))
        .filter(|(_, origin)| *origin != Origin::Default)
        .collect()
}

/// Describes where a trigger condition's value comes from, including whether an attribute is a
/// default or was set by a manifest or an operator.
fn source(entry: &QueueEntry, source: ConditionSource) -> String {
    match source {
        ConditionSource::Attribute(name) => {
            let layer = match entry.definition.origin(name) {
                Origin::Default => "default",
                Origin::Manifest => "manifest",
                Origin::Operator => "operator",
            };
            format!("{name} ({layer})")
        }
        ConditionSource::Channel => "channel".to_owned(),
        ConditionSource::Operator => "operator".to_owned(),
        ConditionSource::Messages => "messages".to_owned(),
        ConditionSource::Consumers => "consumers".to_owned(),
        ConditionSource::Tasks => "tasks".to_owned(),
        ConditionSource::Process => "process table".to_owned(),
        ConditionSource::Ledger => "ledger".to_owned(),
        ConditionSource::Target => "target".to_owned(),
        ConditionSource::Host => "host".to_owned(),
    }
}

/// Returns a warning if a process's `style` attribute differs from the way its handler is actually
/// invoked. A change of that attribute takes effect only when the plugin is reloaded.
fn style_warning(entry: &ProcessEntry) -> Option<String> {
    let ComponentState::Ready(version, _) = &entry.component else {
        return None;
    };
    let (wanted, runs) = (entry.attributes.style, version.style);
    (wanted != Style::Auto && wanted != runs).then(|| {
        format!(
            "style \"{wanted}\" in the process definition is ignored, because only a manifest can \
             choose the style, and the component runs in style \"{runs}\"; set the style in the \
             plugin's manifest"
        )
    })
}

/// Returns the metrics of the selected queues. The caller adds the ages of their oldest messages.
fn queues_view(catalog: &Catalog, wanted: &QueuesWanted) -> QueuesView {
    let mut view = QueuesView::default();
    for entry in catalog.queues.iter().filter(|it| wanted.is_wanted(it)) {
        view.matched += 1;
        if view.queues.len() < wanted.max.min(MAX_QUEUES) {
            view.queues.push(QueueNumbers::new(entry));
        }
    }
    view
}

fn plugin_view(catalog: &Catalog, name: &PluginName) -> Result<PluginView, ApiError> {
    if let Some(plugin) = catalog.plugins.get(name) {
        return Ok(with_failures(catalog)(catalog.rollouts.plugin_view(plugin)));
    }
    let fact = match catalog.plugins_awaited {
        true => "is not known yet: the plugins directory is still being read",
        false => "is not in the plugins directory",
    };
    let text = format!("plugin \"{name}\" {fact}");
    Err(ApiError::new(Code::UnknownPlugin, text))
}

/// Returns the code that clients see for a hold. The metrics count the hold after a restore as
/// `home-elsewhere`, but a client must not be sent to another manager for it.
fn reason_code(reason: &HoldReason) -> &'static str {
    match reason {
        HoldReason::HomeUnconfirmed(_) => "home-disputed",
        _ => reason.as_str(),
    }
}
