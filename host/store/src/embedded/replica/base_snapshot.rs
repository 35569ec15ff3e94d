//! Writes base snapshots of a shared store, so that its log can be pruned.
//!
//! A base snapshot holds all rows as of one log position. The owner writes one when the log has
//! outgrown the previous snapshot, so each byte of log costs at most two bytes of snapshots.

use std::io;
use std::sync::Arc;

use oncue_core::canary::canary;

use super::gap_check::GapCheck;
use crate::cluster::{BaseSnapshot, Connection, Database, Member, State};
use crate::embedded::engine::layers::LAYERS_TO_WAIT;
use crate::embedded::engine::{Engine, View};
use crate::embedded::format::changes;
use crate::embedded::format::codec::{QueueRow, Record};
use crate::embedded::format::layout::{self, FLUSH_KEY, FORMAT_KEY, PAST_ALL_KEYS, Space};
use crate::embedded::state::StoreState;
use crate::embedded::{EmbeddedStore, closed};
use crate::log::{Frame, Position};
use crate::{StopReason, StoreError};

const PART_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The approximate number of bytes that a message takes in a full snapshot of the store, in
/// addition to its body.
const MESSAGE_BYTES: u64 = 96;

/// How much recent log a shared store's database keeps when it is pruned, in multiples of the
/// `layer_bytes` option.
///
/// A restarted host must be able to replay everything that it had not flushed. The value therefore
/// exceeds `LAYERS_TO_WAIT`, at which commits wait for a flush.
const LAYERS_KEPT: u64 = LAYERS_TO_WAIT as u64 + 1;

/// The number of times that the snapshot job skips its work after a failure, before it tries again.
const STEPS_AFTER_FAILURE: u32 = 10;

/// The name of the status entry with which a replica requests a new snapshot from the store's
/// owner.
///
/// A replica sets the entry if it cannot read the log or the current snapshot. The value is the
/// number of a log entry that the new snapshot must include.
pub(crate) const WANTED: &str = "wants-base";

pub(crate) struct BaseSnapshotWriter {
    shared: Arc<StoreState>,
    member: Arc<Member>,
    connection: Box<dyn Connection>,
    steps_to_skip: u32,
    gap_check: GapCheck,
}

impl BaseSnapshotWriter {
    /// Creates the snapshot writer of a shared store. Returns `None` for a local store.
    pub(crate) fn of(shared: &Arc<StoreState>) -> Option<Self> {
        let member = shared.shared_log.as_ref()?.member.clone();
        Some(Self {
            shared: shared.clone(),
            connection: member.database.connect(),
            member,
            steps_to_skip: 0,
            gap_check: GapCheck::default(),
        })
    }

    pub(crate) fn run(mut self) {
        while self.shared.wait_interval() {
            self.step();
        }
    }

    pub(crate) fn step(&mut self) {
        if let Some(log) = &self.shared.shared_log {
            log.refusal.probe(&self.member, self.connection.as_mut());
        }
        self.steps_to_skip = self.steps_to_skip.saturating_sub(1);
        if self.steps_to_skip > 0 || !self.member.is_confirmed() {
            return;
        }
        if let Err(error) = self.shorten_log()
            && is_running(&self.shared)
        {
            tracing::warn!(%error, "could not delete old entries of the shared log, so the log \
                 keeps growing in the database");
            self.steps_to_skip = STEPS_AFTER_FAILURE;
        }
    }

    fn shorten_log(&mut self) -> io::Result<()> {
        let state = self.connection.look()?;
        let has_gap = self.gap_check.step(self.connection.as_mut(), &state)?;
        if has_gap {
            tracing::warn!(
                "the database lacks a log entry or a part of the base snapshot, or the snapshot's \
                 header is damaged, so a new host could not load the store; writing a new snapshot \
                 from this host's copy. Find out what changed the tables \"log\", \"base\" or \
                 \"base_parts\""
            );
        }
        let written = match has_gap || self.is_due(&state) {
            true => write(
                &self.shared,
                self.connection.as_mut(),
                Some(state.end_offset),
            )
            .map(drop),
            false => Ok(()),
        };
        if canary("log-never-pruned") {
            return Ok(());
        }
        // Prune after a failure too, because each failed attempt leaves snapshot parts behind.
        let kept = self.shared.options.layer_bytes.saturating_mul(LAYERS_KEPT);
        while is_running(&self.shared)
            && self
                .connection
                .prune(state.end_offset.saturating_sub(kept))?
        {}
        written
    }

    fn is_due(&self, state: &State) -> bool {
        let base = state.base.unwrap_or_default();
        let grown = state.end_offset.saturating_sub(base.offset);
        let shrunk = base
            .message_bytes
            .saturating_sub(message_bytes(&self.shared));
        let enough = base.bytes.max(self.shared.options.layer_bytes);
        state.end.number > base.position.number
            && (grown.max(shrunk.saturating_mul(2)) >= enough
                || self.wanted() > Some(base.position.number))
    }

    fn wanted(&self) -> Option<u64> {
        let roster = self.member.roster()?;
        let notes = roster
            .hosts
            .iter()
            .map(|host| host.report.notes.get(WANTED));
        notes.filter_map(|number| number?.parse().ok()).max()
    }
}

impl EmbeddedStore {
    /// Copies all rows of this store into an unused shared store, atomically. Fails if the database
    /// already holds a store.
    pub fn upload(&self, database: &dyn Database) -> io::Result<()> {
        let mut connection = database.connect();
        let state = connection.look()?;
        let is_unused = state.lease.epoch == 0 && state.base.is_none();
        match is_unused && write(&self.shared, connection.as_mut(), None)? {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the database already contains an oncue store; use an empty database, or choose \
                 another schema by adding ?schema=NAME to the URL",
            )),
        }
    }

    /// Returns the store's log position and a checksum of all its rows, for comparing two copies.
    pub fn digest(&self) -> Result<(Position, u32), StoreError> {
        digest(self.shared.engine.read().as_ref().ok_or_else(closed)?)
    }
}

fn is_running(shared: &StoreState) -> bool {
    let is_closing = shared.inbox.lock().closing;
    !is_closing && shared.stop_reason() != Some(StopReason::Moved)
}

fn message_bytes(shared: &StoreState) -> u64 {
    let stored = &shared.index.lock().stored;
    stored.bytes.unsigned_abs() + stored.messages.unsigned_abs() * MESSAGE_BYTES
}

/// Writes a full snapshot of the store to the shared database, and tries to make it the current
/// snapshot. Returns `false` if the database rejects it.
///
/// For an existing shared store, `offset` is the approximate byte offset of the end of its log. It
/// is `None` for the first snapshot of a new shared store, which has no log yet.
fn write(
    shared: &StoreState,
    connection: &mut dyn Connection,
    offset: Option<u64>,
) -> io::Result<bool> {
    let message_bytes = message_bytes(shared);
    let engine = shared.engine.read();
    let engine = engine.as_ref().ok_or_else(|| io::Error::other(closed()))?;
    let view = engine.snapshot();
    let mut base = BaseSnapshot {
        id: (shared.options.random.secret() >> 65) as u64 | 1,
        position: view.memtable.read().end,
        offset: offset.unwrap_or(0),
        message_bytes,
        ..BaseSnapshot::default()
    };
    connection.begin_base(base.id)?;
    let part_bytes = (shared.options.layer_bytes / 4).min(PART_BYTES_MAX);
    each_part(engine, &view, part_bytes, |part| {
        if !is_running(shared) {
            return Err(io::Error::other(closed()));
        }
        connection.write_part(base.id, base.parts, part)?;
        base.parts += 1;
        base.bytes += part.len() as u64;
        base.checksum = crc32c::crc32c_append(base.checksum, part);
        Ok(())
    })?;
    if canary("base-ahead-of-its-rows") {
        base.position = engine.end();
    }
    if offset.is_none() {
        base.position = Position {
            number: 1,
            checksum: base.checksum,
        };
    }
    tracing::debug!(
        entry = base.position.number,
        bytes = base.bytes,
        "wrote a base snapshot"
    );
    connection.publish_base(&base)
}

pub(crate) fn digest(engine: &Engine) -> Result<(Position, u32), StoreError> {
    let (view, mut checksum) = (engine.snapshot(), 0);
    let summed = each_part(engine, &view, PART_BYTES_MAX, |part| {
        checksum = crc32c::crc32c_append(checksum, part);
        Ok(())
    });
    summed.map_err(|error| StoreError::Unavailable(error.to_string()))?;
    let position = view.memtable.read().end;
    Ok((position, checksum))
}

/// Serializes all rows for a snapshot, and passes them to `take` in chunks of about `part_bytes`.
///
/// Fails if a row has a wrong checksum, or if the number of messages differs from the recorded
/// queue depths. These checks matter because older log entries are deleted once a snapshot is
/// published. A bad snapshot could then no longer be repaired.
fn each_part(
    engine: &Engine,
    view: &View,
    part_bytes: u64,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let damaged = |error| io::Error::other(engine.note(error));
    let (mut frame, queues) = (Frame::default(), layout::queues_prefix());
    let (mut found, mut counted) = (0_i64, 0_i64);
    for space in Space::ALL {
        for pair in view.scan(space, &[], PAST_ALL_KEYS) {
            let (key, row) = pair
                .and_then(|(key, row)| Ok((key, row?)))
                .map_err(|error| io::Error::other(engine.failed_read(space, &error)))?;
            let record = Record::open(space, &key, row.clone()).map_err(damaged)?;
            match space {
                Space::Meta if *key == *FLUSH_KEY || *key == *FORMAT_KEY => continue,
                Space::Meta if key.starts_with(&queues) => {
                    let queue: QueueRow = record.decode(space, &key).map_err(damaged)?;
                    counted += queue.counts.depth();
                }
                Space::Body => found += i64::from(key.len() == layout::body(0).len()),
                _ => {}
            }
            changes::encode(&[((space, key), Some(row))], &mut frame);
            if frame.batch().len() as u64 >= part_bytes {
                take(frame.batch())?;
                frame.clear();
            }
        }
    }
    if found != counted {
        let what = format!(
            "the recorded queue depths add up to {counted} messages, but {found} were found"
        );
        return Err(damaged(StoreError::Corrupt(what)));
    }
    take(frame.batch())
}
