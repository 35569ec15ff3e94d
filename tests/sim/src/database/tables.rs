//! What the database holds, and what each statement does to it. Nothing fails here by chance.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_store::cluster::{BaseSnapshot, Beat, Entry, HostRow, Lease, Roster, State, Takeover};

/// Rows that one statement reads or deletes: few, so that callers have to come again.
const ROWS: usize = 6;

#[derive(Clone, Debug, Default)]
pub(crate) struct Tables {
    /// Distinguishes the databases of one run, whose stores need different origins.
    pub(crate) number: u32,
    pub(crate) lease: Lease,
    pub(crate) log: BTreeMap<u64, Arc<Entry<Vec<u8>>>>,
    pub(crate) base: Option<BaseSnapshot>,
    pub(crate) parts: BTreeMap<(u64, u32), Arc<[u8]>>,
    pub(crate) takeovers: Vec<Takeover>,
    pub(super) hosts: BTreeMap<String, HostRow>,
    /// Statements that have changed something. The others do not wait for the standby.
    pub(super) commits: u64,
    pub(super) now: Timestamp,
    pub(crate) begun: Option<u64>,
    carried: Vec<u8>,
    pub(crate) loss: Option<String>,
    loss_accepted: Timestamp,
}

impl Tables {
    /// Counts a commit if `is_due`, and hands that on.
    fn commit_if(&mut self, is_due: bool) -> bool {
        self.commits += u64::from(is_due);
        is_due
    }

    pub(crate) fn look(&self) -> State {
        let last = self.log.values().next_back();
        State {
            origin: 7 + self.number,
            lease: self.lease.clone(),
            end: last.map_or(self.base.unwrap_or_default().position, |it| it.position),
            end_previous: last.map(|it| it.previous),
            end_offset: last.map_or(0, |it| it.offset + it.batch.len() as u64),
            base: self.base,
            is_base_begun: self.begun.is_some(),
            loss: self.loss.clone(),
            loss_accepted: self.loss_accepted,
            now: self.now,
        }
    }

    /// `wanted` has the epoch and the beat that were seen.
    pub(super) fn claim(&mut self, wanted: Lease, reason: Option<&str>) -> Option<Vec<u8>> {
        if !self.commit_if((self.lease.epoch, self.lease.beat) == (wanted.epoch, wanted.beat)) {
            return None;
        }
        self.takeovers.extend(reason.map(|reason| Takeover {
            epoch: wanted.epoch + 1,
            at: self.now,
            from: self.lease.holder.name.clone(),
            to: wanted.holder.name.clone(),
            reason: reason.to_owned(),
        }));
        self.lease = Lease {
            epoch: wanted.epoch + 1,
            beat: wanted.beat + 1,
            acknowledged: self.lease.acknowledged,
            successor: None,
            ..wanted
        };
        Some(self.carried.clone())
    }

    pub(super) fn beat(&mut self, beat: Beat) -> bool {
        if !self.commit_if(self.lease.epoch <= beat.epoch) {
            return false;
        }
        self.lease.beat += 1;
        self.lease.acknowledged = beat.acknowledged;
        if let Some(carried) = beat.carried {
            self.carried = carried;
        }
        true
    }

    pub(super) fn fence(&mut self, nonce: u64) -> Option<u64> {
        self.commits += 1;
        (self.lease.nonce == nonce).then(|| {
            self.lease.epoch += 1;
            self.lease.epoch
        })
    }

    pub(super) fn release(&mut self, epoch: u64, successor: Option<String>) {
        if self.commit_if(self.lease.epoch == epoch) {
            self.lease.epoch += 1;
            self.lease.nonce = 0;
            self.lease.successor = successor;
            self.carried.clear();
        }
    }

    pub(super) fn record_loss(&mut self, what: String, last_accepted: Timestamp) {
        let in_base = self.base.unwrap_or_default().position.number;
        let end = in_base.max(self.log.keys().next_back().copied().unwrap_or(0));
        let is_new = self.loss.is_none() && self.loss_accepted <= last_accepted;
        let is_ahead = self.loss.is_some() && self.lease.acknowledged > end;
        if self.commit_if(is_new || is_ahead) {
            self.loss.get_or_insert(what);
            self.lease.acknowledged = self.lease.acknowledged.min(end);
            self.lease.epoch += 1;
            (self.lease.nonce, self.lease.successor) = (0, None);
        }
    }

    pub(super) fn accept_loss(&mut self, nonce: u64) -> bool {
        let is_held = self.commit_if(self.lease.nonce == nonce);
        if is_held {
            (self.loss, self.loss_accepted) = (None, self.now);
        }
        is_held
    }

    pub(super) fn append(&mut self, entry: Entry<Vec<u8>>) -> io::Result<bool> {
        if self.lease.epoch > entry.epoch {
            return Ok(false);
        }
        if !self.commit_if(!self.log.contains_key(&entry.position.number)) {
            return Err(io::Error::other("the number is taken"));
        }
        self.log.insert(entry.position.number, Arc::new(entry));
        Ok(true)
    }

    pub(super) fn read(&self, after: u64, last: u64, bytes: u64) -> Vec<Entry<Vec<u8>>> {
        let (mut entries, mut read) = (Vec::new(), 0);
        for (number, entry) in self.log.range(after + 1..).take(ROWS) {
            if *number > last || read > bytes {
                break;
            }
            read += entry.batch.len() as u64;
            entries.push(Entry::clone(entry));
        }
        entries
    }

    pub(super) fn begin_base(&mut self, id: u64) {
        self.commits += 1;
        self.begun = Some(id);
    }

    pub(super) fn write_part(&mut self, key: (u64, u32), rows: Arc<[u8]>) {
        self.commits += 1;
        self.parts.entry(key).or_insert(rows);
    }

    pub(super) fn publish_base(&mut self, base: BaseSnapshot) -> bool {
        let number = base.position.number;
        let logged = self.log.get(&number).map(|entry| entry.position);
        let is_newer = self.base.is_none_or(|old| old.position.number < number);
        let is_fit = self.begun == Some(base.id)
            && (0..base.parts).all(|part| self.parts.contains_key(&(base.id, part)))
            && self.base.is_none_or(|old| old.position.number <= number)
            && (logged == Some(base.position) || (is_newer && self.lease.epoch == 0));
        if self.commit_if(is_fit) {
            (self.base, self.begun) = (Some(base), None);
        }
        is_fit
    }

    pub(super) fn prune(&mut self, offset: u64) -> bool {
        let below = self.base.unwrap_or_default().position.number;
        let kept = [self.base.map(|base| base.id), self.begun];
        let entries = self.log.extract_if(..below, |_, it| it.offset < offset);
        let parts = self
            .parts
            .extract_if(.., |(id, _), _| !kept.contains(&Some(*id)));
        let deleted = entries.take(ROWS).count() + parts.take(ROWS).count();
        self.commit_if(deleted > 0)
    }

    pub(super) fn roster(&self) -> Roster {
        Roster {
            state: self.look(),
            hosts: self.hosts.values().cloned().collect(),
            takeovers: self.takeovers.iter().rev().take(100).cloned().collect(),
        }
    }
}
