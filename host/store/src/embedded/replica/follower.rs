//! The follower role in a shared store. A follower applies the shared log to its local copy, and
//! claims the lease when it becomes available.

use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::base_check::BaseCheck;
use super::base_snapshot;
use super::copy::{CopyState, Filling, LocalCopy};
use super::salvaged_copy::flush_before_closing;
use super::term_history::TermHistory;
use crate::StoreError;
use crate::cluster::{BaseSnapshot, Candidate, Member, Mismatch, Reason, Role, SharedLog, State};
use crate::disk::{Disk, is_damage, is_shortage};
use crate::embedded::EmbeddedStore;
use crate::embedded::directory::DataDir;
use crate::embedded::engine::layers::Extent;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::log::{Log as _, Position};
use crate::tables::Tables;

/// The interval at which a follower polls the database. A follower can therefore take this long to
/// notice that the store's owner has handed over to it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of chunks of a snapshot that a follower fetches from the database at once. They are
/// written to disk together, so that they share the cost of syncing.
const PARTS_AHEAD: usize = 4;

/// The result of one iteration of a standby host's loop, which replicates a shared store and waits
/// to take it over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is no pending work, so the caller can pause before the next step.
    Idle,
    Busy,
    /// The follower has acquired the lease. The caller should call [`Follower::promote`].
    Claimed,
}

/// The reason why a follower's step failed.
enum Fault {
    Database(io::Error),
    Disk(io::Error),
}

pub struct Follower {
    copy: LocalCopy,
    log: Arc<SharedLog>,
    candidate: Candidate,
    /// The number of the last entry in the shared log at this follower's first poll. No later entry
    /// can have reached the local tables before the follower started.
    first_end: Option<u64>,
    /// Why this follower last tried to take over the store. For example, the previous owner may
    /// have handed it over.
    reason: Option<Reason>,
    /// The lease's epoch and heartbeat counter at the last claim that was to be recorded in the
    /// store's history. A claim that commits changes both.
    recorded_over: (u64, u64),
    is_claimed: bool,
    base_check: BaseCheck,
    /// The monotonic time at which the next checkpoint is due.
    next_checkpoint: Duration,
    /// The error message from the last iteration of the replication loop, if it failed.
    trouble: Option<String>,
}

impl Follower {
    /// Opens the local copy in `path`, or prepares the directory for a new one. It does not contact
    /// the database yet.
    pub fn open(
        path: &Path,
        member: Arc<Member>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        Self::new(DataDir::acquire(path, &options)?, None, member, options)
    }

    /// Opens a follower that keeps its replica of the store on the given `disk` and `tables`. This
    /// is for simulations.
    pub fn open_on(
        disk: Arc<dyn Disk>,
        tables: Arc<dyn Tables>,
        member: Arc<Member>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        Self::new(DataDir::on(disk, &options), Some(tables), member, options)
    }

    fn new(
        dir: DataDir,
        tables: Option<Arc<dyn Tables>>,
        member: Arc<Member>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        dir.refuse_own_log()?;
        let log = SharedLog::new(member, dir.disk.clone());
        let log = Arc::new(log.map_err(|error| dir.disk_error(error))?);
        Ok(Self {
            copy: LocalCopy::open(dir, tables, log.clone(), options)?,
            log,
            candidate: Candidate::default(),
            first_end: None,
            reason: None,
            recorded_over: (0, 0),
            is_claimed: false,
            base_check: BaseCheck::default(),
            next_checkpoint: Duration::ZERO,
            trouble: None,
        })
    }

    /// Follows the shared log until this host becomes the owner, and returns the opened store.
    /// Returns `None` if `stop` is set first. The follower must have been created by
    /// [`Self::open`].
    pub fn run(mut self, stop: &AtomicBool) -> Result<Option<EmbeddedStore>, OpenError> {
        let (path, options) = (self.copy.dir.path().to_owned(), self.copy.options.clone());
        let member = self.log.member.clone();
        while !stop.load(Ordering::Acquire) {
            match self.step().inspect_err(|_| self.flush_all())? {
                Step::Busy => {}
                Step::Idle if self.trouble.is_none() => {
                    self.log.connection.lock().pause(POLL_INTERVAL)
                }
                Step::Idle if self.copy.dir.was_deleted() => {
                    drop(self);
                    self = Self::open(&path, member.clone(), options.clone())?;
                }
                Step::Idle => self.log.connection.lock().pause(POLL_INTERVAL * 3),
                Step::Claimed => {
                    if let Some(store) = self.promote()? {
                        return Ok(Some(store));
                    }
                    self = Self::open(&path, member.clone(), options.clone())?;
                    self.log.connection.lock().pause(member.beat());
                }
            }
        }
        self.flush_all();
        if let Err(error) = self.checkpoint() {
            tracing::warn!(%error, "could not record the latest commit number in the high-water \
                file, so the next start may fail to detect lost commits. Check this host's disk");
        }
        Ok(None)
    }

    fn flush_all(&self) {
        if let Some(engine) = self.copy.engine() {
            flush_before_closing(&self.copy.dir, engine);
        }
    }

    /// Polls the database once and does a bounded amount of the resulting work.
    ///
    /// # Errors
    /// Fails if the database has lost commits or this host's disk fails. Other failures are retried
    /// by the next step.
    pub fn step(&mut self) -> Result<Step, OpenError> {
        if self.is_claimed {
            return Ok(Step::Claimed);
        }
        let (step, trouble) = match self.advance() {
            Ok(step) => (step, None),
            Err(fault) => (Step::Idle, Some(self.handle_fault(fault)?)),
        };
        let member = &self.log.member;
        match &trouble {
            _ if trouble == self.trouble => {}
            Some(trouble) => tracing::warn!("this host cannot replicate the store: {trouble}"),
            None => tracing::info!("this host is replicating the store again"),
        }
        let knows_no_owner = matches!(*member.role().borrow(), Role::Waiting(_));
        if let Some(trouble) = trouble.clone().filter(|_| knows_no_owner) {
            member.set_role(Role::Waiting(trouble));
        }
        let obstacle = trouble.clone().or_else(|| self.obstacle());
        member.host_state.lock().report.trouble = obstacle;
        self.trouble = trouble;
        Ok(step)
    }

    /// Promotes this host's replica to the active store. Call this after the follower has acquired
    /// the store's ownership lease, as signalled by [`Step::Claimed`].
    ///
    /// Returns `None` if this host has since lost the lease.
    pub fn promote(self) -> Result<Option<EmbeddedStore>, OpenError> {
        match self.reason.filter(|_| self.is_claimed) {
            Some(reason) => EmbeddedStore::from_copy(self.copy, reason),
            None => Ok(None),
        }
    }

    /// Returns the copy's log position and a checksum of all its rows, for comparing two copies.
    pub fn digest(&self) -> Result<(Position, u32), StoreError> {
        let filling = || {
            StoreError::Unavailable(
                "this host is still loading its copy of the store from the \
                database; try again later"
                    .to_owned(),
            )
        };
        base_snapshot::digest(self.copy.engine().ok_or_else(filling)?)
    }

    fn obstacle(&self) -> Option<String> {
        let dir = &self.copy.dir;
        match &self.copy.stage {
            CopyState::Empty => Some("the host's copy of the store is being loaded".to_owned()),
            CopyState::Filling(it) => Some(format!(
                "the host's copy of the store is being loaded: part {} of {}",
                it.next_part, it.base.parts
            )),
            CopyState::Complete(_) => (!self.is_claimed
                && dir.free_bytes().is_ok_and(|free| dir.is_full(free)))
            .then(|| "its disk is nearly full".to_owned())
            .or_else(|| self.candidate.objection().map(str::to_owned)),
        }
    }

    fn advance(&mut self) -> Result<Step, Fault> {
        let state = self.poll().map_err(Fault::Database)?;
        self.maintain(&state)?;
        if self.copy.engine().is_none() {
            return self.fill(&state).map(|()| Step::Busy);
        }
        if !self.apply(&state)? {
            return Ok(Step::Busy);
        }
        let member = self.log.member.clone();
        let now = member.clock.stopwatch();
        let mut host_state = member.host_state.lock();
        let is_told_to_accept = self.copy.options.accept_loss && !host_state.has_joined;
        let has_loss = state.loss.is_some() || state.missing_tail().is_some();
        let accepts_loss = has_loss && (host_state.accepts_loss || is_told_to_accept);
        (host_state.caught_up, host_state.has_joined) = (now, true);
        host_state.accepts_loss = accepts_loss;
        host_state.report.notes.remove(base_snapshot::WANTED);
        drop(host_state);
        self.log.agree_with(&state);
        if now >= self.next_checkpoint {
            self.next_checkpoint = now + self.copy.options.guard_interval;
            self.checkpoint().map_err(Fault::Disk)?;
            self.copy.dir.set_diverged(false);
        }
        let may_claim = self.log.check_loss(&state, accepts_loss);
        if !may_claim.map_err(Fault::Database)? {
            return Ok(Step::Idle);
        }
        match self
            .candidate
            .reason(&state.lease, &member, self.obstacle().is_some())
        {
            // The lease was revoked, and its last holder may rely on it until it would have
            // expired.
            Some(Reason::Released | Reason::OwnerFailed) if accepts_loss => {
                match self.candidate.has_expired(&state.lease) {
                    true => self.claim(&state, Reason::LeaseExpired),
                    false => Ok(Step::Idle),
                }
            }
            Some(reason) => self.claim(&state, reason),
            None => Ok(Step::Idle),
        }
    }

    /// Flushes and compacts this host's copy of the store as needed. If the copy is behind, more
    /// log entries are prefetched from the database in the meantime.
    fn maintain(&mut self, state: &State) -> Result<(), Fault> {
        let (log, options) = (&self.log, &self.copy.options);
        let flushing = self.copy.engine().filter(|engine| {
            !options.stepped && engine.layers.lock().boundary(Extent::Old).is_some()
        });
        let (end, bytes) = (flushing.map(|it| it.end().number), options.layer_bytes);
        let read = end.map(|end| move || log.read_ahead(end, bytes));
        write_and_read(|| self.copy.maintain(state), read).map(drop)
    }

    fn checkpoint(&self) -> io::Result<()> {
        // Keep the old high-water mark until discarded tables are marked, so that it rejects them.
        self.copy.engine().map_or(Ok(()), |_| self.log.checkpoint())
    }

    fn poll(&mut self) -> io::Result<State> {
        let member = &self.log.member;
        let mut state = self.log.poll()?;
        if self.copy.options.accept_loss && self.log.declare_loss(&state)? {
            state = self.log.poll()?;
        }
        let lease = &state.lease;
        self.candidate
            .observe(Some(lease), member.clock.stopwatch());
        self.candidate.check_length(lease, member);
        if lease.epoch == 0 && state.base.is_none() && state.is_base_begun {
            return Err(io::Error::other(
                "a restore into the store has not finished; wait for it to finish, or run the \
                 restore again",
            ));
        }
        self.first_end.get_or_insert(state.end.number);
        member.set_role(match lease.nonce {
            nonce if nonce == 0 || nonce == member.nonce() => {
                Role::Waiting("the store is changing owners".to_owned())
            }
            nonce => Role::Following {
                owner: lease.holder.clone(),
                nonce,
            },
        });
        Ok(state)
    }

    /// Discards this host's replica, so that it can be rebuilt from the snapshot `base`. Call this
    /// if the replica cannot catch up, because log entries were pruned or damaged.
    ///
    /// Keeps the replica if `base` is unreadable, because the rebuild would fail.
    ///
    /// # Errors
    /// Fails and keeps the replica if it contains commits that the database has lost.
    fn discard_outdated(&mut self, base: &BaseSnapshot) -> Result<(), Fault> {
        let verified = self.base_check.verify(&self.log, base);
        verified.map_err(Fault::Database)?;
        let Some(shared) = TermHistory::of_base(&self.log, base).map_err(Fault::Database)? else {
            self.base_check.reject(base);
            return Ok(());
        };
        // A failed read may be temporary, so it is retried like a failure of the database.
        if let Some(engine) = self.copy.engine()
            && let Some(own) = TermHistory::of_copy(engine).map_err(Fault::Database)?
            && own.contradicts(&shared, engine.end().number)
        {
            let what = format!(
                "the database had confirmed log entry {}, but another owner of the store has since \
                 overwritten it",
                engine.end().number
            );
            return Err(Fault::Database(Mismatch::Lost(what).into()));
        }
        self.copy
            .discard("the log entries that this host needs have been pruned or are damaged");
        Ok(())
    }

    /// Continues building this host's replica, by loading the next parts of the current snapshot
    /// from the database.
    fn fill(&mut self, state: &State) -> Result<(), Fault> {
        let base = state.base.unwrap_or_default();
        let checked = self.base_check.check(&self.log, &base);
        checked.map_err(Fault::Database)?;
        let filling = match &mut self.copy.stage {
            CopyState::Filling(filling) if filling.base == base => filling,
            stage => {
                *stage = CopyState::Empty;
                let verified = self.base_check.verify(&self.log, &base);
                verified.map_err(Fault::Database)?;
                return self.copy.begin_fill(base).map_err(Fault::Disk);
            }
        };
        if filling.next_part < base.parts {
            // If this fails, the snapshot may just have been replaced. The next poll will show
            // that.
            if add_parts(filling, &self.log, self.copy.options.stepped)? {
                return Ok(());
            }
        } else if filling.checksum == base.checksum {
            return self.copy.end_fill(state.origin).map_err(Fault::Disk);
        }
        self.base_check.reject(&base);
        Ok(())
    }

    /// Applies the next log entries to the copy. Returns `true` if the copy has caught up.
    fn apply(&mut self, state: &State) -> Result<bool, Fault> {
        let Some(engine) = self.copy.engine() else {
            return Ok(false);
        };
        let in_base = |number| {
            state
                .base
                .is_some_and(|base| number <= base.position.number)
        };
        match engine.follow(self.first_end.unwrap_or(u64::MAX)) {
            Ok(findings) => Ok(findings.end.number >= self.log.readable()),
            Err(error) => match mismatch(&error) {
                Some(Mismatch::Unreadable(number)) if in_base(*number) => {
                    self.discard_outdated(&state.base.unwrap_or_default())?;
                    Ok(false)
                }
                Some(Mismatch::Unreadable(number)) => {
                    self.log
                        .member
                        .note(base_snapshot::WANTED, Some(number.to_string()));
                    Err(Fault::Database(error))
                }
                _ => Err(Fault::Database(error)),
            },
        }
    }

    fn claim(&mut self, state: &State, reason: Reason) -> Result<Step, Fault> {
        if !self.candidate.may_claim(&state.lease, &self.log.member) {
            return Ok(Step::Idle);
        }
        let unanswered = self.reason.filter(|_| reason == Reason::Resumed);
        let reason = *self.reason.insert(unanswered.unwrap_or(reason));
        // An owner that resumes finds its own name in the lease even if its claim did not commit.
        let (epoch, beat) = self.recorded_over;
        let is_recorded =
            unanswered.is_some() && state.lease.epoch != epoch && state.lease.beat != beat;
        if !is_recorded {
            self.recorded_over = (state.lease.epoch, state.lease.beat);
        }
        let term = self.log.try_claim(state, reason, is_recorded);
        let Some(term) = term.map_err(Fault::Database)? else {
            return Ok(Step::Idle);
        };
        while !self.apply(state)? {
            if self.copy.engine().is_none() {
                return Ok(Step::Busy);
            }
        }
        self.copy.dir.set_diverged(false);
        self.log.hold(term);
        self.is_claimed = true;
        let from = &state.lease.holder.name;
        tracing::info!(
            from,
            reason = reason.name(),
            "this host has taken ownership of the store"
        );
        Ok(Step::Claimed)
    }

    /// Tries to recover from a disk or database error during replication, and returns a description
    /// of the error. Returns `Err` if replication cannot continue.
    fn handle_fault(&mut self, fault: Fault) -> Result<String, OpenError> {
        match fault {
            Fault::Disk(error) if is_shortage(&error) => {
                self.copy.dir.drop_ballast();
                Ok(format!(
                    "the host's copy of the store cannot be written: {error}; free disk space"
                ))
            }
            Fault::Disk(error) if is_damage(&error) => {
                self.copy.discard(&error.to_string());
                Ok(error.to_string())
            }
            Fault::Disk(error) => Err(self.copy.dir.disk_error(error)),
            Fault::Database(error) => {
                self.candidate
                    .observe(None, self.log.member.clock.stopwatch());
                match mismatch(&error) {
                    Some(Mismatch::Lost(what)) => {
                        self.copy.dir.set_diverged(true);
                        // This host may be the only one that knows of the loss, so it stays until
                        // it is recorded.
                        if let Err(error) = self.log.record_loss(what) {
                            self.checkpoint()
                                .map_err(|error| self.copy.dir.disk_error(error))?;
                            return Ok(format!(
                                "the database has lost acknowledged commits: {what}. This host \
                                 will keep trying to notify the other hosts through the database. \
                                 The last attempt failed: {error}"
                            ));
                        }
                        self.accept_loss(what)?;
                    }
                    Some(other @ Mismatch::OtherStore) => self.accept_loss(&other.to_string())?,
                    _ => {}
                }
                Ok(error.to_string())
            }
        }
    }

    fn accept_loss(&mut self, what: &str) -> Result<(), OpenError> {
        let has_joined = self.log.member.host_state.lock().has_joined;
        if has_joined || !self.copy.options.accept_loss {
            // Write the high-water mark, so that a restart detects the loss again.
            self.checkpoint()
                .map_err(|error| self.copy.dir.disk_error(error))?;
            return Err(OpenError::Diverged {
                path: self.copy.dir.path().to_owned(),
                what: what.to_owned(),
            });
        }
        self.copy.discard(&format!("the loss was accepted: {what}"));
        self.log.forget_mark();
        Ok(())
    }
}

/// Downloads more of the snapshot from which this host's replica is being built, and writes it to
/// the replica. Returns `false` if that part of the snapshot is missing or damaged.
///
/// Set `is_stepped` if the store runs without threads. Otherwise another thread prefetches the
/// following parts.
fn add_parts(filling: &mut Filling, log: &SharedLog, is_stepped: bool) -> Result<bool, Fault> {
    let base = filling.base;
    let read = |first: u32, most: usize| -> io::Result<Vec<Vec<u8>>> {
        (first..base.parts)
            .take(most)
            .map_while(|part| log.connection.lock().read_part(base.id, part).transpose())
            .collect()
    };
    let mut parts = std::mem::take(&mut filling.ahead);
    if parts.is_empty() {
        parts = read(filling.next_part, 1).map_err(Fault::Database)?;
    }
    if parts.is_empty() {
        return Ok(false);
    }
    let next = filling.next_part + parts.len() as u32;
    let read_ahead = (!is_stepped).then_some(|| read(next, PARTS_AHEAD));
    let (is_added, ahead) = write_and_read(|| filling.add(&parts), read_ahead)?;
    if is_added {
        filling.ahead = ahead;
    }
    Ok(is_added)
}

/// Runs a disk write and an optional database read concurrently, and returns both results.
///
/// If `read` is `None` or no thread can be spawned for it, its result is `R::default()`.
fn write_and_read<W, R: Default + Send>(
    write: impl FnOnce() -> io::Result<W>,
    read: Option<impl FnOnce() -> io::Result<R> + Send>,
) -> Result<(W, R), Fault> {
    let Some(read) = read else {
        return Ok((write().map_err(Fault::Disk)?, R::default()));
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("oncue-reader".to_owned());
        let reader = thread.spawn_scoped(scope, read);
        let written = write();
        let read = reader.map_or_else(
            |_| Ok(R::default()),
            |reader| reader.join().unwrap_or_else(|panic| resume_unwind(panic)),
        );
        match (written, read) {
            (Ok(written), Ok(read)) => Ok((written, read)),
            // A full disk will be detected again, but a broken connection would go unnoticed.
            (Err(error), Err(broken)) if is_shortage(&error) => Err(Fault::Database(broken)),
            (Err(error), _) => Err(Fault::Disk(error)),
            (_, Err(broken)) => Err(Fault::Database(broken)),
        }
    })
}

fn mismatch(error: &io::Error) -> Option<&Mismatch> {
    error.get_ref()?.downcast_ref()
}
