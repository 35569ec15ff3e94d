//! Tests that a stopped store reports the true cause, and resumes only after a successful write.

use oncue_core::unit_of_work::Unit;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::{CommitError, StopReason, Store as _};
use rustix::io::Errno;

use super::failing_disk::{Call, fail_once};
use super::{new_home, options};
use crate::rig::{queue, record};

fn define(store: &EmbeddedStore, name: &str) -> Result<(), CommitError> {
    let commit = store.commit(Unit {
        records: vec![record(&queue(name), Some("{}"))],
        ..Unit::default()
    });
    store.step_committer();
    commit.wait().map(drop)
}

#[test]
fn free_space_does_not_resume_a_store_whose_log_cannot_be_written() {
    let home = new_home();
    let stepped = EmbeddedOptions {
        stepped: true,
        ..options()
    };
    let store = EmbeddedStore::open(home.path(), stepped).unwrap();
    let log = home.path().join("0000000000000001.wal");
    fail_once(Call::Write, &log, 0, Errno::DQUOT);
    assert_eq!(define(&store, "q"), Err(CommitError::Full));
    for _ in 0..3 {
        fail_once(Call::Write, &log, 0, Errno::DQUOT);
        store.step_disk_guard();
        assert_eq!(store.status().stopped, Some(StopReason::Full));
    }
    store.step_disk_guard();
    assert_eq!(store.status().stopped, None);
    define(&store, "q").unwrap();
}

#[test]
fn a_flush_that_fails_on_corrupt_data_is_not_reported_as_a_full_disk() {
    let home = new_home();
    let stepped = EmbeddedOptions {
        stepped: true,
        layer_bytes: 1,
        ..options()
    };
    let store = EmbeddedStore::open(home.path(), stepped).unwrap();
    // The store treats this error from its tables as corruption.
    fail_once(Call::Write, &home.path().join("tables"), 0, Errno::INVAL);
    let refusal = (0..100).find_map(|number| define(&store, &format!("q{number}")).err());
    assert!(
        matches!(refusal, Some(CommitError::Stopped(_))),
        "{refusal:?}"
    );
    assert_eq!(store.status().stopped, Some(StopReason::Damaged));

    store.step_disk_guard();
    store.step_flush();
    store.step_disk_guard();
    assert_eq!(store.status().stopped, None);
}
