//! Another process deletes, truncates or replaces an older log file of an open store.

use std::fs;
use std::path::Path;

use oncue_core::unit_of_work::Unit;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::{StopReason, Store as _};

use super::{log_files, new_home, options};
use crate::rig::{queue, record};

fn open_stepped(home: &Path) -> EmbeddedStore {
    let stepped = EmbeddedOptions {
        stepped: true,
        layer_bytes: 16 * 1024,
        ..options()
    };
    EmbeddedStore::open(home, stepped).unwrap()
}

fn define(store: &EmbeddedStore, number: usize) {
    let name = format!("q{number}");
    let commit = store.commit(Unit {
        records: vec![record(&queue(&name), Some("{}"))],
        ..Unit::default()
    });
    store.step_committer();
    commit.wait().unwrap();
}

/// Opens a store, and commits until its oldest log file is sealed.
fn with_sealed_file(home: &Path) -> EmbeddedStore {
    let store = open_stepped(home);
    let is_sealed = (0..1_000).any(|number| {
        define(&store, number);
        log_files(home).len() > 1
    });
    assert!(is_sealed);
    store
}

#[test]
fn a_lost_sealed_log_file_stops_the_store_and_loses_no_commit() {
    for when in ["running", "closing", "reopened"] {
        for harm in ["deleted", "truncated", "replaced"] {
            let home = new_home();
            let mut store = with_sealed_file(home.path());
            if when == "reopened" {
                store.close();
                drop(store);
                store = open_stepped(home.path());
            }
            let path = log_files(home.path()).remove(0);
            let bytes = fs::read(&path).unwrap();
            match harm {
                "deleted" => fs::remove_file(&path).unwrap(),
                "truncated" => fs::write(&path, &bytes[..bytes.len() / 2]).unwrap(),
                _ => fs::write(&path, vec![7; bytes.len()]).unwrap(),
            }
            if when == "closing" {
                store.close();
            } else {
                store.step_disk_guard();
            }
            let stopped = store.status().stopped;
            assert_eq!(stopped, Some(StopReason::Missing), "{when} {harm}");
            drop(store);
            // A store with a gap in its log would refuse to open.
            assert_eq!(open_stepped(home.path()).status().stopped, None);
        }
    }
}

#[test]
fn the_advice_for_a_lost_log_file_stays_true_if_the_tables_are_lost_too() {
    let home = new_home();
    let store = with_sealed_file(home.path());
    fs::remove_file(log_files(home.path()).remove(0)).unwrap();
    store.step_disk_guard();
    fs::remove_dir_all(home.path().join("tables")).unwrap();
    store.step_disk_guard();
    let commit = store.commit(Unit {
        records: vec![record(&queue("late"), Some("{}"))],
        ..Unit::default()
    });
    store.step_committer();
    let refusal = commit.wait().map(drop).unwrap_err().to_string();
    assert!(refusal.contains("oncue backup"), "{refusal}");
}

#[test]
fn an_identical_copy_of_a_sealed_log_file_is_not_a_loss() {
    let home = new_home();
    let store = with_sealed_file(home.path());
    let path = log_files(home.path()).remove(0);
    let bytes = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    fs::write(&path, bytes).unwrap();
    store.step_disk_guard();
    assert_eq!(store.status().stopped, None);
}

#[test]
fn log_files_that_a_flush_deletes_are_not_a_loss() {
    let home = new_home();
    let store = with_sealed_file(home.path());
    let oldest = log_files(home.path()).remove(0);
    let is_deleted = (1_000..10_000).any(|number| {
        define(&store, number);
        store.step_flush();
        !oldest.exists()
    });
    assert!(is_deleted);
    store.step_disk_guard();
    assert_eq!(store.status().stopped, None);
    store.close();
    assert_eq!(store.status().stopped, Some(StopReason::Closed));
}
