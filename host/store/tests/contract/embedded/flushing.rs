//! Tests of flushing: which rows reach the tables, and how long the log gets.

use oncue_core::unit_of_work::Unit;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::{StopReason, Store as _};

use super::files::{contents, messages};
use super::{Embedded, log_files, new_home, open, options};
use crate::rig::{queue, record, remove};

const LAYER_BYTES: u64 = 16 * 1024;

fn small_layers() -> EmbeddedOptions {
    EmbeddedOptions {
        layer_bytes: LAYER_BYTES,
        ..options()
    }
}

#[test]
fn messages_that_come_and_go_never_reach_the_tables() {
    let (mut rig, home) = Embedded::rig(small_layers());
    let q = rig.define("q");
    for _ in 0..200 {
        rig.draft(&q).body(vec![b'x'; 500]).send();
        rig.take_and(&q, remove());
    }
    drop(rig);
    assert!(
        !home.join("0000000000000001.wal").exists(),
        "nothing was folded"
    );
    for space in ["body", "ready"] {
        assert_eq!(
            contents(&home.join("tables").join(space).join("tables")).len(),
            0
        );
    }
}

#[test]
fn a_backlog_leaves_a_short_log_and_is_all_there_after_a_restart() {
    let (mut rig, home) = Embedded::rig(small_layers());
    let q = rig.define("q");
    let mut puts = Vec::new();
    for _ in 0..400 {
        puts.push(rig.draft(&q).body(vec![b'x'; 2000]).send());
        // Four layers may await a flush and three their deletion, with two files each.
        assert!(log_files(&home).len() <= 16);
    }
    drop(rig);
    assert_eq!(messages(&open(&home)), puts);
}

#[test]
fn files_of_the_log_stay_small_however_large_a_layer_is() {
    let (mut rig, home) = Embedded::rig(EmbeddedOptions {
        layer_bytes: 32 << 20,
        ..options()
    });
    let q = rig.define("q");
    let puts: Vec<_> = (0..7)
        .map(|_| rig.draft(&q).body(vec![b'x'; 600 << 10]).send())
        .collect();
    // Every second put takes a file past 1 MiB.
    assert_eq!(log_files(&home).len(), 4);
    drop(rig);
    assert_eq!(messages(&open(&home)), puts);
}

#[test]
fn a_flush_into_a_deleted_folder_is_not_reported_as_a_full_disk() {
    let home = new_home();
    let stepped = EmbeddedOptions {
        stepped: true,
        layer_bytes: 1,
        ..options()
    };
    let store = EmbeddedStore::open(home.path(), stepped).unwrap();
    std::fs::remove_dir_all(home.path().join("tables/meta")).unwrap();
    // A stepped store flushes in the committer's thread once enough layers are full.
    let is_refused = (0..100).any(|number| {
        let commit = store.commit(Unit {
            records: vec![record(&queue(&format!("q{number}")), Some("{}"))],
            ..Unit::default()
        });
        store.step_committer();
        commit.wait().is_err()
    });
    assert!(is_refused);
    assert_eq!(store.status().stopped, Some(StopReason::Missing));
}

/// Runs the whole contract suite again, with a flush after nearly every batch.
mod at_once {
    use super::*;

    fn harness() -> Embedded {
        Embedded::with(EmbeddedOptions {
            layer_bytes: 2048,
            ..options()
        })
    }

    contract!(harness());
    durable_contract!(harness());
}
