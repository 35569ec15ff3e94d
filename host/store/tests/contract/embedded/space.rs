//! Tests that blob files are durable and that their disk space is reclaimed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::unit_of_work::{OwnerId, Unit};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{LsmTables, Slice, Space, Tables};
use oncue_store::{Store, Take};

use super::files::contents;
use super::{new_home, open, options};
use crate::rig::{END, Harness, NOW, Rig, ids, next, queue, remove, settle};

const LARGE: usize = 500_000;
/// A body size that is just large enough to be stored in a blob file.
const SMALL: usize = 17_000;

struct Opened(Arc<EmbeddedStore>);

impl Harness for Opened {
    fn open(&self) -> Arc<dyn Store> {
        self.0.clone()
    }
}

fn blob_bytes(home: &Path) -> usize {
    contents(&home.join("tables/body/blobs"))
        .values()
        .map(Vec::len)
        .sum()
}

/// Opens a store and removes all messages from queue "q". Each step of its disk guard completes a
/// measuring period.
fn drained(home: &Path, options: EmbeddedOptions) -> EmbeddedStore {
    let settings = EmbeddedOptions {
        stepped: true,
        guard_interval: Duration::from_secs(10),
        layer_bytes: 1 << 20,
        ..options
    };
    let store = EmbeddedStore::open(home, settings).unwrap();
    let (q, owner) = (queue("q"), OwnerId(1));
    let taken = store
        .take(&Take {
            max: 100,
            ..next(&q, owner)
        })
        .unwrap();
    let commit = store.commit(Unit {
        owner: Some(owner),
        settles: ids(&taken)
            .into_iter()
            .map(|id| settle(&q, id, remove()))
            .collect(),
        ..Unit::default()
    });
    store.step_committer();
    commit.wait().unwrap();
    store
}

#[test]
fn a_busy_store_gives_the_space_of_a_drained_backlog_back() {
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let q = rig.define("q");
    for count in 1..=7 {
        rig.draft(&q).body(vec![b'x'; LARGE]).send();
        // The last three stay in the log, and count as written in the first period.
        if count == 4 {
            store.flush_all().unwrap();
        }
    }
    store.close();
    let store = drained(home.path(), options());
    assert!(blob_bytes(home.path()) > 4 * LARGE);
    store.step_disk_guard();
    store.step_flush();
    assert_eq!(blob_bytes(home.path()), 0);
}

#[test]
fn one_message_left_in_each_blob_file_does_not_keep_them_all() {
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let (q, other) = (rig.define("q"), rig.define("other"));
    let mut kept = Vec::new();
    for _ in 0..8 {
        rig.draft(&q).body(vec![b'x'; LARGE]).send();
        kept.push(rig.draft(&other).body(vec![b'y'; SMALL]).send());
        store.flush_all().unwrap();
    }
    store.close();
    let store = drained(home.path(), options());
    for _ in 0..8 {
        store.step_disk_guard();
        store.step_flush();
    }
    assert!(blob_bytes(home.path()) < 4 * LARGE);
    store.step_disk_guard();
    assert!(!store.step_flush(), "it goes on without a gain");
    let take = Take {
        max: 100,
        ..next(&other, OwnerId(2))
    };
    assert_eq!(ids(&store.take(&take).unwrap()), kept);
}

#[test]
fn a_full_disk_of_small_bodies_gets_space_back_while_most_of_them_stay() {
    const BODY: usize = 15_000;
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let (q, other) = (rig.define("q"), rig.define("other"));
    for queue in [&other, &q, &other, &other] {
        for _ in 0..20 {
            rig.draft(queue).body(vec![b'x'; BODY]).send();
        }
        store.flush_all().unwrap();
    }
    // This message stays in the log, which is then long enough to be flushed.
    rig.draft(&other).body(vec![b'x'; 3 * LARGE]).send();
    store.close();
    let table_bytes = || -> usize {
        let files = contents(&home.path().join("tables/body/tables"));
        files.values().map(Vec::len).sum()
    };
    let before = table_bytes();
    let full = EmbeddedOptions {
        reserve_bytes: 8 << 20,
        free_bytes: Some(Arc::new((3_u64 << 20).into())),
        ..options()
    };
    let store = drained(home.path(), full);
    store.step_disk_guard();
    assert!(store.step_flush());
    assert!(table_bytes() < before - 19 * BODY);
    store.close();
    let verdict = EmbeddedStore::verify(home.path(), &options()).unwrap();
    assert_eq!((verdict.faults, verdict.messages), (Vec::new(), 61));
}

#[test]
fn a_full_disk_gets_space_back_from_a_few_removals_of_large_bodies() {
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let (q, other) = (rig.define("q"), rig.define("other"));
    for queue in [&q, &other] {
        rig.draft(queue).body(vec![b'x'; 2 << 20]).send();
        store.flush_all().unwrap();
    }
    store.close();
    let before = blob_bytes(home.path());
    let full = EmbeddedOptions {
        reserve_bytes: 8 << 20,
        free_bytes: Some(Arc::new((512_u64 << 10).into())),
        ..options()
    };
    let store = drained(home.path(), full);
    store.step_disk_guard();
    assert!(store.step_flush());
    assert!(blob_bytes(home.path()) < before - (1 << 20));
}

fn one_row() -> [(Slice, Option<Slice>); 1] {
    [(vec![1_u8].into(), Some(vec![b'x'; SMALL].into()))]
}

#[test]
fn files_kept_for_a_snapshot_go_after_it_without_another_write() {
    let home = new_home();
    let tables = LsmTables::open(home.path(), 0).unwrap();
    let snapshot = tables.snapshot();
    for _ in 0..8 {
        tables.ingest(Space::State, &one_row()).unwrap();
    }
    assert!(tables.compact().unwrap());
    let files_left = || {
        tables.delete_replaced().unwrap();
        contents(&home.path().join("state/tables")).len()
    };
    assert_eq!(files_left(), 9);
    drop(snapshot);
    assert_eq!(files_left(), 1);
}

#[cfg(target_os = "linux")]
#[test]
fn a_fold_syncs_the_folder_of_a_new_blob_file() {
    use super::failing_disk::{Call, fail_once};

    let home = new_home();
    let tables = LsmTables::open(home.path(), 0).unwrap();
    // The first sync in that folder is for the blob file itself.
    fail_once(
        Call::Fsync,
        &home.path().join("body/blobs"),
        1,
        rustix::io::Errno::IO,
    );
    assert!(tables.ingest(Space::Body, &one_row()).is_err());
    assert_eq!(tables.size(Space::Body).total, 0);
}

#[cfg(target_os = "linux")]
#[test]
fn a_merge_of_bodies_syncs_the_folder_of_blob_files_before_its_manifest() {
    use super::failing_disk::{Call, fail_once};

    let home = new_home();
    let tables = LsmTables::open(home.path(), 0).unwrap();
    for _ in 0..2 {
        tables.ingest(Space::Body, &one_row()).unwrap();
    }
    let before = contents(&home.path().join("body"));
    let blobs = home.path().join("body/blobs");
    fail_once(Call::Fsync, &blobs, 0, rustix::io::Errno::IO);
    assert!(tables.reclaim(Space::Body).is_err());
    assert!(contents(&home.path().join("body")) == before);
}

#[test]
fn an_idle_store_gives_the_space_of_expired_keys_back() {
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let q = rig.define("q");
    let put = |number: u64| {
        let (key, until) = (format!("{number:05}").repeat(40), NOW.after(1 + number));
        rig.draft(&q).key(&key, None, until).into_put()
    };
    let unit = Unit {
        puts: (0..5000).map(put).collect(),
        ..Unit::default()
    };
    rig.commit(unit).unwrap();
    rig.draft(&q).key("kept", None, END.after(1)).send();
    store.flush_all().unwrap();
    store.close();
    let key_bytes = || -> usize {
        let files = contents(&home.path().join("tables/dedup/tables"));
        files.values().map(Vec::len).sum()
    };
    assert!(key_bytes() > 1 << 20);
    let store = drained(home.path(), options());
    assert!(store.claim_due(OwnerId(2), END, 0).unwrap().is_empty());
    for _ in 0..6 {
        store.step_disk_guard();
        store.step_committer();
        store.step_flush();
    }
    assert!(key_bytes() < 10_000, "{}", key_bytes());
    assert!(store.key(&q, "kept", END).unwrap().is_some());
    store.step_disk_guard();
    assert!(!store.step_committer(), "the sweep goes on without work");
}
