//! The least database that hosts can take turns on: it keeps the whole log and never fails halfway.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::time::Timestamp;
use oncue_manager::ManualClock;
use oncue_store::cluster::{
    BaseSnapshot, Beat, Claim, Connection, Database, Entry, HostReport, HostRow, Lease, Roster,
    State, Takeover,
};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(super) struct Tables {
    pub(super) roster: Roster,
    pub(super) log: Vec<Entry<Vec<u8>>>,
    carried: Vec<u8>,
    /// Hosts cannot announce themselves.
    pub(super) is_away: bool,
    /// The next claim fails without committing.
    pub(super) drops_claim: bool,
    /// The next roster is so many milliseconds on its way.
    pub(super) delay: u64,
    /// Those of all hosts.
    pub(super) clocks: Vec<Arc<ManualClock>>,
}

impl Tables {
    pub(super) fn advance(&mut self, millis: u64) {
        self.roster.state.now.0 += millis;
        for clock in &self.clocks {
            clock.advance(millis);
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemoryDatabase(pub(super) Arc<Mutex<Tables>>);

impl Database for MemoryDatabase {
    fn connect(&self) -> Box<dyn Connection> {
        Box::new(self.clone())
    }
}

impl Connection for MemoryDatabase {
    fn look(&mut self) -> io::Result<State> {
        Ok(self.0.lock().roster.state.clone())
    }

    fn claim(&mut self, claim: &Claim<'_>) -> io::Result<Option<Vec<u8>>> {
        if std::mem::take(&mut self.0.lock().drops_claim) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let Tables {
            roster, carried, ..
        } = &mut *self.0.lock();
        let takeover = Takeover {
            epoch: claim.seen.epoch + 1,
            at: roster.state.now,
            from: claim.seen.holder.name.clone(),
            to: claim.claimant.name.clone(),
            reason: claim.reason.unwrap().name().to_owned(),
        };
        roster.state.lease = Lease {
            epoch: takeover.epoch,
            nonce: claim.nonce,
            holder: claim.claimant.clone(),
            length: claim.length,
            ..claim.seen.clone()
        };
        roster.takeovers.insert(0, takeover);
        Ok(Some(carried.clone()))
    }

    fn beat(&mut self, beat: &Beat) -> io::Result<bool> {
        let Tables {
            roster, carried, ..
        } = &mut *self.0.lock();
        let lease = &mut roster.state.lease;
        if lease.epoch == beat.epoch {
            (lease.beat, lease.acknowledged) = (lease.beat + 1, beat.acknowledged);
            *carried = beat.carried.as_ref().unwrap_or(carried).clone();
        }
        Ok(lease.epoch == beat.epoch)
    }

    fn fence(&mut self, nonce: u64) -> io::Result<Option<u64>> {
        assert_ne!(self.look()?.lease.nonce, nonce, "no line breaks");
        Ok(None)
    }

    fn release(&mut self, epoch: u64, _: Option<&str>) -> io::Result<()> {
        let lease = &mut self.0.lock().roster.state.lease;
        if lease.epoch == epoch {
            (lease.epoch, lease.nonce) = (epoch + 1, 0);
        }
        Ok(())
    }

    fn append(&mut self, entry: &Entry<&[u8]>) -> io::Result<bool> {
        let Tables { roster, log, .. } = &mut *self.0.lock();
        let Entry {
            position,
            previous,
            epoch,
            offset,
            batch,
        } = *entry;
        if roster.state.lease.epoch == epoch {
            roster.state.end = position;
            log.push(Entry {
                position,
                previous,
                epoch,
                offset,
                batch: batch.to_vec(),
            });
        }
        Ok(roster.state.lease.epoch == epoch)
    }

    fn probe(&mut self, _: usize) -> io::Result<()> {
        Ok(())
    }

    fn read(&mut self, after: u64, last: u64, _: u64) -> io::Result<Vec<Entry<Vec<u8>>>> {
        Ok(self.0.lock().log[after as usize..last as usize].to_vec())
    }

    fn begin_base(&mut self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn write_part(&mut self, _: u64, _: u32, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn publish_base(&mut self, _: &BaseSnapshot) -> io::Result<bool> {
        Ok(false)
    }

    fn read_part(&mut self, _: u64, _: u32) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn has_gap(&mut self, _: u64, _: u64) -> io::Result<bool> {
        Ok(false)
    }

    fn prune(&mut self, _: u64) -> io::Result<bool> {
        Ok(false)
    }

    fn record_loss(&mut self, what: &str, _: Timestamp) -> io::Result<()> {
        panic!("this database loses nothing, but {what}");
    }

    fn accept_loss(&mut self, _: u64) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn announce(&mut self, report: &HostReport) -> io::Result<()> {
        if self.0.lock().is_away {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        self.leave(report.nonce)?;
        let roster = &mut self.0.lock().roster;
        roster.hosts.push(HostRow {
            report: report.clone(),
            seen: roster.state.now,
        });
        Ok(())
    }

    fn leave(&mut self, nonce: u64) -> io::Result<()> {
        self.0
            .lock()
            .roster
            .hosts
            .retain(|host| host.report.nonce != nonce);
        Ok(())
    }

    fn roster(&mut self) -> io::Result<Roster> {
        let mut tables = self.0.lock();
        let (roster, delay) = (tables.roster.clone(), std::mem::take(&mut tables.delay));
        tables.advance(delay);
        Ok(roster)
    }

    fn pause(&mut self, _: Duration) {}
}
