//! Tests that the store stops after any failed sync, and acknowledges no later commit.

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

const LOG: &str = "0000000000000001.wal";

/// A store, and the puts that it has acknowledged.
struct Trial {
    rig: Rig,
    home: StoreDir,
    acknowledged: Vec<MessageId>,
}

impl Trial {
    /// Creates a store whose disk guard is effectively off, so that the committer has to detect the
    /// failure.
    fn unguarded() -> Self {
        Self::with(EmbeddedOptions {
            guard_interval: Duration::from_secs(3600),
            ..options()
        })
    }

    fn folding() -> Self {
        Self::with(EmbeddedOptions {
            layer_bytes: 50_000,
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

    /// Puts messages until the injected disk fault has occurred.
    fn fill(&mut self, length: u64) {
        for _ in 0..1000 {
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
        until("the sink is told", || {
            self.rig.stops().last() == Some(&Some(StopReason::SyncFailed))
        });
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

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

#[test]
fn a_failed_sync_of_the_log_stops_the_store_even_if_it_was_for_lack_of_room() {
    for error in [Errno::NOSPC, Errno::IO] {
        let mut trial = Trial::unguarded();
        trial.fail(Call::Fdatasync, LOG, 0, error);
        assert!(matches!(trial.put(1), Err(CommitError::Unknown(_))));
        trial.check_stopped();
    }
}

#[test]
fn a_sync_that_fails_while_half_a_batch_is_cleared_away_stops_the_store() {
    for round in rounds(3) {
        let mut trial = Trial::unguarded();
        trial.fail(Call::Write, LOG, 0, Errno::NOSPC);
        trial.fail(Call::Fdatasync, LOG, 0, Errno::IO);
        let answer = trial.put(round * 1_000);
        assert!(
            matches!(answer, Err(CommitError::Unknown(_))),
            "{round}: {answer:?}"
        );
        trial.check_stopped();
    }
}

#[test]
fn half_a_batch_on_a_full_disk_is_refused_for_certain_and_leaves_no_trace() {
    let mut trial = Trial::with(options());
    trial.fail(Call::Write, LOG, 0, Errno::NOSPC);
    assert_eq!(trial.put(900_000), Err(CommitError::Full));
    trial.wait_for(None);
    trial.put(1).unwrap();
    trial.check_restart(false);
}

#[test]
fn a_failed_sync_of_a_table_a_manifest_or_a_folder_stops_the_store() {
    for round in rounds(24) {
        let mut trial = Trial::folding();
        trial.fail(Call::Fsync, "", round, Errno::IO);
        trial.fill(20_000);
        trial.wait_for(Some(StopReason::SyncFailed));
        trial.check_stopped();
    }
}

#[test]
fn a_fold_or_a_compaction_that_meets_a_full_disk_is_done_again() {
    for round in rounds(16) {
        let mut trial = Trial::folding();
        trial.fail(Call::Write, "tables", round, Errno::NOSPC);
        trial.fill(20_000);
        for _ in 0..20 {
            until("there is room", || trial.put(20_000).is_ok());
        }
        assert!(!trial.home.join(LOG).exists());
        trial.check_restart(false);
    }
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
    trial.fail(Call::Write, LOG, 0, Errno::IO);
    assert!(matches!(trial.put(1), Err(CommitError::Unknown(_))));
    trial.check_stopped();
}

#[test]
fn a_failed_sync_at_the_end_makes_it_an_unclean_one() {
    let trial = Trial::unguarded();
    trial.fail(Call::Fdatasync, LOG, 0, Errno::IO);
    trial.check_restart(true);
}
