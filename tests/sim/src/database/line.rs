//! The database as one process reaches it. A statement suspends the fiber that sends it.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oncue_core::time::{Millis, Timestamp};
use oncue_manager::{Clock, ManualClock};
use oncue_store::cluster::{
    BaseSnapshot, Beat, Claim, Connection, Database, Entry, HostReport, HostRow, Lease, Reason,
    Roster, State,
};
use parking_lot::Mutex;

use super::{SharedServer, Tables};
use crate::fiber::wait_until;
use crate::machine::SimulatedDisk;
use crate::plan::Statement;

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) server: SharedServer,
    pub(crate) host: usize,
    /// The process's own, so that a dead one can run out of time alone.
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) disk: SimulatedDisk,
    /// The epoch of its last claim that was answered.
    pub(crate) claimed: Arc<AtomicU64>,
    /// Whether statements and pauses return at once, for a process that has no fibers.
    pub(crate) is_synchronous: bool,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the database of host {}", self.host)
    }
}

impl Client {
    pub(crate) fn is_dead(&self) -> bool {
        self.disk.state().is_dead
    }

    /// Suspends the fiber until `is_so`, for `most` at most.
    pub(crate) fn wait(&self, most: Millis, is_so: impl Fn() -> bool + 'static) {
        let (clock, end) = (Arc::clone(&self.clock), self.clock.ran() + most);
        wait_until(move || clock.ran() >= end || is_so());
    }

    pub(crate) fn sleep(&self, time: Millis) {
        self.wait(time, || false);
    }
}

impl Database for Client {
    fn connect(&self) -> Box<dyn Connection> {
        Box::new(Line {
            client: self.clone(),
            generation: None,
        })
    }
}

struct Line {
    client: Client,
    /// Of the server that it is open to.
    generation: Option<u64>,
}

impl Line {
    fn send<T: Send + 'static>(
        &mut self,
        statement: Statement,
        effect: impl FnOnce(&mut Tables) -> T + Send + 'static,
    ) -> io::Result<T> {
        let client = &self.client;
        if client.is_dead() {
            return Err(io::Error::other("the process is dead"));
        }
        if client.is_synchronous {
            return Ok(client.server.lock().execute_at_once(effect));
        }
        let answer = Arc::new(Mutex::new(None));
        let kept = Arc::clone(&answer);
        let effect = Box::new(move |tables: &mut Tables| *kept.lock() = Some(effect(tables)));

        let mut server = client.server.lock();
        let generation = self.generation.take().unwrap_or(server.generation);
        let timeout = server.sharing.timeout;
        let reply = server.receive((client.host, generation), statement, effect);
        drop(server);

        let watched = Arc::clone(&reply);
        client.wait(timeout, move || watched.get().is_some());
        if let Err(kind) = *reply.get_or_init(|| Err(ErrorKind::TimedOut)) {
            let (host, mut server) = (client.host, client.server.lock());
            server.note(format_args!("{statement:?} of host {host} fails: {kind}"));
            return Err(kind.into());
        }
        self.generation = Some(generation);
        let answer = answer.lock().take().filter(|_| !client.is_dead());
        answer.ok_or_else(|| io::Error::other("the process is dead"))
    }
}

impl Connection for Line {
    fn look(&mut self) -> io::Result<State> {
        self.send(Statement::Look, |it| it.look())
    }

    fn claim(&mut self, claim: &Claim<'_>) -> io::Result<Option<Vec<u8>>> {
        let reason = claim.reason.map(Reason::name);
        let wanted = Lease {
            nonce: claim.nonce,
            holder: claim.claimant.clone(),
            length: claim.length,
            ..claim.seen.clone()
        };
        let carried = self.send(Statement::Claim, move |it| it.claim(wanted, reason))?;
        let claimed = &self.client.claimed;
        Ok(carried.inspect(|_| claimed.store(claim.seen.epoch + 1, Ordering::Relaxed)))
    }

    fn beat(&mut self, beat: &Beat) -> io::Result<bool> {
        let beat = beat.clone();
        self.send(Statement::Beat, move |it| it.beat(beat))
    }

    fn fence(&mut self, nonce: u64) -> io::Result<Option<u64>> {
        self.send(Statement::Fence, move |it| it.fence(nonce))
    }

    fn release(&mut self, epoch: u64, successor: Option<&str>) -> io::Result<()> {
        let successor = successor.map(str::to_owned);
        self.send(Statement::Release, move |it| it.release(epoch, successor))
    }

    fn append(&mut self, entry: &Entry<&[u8]>) -> io::Result<bool> {
        let entry = Entry {
            position: entry.position,
            previous: entry.previous,
            epoch: entry.epoch,
            offset: entry.offset,
            batch: entry.batch.to_vec(),
        };
        self.send(Statement::Append, move |it| it.append(entry))?
    }

    fn probe(&mut self, _bytes: usize) -> io::Result<()> {
        // Like a part, it needs room and takes no lock on the lease.
        self.send(Statement::WritePart, |_| ())
    }

    fn read(&mut self, after: u64, last: u64, bytes: u64) -> io::Result<Vec<Entry<Vec<u8>>>> {
        let entries = self.send(Statement::Read, move |it| it.read(after, last, bytes))?;
        if entries
            .first()
            .is_none_or(|first| first.position.number > after + 1)
        {
            self.client
                .server
                .lock()
                .reached
                .push("behind the pruned log");
        }
        Ok(entries)
    }

    fn begin_base(&mut self, id: u64) -> io::Result<()> {
        self.send(Statement::BeginBase, move |it| it.begin_base(id))
    }

    fn write_part(&mut self, id: u64, part: u32, rows: &[u8]) -> io::Result<()> {
        let rows = rows.into();
        self.send(Statement::WritePart, move |it| {
            it.write_part((id, part), rows)
        })
    }

    fn publish_base(&mut self, base: &BaseSnapshot) -> io::Result<bool> {
        let base = *base;
        self.send(Statement::PublishBase, move |it| it.publish_base(base))
    }

    fn read_part(&mut self, id: u64, part: u32) -> io::Result<Option<Vec<u8>>> {
        self.send(Statement::ReadPart, move |it| {
            it.parts.get(&(id, part)).map(|rows| rows.to_vec())
        })
    }

    fn has_gap(&mut self, _after: u64, _last: u64) -> io::Result<bool> {
        // The simulated database loses only its newest commits, never a row in between.
        Ok(false)
    }

    fn prune(&mut self, offset: u64) -> io::Result<bool> {
        self.send(Statement::Prune, move |it| it.prune(offset))
    }

    fn record_loss(&mut self, what: &str, last_accepted: Timestamp) -> io::Result<()> {
        let what = what.to_owned();
        self.send(Statement::Release, move |it| {
            it.record_loss(what, last_accepted)
        })
    }

    fn accept_loss(&mut self, nonce: u64) -> io::Result<bool> {
        self.send(Statement::Release, move |it| it.accept_loss(nonce))
    }

    fn announce(&mut self, report: &HostReport) -> io::Result<()> {
        let report = report.clone();
        self.send(Statement::Announce, move |it| {
            let (name, seen) = (report.identity.name.clone(), it.now);
            it.hosts.insert(name, HostRow { report, seen });
        })
    }

    fn leave(&mut self, nonce: u64) -> io::Result<()> {
        self.send(Statement::Announce, move |it| {
            it.hosts.retain(|_, host| host.report.nonce != nonce);
        })
    }

    fn roster(&mut self) -> io::Result<Roster> {
        self.send(Statement::Roster, |it| it.roster())
    }

    fn pause(&mut self, time: Duration) {
        let millis = (time.as_millis() as Millis).max(1);
        match self.client.is_synchronous {
            true => self.client.clock.advance(millis),
            false => self.client.sleep(millis),
        }
    }
}
