//! The additional duties of a shared store's owner: starting from a copy, renewing the lease and
//! handing over.

use std::sync::atomic::Ordering;

use oncue_core::unit_of_work::{RecordKind, Unit};

use super::copy::{CopyState, LocalCopy};
use super::salvaged_copy::flush_before_closing;
use super::term_history::TermHistory;
use crate::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW, UNCHECKED_REPAIR_ROW};
use crate::cluster::{DeclaredLoss, Reason, Role, SharedLog};
use crate::disk::is_shortage;
use crate::embedded::batch::Progress;
use crate::embedded::commit::inbox::weight;
use crate::embedded::directory::{DataDir, Marker};
use crate::embedded::engine::{Damage, Engine, WriteFault};
use crate::embedded::format::codec::encode;
use crate::embedded::format::layout::{OPENING_KEY, ORIGIN_KEY, SEQUENCE_BITS, Space};
use crate::embedded::open::recovery::{self, LOST_OPENINGS_MAX, Opened};
use crate::embedded::open::{copies, load};
use crate::embedded::options::OpenError;
use crate::embedded::state::StoreState;
use crate::embedded::{EmbeddedOptions, EmbeddedStore, write_last};
use crate::log::Log as _;
use crate::{CommitError, Recovered, StopReason, StoreError};

impl EmbeddedStore {
    /// Promotes this host's replica of a shared store to the active store. The replica must have
    /// applied the whole log, and this host must hold the ownership lease.
    ///
    /// Returns `Ok(None)` after a recoverable failure, in which case the host should go back to
    /// being a follower. Other failures, such as corruption that a new replica would not fix,
    /// return an error.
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
        let damage = engine.damage.clone();
        let started = match open(*engine, &log, reason, &options) {
            Ok(opened) => Self::run(dir, opened, options, Some(log.clone()), compaction).map(Some),
            Err(StoreError::Corrupt(what)) if !new_copy_may_help(&log, &damage) => {
                Err(dir.beyond_repair(what))
            }
            Err(error) => {
                tracing::warn!(%error, "this host could not take over the shared store");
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

    /// Gives up this host's ownership of the shared store and releases the lease. The commit thread
    /// must already have stopped.
    pub(crate) fn hand_over(&self, log: &SharedLog, engine: &Engine, progress: Progress) {
        let mut is_cut_off = self.shared.stop_reason() == Some(StopReason::Moved);
        if !is_cut_off && let Err(error) = write_last(&self.shared, engine, progress) {
            tracing::debug!(%error, "could not save the queues' index positions before passing the \
                store to another host; the handover continues");
            is_cut_off = true;
        }
        log.release();
        let is_sound = !log.member.host_state.lock().distrusts_copy;
        // A host that keeps running after a planned handover reads the entries from the database
        // again. A stopped host does not, and the database may lose them in the meantime.
        let is_stopping = log.member.host_state.lock().is_stopping;
        if (is_cut_off || is_stopping) && is_sound && !self.shared.options.stepped {
            flush_before_closing(&self.shared.dir, engine);
        }
        if let Err(error) = log.checkpoint() {
            tracing::warn!(%error, "could not record the latest commit number in the high-water \
                file, so the next start may fail to detect lost commits. Check this host's disk");
        }
    }
}

fn open(
    engine: Engine,
    log: &SharedLog,
    reason: Reason,
    options: &EmbeddedOptions,
) -> Result<Opened, StoreError> {
    if engine.end().number == 0 {
        tracing::info!(
            "no store found in the database; creating an empty one. If you expected existing \
             queues, stop this host and check --store. If the database was lost, restore a backup \
             or another host's copy into an empty schema"
        );
    }
    let mut recovered = Recovered {
        origin: match engine.meta::<u32>(ORIGIN_KEY)? {
            0 => log.mark().unwrap_or_default().origin,
            renewed => renewed,
        },
        // An owner whose disk failed did not crash, so no message in flight is to blame.
        unclean: !reason.is_planned() && reason != Reason::OwnerFailed,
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
    let terms = TermHistory::next_row(&engine, log.member.nonce())?;
    let mut rows = Vec::new();
    let accepts_loss = has_accepted_loss(log, &engine, &recovered);
    if accepts_loss && engine.end().number > 0 {
        // The surviving messages may have been handled or sent in the lost commits. A new origin
        // makes the queue manager treat them as restored.
        recovered.origin = options.random.fork().u32(1..);
        let row = encode(Space::Meta, ORIGIN_KEY, &recovered.origin);
        rows.push(((Space::Meta, ORIGIN_KEY.into()), Some(row)));
    }
    if accepts_loss {
        let (name, value) = (LOSS_ACCEPTED_ROW.to_owned(), copies::LOSS_ACCEPTED.into());
        recovered.records.push((RecordKind::Host, name, value));
        rows.push(copies::loss_accepted_row());
    }
    if accepts_loss && engine.end().number > 0 {
        // The lost commits may have changed definitions. An empty store has none to be outdated.
        let (name, value) = (UNCHECKED_REPAIR_ROW.to_owned(), "true".into());
        recovered.records.push((RecordKind::Host, name, value));
        rows.push(copies::unchecked_repair_row());
    }
    rows.extend([recovery::opening_row(opening), terms]);
    engine.write_unflushed(rows)?;
    log.accept_loss().map_err(WriteFault::Write)?;
    log.member.host_state.lock().declared_loss = DeclaredLoss::Over;
    Ok(Opened {
        engine,
        index,
        progress,
        recovered,
        first_fresh: u64::from(opening) << SEQUENCE_BITS,
    })
}

/// Returns whether the operator has accepted a loss of commits, whether or not a host detected it.
fn has_accepted_loss(log: &SharedLog, engine: &Engine, recovered: &Recovered) -> bool {
    let state = log.member.host_state.lock();
    if state.accepts_loss {
        return true;
    }
    // The flag also confirms a switch to an empty or a restored store, which needs nothing more.
    let mut records = recovered.records.iter();
    let is_restored =
        records.any(|(kind, name, _)| *kind == RecordKind::Host && name == RESTORED_ROW);
    let is_declared = state.declared_loss.is_pending() && engine.end().number > 0 && !is_restored;
    if is_declared {
        tracing::warn!(
            "no loss of commits was detected, but the host takes the precautions for one, because \
             accept-loss is set. Omit --accept-loss at the next start"
        );
    }
    is_declared
}

/// Returns an error if a unit of work is too large for the database. Sending it would stall all
/// other commits.
pub(crate) fn oversize_refusal(log: &SharedLog, unit: &Unit) -> Option<CommitError> {
    // Moving a non-persistent message can make its body persistent, but such bodies are not
    // counted. The memory limit for non-persistent messages already bounds them, and a refused move
    // to a backout queue would be retried forever.
    let volatile = unit.puts.iter().filter(|put| !put.header.persistent);
    let bytes = weight(unit) - volatile.map(|put| put.body.len() as u64).sum::<u64>();
    let max = log.member.unit_bytes_max();
    (bytes > max).then_some(CommitError::TooLarge { bytes, max })
}

/// Returns whether rebuilding this host's replica from the database may fix `damage`.
fn new_copy_may_help(log: &SharedLog, damage: &Damage) -> bool {
    // An unreadable block is a fault of the local disk, so a rebuild is always worth trying. For a
    // corrupt row, try only once: if the corruption reappears, it comes from the database itself.
    damage.has_bad_block()
        || !std::mem::replace(&mut log.member.host_state.lock().has_replaced_copy, true)
}

/// Marks this host's replica of the shared store as faulty, so that it is rebuilt when it is next
/// opened.
fn distrust_copy(dir: &DataDir, log: &SharedLog) {
    log.member.host_state.lock().distrusts_copy = true;
    if let Err(error) = dir.set(Marker::Rebuilding) {
        tracing::warn!(%error, "could not mark this host's faulty copy of the store for \
            rebuilding. A restart may reuse the faulty copy. Check this host's disk");
    }
}

impl StoreState {
    /// Renews this host's ownership lease on a shared store, if a renewal is due.
    ///
    /// Only the commit thread may call this. If that thread hangs, the lease then expires, and
    /// another host can take over.
    pub(crate) fn renew_lease(&self) {
        let Some(log) = &self.shared_log else { return };
        if self.body_reads.is_overdue(self.options.clock.as_ref()) {
            self.give_up(
                log,
                "a read of its local copy has hung for a minute".to_owned(),
            );
        }
        if self.stop_reason() == Some(StopReason::Moved) || !log.renew() {
            self.stop(StopReason::Moved);
        } else if log.member.is_confirmed() && self.clear_stop(StopReason::Unconfirmed) {
            tracing::info!("this host has renewed its lease on the store again");
            match self.lacks_room() {
                true => self.stop(StopReason::Full),
                false => {
                    self.check_disk_space();
                }
            }
        }
    }

    /// Returns whether a flush, an append or a database write has failed for lack of space. This
    /// can happen even while the local disk reports free space.
    pub(crate) fn lacks_room(&self) -> bool {
        let log = self.shared_log.as_ref();
        self.maintenance.has_flush_failed()
            || self.has_append_failed.load(Ordering::SeqCst)
            || log.is_some_and(|log| log.refusal.is_database_full())
    }

    /// Checks that this host can remain the owner of a shared store. Pauses new work if the
    /// ownership lease was not renewed in time, and gives up ownership if the host's replica needs
    /// a rebuild.
    ///
    /// This runs in the periodic disk check rather than on the commit thread, which may be blocked
    /// on the database.
    pub(crate) fn watch_lease(&self, engine: &Engine) {
        let Some(log) = &self.shared_log else { return };
        if let Some(what) = engine.damage()
            && new_copy_may_help(log, &engine.damage)
        {
            self.resign(log, &what);
        } else if !log.member.is_confirmed() {
            self.stop(StopReason::Unconfirmed);
        }
    }

    /// Gives up ownership of the store, because this host's local copy has failed.
    pub(crate) fn resign(&self, log: &SharedLog, fault: &dyn std::fmt::Display) {
        distrust_copy(&self.dir, log);
        let why = format!("the host's local copy of the store has failed ({fault})");
        self.give_up(log, why);
    }

    fn give_up(&self, log: &SharedLog, why: String) {
        if self.stop_reason() != Some(StopReason::Moved) {
            tracing::error!("this host is giving up the store: {why}; check its disk");
            log.member.name_successor(Reason::FAILURE_MARK);
            self.stop(StopReason::Moved);
            log.member.set_role(Role::Waiting(why));
        }
    }

    /// Converts a failure to append to a shared store's log into a commit error.
    ///
    /// Returns `None` if the caller should use its ordinary error handling instead. That applies to
    /// a local store, and to a full disk in either kind of store.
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
