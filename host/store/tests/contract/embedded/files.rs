//! Tests with missing or damaged files other than the log.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use oncue_core::message::MessageId;
use oncue_core::unit_of_work::OwnerId;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, OpenError};
use oncue_store::tables::{LsmTables, Rows, Space, Tables};
use oncue_store::{Store, StoreError, Take};

use super::upgrade::open_elsewhere;
use super::{At, Embedded, StoreDir, copy, new_home, open, options};
use crate::rig::{Rig, ids, next, queue};

/// A number of messages that fills several table blocks.
pub(super) const MESSAGES: usize = 300;

/// Creates a closed store whose messages have been flushed to tables. The first message is in a
/// blob file.
pub(super) fn flushed() -> StoreDir {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    rig.draft(&q).body(vec![b'x'; 20_000]).send();
    for _ in 1..MESSAGES {
        rig.put(&q);
    }
    rig.store().close();
    fold(&home);
    home
}

/// Flushes the whole log of a closed store to its tables.
pub(super) fn fold(home: &Path) {
    let store = open(home);
    store.flush_all().unwrap();
    store.close();
}

/// Corrupts the first row for which `change` returns a replacement or a deletion.
pub(super) fn tamper(home: &Path, space: Space, change: impl Fn(&[u8]) -> Option<Option<Vec<u8>>>) {
    fold(home);
    let tables = LsmTables::open(&home.join("tables"), 0).unwrap();
    let changed = tables
        .scan(space, &[], &[0xff])
        .map(Result::unwrap)
        .find_map(|(key, row)| Some((key, change(&row.unwrap())?.map(Into::into))));
    tables.ingest(space, &[changed.unwrap()]).unwrap();
}

/// Takes all messages and returns their ids, asserting that their number matches the queue's count.
pub(super) fn messages(store: &EmbeddedStore) -> Vec<MessageId> {
    let taken = store
        .take(&Take {
            max: 1000,
            ..next(&queue("q"), OwnerId(1))
        })
        .unwrap();
    assert_eq!(store.recovered().counts[0].1.depth(), taken.len() as i64);
    ids(&taken)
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
    let (path, mut bytes) = contents(&home.join("tables").join(folder))
        .pop_first()
        .unwrap();
    bytes[300] ^= 4;
    fs::write(path, bytes).unwrap();
}

pub(super) fn try_open(home: &Path, accept_loss: bool) -> Result<EmbeddedStore, OpenError> {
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

pub(super) fn assert_sound(store: &EmbeddedStore, messages: usize) {
    assert_eq!(take_all(store).unwrap(), messages);
    assert_eq!(take_all(store).unwrap(), 0);
    assert_eq!(store.damage(), None);
}

fn assert_repaired(home: &Path, messages: usize) {
    let verify = || EmbeddedStore::verify(home, &options()).unwrap();
    assert!(!verify().faults.is_empty());
    assert_sound(&try_open(home, true).unwrap(), messages);
    let verdict = verify();
    assert_eq!(
        (verdict.faults, verdict.messages),
        (vec![], messages as u64)
    );
    assert_sound(&open(home), messages);
}

#[test]
fn a_missing_damaged_or_stray_file_is_named_and_the_refusal_changes_nothing() {
    let original = flushed();
    for (name, content) in [
        ("meta/current", None),
        ("body/current", None),
        ("body/current", Some("")),
        ("body/current", Some("a wrong number and checksum")),
        ("state/v0", Some("other")),
        ("state", None),
        ("body/tables/.nfs001", Some("")),
    ] {
        let home = new_home();
        copy(&original, home.path());
        let file = home.path().join("tables").join(name);
        match content {
            Some(content) => fs::write(file, content).unwrap(),
            None if file.is_dir() => fs::remove_dir_all(file).unwrap(),
            None => fs::remove_file(file).unwrap(),
        }
        let before = contents(home.path());
        let text = try_open(home.path(), false).err().unwrap().to_string();
        assert!(text.contains(&format!("tables/{name}\"")), "{text}");
        assert!(contents(home.path()) == before, "{name}");
        if name.ends_with(".nfs001") {
            assert!(matches!(
                try_open(home.path(), true),
                Err(OpenError::Stray { .. })
            ));
        } else {
            assert_repaired(home.path(), MESSAGES);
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
        let files = ["lock", "format", "high-water"].map(|name| home.join(name));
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
fn an_open_store_stays_locked_after_its_lock_file_is_deleted() {
    let home = new_home();
    let store = open(home.path());
    let lock = home.path().join("lock");
    fs::remove_file(&lock).unwrap();
    for accept_loss in [false, true] {
        let second = try_open(home.path(), accept_loss);
        assert!(matches!(second, Err(OpenError::InUse { .. })));
        assert!(!lock.exists());
    }
    drop(store);
    drop(open(home.path()));
}

#[test]
fn a_lock_on_only_the_lock_file_keeps_the_store_from_opening() {
    let home = new_home();
    // Older versions do not lock the directory.
    let lock = fs::File::create(home.path().join("lock")).unwrap();
    lock.try_lock().unwrap();
    let refused = try_open(home.path(), false);
    assert!(matches!(refused, Err(OpenError::InUse { .. })));
}

#[test]
fn tables_of_an_earlier_time_are_noticed() {
    let earlier = flushed();
    for (folder, cause) in [
        ("tables/body", "\"tables/body\" is older"),
        ("tables/meta", "the tables are older than the log"),
        ("tables", "the tables are older than the log"),
    ] {
        let home = new_home();
        let home = home.path();
        copy(&earlier, home);
        Rig::new(At(home.to_owned(), options())).put(&queue("q"));
        fold(home);
        fs::remove_dir_all(home.join(folder)).unwrap();
        assert!(try_open(home, false).is_err());
        copy(&earlier.join(folder), &home.join(folder));
        let text = try_open(home, false).err().unwrap().to_string();
        assert!(text.contains(cause), "{text}");
        assert_repaired(home, MESSAGES + usize::from(folder == "tables/meta"));
    }
}

#[test]
fn damage_that_a_take_meets_is_reported_and_an_accepted_loss_repairs_it() {
    for (folder, left) in [("ready/tables", MESSAGES), ("body/blobs", MESSAGES - 1)] {
        let home = flushed();
        flip_a_bit_in(&home, folder);
        let store = open(&home);
        assert!(matches!(take_all(&store), Err(StoreError::Corrupt(_))));
        assert!(store.damage().is_some());
        store.close();
        assert_repaired(&home, left);
        assert!(home.join("damaged-1").join(folder).exists());
    }
}

#[test]
fn a_damaged_table_of_bodies_costs_one_block_wherever_its_repair_is_killed() {
    let original = flushed();
    flip_a_bit_in(&original, "body/tables");
    let left_after = |point: &str| {
        let home = new_home();
        copy(&original, home.path());
        assert_eq!(
            open_elsewhere(home.path(), point, true),
            point.is_empty(),
            "{point}"
        );
        messages(&try_open(home.path(), true).unwrap())
    };
    let left = left_after("");
    assert!(
        (MESSAGES - 100..MESSAGES).contains(&left.len()),
        "{}",
        left.len()
    );
    for point in [
        "salvage.step.abort",
        "fold.keyspace.abort",
        "commit.after-sync.abort",
    ] {
        for count in 1..=3 {
            assert_eq!(left_after(&format!("{point}:{count}")), left);
        }
    }
}

#[test]
fn a_table_or_a_folder_of_another_keyspace_is_not_taken_for_missing_rows() {
    for part in ["tables", ""] {
        let (mut rig, home) = Embedded::rig(options());
        let q = rig.define("q");
        rig.draft(&q)
            .correlation("c")
            .expires(crate::rig::END)
            .send();
        rig.store().close();
        fold(&home);
        copy(
            &home.join("tables/expiry").join(part),
            &home.join("tables/correlation").join(part),
        );
        let text = try_open(&home, false).err().unwrap().to_string();
        assert!(text.contains("\"tables/correlation"), "{text}");
        assert_repaired(&home, 1);
    }
}

#[test]
fn messages_whose_queue_is_lost_get_one_of_their_own() {
    let home = flushed();
    tamper(&home, Space::Meta, |row| {
        row[4..].starts_with(b"\x01q").then_some(None)
    });
    let counts = try_open(&home, true).unwrap().recovered().counts;
    let found: Vec<_> = counts
        .iter()
        .map(|(name, counts)| (name.as_str(), counts.depth()))
        .collect();
    assert_eq!(found, [("recovered-0", MESSAGES as i64), ("q", 0)]);
}

fn without_one_index_row() -> StoreDir {
    let home = flushed();
    tamper(&home, Space::Ready, |_| Some(None));
    home
}

#[test]
fn a_message_that_is_counted_and_not_found_is_reported_and_brought_back() {
    let home = without_one_index_row();
    let store = open(&home);
    assert_eq!(take_all(&store).unwrap(), MESSAGES - 1);
    assert_eq!(take_all(&store).unwrap(), 0);
    assert!(
        store
            .damage()
            .unwrap()
            .contains("\"q\" has a recorded count of 1 ready")
    );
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
