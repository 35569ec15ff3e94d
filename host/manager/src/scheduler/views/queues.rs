//! Builds the view of a queue, and pages of the list of queues.

use oncue_core::definition::{Origin, QUEUE_ATTRIBUTES, Rearm};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::Schedule;
use oncue_core::time::Timestamp;
use oncue_core::trigger::Control;

use super::explain::{reason_code, word};
use super::origins;
use super::queue_alarms::queue_alarms;
use crate::contract::error::ApiError;
use crate::contract::plugin::consumed_outputs;
use crate::contract::status::{QueueFilter, QueuePage, QueuePlace, QueueSort, QueueView};
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::declared::warnings::declaration_warnings;
use crate::scheduler::failure_views::{Urgency, urgency};
use crate::scheduler::main_loop::Manager;
use crate::scheduler::overridden_tables;
use crate::scheduler::overridden_trigger::overridden_trigger_warning;
use crate::scheduler::unserved::unserved_warning;

/// Returns how many of `queues` belong on a page that ends once their scheduled messages total
/// `limit` bytes. The queue that reaches the limit is included, so that paging always advances.
fn count_within(queues: &[(u64, &QueueEntry)], limit: usize) -> usize {
    let mut bytes = 0;
    let last = queues.iter().position(|(_, entry)| {
        if let Some(schedule) = &entry.attributes.schedule {
            let properties = schedule.properties.iter();
            let lengths = properties.map(|(name, value)| name.len() + value.len());
            bytes += schedule.body.len() + lengths.sum::<usize>();
        }
        bytes >= limit
    });
    last.map_or(queues.len(), |last| last + 1)
}

impl Manager {
    /// Returns the view of a queue.
    pub(in crate::scheduler) fn queue_view(
        &self,
        name: &QueueName,
        now: Timestamp,
    ) -> Result<QueueView, ApiError> {
        let entry = self.cx.catalog.queue(name)?;
        Ok(self.view_of(entry, now))
    }

    /// Returns one page of the queues that match the filter. Full views are built only for that
    /// page.
    pub(super) fn queue_page(&self, filter: &QueueFilter, now: Timestamp) -> QueuePage {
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
        let last = filter.max_schedule_bytes.map_or(last, |limit| {
            first + count_within(&found[first..last], limit)
        });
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
        let catalog = &self.cx.catalog;
        let unserved = unserved_warning(catalog, &self.schedules, entry);
        let unserved_reason = unserved.as_ref().and_then(|_| catalog.unserved(entry));
        let declaration = queue_state.as_ref().and_then(|it| it.declaration());
        // Messages are meant to leave a retry queue or a buffer without being processed.
        let may_wait = self.cx.consumed.may_wait(entry, declaration)
            && self.stalls.missed_for(self.cx.ran, &entry.name).is_none();
        let stalled_for = self.stalls.duration(self.cx.ran, &entry.name);
        let mut warnings = queue_warnings(catalog, entry, unserved);
        warnings.extend(self.schedules.overdue_note(&self.shared, entry, now));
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
            reason_text: reason.map(|reason| self.reason_text(entry, reason)),
            control: entry.gate.control().as_str(),
            start_owed: entry.gate.start_owed(),
            paused: entry.paused,
            waiting_inputs: entry.waiting_inputs,
            oldest_age: oldest.map(|oldest| now.since(oldest)),
            oldest_message_age: None,
            oldest_message_unread: None,
            stalled_for: stalled_for.filter(|_| !may_wait),
            alarms: queue_alarms(&self.cx, entry),
            next_scheduled: self.schedules.next_here(&self.shared, entry, now),
            warnings,
            unserved: unserved_reason.as_ref().map(reason_code),
            next_scheduled_local: self.schedules.next_local(&self.shared, entry, now),
            failures: self.shared.failures_of(&entry.name, &entry.counts),
            counts: *entry.counts,
            attributes: (*entry.attributes).clone(),
            origins: origins(&entry.definition, QUEUE_ATTRIBUTES.iter().map(|a| a.name)),
        }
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

/// Returns warnings about queue settings that are valid but probably unintended.
///
/// If the queue has no runnable handler, pass that warning as `unserved` to include it in the list.
fn queue_warnings(catalog: &Catalog, entry: &QueueEntry, unserved: Option<String>) -> Vec<String> {
    // `unserved` must come first, because the redaction of API responses finds it by position.
    let schedule = entry.attributes.schedule.as_deref();
    let cron = schedule.and_then(Schedule::warning);
    let control = control_warning(entry);
    let mut warnings: Vec<String> = unserved.into_iter().chain(cron).chain(control).collect();
    warnings.extend(overridden_trigger_warning(catalog, entry));
    warnings.extend(overridden_tables::of_queue(&entry.name, &entry.definition));
    warnings.extend(output_warning(catalog, entry));
    warnings.extend(backout_warning(catalog, entry));
    if schedule.is_some()
        && let Some(home) = entry.attributes.home_elsewhere(&catalog.shared.name)
    {
        warnings.push(format!(
            "the schedule of queue \"{queue}\" does not run here, because a schedule runs only on \
             the queue manager that stores the queue. Make sure that the schedule is also set on \
             queue manager \"{home}\"",
            queue = entry.name
        ));
    }
    if entry.attributes.idempotency_window == 0 {
        warnings.push(format!(
            "queue \"{queue}\" ignores idempotency keys. Its idempotency-window is 0s, so a \
             retried put stores a duplicate. If producers rely on keys, raise idempotency-window",
            queue = entry.name
        ));
    }
    if let Some(state) = catalog.shared.queue_state(&entry.name)
        && let Some(declared) = &state.declared
    {
        warnings.extend(declaration_warnings(entry, &declared.declaration));
    }
    warnings
}

/// Returns a warning if the queue's `backout-queue` setting is ignored because that queue could
/// lose messages. Failed messages go to the manager's dead-letter queue instead.
fn backout_warning(catalog: &Catalog, entry: &QueueEntry) -> Option<String> {
    let backout = entry.attributes.backout_queue.as_ref()?;
    let state = catalog.shared.queue_state(backout)?;
    (!state.keeps_dead_letters()).then(|| {
        format!(
            "the backout-queue of queue \"{queue}\" is not used, because it could lose messages. \
             Failed messages go to oncue.dead-letter instead. Choose a backout queue that is not \
             temporary, and has no x-message-ttl and no length limit that discards messages",
            queue = entry.name
        )
    })
}

/// Returns a warning if a plugin's manifest makes this queue both an input and an output of the
/// same handler.
///
/// The loop is assumed to be deliberate if the queue sets its `trigger` attribute explicitly, so no
/// warning is returned then.
fn output_warning(catalog: &Catalog, entry: &QueueEntry) -> Option<String> {
    if entry.definition.origin("trigger") != Origin::Default {
        return None;
    }
    let plugin = catalog.plugin_of(entry.attributes.process.as_ref()?)?;
    let manifest = plugin.definitions.as_ref()?;
    consumed_outputs(&plugin.name, &manifest.process, &manifest.queues).remove(&entry.name)
}

/// Returns a warning if the queue's trigger is on although its `trigger-control` attribute says
/// off, or the reverse.
fn control_warning(entry: &QueueEntry) -> Option<String> {
    // The attribute switches the trigger only when its value changes. Without the warning, setting
    // the same value again would appear to work.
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
        "the trigger of queue \"{queue}\" is {actual}, because its run-time state overrides \
         trigger-control={wanted} in the queue's definition. To turn the trigger {wanted}, run \
         \"oncue trigger {wanted} {queue}\""
    ))
}
