//! Whichever sync fails, and whoever made it: the store stops, and nothing is acknowledged on top.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use oncue_core::message::MessageId;
use oncue_store::embedded::EmbeddedOptions;
use oncue_store::{CommitError, StopReason, Store};
use rustix::io::Errno;

use super::failing_disk::{Call, fail_once, has_failed};
use super::{Embedded, StoreDir, open, options, rounds};
use crate::rig::{Rig, queue};

const JOURNAL: &str = "engine/0.jnl";

/// A store, and the puts that it has acknowledged.
struct Trial {
    rig: Rig,
    home: StoreDir,
    acknowledged: Vec<MessageId>,
}

impl Trial {
    /// Without the disk guard's looks, so that the committer has to notice by itself.
    fn unguarded() -> Self {
        Self::with(EmbeddedOptions {
            guard_interval: Duration::from_secs(3600),
            ..options()
        })
    }

    fn with(options: EmbeddedOptions) -> Self {
        let (mut rig, home) = Embedded::rig(options);
        let q = rig.define("q");
        let acknowledged = vec![rig.put(&q)];
        Self {
            rig,
            home,
            acknowledged,
        }
    }

    fn fail(&self, call: Call, file: impl AsRef<Path>, passes: u64, error: Errno) {
        fail_once(call, &self.home.join(file), passes, error);
    }

    fn put(&mut self, length: u64) -> Result<(), CommitError> {
        let body = Bytes::from(vec![b'm'; length as usize]);
        let answer = self.rig.draft(&queue("q")).body(body).try_send()?;
        self.acknowledged.push(answer.id);
        Ok(())
    }

    /// Puts more than a memtable and a journal hold, until the disk has failed.
    fn fill(&mut self, length: u64) {
        for _ in 0..(70 << 20) / length {
            if has_failed(&self.home) || self.put(length).is_err() {
                break;
            }
        }
        until("the disk fails", || has_failed(&self.home));
    }

    fn wait_for(&self, wanted: Option<StopReason>) {
        until("the store notices", || {
            self.rig.store().status().stopped == wanted
        });
    }

    fn check_stopped(mut self) {
        assert!(has_failed(&self.home));
        assert!(self.put(1).is_err(), "acknowledged after the failure");
        assert!(matches!(self.put(1), Err(CommitError::Stopped(_))));
        assert_eq!(self.rig.stops().last(), Some(&Some(StopReason::SyncFailed)));
        self.check_restart(true);
    }

    fn check_restart(self, unclean: bool) {
        self.rig.store().close();
        let store = open(&self.home);
        assert_eq!(store.recovered().unclean, unclean);
        for id in self.acknowledged {
            assert!(store.find(&queue("q"), id).unwrap().is_some(), "{id}");
        }
    }
}

fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

#[test]
fn a_sync_that_fails_while_a_journal_is_sealed_stops_the_store() {
    for round in rounds(1) {
        let mut trial = Trial::unguarded();
        // The committer's own syncs are fdatasync. A sync counts as failed for lack of room too.
        let error = [Errno::NOSPC, Errno::IO][round as usize % 2];
        trial.fail(Call::Fsync, JOURNAL, 0, error);
        trial.fill(900_000 - round % 50 * 15_000);
        trial.check_stopped();
    }
}

#[test]
fn a_sync_that_fails_while_the_engine_is_reopened_stops_the_store() {
    for round in rounds(3) {
        let mut trial = Trial::unguarded();
        trial.fail(Call::Write, JOURNAL, 0, Errno::NOSPC);
        // As the engine closes, as it opens, and as the journal is cut.
        trial.fail(Call::Fsync, JOURNAL, round % 3, Errno::IO);
        let answer = trial.put(round * 1_000);
        assert!(
            matches!(answer, Err(CommitError::Unknown(_))),
            "{round}: {answer:?}"
        );
        trial.check_stopped();
    }
}

#[test]
fn a_failed_sync_of_a_table_stops_the_store() {
    let mut trial = Trial::with(options());
    trial.fail(Call::Fsync, "engine/keyspaces", 0, Errno::IO);
    trial.fill(900_000);
    trial.wait_for(Some(StopReason::SyncFailed));
    trial.check_stopped();
}

#[test]
fn a_failed_sync_of_the_high_water_file_stops_the_store() {
    let mut trial = Trial::with(options());
    trial.fail(Call::Fdatasync, "high-water", 0, Errno::IO);
    let _refused_if_the_guard_was_first = trial.put(1);
    trial.wait_for(Some(StopReason::SyncFailed));
    trial.check_stopped();
}

#[test]
fn a_write_that_the_disk_fails_is_not_taken_for_a_full_disk() {
    let mut trial = Trial::unguarded();
    trial.fail(Call::Write, JOURNAL, 0, Errno::IO);
    assert!(matches!(trial.put(1), Err(CommitError::Unknown(_))));
    trial.check_stopped();
}

#[test]
fn a_failed_sync_at_the_end_makes_it_an_unclean_one() {
    let trial = Trial::unguarded();
    trial.fail(Call::Fsync, JOURNAL, 0, Errno::IO);
    trial.check_restart(true);
}

#[test]
fn a_damaged_journal_is_not_replayed_after_a_full_disk() {
    use std::os::unix::fs::FileExt;
    let mut trial = Trial::unguarded();
    let journal = std::fs::File::options()
        .write(true)
        .open(trial.home.join(JOURNAL))
        .unwrap();
    journal.write_all_at(&[9], 0).unwrap();
    trial.fail(Call::Write, JOURNAL, 0, Errno::NOSPC);
    assert!(trial.put(1).is_err());
    // It is still all there for whoever can repair it.
    journal.write_all_at(&[1], 0).unwrap();
    trial.check_stopped();
}
