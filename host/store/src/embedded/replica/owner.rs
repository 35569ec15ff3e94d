//! What the owner of a shared store does beyond a store of one host.

use oncue_core::unit_of_work::Unit;

use super::copy::{CopyState, LocalCopy};
use super::salvaged_copy::flush_before_closing;
use crate::cluster::{Reason, Role, SharedLog};
use crate::disk::is_shortage;
use crate::embedded::batch::Progress;
use crate::embedded::commit::inbox::weight;
use crate::embedded::directory::{DataDir, Marker};
use crate::embedded::engine::{BAD_BLOCK, Engine, WriteFault};
use crate::embedded::format::layout::{OPENING_KEY, SEQUENCE_BITS};
use crate::embedded::open::load;
use crate::embedded::open::recovery::{self, LOST_OPENINGS_MAX, Opened};
use crate::embedded::options::OpenError;
use crate::embedded::state::StoreState;
use crate::embedded::{EmbeddedOptions, EmbeddedStore, write_last};
use crate::log::Log as _;
use crate::{CommitError, Recovered, StopReason, StoreError};

impl EmbeddedStore {
    /// Makes the store of a copy that has the whole log and holds the lease.
    pub(crate) fn from_copy(copy: LocalCopy, reason: Reason) -> Result<Option<Self>, OpenError> {
        let LocalCopy {
            dir,
            stage,
            compaction,
            log,
            options,
            ..
        } = copy;
        let CopyState::Complete(engine) = stage else {
            return Ok(None);
        };
        let started = match open(*engine, &log, reason, &options) {
            Ok(opened) => Self::run(dir, opened, options, Some(log.clone()), compaction).map(Some),
            Err(StoreError::Corrupt(what)) if !new_copy_may_help(&log, &what) => {
                Err(dir.beyond_repair(what))
            }
            Err(error) => {
                tracing::warn!(%error, "this host could not begin as the owner");
                if matches!(error, StoreError::Corrupt(_)) {
                    distrust_copy(&dir, &log);
                }
                Ok(None)
            }
        };
        if !matches!(started, Ok(Some(_))) {
            log.release();
        }
        started
    }

    /// Ends a turn as the owner, once the committer has ended.
    pub(crate) fn hand_over(&self, log: &SharedLog, engine: &Engine, progress: Progress) {
        let mut is_cut_off = self.shared.stop_reason() == Some(StopReason::Moved);
        if !is_cut_off && let Err(error) = write_last(&self.shared, engine, progress) {
            tracing::debug!(%error, "the queues' cursors are not written");
            is_cut_off = true;
        }
        log.release();
        let is_sound = !log.member.host_state.lock().distrusts_copy;
        // After a planned handover the database has every entry, and a fold would only add tables.
        if is_cut_off && is_sound && !self.shared.options.stepped {
            flush_before_closing(&self.shared.dir, engine);
        }
        if let Err(error) = log.checkpoint() {
            tracing::warn!(%error, "the high-water file cannot be written");
        }
    }
}

fn open(
    engine: Engine,
    log: &SharedLog,
    reason: Reason,
    options: &EmbeddedOptions,
) -> Result<Opened, StoreError> {
    let mut recovered = Recovered {
        origin: log.mark().unwrap_or_default().origin,
        unclean: !reason.is_planned(),
        ..Recovered::default()
    };
    let (index, progress) = load::load(&engine, options.window_rows, &mut recovered)?;
    let lost = if options.accept_loss {
        LOST_OPENINGS_MAX
    } else {
        0
    };
    let seen = engine.meta::<u32>(OPENING_KEY)?.saturating_add(lost);
    let opening = log.claim(seen).map_err(WriteFault::Write)?;
    engine.write_unflushed([recovery::opening_row(opening)])?;
    log.accept_loss().map_err(WriteFault::Write)?;
    Ok(Opened {
        engine,
        index,
        progress,
        recovered,
        first_fresh: u64::from(opening) << SEQUENCE_BITS,
    })
}

/// Refuses a unit that the database could not take. Sending it would hold up all other commits.
pub(crate) fn oversize_refusal(log: &SharedLog, unit: &Unit) -> Option<CommitError> {
    let volatile = unit.puts.iter().filter(|put| !put.header.persistent);
    let bytes = weight(unit) - volatile.map(|put| put.body.len() as u64).sum::<u64>();
    let max = log.member.unit_bytes_max();
    (bytes > max).then_some(CommitError::TooLarge { bytes, max })
}

/// A bad row that a new copy has too is in the log, and every other host would meet it.
fn new_copy_may_help(log: &SharedLog, damage: &str) -> bool {
    damage.starts_with(BAD_BLOCK)
        || !std::mem::replace(&mut log.member.host_state.lock().has_replaced_copy, true)
}

/// Has the copy made anew when it is opened next.
fn distrust_copy(dir: &DataDir, log: &SharedLog) {
    log.member.host_state.lock().distrusts_copy = true;
    if let Err(error) = dir.set(Marker::Rebuilding) {
        tracing::warn!(%error, "the copy cannot be marked as unsound");
    }
}

impl StoreState {
    /// The committer's part: beats when that is due, so a committer that is stuck loses the lease.
    pub(crate) fn renew_lease(&self) {
        let Some(log) = &self.shared_log else { return };
        if self.stop_reason() == Some(StopReason::Moved) || !log.renew() {
            self.stop(StopReason::Moved);
        } else if log.member.is_confirmed() && self.clear_stop(StopReason::Unconfirmed) {
            tracing::info!("the lease is confirmed again");
            match self.lacks_room() {
                true => self.stop(StopReason::Full),
                false => self.check_disk_space(),
            }
        }
    }

    /// Returns whether a write has failed for lack of room that the local disk's free space does
    /// not show.
    pub(crate) fn lacks_room(&self) -> bool {
        let log = self.shared_log.as_ref();
        self.maintenance.has_flush_failed() || log.is_some_and(|log| log.refusal.is_database_full())
    }

    /// The guard's part, as the committer may be waiting for the database.
    pub(crate) fn watch_lease(&self, engine: &Engine) {
        let Some(log) = &self.shared_log else { return };
        if let Some(what) = engine.damage().filter(|what| new_copy_may_help(log, what)) {
            self.resign(log, &what);
        } else if !log.member.is_confirmed() {
            self.stop(StopReason::Unconfirmed);
        }
    }

    /// Leaves the store to another host, because this one's copy has failed.
    pub(crate) fn resign(&self, log: &SharedLog, fault: &dyn std::fmt::Display) {
        distrust_copy(&self.dir, log);
        if self.stop_reason() != Some(StopReason::Moved) {
            let why = format!("its copy has failed ({fault})");
            tracing::error!("this host stops owning the store: {why}; check its disk");
            self.stop(StopReason::Moved);
            log.member.set_role(Role::Waiting(why));
        }
    }

    /// The answer to a batch that a shared log did not take, unless it is that of a full disk.
    pub(crate) fn shared_refusal(&self, fault: &WriteFault) -> Option<CommitError> {
        let log = self.shared_log.as_ref()?;
        self.renew_lease();
        match fault {
            WriteFault::Sync(error) => Some(CommitError::Unknown(error.to_string())),
            _ if self.stop_reason() == Some(StopReason::Moved) => Some(CommitError::Moved),
            WriteFault::Write(error) => {
                log.refusal.begin(&log.member, error);
                (!is_shortage(error)).then(|| CommitError::Stopped(error.to_string()))
            }
        }
    }
}
