//! Another process deletes, truncates or replaces the table files of an open store.

use std::fs;
use std::path::{Path, PathBuf};

use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{LsmTables, Slice, Space, Tables as _};
use oncue_store::{StopReason, Store as _};

use super::files::{contents, flushed};
use super::{new_home, options};

fn open_stepped(home: &Path) -> EmbeddedStore {
    let stepped = EmbeddedOptions {
        stepped: true,
        ..options()
    };
    EmbeddedStore::open(home, stepped).unwrap()
}

/// Returns the last file of the message bodies whose relative path starts with `prefix`.
fn body_file(home: &Path, prefix: &str) -> PathBuf {
    let tree = home.join("tables/body");
    let prefix = format!("{}/{prefix}", tree.display());
    let mut paths = contents(&tree).into_keys();
    paths
        .rfind(|path| path.to_string_lossy().starts_with(&prefix))
        .unwrap()
}

fn replace(path: &Path, bytes: &[u8]) {
    let new = path.with_extension("new");
    fs::write(&new, bytes).unwrap();
    fs::rename(new, path).unwrap();
}

fn ingest_blob(tables: &LsmTables, key: u8) {
    let row = (Slice::from(vec![key]), Some(Slice::from(vec![key; 20_000])));
    tables.ingest(Space::Body, &[row]).unwrap();
}

#[test]
fn a_deleted_truncated_or_replaced_file_of_the_tables_stops_the_store() {
    for prefix in ["blobs/", "tables/", "current", "v"] {
        for harm in ["deleted", "truncated", "replaced"] {
            let home = flushed();
            let store = open_stepped(&home);
            store.step_disk_guard();
            assert_eq!(store.status().stopped, None);
            let path = body_file(&home, prefix);
            let bytes = fs::read(&path).unwrap();
            match harm {
                "deleted" => fs::remove_file(&path).unwrap(),
                "truncated" => fs::write(&path, &bytes[..bytes.len() / 2]).unwrap(),
                _ => replace(&path, &vec![7; bytes.len()]),
            }
            store.step_disk_guard();
            let stopped = store.status().stopped;
            assert_eq!(stopped, Some(StopReason::Missing), "{prefix} {harm}");
        }
    }
}

#[test]
fn a_deleted_blob_file_is_reported_at_shutdown() {
    let home = flushed();
    let store = open_stepped(&home);
    fs::remove_file(body_file(&home, "blobs/")).unwrap();
    store.close();
    assert_eq!(store.status().stopped, Some(StopReason::Missing));
}

#[test]
fn an_identical_copy_of_a_blob_file_is_not_a_loss() {
    let home = flushed();
    let store = open_stepped(&home);
    let path = body_file(&home, "blobs/");
    replace(&path, &fs::read(&path).unwrap());
    store.step_disk_guard();
    assert_eq!(store.status().stopped, None);
}

#[test]
fn successive_partial_checks_cover_every_new_file() {
    let home = new_home();
    let tables = LsmTables::open(&home.path().join("tables"), 0).unwrap();
    for key in 0..3 {
        ingest_blob(&tables, key);
    }
    fs::write(body_file(home.path(), "blobs/"), "").unwrap();
    // There are three table files and three blob files.
    assert_eq!((0..6).filter(|_| tables.has_lost_files(1)).count(), 1);
}

#[test]
fn concurrent_flushes_and_compactions_are_not_a_loss() {
    let home = new_home();
    let tables = LsmTables::open(&home.path().join("tables"), 0).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..20 {
                ingest_blob(&tables, round % 3);
                tables.reclaim(Space::Body).unwrap();
            }
        });
        while !writer.is_finished() {
            assert!(!tables.has_lost_files(usize::MAX));
        }
    });
    assert!(!tables.has_lost_files(usize::MAX));
}
