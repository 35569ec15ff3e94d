//! Files beside the journals that are missing or damaged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use oncue_core::unit_of_work::OwnerId;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, OpenError};
use oncue_store::{Store, StoreError, Take};

use super::{Embedded, StoreDir, copy, new_home, open, options};
use crate::rig::{next, queue};

/// Enough for tables of several blocks.
const MESSAGES: usize = 300;

/// A closed store whose messages are in tables, the first one in a blob file.
fn flushed() -> StoreDir {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    rig.draft(&q).body(vec![b'x'; 20_000]).send();
    for _ in 1..MESSAGES {
        rig.put(&q);
    }
    rig.store().close();
    for space in ["body", "ready"] {
        with_keyspace(&home, space, |rows| {
            rows.rotate_memtable_and_wait().unwrap();
            rows.major_compact().unwrap();
        });
    }
    open(&home).close();
    home
}

pub(super) fn with_keyspace(home: &Path, space: &str, change: impl FnOnce(&fjall::Keyspace)) {
    let database = fjall::Database::builder(home.join("engine"))
        .open()
        .unwrap();
    change(
        &database
            .keyspace(space, fjall::KeyspaceCreateOptions::default)
            .unwrap(),
    );
}

pub(super) fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

fn flip_a_bit_in(home: &Path, folder: &str) {
    let (path, mut bytes) = contents(&home.join("engine/keyspaces").join(folder))
        .pop_first()
        .unwrap();
    bytes[300] ^= 4;
    fs::write(path, bytes).unwrap();
}

fn try_open(home: &Path, accept_loss: bool) -> Result<EmbeddedStore, OpenError> {
    EmbeddedStore::open(
        home,
        EmbeddedOptions {
            accept_loss,
            ..options()
        },
    )
}

fn take_all(store: &EmbeddedStore) -> Result<usize, StoreError> {
    let take = Take {
        max: 2 * MESSAGES,
        ..next(&queue("q"), OwnerId(1))
    };
    store.take(&take).map(|taken| taken.len())
}

fn assert_sound(store: &EmbeddedStore, messages: usize) {
    assert_eq!(take_all(store).unwrap(), messages);
    assert_eq!(take_all(store).unwrap(), 0);
    assert_eq!(store.damage(), None);
}

fn assert_repaired(home: &Path, messages: usize) {
    assert_sound(&try_open(home, true).unwrap(), messages);
    assert_sound(&open(home), messages);
}

#[test]
fn a_missing_damaged_or_stray_file_is_named_and_the_refusal_changes_nothing() {
    let original = flushed();
    for (name, content) in [
        ("0/current", None),
        ("1/current", None),
        ("1/current", Some("")),
        ("12/v0", Some("other")),
        ("12", None),
        ("1/tables/.nfs001", Some("")),
    ] {
        let home = new_home();
        copy(&original, home.path());
        let file = home.path().join("engine/keyspaces").join(name);
        match content {
            Some(content) => fs::write(file, content).unwrap(),
            None if file.is_dir() => fs::remove_dir_all(file).unwrap(),
            None => fs::remove_file(file).unwrap(),
        }
        let before = contents(home.path());
        for accept_loss in [false, true] {
            let text = try_open(home.path(), accept_loss)
                .err()
                .unwrap()
                .to_string();
            assert!(text.contains(&format!("keyspaces/{name}\"")), "{text}");
            assert!(!text.contains("--accept-loss"), "{text}");
            assert!(contents(home.path()) == before, "{name}");
        }
    }
}

#[test]
fn files_that_hold_no_data_are_made_again() {
    let (mut rig, unflushed) = Embedded::rig(options());
    let q = rig.define("q");
    rig.put(&q);
    rig.store().close();
    for (home, messages) in [(unflushed, 1), (flushed(), MESSAGES)] {
        let files =
            ["engine/version", "engine/lock", "format", "high-water"].map(|name| home.join(name));
        for file in &files {
            fs::remove_file(file).unwrap();
        }
        assert_sound(&open(&home), messages);
        for file in &files {
            fs::write(file, "").unwrap();
        }
        assert_sound(&open(&home), messages);
    }
}

#[test]
fn a_first_opening_that_was_killed_among_the_keyspaces_is_begun_again() {
    let home = new_home();
    with_keyspace(home.path(), "body", |_| ());
    fs::remove_file(home.path().join("engine/keyspaces/1/current")).unwrap();
    assert!(open(home.path()).recovered().counts.is_empty());
}

#[test]
fn a_journal_that_is_cut_or_gone_is_a_loss_without_the_high_water_file_too() {
    let home = flushed();
    fs::remove_file(home.join("high-water")).unwrap();
    let journal = home.join("engine/0.jnl");
    let bytes = fs::read(&journal).unwrap();
    fs::write(&journal, &bytes[..bytes.len() - 5]).unwrap();
    assert!(matches!(
        try_open(&home, false),
        Err(OpenError::Lost { .. })
    ));
    fs::remove_file(&journal).unwrap();
    assert!(matches!(
        try_open(&home, false),
        Err(OpenError::Lost { .. })
    ));
    assert!(!journal.exists());
    try_open(&home, true).unwrap();
    open(&home);
}

#[test]
fn damage_that_a_take_meets_is_reported_and_an_accepted_loss_repairs_it() {
    for (folder, left) in [("2/tables", MESSAGES), ("1/blobs", MESSAGES - 1)] {
        let home = flushed();
        flip_a_bit_in(&home, folder);
        let store = open(&home);
        assert!(matches!(take_all(&store), Err(StoreError::Corrupt(_))));
        assert!(store.damage().is_some());
        store.close();
        assert_repaired(&home, left);
        assert_eq!(home.join("damaged-1").exists(), left < MESSAGES);
    }
}

#[test]
fn a_damaged_table_of_bodies_is_refused_before_a_rebuild_begins() {
    let home = flushed();
    flip_a_bit_in(&home, "1/tables");
    let before = contents(&home);
    assert!(matches!(
        try_open(&home, true),
        Err(OpenError::BeyondRepair { .. })
    ));
    assert!(contents(&home) == before);
    open(&home);
}

fn without_one_index_row() -> StoreDir {
    let home = flushed();
    with_keyspace(&home, "ready", |rows| {
        rows.remove(rows.iter().next().unwrap().key().unwrap())
            .unwrap();
    });
    home
}

#[test]
fn a_message_that_is_counted_and_not_found_is_reported_and_brought_back() {
    let home = without_one_index_row();
    let store = open(&home);
    assert_eq!(take_all(&store).unwrap(), MESSAGES - 1);
    assert_eq!(take_all(&store).unwrap(), 0);
    assert!(store.damage().unwrap().contains("\"q\" counts 1 ready"));
    store.close();
    assert_repaired(&home, MESSAGES);
}

#[test]
fn a_rebuild_that_was_killed_is_begun_again_unasked() {
    let home = without_one_index_row();
    fs::write(home.join("rebuilding"), "").unwrap();
    assert_sound(&open(&home), MESSAGES);
    assert!(!home.join("rebuilding").exists());
}
