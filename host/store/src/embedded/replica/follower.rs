//! A host that does not own the shared store: it applies the log to its copy, and claims the lease
//! when it may.

use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::base_snapshot;
use super::copy::{CopyState, Filling, LocalCopy};
use super::salvaged_copy::flush_before_closing;
use crate::StoreError;
use crate::cluster::{Candidate, Member, Mismatch, Reason, Role, SharedLog, State};
use crate::disk::{Disk, is_damage, is_shortage};
use crate::embedded::EmbeddedStore;
use crate::embedded::directory::DataDir;
use crate::embedded::engine::layers::Extent;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::log::{Log as _, Position};
use crate::tables::Tables;

/// The time between two looks at the database. A handover waits for the next one.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Parts of a base that are read ahead, and then written with one round of syncs.
const PARTS_AHEAD: usize = 4;

/// What a follower's step has come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The next one can wait a moment.
    Idle,
    Busy,
    /// It holds the lease: [`Follower::promote`] it.
    Claimed,
}

/// Why a step has failed.
enum Fault {
    Database(io::Error),
    Disk(io::Error),
}

pub struct Follower {
    copy: LocalCopy,
    log: Arc<SharedLog>,
    candidate: Candidate,
    /// Where the log ended at the first look. A fold may have written rows up to there.
    first_end: Option<u64>,
    /// Of the last claim that was sent.
    reason: Option<Reason>,
    is_claimed: bool,
    /// The base that did not match its checksum.
    damaged_base: Option<u64>,
    /// By the stopwatch.
    next_checkpoint: Duration,
    /// What the last step has failed with.
    trouble: Option<String>,
}

impl Follower {
    /// Opens the copy in `path`, or makes room for one. It asks the database nothing yet.
    pub fn open(
        path: &Path,
        member: Arc<Member>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        Self::new(DataDir::acquire(path, &options)?, None, member, options)
    }

    /// The same with a copy that is nothing but `disk` and `tables`.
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
            is_claimed: false,
            damaged_base: None,
            next_checkpoint: Duration::ZERO,
            trouble: None,
        })
    }

    /// Follows until this host owns the store, or `stop` is set. For a copy in a directory.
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
            tracing::warn!(%error, "the high-water file cannot be written");
        }
        Ok(None)
    }

    fn flush_all(&self) {
        if let Some(engine) = self.copy.engine() {
            flush_before_closing(&self.copy.dir, engine);
        }
    }

    /// Looks at the database once, and does a bounded amount of what follows from that.
    ///
    /// # Errors
    /// The database has lost commits, or this host's disk fails. All else is tried again.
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
            Some(trouble) => tracing::warn!("this host cannot follow the store: {trouble}"),
            None => tracing::info!("this host follows the store again"),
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

    /// The store, after [`Step::Claimed`]; `None` when this host has lost it again.
    pub fn promote(self) -> Result<Option<EmbeddedStore>, OpenError> {
        match self.reason.filter(|_| self.is_claimed) {
            Some(reason) => EmbeddedStore::from_copy(self.copy, reason),
            None => Ok(None),
        }
    }

    /// Where the copy ends, and a checksum of all its rows.
    pub fn digest(&self) -> Result<(Position, u32), StoreError> {
        let filling = || StoreError::Unavailable("the copy is being filled".to_owned());
        base_snapshot::digest(self.copy.engine().ok_or_else(filling)?)
    }

    fn obstacle(&self) -> Option<String> {
        let dir = &self.copy.dir;
        match &self.copy.stage {
            CopyState::Empty => Some("its copy is being filled".to_owned()),
            CopyState::Filling(it) => Some(format!(
                "its copy is being filled: part {} of {}",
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
        let accepts_loss = state.loss.is_some() && (host_state.accepts_loss || is_told_to_accept);
        (host_state.caught_up, host_state.has_joined) = (now, true);
        host_state.accepts_loss = accepts_loss;
        host_state.report.notes.remove(base_snapshot::WANTED);
        drop(host_state);
        self.log.agree_with(&state);
        if now >= self.next_checkpoint {
            self.next_checkpoint = now + self.copy.options.guard_interval;
            self.checkpoint().map_err(Fault::Disk)?;
        }
        if let Some(what) = state.loss.as_ref().filter(|_| !accepts_loss) {
            return Err(Fault::Database(io::Error::other(format!(
                "the database has lost acknowledged commits ({what}); bring back the server that \
                 has them, or start a host once with --accept-loss to go on without them"
            ))));
        }
        match self
            .candidate
            .reason(&state.lease, &member, self.obstacle().is_some())
        {
            // The lease was revoked, and its last holder may rely on it until it would have ended.
            Some(Reason::Released) if accepts_loss => {
                match self.candidate.has_expired(&state.lease) {
                    true => self.claim(&state, Reason::LeaseExpired),
                    false => Ok(Step::Idle),
                }
            }
            Some(reason) => self.claim(&state, reason),
            None => Ok(Step::Idle),
        }
    }

    /// Folds what is due. A host that is behind fetches the next layer meanwhile.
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
        // Until tables that are given up are marked so, the old mark must stand against them.
        self.copy.engine().map_or(Ok(()), |_| self.log.checkpoint())
    }

    fn poll(&mut self) -> io::Result<State> {
        let member = &self.log.member;
        let state = self.log.poll()?;
        let lease = &state.lease;
        self.candidate
            .observe(Some(lease), member.clock.stopwatch());
        if lease.epoch == 0 && state.base.is_none() && state.is_base_begun {
            return Err(io::Error::other(
                "a restore into the store has not finished; wait for it, or run it again",
            ));
        }
        self.first_end.get_or_insert(state.end.number);
        member.set_role(match lease.nonce {
            nonce if nonce == 0 || nonce == member.nonce() => {
                Role::Waiting("the store is between two owners".to_owned())
            }
            nonce => Role::Following {
                owner: lease.holder.clone(),
                nonce,
            },
        });
        Ok(state)
    }

    /// Brings a copy that is not whole some parts further.
    fn fill(&mut self, state: &State) -> Result<(), Fault> {
        let base = state.base.unwrap_or_default();
        if self.damaged_base == Some(base.id) {
            let next = base.position.number + 1;
            self.log
                .member
                .note(base_snapshot::WANTED, Some(next.to_string()));
            return Err(Fault::Database(io::Error::other(
                "the base in the database is damaged; an owner replaces it, or restore a backup",
            )));
        }
        let filling = match &mut self.copy.stage {
            CopyState::Filling(filling) if filling.base == base => filling,
            stage => {
                *stage = CopyState::Empty;
                return self.copy.begin_fill(base).map_err(Fault::Disk);
            }
        };
        if filling.next_part < base.parts {
            // If not, the base may just have been replaced, which the next look shows.
            if add_parts(filling, &self.log, self.copy.options.stepped)? {
                return Ok(());
            }
        } else if filling.checksum == base.checksum {
            return self.copy.end_fill(state.origin).map_err(Fault::Disk);
        }
        self.damaged_base = Some(base.id);
        Ok(())
    }

    /// Applies some of the log; true when that was all that may be read.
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
                    self.copy.discard("the log does not reach back to it");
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
        let term = self.log.try_claim(state, reason, unanswered.is_some());
        let Some(term) = term.map_err(Fault::Database)? else {
            return Ok(Step::Idle);
        };
        while !self.apply(state)? {
            if self.copy.engine().is_none() {
                return Ok(Step::Busy);
            }
        }
        self.log.hold(term);
        self.is_claimed = true;
        let from = &state.lease.holder.name;
        tracing::info!(from, reason = reason.name(), "this host owns the store");
        Ok(Step::Claimed)
    }

    /// Does what a fault calls for, and puts it into words.
    fn handle_fault(&mut self, fault: Fault) -> Result<String, OpenError> {
        match fault {
            Fault::Disk(error) if is_shortage(&error) => {
                self.copy.dir.drop_ballast();
                Ok(format!(
                    "its copy cannot be written: {error}; free disk space"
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
                        // This host may be the only one that knows, so it stays until that is told.
                        if let Err(error) = self.log.record_loss(what) {
                            self.checkpoint()
                                .map_err(|error| self.copy.dir.disk_error(error))?;
                            return Ok(format!(
                                "the database has lost acknowledged commits ({what}), and that \
                                 cannot be recorded in it: {error}"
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
            // So that a restart does not forget it.
            self.checkpoint()
                .map_err(|error| self.copy.dir.disk_error(error))?;
            return Err(OpenError::Diverged {
                path: self.copy.dir.path().to_owned(),
                what: what.to_owned(),
            });
        }
        self.copy.discard(&format!("a loss is accepted: {what}"));
        self.log.forget_mark();
        Ok(())
    }
}

/// False when a part is missing or damaged.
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

/// Has disk and database work at the same time. Without a thread nothing is read.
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
            // A full disk is met again, but a broken line would go unnoticed.
            (Err(error), Err(broken)) if is_shortage(&error) => Err(Fault::Database(broken)),
            (Err(error), _) => Err(Fault::Disk(error)),
            (_, Err(broken)) => Err(Fault::Database(broken)),
        }
    })
}

fn mismatch(error: &io::Error) -> Option<&Mismatch> {
    error.get_ref()?.downcast_ref()
}
