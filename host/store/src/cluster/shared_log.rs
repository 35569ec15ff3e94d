//! The [`Log`] in a database. A host reads only what is known to be durable, so a database that
//! contradicts it has lost commits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oncue_core::canary::canary;
use parking_lot::Mutex;

use super::database::{Claim, Connection, Entry, State, position_after};
use super::mark::Mark;
use super::member::Member;
use super::refusal::Refusal;
use super::roster::Reason;
use super::term::Term;
use crate::disk::Disk;
use crate::log::{Appended, Findings, Frame, Log, Position, Visitor};

/// Bytes of the log that are read at once.
const READ_BYTES: u64 = 4 * 1024 * 1024;

/// Why the log does not continue a copy. It travels inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("entry {0} of the shared log is missing or damaged")]
    Unreadable(u64),
    #[error("{0}")]
    Lost(String),
    #[error("it holds another store")]
    OtherStore,
}

impl From<Mismatch> for io::Error {
    fn from(mismatch: Mismatch) -> Self {
        Self::other(mismatch)
    }
}

/// Lock order: tenure, line, written, mark.
pub(crate) struct SharedLog {
    pub(crate) member: Arc<Member>,
    pub(crate) connection: Mutex<Box<dyn Connection>>,
    pub(crate) refusal: Refusal,
    term: Mutex<Option<Term>>,
    disk: Arc<dyn Disk>,
    mark: Mutex<Option<Mark>>,
    /// The mark as it is on disk.
    written: Mutex<Option<Mark>>,
    /// Entries up to this number are durable.
    readable: AtomicU64,
    /// Entries that were read since the last look, and are not yet checked or applied.
    ahead: Mutex<Vec<Entry<Vec<u8>>>>,
}

impl SharedLog {
    pub(crate) fn new(member: Arc<Member>, disk: Arc<dyn Disk>) -> io::Result<Self> {
        Ok(Self {
            connection: Mutex::new(member.database.connect()),
            mark: Mutex::new(Mark::read(disk.as_ref())?),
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

    /// A loss is accepted.
    pub(crate) fn forget_mark(&self) {
        self.mark.lock().take();
    }

    /// Marks the database as having lost commits, so that hosts that never saw them do not serve.
    pub(crate) fn record_loss(&self, what: &str) -> io::Result<()> {
        let name = &self.member.identity().name;
        let what = format!("host \"{name}\" found that {what}");
        let last_accepted = self.mark().unwrap_or_default().loss_accepted;
        self.connection.lock().record_loss(&what, last_accepted)
    }

    /// Removes that mark if this host is the one to accept the loss. The caller must have logged
    /// an opening past all lost ones, or the next owner would use their message ids again.
    pub(crate) fn accept_loss(&self) -> io::Result<()> {
        if !self.member.host_state.lock().accepts_loss {
            return Ok(());
        }
        if !self.connection.lock().accept_loss(self.member.nonce())? {
            return Err(not_held());
        }
        self.member.host_state.lock().accepts_loss = false;
        tracing::warn!("the loss of acknowledged commits is accepted, and the store goes on");
        self.agree_with(&self.poll()?);
        Ok(())
    }

    /// Notes that the copy agrees with the database, so any later contradiction is a new loss.
    pub(crate) fn agree_with(&self, state: &State) {
        if let Some(mark) = &mut *self.mark.lock() {
            mark.loss_accepted = state.loss_accepted;
        }
    }

    /// The copy has come to `position`.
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

    /// Looks at the database, and learns how far it may be read.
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
            let what = format!("its log ends with entry {end}, and {known} was acknowledged");
            return Err(Mismatch::Lost(what).into());
        }
        agree(mark.position, state.end)?;
        // An entry is appended only when the one before it is durable.
        let mut followed = end.saturating_sub(1);
        if canary("follow-unacknowledged") {
            followed = end;
        }
        let in_base = state.base.map_or(0, |base| base.position.number);
        let readable = followed
            .max(state.lease.acknowledged)
            .max(in_base)
            .max(known);
        self.readable.store(readable, Ordering::Relaxed);
        Ok(state)
    }

    /// Fetches about so many bytes for the next [`Log::read_after`], which must begin at `after`.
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

    /// Claims the lease as it was `seen`. If that succeeds, the whole log is readable.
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
        // The claim's own snapshot lacks the append that it has waited for.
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

    /// From now on it is appended to.
    pub(crate) fn hold(&self, term: Term) {
        term.begin();
        *self.term.lock() = Some(term);
    }

    /// Beats when that is due. False when the lease is gone.
    pub(crate) fn renew(&self) -> bool {
        self.as_holder(Term::renew).unwrap_or(false)
    }

    /// Lets the next owner claim at once.
    pub(crate) fn release(&self) {
        self.as_holder(Term::release);
    }

    fn as_holder<R>(&self, act: impl FnOnce(&mut Term, &mut dyn Connection) -> R) -> Option<R> {
        let mut term = self.term.lock();
        let term = term.as_mut().filter(|term| !term.is_over())?;
        let done = act(term, self.connection.lock().as_mut());
        self.reach(term.end());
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
            "entry {} of its log is not the one that was acknowledged",
            known.number
        ))),
        false => Ok(()),
    }
}

fn not_held() -> io::Error {
    io::Error::other("this host does not own the store")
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
        }
        Ok(Findings {
            end,
            ..Findings::default()
        })
    }

    /// The lease's epoch rises at each broken line, too fast for message ids. Every earlier opening
    /// stands in the log, which has been read to its end.
    fn claim(&self, seen: u32) -> io::Result<u32> {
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

    /// Other hosts need them until there is a base.
    fn cut(&self, _position: Position) -> io::Result<()> {
        Ok(())
    }

    fn checkpoint(&self) -> io::Result<()> {
        if canary("mark-never-written") {
            return Ok(());
        }
        let mut written = self.written.lock();
        if let Some(mark) = self.mark().filter(|mark| *written != Some(*mark)) {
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
