//! The start: what stood in the store becomes the loop's state, and what was in flight at an
//! unclean end becomes suspect.

use std::collections::HashMap;
use std::sync::Arc;

use oncue_core::backout::{self, Case, Culprit, Decision, Trouble};
use oncue_core::canary::canary;
use oncue_core::definition::{QueueDefinition, QueuePatch, Raw};
use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::process_table::ProcessEntry;
use oncue_core::queue::Counts;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::Position;
use oncue_core::trigger::{ControlRecord, TaskId};
use oncue_core::unit_of_work::{RecordKind, Settle, Unit};
use oncue_store::{MessageState, Recovered};

use super::inheritance::Inheritance;
use super::main_loop::Manager;
use super::rows::{HOST_ROW, HostRow, ProcessRow, QueueRow, TASKS_PER_START, row};
use crate::contract::error::ApiError;
use crate::queues::QueueState;
use crate::queues::in_flight::Mark;

/// Different rows of queues that are remembered while the rest are read.
const MAX_KNOWN_ROWS: usize = 1000;

impl Manager {
    /// Everything between the opening of the store and the first turn.
    pub(crate) async fn take_over(
        &mut self,
        recovered: &Recovered,
        in_flight: &[Mark],
    ) -> Result<(), ApiError> {
        self.recover(recovered)?;
        self.recover_drained(recovered)?;
        self.shared.plugin_pins.recover(recovered);
        self.notice_upgrade(recovered);
        self.refresh_components();
        attach(self);
        self.recover_channels(recovered)?;
        self.recover_circuits(recovered);
        self.recover_last_runs(recovered);
        self.record_interrupted_tasks(recovered, in_flight)?;
        self.suspect(in_flight).await?;
        self.follow_wall_clock();
        Inheritance::pass_on(&self.shared);
        self.recover_moves(recovered)?;
        self.prepare(recovered).await
    }

    /// Takes over what stood in the store. The caller has not attached the sink yet.
    pub(crate) fn recover(&mut self, recovered: &Recovered) -> Result<(), ApiError> {
        let mut counts: HashMap<&str, &(QueueName, Counts)> = recovered
            .counts
            .iter()
            .map(|known| (known.0.as_str(), known))
            .collect();
        let control: HashMap<&str, &[u8]> = recovered
            .records
            .iter()
            .filter(|(kind, _, _)| *kind == RecordKind::Control)
            .map(|(_, name, bytes)| (name.as_str(), bytes.as_ref()))
            .collect();
        let scheduled = super::schedules::recovered(&recovered.records);
        // Most rows are like one that was read before.
        let mut rows: HashMap<&[u8], QueueRow> = HashMap::new();
        for (kind, name, bytes) in &recovered.records {
            match kind {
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
                    // The store's own name of the queue, where it has one: one text in memory.
                    let (name, counts) = match counts.remove(name.as_str()) {
                        Some(known) => known.clone(),
                        None => (valid(QueueName::new(name))?, Counts::default()),
                    };
                    let last = scheduled.get(name.as_str()).copied();
                    self.recover_queue(name.clone(), row, control, counts);
                    self.recover_schedule(&name, last);
                }
                RecordKind::Process => {
                    let row: ProcessRow = read(*kind, name, bytes)?;
                    let name = valid(ProcessName::new(name))?;
                    let mut entry = ProcessEntry::new(row.definition);
                    entry.paused = row.paused;
                    self.processes.insert(name, entry);
                }
                RecordKind::Control | RecordKind::Plugin | RecordKind::Host => {}
            }
        }
        // An accepted loss may take a definition and leave the messages that were put after it.
        for (queue, counts) in counts.into_values().cloned() {
            let mut row = QueueRow::default();
            if [QueueName::dead_letter(), QueueName::replies()].contains(&queue) {
                row.definition = own_definition(&queue);
            } else {
                tracing::error!(%queue, "its definition is lost; define and resume the queue");
                row.paused = true;
            }
            self.recover_queue(queue, row, None, counts);
        }
        Ok(())
    }

    /// A queue's schedule goes on where it was; without a note of that, from now on.
    fn recover_schedule(&mut self, queue: &QueueName, last: Option<Position>) {
        let entry = self.queues.get(queue);
        if let Some(schedule) = entry.and_then(|entry| entry.attributes.schedule.as_deref()) {
            let wall = self.shared.wall();
            let last = last.unwrap_or(Position::at(wall));
            self.schedules.restore(queue, schedule, last, wall);
        }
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
        self.queues.share(&mut entry);
        entry.paused = row.paused;
        entry.counts = counts.into();
        let queue_state = QueueState::new(name, Arc::clone(&entry.attributes), &counts);
        if entry.is_idle() {
            queue_state.rest();
        } else {
            self.ready.push(&entry.name);
        }
        self.shared.add_queue_state(Arc::clone(&queue_state));
        self.queues.insert(entry);
        self.update_memberships(&queue_state.name, self.started);
        self.sweep.add(queue_state);
    }

    /// What must be there from the first start on, and the number of this start.
    pub(crate) async fn prepare(&mut self, recovered: &Recovered) -> Result<(), ApiError> {
        let own = [QueueName::dead_letter(), QueueName::replies()].into_iter();
        // An older release may have stored other defaults. An operator's changes stay.
        let own = own.map(|name| {
            let mut definition = own_definition(&name);
            if let Some(entry) = self.queues.get(&name) {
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
        self.host.paused = host.paused;
        self.next_task = TaskId(host.starts * TASKS_PER_START + 1);
        let checkpoint = self.checkpoint_row(self.shared.now());
        staged
            .rows
            .extend([row(RecordKind::Host, HOST_ROW, &host), checkpoint]);
        self.carry_out_now(staged).await
    }

    /// A mark outlasts the commit of its attempt by a moment. A message that is gone, waits or is
    /// leased was settled before the end, and is no suspect.
    pub(super) fn is_free(&self, queue: &QueueName, id: MessageId) -> Result<bool, ApiError> {
        let state = self.shared.store.find(queue, id)?.map(|found| found.state);
        Ok(matches!(
            state,
            Some(MessageState::Ready | MessageState::GroupHeld)
        ))
    }

    /// Whether another owner has counted the crash that left this mark.
    pub(super) fn is_used_up(&self, mark: &Mark) -> Result<bool, ApiError> {
        let found = self.shared.store.find(&mark.queue, mark.id)?;
        Ok(found.is_none_or(|it| it.message.attempts.interrupted_count as u8 != mark.interrupted))
    }

    /// Messages that were in flight at an unclean end: each becomes a suspect, and is charged only
    /// when it was the only suspect in flight.
    pub(crate) async fn suspect(&mut self, in_flight: &[Mark]) -> Result<(), ApiError> {
        let owner = self.shared.new_owner();
        let mut taken = Vec::new();
        for mark @ Mark { queue, id, .. } in in_flight {
            if self.queues.get(queue).is_none() || canary("suspects-forgotten") {
                continue;
            }
            if !self.is_free(queue, *id)? && !canary("settled-message-suspected") {
                continue;
            }
            if self.shared.member().is_some() && self.is_used_up(mark)? {
                continue;
            }
            if let Some(message) = self.shared.store.take_any(owner, queue, *id)? {
                taken.push((queue, message));
            }
        }
        let attempts: Vec<_> = taken.iter().map(|(_, message)| message.attempts).collect();
        if attempts.iter().any(|one| one.interrupted_count > 0) {
            self.suspect_turn = super::suspects::SuspectTurn::Unlimited;
        }
        let charges = backout::charged_by_interruption(&attempts);
        let mut settles = Vec::new();
        let mut released = Vec::new();
        for ((queue, message), charged) in taken.into_iter().zip(charges) {
            let Some(queue_state) = self.shared.queue_state(queue) else {
                continue;
            };
            let attributes = queue_state.attributes.load();
            let case = Case {
                queue,
                attributes: &attributes,
                attempts: message.attempts,
                culprit: &Culprit::default(),
                room: crate::queues::dead_letters::room(&self.shared, &attributes),
                now: self.shared.now(),
                random: self.random.u64(..),
            };
            let sequence = message.header.id.sequence;
            match backout::after_failure(&case, &Trouble::Interrupted { charged }) {
                Decision::Settle(disposition) => {
                    settles.push(Settle {
                        queue: queue.clone(),
                        sequence,
                        disposition,
                    });
                }
                Decision::Release => released.push((queue.clone(), sequence)),
            }
        }
        if !settles.is_empty() {
            tracing::warn!(
                messages = settles.len(),
                "the host ended uncleanly with messages in flight; they are suspects now"
            );
        }
        self.shared.store.release(owner, &released);
        self.shared
            .store
            .commit(Unit {
                owner: Some(owner),
                settles,
                ..Unit::default()
            })
            .await?;
        Ok(())
    }
}

/// The definition of the manager's own queues: never triggered, bounded by the disk only.
fn own_definition(queue: &QueueName) -> QueueDefinition {
    let mut attributes = vec![
        ("trigger".to_owned(), Raw::Text("none".to_owned())),
        (
            "max-depth".to_owned(),
            Raw::Integer(
                i64::try_from(oncue_core::definition::limits::MAX_DEPTH).unwrap_or(i64::MAX),
            ),
        ),
    ];
    if *queue == QueueName::replies() {
        let lifetime = oncue_core::quantity::format_millis(crate::contract::reply::REPLY_LIFETIME);
        attributes.push(("default-expiry".to_owned(), Raw::Text(lifetime)));
    }
    let patch =
        QueuePatch::parse(&Raw::Table(attributes)).expect("the manager's own queues are valid");
    QueueDefinition::from_manifest(patch)
}

pub(crate) fn find<'a>(recovered: &'a Recovered, kind: RecordKind, name: &str) -> Option<&'a [u8]> {
    recovered
        .records
        .iter()
        .find(|(k, n, _)| *k == kind && n == name)
        .map(|(_, _, bytes)| bytes.as_ref())
}

pub(crate) fn read<T: serde::de::DeserializeOwned>(
    kind: RecordKind,
    name: &str,
    bytes: &[u8],
) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).map_err(|error| {
        ApiError::new(
            oncue_core::code::Code::StoreCorrupt,
            format!(
                "the stored definition of {kind:?} \"{name}\" cannot be read: {error}; it was \
                 written by a newer version, or is damaged; start with that version"
            ),
        )
    })
}

fn valid<T, E: std::fmt::Display>(name: Result<T, E>) -> Result<T, ApiError> {
    name.map_err(|error| ApiError::new(oncue_core::code::Code::StoreCorrupt, error))
}

/// The states of all recovered queues are told apart from the sink's first change by order: attach
/// comes last.
pub(crate) fn attach(manager: &Manager) {
    let sink: Arc<dyn oncue_store::ChangeSink> = Arc::clone(&manager.shared) as _;
    manager.shared.store.attach(sink);
}
