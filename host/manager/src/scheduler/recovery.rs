//! Rebuilds the scheduler's state from the store at startup.

use std::collections::HashMap;
use std::sync::Arc;

use oncue_core::definition::{QueueDefinition, QueuePatch, Raw, limits};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::process_table::ProcessEntry;
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::trigger::{ControlRecord, TaskId};
use oncue_core::unit_of_work::{RecordChange, RecordKind, StateWrite};
use oncue_store::Recovered;
use oncue_store::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW};

use super::databases::hold_recovered;
use super::declared::repair;
use super::definitions::databases::recover_databases;
use super::exchanges::recover_exchanges;
use super::inheritance::Inheritance;
use super::interrupted_tasks::record_interrupted_tasks;
use super::main_loop::Manager;
use super::rows::{
    HOST_ROW, HostRow, ProcessRow, QueueRow, TASKS_PER_START, delete_row, find, is_placeholder,
    marked_as_placeholder, read, row,
};
use super::staged::Staged;
use super::takeover::FormerProcesses;
use super::upgrade::notice_upgrade;
use crate::contract::error::ApiError;
use crate::queues::QueueState;
use crate::queues::databases::intent;
use crate::queues::in_flight::{Mark, with_full_names};
use crate::queues::state_expiry::GUARD_ROW;
use crate::queues::versions::AMQP_ROW;
use crate::queues::{lost_marks, revision_base};

/// The maximum number of parsed queue definitions to cache at startup. The cache avoids parsing
/// identical definitions repeatedly.
const MAX_KNOWN_ROWS: usize = 1000;

impl Manager {
    /// Performs all recovery between opening the store and running the scheduler loop.
    pub(crate) async fn take_over(
        &mut self,
        recovered: &Recovered,
        in_flight: &[Mark],
        starts_paused: bool,
    ) -> Result<(), ApiError> {
        self.shared.consumers.recover(recovered.first_sequence);
        self.declared.read_rows(&self.shared, recovered)?;
        let in_flight = &with_full_names(in_flight, recovered.counts.iter().map(|it| &it.0));
        self.recover(recovered)?;
        let stale_bindings = recover_exchanges(&self.shared, recovered)?;
        recover_databases(&mut self.cx, recovered)?;
        self.machines.recover(recovered)?;
        self.cx.catalog.former_processes = FormerProcesses::recover(recovered)?;
        self.shared.plugin_pins.recover(recovered);
        self.shared.removed_plugins.recover(recovered);
        (self.shared.failing.redriven).recover(recovered, self.shared.now());
        self.shared.recover_doubtful_requests()?;
        self.shared.channels.windows.recover(recovered);
        self.shared.channels.late.recover(&*self.shared.store)?;
        self.shared.recover_expiring_plugins()?;
        notice_upgrade(&mut self.cx.catalog, recovered);
        self.refresh_components();
        // Every recovered queue must have its state before the store reports the first change.
        self.shared.store.attach(Arc::clone(&self.shared) as _);
        let started = self.stats.started;
        self.channels.recover(&mut self.cx, started, recovered)?;
        self.targets.recover(&mut self.cx, recovered);
        self.schedules.recover_last_runs(recovered);
        self.dead_letters.recover(&self.shared, recovered);
        record_interrupted_tasks(&mut self.cx, &self.retention, recovered, in_flight)?;
        let mut doubts = intent::read_all(self.shared.store.as_ref())?;
        self.suspects
            .recover(&self.cx.catalog, &mut self.random, in_flight, &mut doubts)
            .await?;
        hold_recovered(&self.shared, doubts)?;
        self.follow_wall_clock();
        self.shared.key_history.reset_all(self.shared.now());
        Inheritance::pass_on(&self.shared);
        self.recover_moves(recovered)?;
        if let Some(bytes) = find(recovered, RecordKind::Host, RESTORED_ROW) {
            let mut staged = self.stage_restore(read(RecordKind::Host, RESTORED_ROW, bytes)?);
            staged.unit.records.extend(self.schedules.distrust_all());
            self.carry_out_now(staged).await?;
        }
        if find(recovered, RecordKind::Host, LOSS_ACCEPTED_ROW).is_some() {
            // The lost commits may include a scheduled run, or a queue's move to another manager.
            let mut staged = self.stage_unconfirmed_homes();
            staged.unit.records.extend(self.schedules.distrust_all());
            staged.unit.writes.extend(self.mark_unused_channels());
            let loss = lost_marks::record_loss(self.shared.now());
            staged.unit.writes.push(loss);
            let done = delete_row(RecordKind::Host, LOSS_ACCEPTED_ROW.to_owned());
            staged.unit.records.push(done);
            self.carry_out_now(staged).await?;
        }
        self.prepare(recovered, stale_bindings, starts_paused).await
    }

    /// Makes each channel wait for a reset if it has no record of a first contact. Call this after
    /// a loss of commits, which may have included that record.
    fn mark_unused_channels(&self) -> Vec<StateWrite> {
        // An empty transmission queue is no exception, because handlers may repeat their output.
        let mut channels = self.shared.channels.all();
        channels.retain(|it| it.name.as_str() != self.shared.name);
        // The store's earlier id is unknown, and any other id makes the channel stop.
        let marks = channels.iter().map(|it| it.mark_restored(!it.origin()));
        marks.flatten().collect()
    }

    /// Prepares the commit that makes a store safe to use after it was restored from a backup.
    /// `original` is the id of the store that was backed up.
    ///
    /// The commit:
    ///
    /// - Suspends the channels and queues through which stale messages could affect other queue
    ///   managers.
    /// - Advances the revision numbers of key-value entries, so that none is issued twice.
    /// - Deletes the restore marker, so that these steps run only once.
    fn stage_restore(&self, original: u32) -> Staged<()> {
        let mut channels = self.shared.channels.all();
        channels.retain(|it| it.name.as_str() != self.shared.name);
        let mut staged = self.stage_unconfirmed_homes();
        let marks = channels.iter().filter_map(|it| it.mark_restored(original));
        staged.unit.writes.extend(marks);
        let base = revision_base::renewal(self.shared.wall());
        staged.unit.writes.push(base);
        let loss = lost_marks::record_loss(self.shared.now());
        staged.unit.writes.push(loss);
        let done = delete_row(RecordKind::Host, RESTORED_ROW.to_owned());
        staged.unit.records.push(done);
        staged
    }

    /// Loads the stored queues and processes at startup, before the store begins to notify the
    /// scheduler of changes.
    fn recover(&mut self, recovered: &Recovered) -> Result<(), ApiError> {
        let counts = recovered.counts.iter().map(|it| (it.0.as_str(), it));
        let mut counts: HashMap<&str, &(QueueName, Counts)> = counts.collect();
        let control: HashMap<&str, &[u8]> = recovered
            .records
            .iter()
            .filter(|(kind, _, _)| *kind == RecordKind::Control)
            .map(|(_, name, bytes)| (name.as_str(), bytes.as_ref()))
            .collect();
        let scheduled = super::schedules::positions(recovered);
        // Cache parsed rows, because most queues have identical definitions.
        let mut rows: HashMap<&[u8], QueueRow> = HashMap::new();
        for (kind, name, bytes) in &recovered.records {
            match kind {
                RecordKind::Queue if is_placeholder(bytes) => {}
                RecordKind::Queue => {
                    let row = match rows.get(bytes.as_ref()) {
                        Some(row) => row.clone(),
                        None => {
                            let row: QueueRow = read(*kind, name, bytes)?;
                            if rows.len() < MAX_KNOWN_ROWS {
                                rows.insert(bytes.as_ref(), row.clone());
                            }
                            row
                        }
                    };
                    let control = control
                        .get(name.as_str())
                        .and_then(|bytes| serde_json::from_slice(bytes).ok());
                    // Reuse the store's copy of the name, so that it is allocated once.
                    let (name, counts) = match counts.remove(name.as_str()) {
                        Some(known) => known.clone(),
                        None => (valid(QueueName::new(name))?, Counts::default()),
                    };
                    let last = scheduled.get(&name).copied();
                    self.recover_queue(name.clone(), row, control, counts);
                    self.schedules.recover(&self.cx.catalog, &name, last);
                }
                RecordKind::Process if name == GUARD_ROW => {}
                RecordKind::Process if name == AMQP_ROW => self.shared.note_amqp_row(),
                RecordKind::Process => {
                    let row: ProcessRow = read(*kind, name, bytes)?;
                    let name = valid(ProcessName::new(name))?;
                    let mut entry = ProcessEntry::new(row.definition);
                    entry.paused = row.paused;
                    self.cx.catalog.processes.insert(name, entry);
                }
                RecordKind::Control | RecordKind::Plugin | RecordKind::Host => {}
            }
        }
        // After an operator accepts data loss, a queue's messages may survive without its
        // definition.
        for (queue, counts) in counts.into_values().cloned() {
            let row = placeholder_row(&queue);
            if row.paused {
                tracing::error!(%queue,
                    "a queue is paused, because its definition is missing from the store. Define \
                     the queue again, then resume it. If an AMQP client declares it with arguments \
                     or auto-delete, the client must recreate it instead: (1) Stop the publishers, \
                     and list the queue's bindings with \"oncue exchange bindings\", because \
                     deletion also removes them. (2) Resume, drain and delete the queue. (3) Let \
                     the client declare the queue again. (4) Restore the bindings");
            }
            self.recover_queue(queue, row, None, counts);
        }
        Ok(())
    }

    fn recover_queue(
        &mut self,
        name: QueueName,
        row: QueueRow,
        control: Option<ControlRecord>,
        counts: Counts,
    ) {
        let mut entry = match control {
            Some(record) => QueueEntry::restore(name.clone(), row.definition, record),
            None => QueueEntry::new(name.clone(), row.definition),
        };
        self.cx.catalog.queues.share(&mut entry);
        entry.paused = row.paused;
        entry.counts = counts.into();
        let declared = self.declared.recover(&self.shared, &name, &counts);
        let attributes = Arc::clone(&entry.attributes);
        let queue_state = QueueState::declared_as(name, attributes, &counts, declared);
        if row.paused {
            self.shared.consumers.pause_queue(&queue_state, true);
        }
        if entry.is_idle() {
            queue_state.rest();
        } else {
            self.cx.ready.push(&entry.name);
        }
        self.shared.add_queue_state(Arc::clone(&queue_state));
        self.cx.catalog.queues.insert(entry);
        self.update_memberships(&queue_state.name, self.stats.started);
        self.declared.install_recovered(&self.shared, &queue_state);
        self.sweep.add(queue_state);
    }

    /// Creates the built-in queues, increments the stored count of host starts, and writes `rows`.
    async fn prepare(
        &mut self,
        recovered: &Recovered,
        rows: Vec<RecordChange>,
        starts_paused: bool,
    ) -> Result<(), ApiError> {
        let own = [QueueName::dead_letter(), QueueName::replies()].into_iter();
        // An older release may have stored other defaults. An operator's changes stay.
        let own = own.map(|name| {
            let mut definition = own_definition(&name);
            if let Some(entry) = self.cx.catalog.queues.get(&name) {
                definition.overlay = Arc::clone(&entry.definition.overlay);
            }
            (name, definition)
        });
        let own = own.collect();
        let mut staged = self.stage_definitions(Vec::new(), own, self.shared.now());
        let mut host: HostRow = find(recovered, RecordKind::Host, HOST_ROW)
            .and_then(|bytes| serde_json::from_slice(bytes).ok())
            .unwrap_or_default();
        // Task ids have room for this many starts, and a restored row may claim any number.
        host.starts = host.starts % (u64::MAX / TASKS_PER_START - 1) + 1;
        if starts_paused {
            host.paused = true;
            tracing::warn!(
                "the host is paused because of --paused; run \"oncue resume\" to continue"
            );
        }
        self.cx.catalog.host.paused = host.paused;
        self.shared.consumers.pause_host(host.paused);
        self.cx.tasks.next_id = TaskId(host.starts * TASKS_PER_START + 1);
        let checkpoint = self.checkpoints.row(&mut self.cx, self.shared.now());
        staged
            .unit
            .records
            .push(row(RecordKind::Host, HOST_ROW, &host));
        staged.unit.records.push(checkpoint);
        staged.unit.records.extend(rows);
        let guarded_runs = repair::record_run(&self.shared, recovered);
        staged.unit.records.extend(guarded_runs);
        staged.unit.records.extend(self.declared.orphans());
        self.carry_out_now(staged).await
    }
}

/// Returns the record that replaces the lost definition of `queue` in a salvaged backup. A host
/// that finds this record at startup treats the queue as undefined.
#[must_use]
pub fn placeholder_record(queue: &QueueName) -> RecordChange {
    marked_as_placeholder(queue, placeholder_row(queue))
}

/// Returns the row for a queue whose definition is lost. A system queue gets its built-in
/// definition. Any other queue gets the default attributes and is paused.
fn placeholder_row(queue: &QueueName) -> QueueRow {
    let mut row = QueueRow::default();
    if [QueueName::dead_letter(), QueueName::replies()].contains(queue) {
        row.definition = own_definition(queue);
    } else {
        row.paused = true;
    }
    row
}

/// Returns the definition of one of the manager's system queues, such as the reply queue. A system
/// queue starts no handler and has no practical depth limit.
fn own_definition(queue: &QueueName) -> QueueDefinition {
    let max_depth = i64::try_from(limits::MAX_DEPTH).unwrap_or(i64::MAX);
    let mut attributes = vec![
        ("trigger".to_owned(), Raw::Text("none".to_owned())),
        ("max-depth".to_owned(), Raw::Integer(max_depth)),
    ];
    if *queue == QueueName::replies() {
        let lifetime = oncue_core::quantity::format_millis(crate::contract::reply::REPLY_LIFETIME);
        attributes.push(("default-expiry".to_owned(), Raw::Text(lifetime)));
    }
    let patch =
        QueuePatch::parse(&Raw::Table(attributes)).expect("the manager's own queues are valid");
    QueueDefinition::from_manifest(patch)
}

fn valid<T, E: std::fmt::Display>(name: Result<T, E>) -> Result<T, ApiError> {
    name.map_err(|error| ApiError::new(oncue_core::code::Code::StoreCorrupt, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_pauses_any_queue_but_a_system_queue() {
        let is_paused = |queue: QueueName| {
            let value = placeholder_record(&queue).value.expect("a value");
            serde_json::from_slice::<QueueRow>(&value)
                .expect("a row")
                .paused
        };
        assert!(is_paused(QueueName::new("orders").expect("a name")));
        assert!(!is_paused(QueueName::dead_letter()));
        assert!(!is_paused(QueueName::replies()));
    }
}
