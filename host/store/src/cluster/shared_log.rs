//! The [`Log`] of a shared store, kept in a database. A host reads only entries that are known to
//! be durable, so a database that later contradicts them has lost commits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::canary::canary;
use parking_lot::Mutex;

use super::database::{Claim, Connection, Entry, State, describe_missing_tail, position_after};
use super::declared_loss::is_overtaken;
use super::mark::Mark;
use super::member::Member;
use super::refusal::Refusal;
use super::roster::Reason;
use super::term::Term;
use crate::disk::{Disk, DiskFile};
use crate::log::{Appended, Findings, Frame, HIGH_WATER_FILE, Log, Position, Visitor};

/// The number of log bytes fetched from the database at once.
const READ_BYTES: u64 = 4 * 1024 * 1024;

/// The reason why the log in the database cannot be replayed onto this host's replica of the store.
/// This error is wrapped in an [`io::Error`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error(
        "entry {0} of the shared log is missing or damaged. If another host is serving the store, \
         wait for it to write a new snapshot. Otherwise, start a host whose local copy has that \
         entry, or restore a backup. --accept-loss cannot skip the entry. For a last resort, \
         see \"A log entry is missing or damaged\" in the manual"
    )]
    Unreadable(u64),
    #[error("{0}")]
    Lost(String),
    #[error("the database contains a different store from the one that this host was using")]
    OtherStore,
}

impl From<Mismatch> for io::Error {
    fn from(mismatch: Mismatch) -> Self {
        Self::other(mismatch)
    }
}

/// The write-ahead log of a shared store, which is kept in a database.
///
/// To avoid deadlocks, lock its fields in this order: `term`, `connection`, `written`,
/// `mark_file`, `mark`.
pub(crate) struct SharedLog {
    pub(crate) member: Arc<Member>,
    pub(crate) connection: Mutex<Box<dyn Connection>>,
    pub(crate) refusal: Refusal,
    term: Mutex<Option<Term>>,
    disk: Arc<dyn Disk>,
    mark: Mutex<Option<Mark>>,
    /// The high-water mark most recently saved to disk. The mark identifies the last log entry
    /// known to be durable.
    written: Mutex<Option<Mark>>,
    /// The file in which this host saves the position of the last durable log entry. It stays open
    /// because it is rewritten after every entry.
    mark_file: Mutex<Box<dyn DiskFile>>,
    /// The number of the last log entry known to be durable. Entries up to this number may be
    /// applied to the host's replica of the store.
    readable: AtomicU64,
    /// The entries prefetched since the last poll, which have not been verified or applied yet.
    ahead: Mutex<Vec<Entry<Vec<u8>>>>,
}

impl SharedLog {
    pub(crate) fn new(member: Arc<Member>, disk: Arc<dyn Disk>) -> io::Result<Self> {
        Ok(Self {
            connection: Mutex::new(member.database.connect()),
            mark: Mutex::new(Mark::read(disk.as_ref())?),
            mark_file: Mutex::new(disk.open(HIGH_WATER_FILE)?),
            member,
            refusal: Refusal::default(),
            term: Mutex::default(),
            disk,
            written: Mutex::default(),
            readable: AtomicU64::new(0),
            ahead: Mutex::default(),
        })
    }

    pub(crate) fn mark(&self) -> Option<Mark> {
        *self.mark.lock()
    }

    /// Forgets which log entry this host last knew to be durable.
    ///
    /// Call this after an operator has used `--accept-loss`, because the database may no longer
    /// have that entry.
    pub(crate) fn forget_mark(&self) {
        self.written.lock().take();
        self.mark.lock().take();
    }

    /// Writes the position of the last durable log entry to the `high-water` file, without syncing
    /// it. The write survives a crash of this process, but may not survive a power failure.
    fn write_mark_unsynced(&self) -> io::Result<()> {
        let file = self.mark_file.lock();
        self.mark()
            .map_or(Ok(()), |mark| mark.write_unsynced(file.as_ref()))
    }

    /// Saves the position of the last durable log entry to the local `high-water` file, without an
    /// fsync. Errors are logged and otherwise ignored.
    fn save_progress(&self) {
        // The log entries themselves are already durable, and the next checkpoint will report a
        // failing disk.
        if let Err(error) = self.write_mark_unsynced() {
            tracing::debug!(%error, "could not write the high-water file");
        }
    }

    /// Records in the database that commits were lost.
    ///
    /// A host that never saw those commits cannot detect the loss itself. The record keeps such a
    /// host from starting to serve.
    pub(crate) fn record_loss(&self, what: &str) -> io::Result<()> {
        let name = &self.member.identity().name;
        let what = format!("host \"{name}\" found that {what}");
        let last_accepted = self.mark().unwrap_or_default().loss_accepted;
        self.connection.lock().record_loss(&what, last_accepted)
    }

    /// Applies `--accept-loss` to a poll of the store. Returns `true` if this has recorded a loss,
    /// so that `state` is out of date.
    ///
    /// The record stops a host that has claimed the store without the flag. This host then accepts
    /// the loss as if it had detected it.
    pub(crate) fn declare_loss(&self, state: &State) -> io::Result<bool> {
        let mut declared = self.member.host_state.lock().declared_loss;
        let ends = declared.observe(&state.lease, self.member.nonce());
        let is_overtaken = ends && {
            let roster = self.connection.lock().roster()?;
            is_overtaken(&roster, self.member.uptime())
        };
        if is_overtaken {
            let name = &self.member.identity().name;
            let what = format!("host \"{name}\" was started with --accept-loss");
            (self.connection.lock()).record_loss(&what, state.loss_accepted)?;
            tracing::warn!(
                "another host has claimed the store first. Unless it had --accept-loss too, it may \
                 have handled messages unguarded. This host now takes over and accepts the loss"
            );
        } else if ends {
            tracing::warn!(
                "another host is using the store, so --accept-loss declares no new loss of \
                 commits. If the database has lost commits that no host has reported, stop all \
                 hosts, and start one of them with the flag"
            );
        }
        let mut host_state = self.member.host_state.lock();
        host_state.declared_loss = declared;
        host_state.accepts_loss |= is_overtaken;
        Ok(is_overtaken)
    }

    /// Checks whether the database has lost commits. Returns `true` if this host may go on to take
    /// over the store.
    ///
    /// A loss is an error unless `accepts_loss` is set. If it is set and the log is still missing
    /// entries, this first records the loss in the database and returns `false`. A later check then
    /// returns `true`.
    pub(crate) fn check_loss(&self, state: &State, accepts_loss: bool) -> io::Result<bool> {
        // Without `accepts_loss`, nothing is recorded, because the missing entries may still be
        // being restored from a database dump.
        match (state.loss.as_ref(), state.missing_tail().as_ref()) {
            (_, Some(what)) if accepts_loss => self.record_loss(what).map(|()| false),
            (Some(what), _) | (_, Some(what)) if !accepts_loss => Err(io::Error::other(format!(
                "the database has lost acknowledged commits: {what}. You can switch back to a \
                 database server that still has them, but only if no host has used --accept-loss \
                 or served requests since the loss. Switching back discards all later commits. If \
                 no server has the commits, a host's copy may still have them. To rescue a copy, \
                 stop its host and run \"oncue backup FILE --data-dir DIR\". To \
                 continue without the lost commits instead, start a host once with --accept-loss"
            ))),
            _ => Ok(true),
        }
    }

    /// Records in the database that the operator has accepted the loss of commits. Does nothing
    /// unless this host was started with `--accept-loss`.
    ///
    /// The caller must first increase the store's startup counter, so that message ids are not
    /// reused.
    pub(crate) fn accept_loss(&self) -> io::Result<()> {
        // Message ids are derived from the startup counter, and the loss may have rolled it back.
        // Without the increase, the store's next owner could reuse ids.
        if !self.member.host_state.lock().accepts_loss {
            return Ok(());
        }
        if !self.connection.lock().accept_loss(self.member.nonce())? {
            return Err(not_held());
        }
        self.member.host_state.lock().accepts_loss = false;
        tracing::warn!("continuing without the lost commits, because accept-loss is set");
        self.agree_with(&self.poll()?);
        Ok(())
    }

    /// Saves the time at which an operator last accepted a loss of commits, taken from `state`.
    /// Call this only when this host's replica matches the database.
    ///
    /// If this host later finds commits missing, the saved time shows that they are a new loss.
    pub(crate) fn agree_with(&self, state: &State) {
        if let Some(mark) = &mut *self.mark.lock() {
            mark.loss_accepted = state.loss_accepted;
        }
    }

    /// Records that this host's replica has applied the database's log up to `position`.
    pub(crate) fn reach(&self, position: Position) {
        self.member.host_state.lock().report.applied = position.number;
        if let Some(mark) = &mut *self.mark.lock()
            && mark.position.number < position.number
        {
            mark.position = position;
        }
    }

    pub(crate) fn readable(&self) -> u64 {
        self.readable.load(Ordering::Relaxed)
    }

    /// Reads the store's state from the database, and updates how far this host may replay the log.
    /// Only entries that are known to be durable may be replayed.
    ///
    /// Fails if the database holds a different store, or has lost an entry that this host knows to
    /// be durable.
    pub(crate) fn poll(&self) -> io::Result<State> {
        self.ahead.lock().clear();
        let sent = self.member.clock.stopwatch();
        let state = self.connection.lock().look()?;
        self.member.read_time(&state, sent);
        let mark = *self.mark.lock().get_or_insert(Mark {
            origin: state.origin,
            position: Position::default(),
            loss_accepted: state.loss_accepted,
        });
        let (end, known) = (state.end.number, mark.position.number);
        if mark.origin != state.origin {
            return Err(Mismatch::OtherStore.into());
        }
        if end < known {
            return Err(Mismatch::Lost(describe_missing_tail(known, end)).into());
        }
        agree(mark.position, state.end)?;
        // The last entry may not be readable yet. A copy that ends just before it would then count
        // as caught up without having been compared with the database.
        if let Some(checksum) = state.end_previous {
            let number = end.saturating_sub(1);
            agree(mark.position, Position { number, checksum })?;
        }
        // An entry is only appended once its predecessor is durable.
        let mut followed = end.saturating_sub(1);
        if canary("follow-unacknowledged") {
            followed = end;
        }
        let in_base = state.base.map_or(0, |base| base.position.number);
        let readable = followed
            .max(state.lease.acknowledged.min(end))
            .max(in_base)
            .max(known);
        self.readable.store(readable, Ordering::Relaxed);
        Ok(state)
    }

    /// Prefetches about `bytes` of log entries, starting after entry number `after`. The next call
    /// to [`Log::read_after`] uses them and must start at the same point.
    pub(crate) fn read_ahead(&self, mut after: u64, bytes: u64) -> io::Result<()> {
        let mut left = bytes;
        while left > 0 && after < self.readable() {
            let entries = self.read(after, left.min(READ_BYTES))?;
            let Some(last) = entries.last() else { break };
            after = last.position.number;
            left = left.saturating_sub(entries.iter().map(|it| it.batch.len() as u64).sum());
            self.ahead.lock().extend(entries);
        }
        Ok(())
    }

    fn read(&self, after: u64, bytes: u64) -> io::Result<Vec<Entry<Vec<u8>>>> {
        self.connection.lock().read(after, self.readable(), bytes)
    }

    /// Tries to acquire the store's ownership lease. Returns the new [`Term`], or `None` if the
    /// lease has changed since `seen` was read. After a successful claim, this host may replay the
    /// whole log.
    ///
    /// `reason` is added to the store's history of owners. Set `is_repeated` when retrying a claim
    /// that has committed, so that it is not added twice.
    pub(crate) fn try_claim(
        &self,
        seen: &State,
        reason: Reason,
        is_repeated: bool,
    ) -> io::Result<Option<Term>> {
        let member = &self.member;
        let claim = Claim {
            seen: &seen.lease,
            nonce: member.nonce(),
            claimant: member.identity(),
            length: member.lease(),
            reason: (!is_repeated).then_some(reason),
        };
        let Some(carried) = self.connection.lock().claim(&claim)? else {
            return Ok(None);
        };
        let epoch = seen.lease.epoch + 1;
        // Read again, because the claim's own snapshot does not include an append that it waited
        // for.
        let state = match canary("claim-in-one-statement") {
            true => seen.clone(),
            false => self.poll()?,
        };
        if state.lease.epoch > epoch {
            return Ok(None);
        }
        self.readable.store(state.end.number, Ordering::Relaxed);
        member.host_state.lock().inherited = match reason {
            Reason::LeaseExpired => carried,
            _ => Vec::new(),
        };
        Ok(Some(Term::new(member.clone(), epoch, &state)))
    }

    /// Starts this host's term as the store's owner, during which it may append to the log.
    pub(crate) fn hold(&self, term: Term) {
        term.begin();
        *self.term.lock() = Some(term);
    }

    /// Renews the lease if a heartbeat is due. Returns `false` if this host no longer holds the
    /// lease.
    pub(crate) fn renew(&self) -> bool {
        self.as_holder(Term::renew).unwrap_or(false)
    }

    /// Releases the lease, so that the next owner can claim it immediately.
    pub(crate) fn release(&self) {
        self.as_holder(Term::release);
    }

    fn as_holder<R>(&self, act: impl FnOnce(&mut Term, &mut dyn Connection) -> R) -> Option<R> {
        let mut term = self.term.lock();
        let term = term.as_mut().filter(|term| !term.is_over())?;
        let before = term.end();
        let done = act(term, self.connection.lock().as_mut());
        self.reach(term.end());
        if term.end() != before {
            self.save_progress();
        }
        Some(done)
    }

    fn check(&self, before: Position, entry: &Entry<Vec<u8>>) -> Result<(), Mismatch> {
        let previous = Position {
            checksum: entry.previous,
            ..before
        };
        if position_after(previous, &entry.batch) != entry.position {
            return Err(Mismatch::Unreadable(before.number + 1));
        }
        agree(before, previous)?;
        self.mark()
            .map_or(Ok(()), |mark| agree(mark.position, entry.position))
    }
}

fn agree(known: Position, found: Position) -> Result<(), Mismatch> {
    if canary("mark-checksum-ignored") {
        return Ok(());
    }
    match known.number == found.number && known != found {
        true => Err(Mismatch::Lost(format!(
            "the database had confirmed log entry {}, but now has a different entry with that \
             number",
            known.number
        ))),
        false => Ok(()),
    }
}

fn not_held() -> io::Error {
    io::Error::other("this host does not hold the store's ownership lease in the database")
}

impl Log for SharedLog {
    fn read_after(&self, position: Position, visit: &mut Visitor<'_>) -> io::Result<Findings> {
        let mut end = position;
        if end.number < self.readable() {
            let mut entries = std::mem::take(&mut *self.ahead.lock());
            if entries.is_empty() {
                entries = self.read(end.number, READ_BYTES)?;
            }
            if entries.is_empty() {
                return Err(Mismatch::Unreadable(end.number + 1).into());
            }
            for entry in entries {
                self.check(end, &entry)?;
                visit(entry.position, &entry.batch)?;
                end = entry.position;
                self.reach(end);
            }
            self.save_progress();
        }
        Ok(Findings {
            end,
            ..Findings::default()
        })
    }

    /// Returns the next value of the store's startup counter, which keeps message ids unique across
    /// restarts.
    ///
    /// `seen` must be the highest counter value recorded in the log. Every startup is logged, so
    /// `seen + 1` has never been used.
    fn claim(&self, seen: u32) -> io::Result<u32> {
        // The lease's epoch is unique too, but it grows with every broken database connection.
        // Using it as the counter would exhaust the message id space.
        self.renew().then_some(seen + 1).ok_or_else(not_held)
    }

    fn append(&self, frame: &mut Frame) -> Appended {
        let appended = self.as_holder(|term, connection| term.append(connection, frame.batch()));
        if !matches!(appended, Some(Appended::Durable(_))) {
            self.refusal.note_failed_append(frame.batch().len());
        }
        appended.unwrap_or_else(|| Appended::Absent(not_held()))
    }

    fn settle(&self) -> Appended {
        self.as_holder(Term::settle)
            .unwrap_or_else(|| Appended::Unknown(not_held()))
    }

    /// Does nothing, because other hosts may still need the entries. They are deleted separately,
    /// once the database has a full snapshot that covers them.
    fn cut(&self, _position: Position) -> io::Result<()> {
        Ok(())
    }

    fn checkpoint(&self) -> io::Result<()> {
        if canary("mark-never-written") {
            return Ok(());
        }
        let mut written = self.written.lock();
        if let Some(mark) = self.mark().filter(|mark| *written != Some(*mark)) {
            if written.is_none() {
                // The unsynced slot may still name an entry whose loss has been accepted.
                self.write_mark_unsynced()?;
            }
            mark.write(self.disk.as_ref())?;
            *written = Some(mark);
        }
        Ok(())
    }

    fn before_flush(&self) -> io::Result<()> {
        self.checkpoint()
    }

    fn size(&self) -> u64 {
        0
    }
}
