//! Tests of a full disk and of the limits on memory use.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oncue_core::unit_of_work::{OwnerId, Unit};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{LsmTables, Rows, Slice, Space, Tables};
use oncue_store::{CommitError, StopReason, Store};

use super::files::{contents, fold};
use super::{Embedded, new_home, open, options};
use crate::rig::{Rig, ids, next, remove};

const MEBIBYTE: u64 = 1024 * 1024;

/// Waits until the disk guard has put the store into the `wanted` state.
fn wait_for(rig: &Rig, wanted: Option<StopReason>) {
    const LOOKS_MAX: usize = 200_000;
    for _ in 0..LOOKS_MAX {
        if rig.store().status().stopped == wanted {
            return;
        }
        std::thread::park_timeout(Duration::from_millis(1));
    }
    panic!("the store does not become {wanted:?}");
}

#[test]
fn a_full_disk_refuses_puts_lets_gets_go_on_and_opens_again_by_itself() {
    let free = Arc::new(AtomicU64::new(100 * MEBIBYTE));
    let (mut rig, path) = Embedded::rig(EmbeddedOptions {
        reserve_bytes: 10 * MEBIBYTE,
        ballast_bytes: MEBIBYTE,
        free_bytes: Some(free.clone()),
        ..options()
    });
    let ballast = path.join("ballast");
    assert_eq!(std::fs::metadata(&ballast).unwrap().len(), MEBIBYTE);
    let q = rig.define("q");
    let put = [rig.put(&q), rig.put(&q)];

    free.store(9 * MEBIBYTE, Ordering::Relaxed);
    wait_for(&rig, Some(StopReason::Full));
    assert_eq!(rig.draft(&q).try_send(), Err(CommitError::Full));
    assert!(CommitError::Full.to_string().contains("store-reserve"));
    assert!(
        rig.draft(&q).volatile().try_send().is_ok(),
        "it needs no disk"
    );
    assert!(!ballast.exists());
    assert_eq!(rig.take_and(&q, remove()), put[0]);

    free.store(10 * MEBIBYTE, Ordering::Relaxed);
    assert_eq!(
        rig.draft(&q).try_send(),
        Err(CommitError::Full),
        "there is no room for the ballast"
    );
    free.store(12 * MEBIBYTE, Ordering::Relaxed);
    wait_for(&rig, None);
    rig.put(&q);
    assert_eq!(rig.take_and(&q, remove()), put[1]);
    assert_eq!(rig.stops(), [Some(StopReason::Full), None]);
    rig.check();
}

#[test]
fn a_full_disk_gets_the_space_of_removed_messages_back() {
    check_space_comes_back(EmbeddedOptions {
        reserve_bytes: 20 * MEBIBYTE,
        free_bytes: Some(Arc::new(AtomicU64::new(10 * MEBIBYTE))),
        ..options()
    });
}

#[test]
fn a_drained_store_needs_next_to_no_room_to_get_its_space_back() {
    check_space_comes_back(EmbeddedOptions {
        reserve_bytes: 20 * MEBIBYTE,
        free_bytes: Some(Arc::new(AtomicU64::new(MEBIBYTE / 8))),
        ..options()
    });
}

#[test]
fn puts_leave_the_room_that_removing_the_backlog_takes() {
    let free = Arc::new(AtomicU64::new(100 * MEBIBYTE));
    let (mut rig, _home) = Embedded::rig(EmbeddedOptions {
        reserve_bytes: 100,
        free_bytes: Some(free.clone()),
        ..options()
    });
    let q = rig.define("q");
    for _ in 0..8 {
        rig.put(&q);
    }
    free.store(1000, Ordering::Relaxed);
    wait_for(&rig, Some(StopReason::Full));
    rig.take_and(&q, remove());
    wait_for(&rig, None);
}

#[test]
fn a_ballast_that_had_no_room_at_the_start_is_made_later() {
    let (home, free) = (new_home(), Arc::new(AtomicU64::new(MEBIBYTE / 2)));
    let settings = EmbeddedOptions {
        ballast_bytes: MEBIBYTE,
        free_bytes: Some(free.clone()),
        stepped: true,
        ..options()
    };
    let store = EmbeddedStore::open(home.path(), settings).unwrap();
    assert!(!home.path().join("ballast").exists());
    free.store(2 * MEBIBYTE, Ordering::Relaxed);
    store.step_disk_guard();
    assert!(home.path().join("ballast").exists());
}

#[test]
fn a_quiet_store_gives_the_space_of_removed_messages_back() {
    check_space_comes_back(EmbeddedOptions {
        guard_interval: Duration::from_secs(10),
        ..options()
    });
}

fn check_space_comes_back(settings: EmbeddedOptions) {
    let (mut rig, path) = Embedded::rig(options());
    let q = rig.define("q");
    let large: Vec<_> = (0..4)
        .map(|_| rig.draft(&q).body(vec![b'x'; 500_000]).send())
        .collect();
    let kept = rig.put(&q);
    rig.store().close();
    fold(&path);
    let store = EmbeddedStore::open(
        &path,
        EmbeddedOptions {
            stepped: true,
            ..settings
        },
    )
    .unwrap();
    let blob_files = || contents(&path.join("tables/body/blobs")).len();
    let take = next(&q, OwnerId(1));
    for id in large {
        assert_eq!(blob_files(), 1);
        assert_eq!(ids(&store.take(&take).unwrap()), [id]);
        let commit = store.commit(Unit {
            owner: Some(take.owner),
            settles: vec![crate::rig::settle(&q, id, remove())],
            ..Unit::default()
        });
        store.step_committer();
        commit.wait().unwrap();
        store.step_disk_guard();
        store.step_flush();
    }
    assert_eq!(blob_files(), 0);
    drop(store);
    assert_eq!(ids(&open(&path).take(&take).unwrap()), [kept]);
}

#[test]
fn more_tables_are_read_than_the_process_may_have_open() {
    const IS_LIMITED: &str = "ONCUE_CONTRACT_FEW_FILES";
    if std::env::var_os(IS_LIMITED).is_none() {
        let output = Command::new("sh")
            .args(["-c", r#"ulimit -n 64 && exec "$0" --exact "$1""#])
            .arg(std::env::current_exe().unwrap())
            .arg("embedded::disk::more_tables_are_read_than_the_process_may_have_open")
            .env(IS_LIMITED, "1")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(" 1 passed"), "{output:?}");
        return;
    }
    let home = new_home();
    let tables = LsmTables::open(home.path(), 0).unwrap();
    for number in 0..80_u8 {
        let key = Slice::from(vec![number]);
        let rows = [(key.clone(), Some(key.clone()))];
        tables.ingest(Space::Body, &rows).unwrap();
        assert!(tables.get(Space::Body, &key).unwrap().is_some());
    }
}

#[test]
fn a_manifest_that_cannot_be_deleted_only_postpones_reclaiming() {
    let home = new_home();
    let tables = LsmTables::open(home.path(), 0).unwrap();
    let row = |key: u8, body| (Slice::from(vec![key]), body);
    let body = Some(Slice::from(
        (0..1 << 20).map(|_| fastrand::u8(..)).collect::<Vec<_>>(),
    ));
    tables.ingest(Space::Body, &[row(1, body.clone())]).unwrap();
    tables.ingest(Space::Body, &[row(2, body)]).unwrap();
    tables.ingest(Space::Body, &[row(1, None)]).unwrap();
    // The current manifest becomes obsolete between the two passes. Not even root can unlink a
    // directory.
    let name = format!("body/v{}", tables.version(Space::Body));
    let manifest = home.path().join(name);
    std::fs::remove_file(&manifest).unwrap();
    std::fs::create_dir(&manifest).unwrap();
    assert!(!tables.reclaim(Space::Body).unwrap());

    std::fs::remove_dir(&manifest).unwrap();
    assert!(tables.reclaim(Space::Body).unwrap());
    assert!(tables.size(Space::Body).total < 3 * MEBIBYTE / 2);
}

#[test]
fn bodies_that_are_not_persistent_are_bounded_together() {
    let (mut rig, _) = Embedded::rig(EmbeddedOptions {
        volatile_bytes_max: 10,
        ..options()
    });
    let q = rig.define("q");
    rig.draft(&q).volatile().body("1234567").send();
    let refused = rig.draft(&q).volatile().body("1234").try_send();
    assert_eq!(refused, Err(CommitError::Full));
    rig.draft(&q).volatile().body("123").send();
    rig.draft(&q).body("1234").send();
    assert_eq!(rig.store().status().volatile_bytes, 10);
    rig.take_and(&q, remove());
    rig.draft(&q).volatile().body("1234567").send();
    rig.check();
}

#[test]
fn many_commits_share_a_sync() {
    let (mut rig, _) = Embedded::rig(options());
    let q = rig.define("q");
    let before = rig.store().status();
    let waiting: Vec<_> = (0..200)
        .map(|_| {
            let puts = vec![rig.draft(&q).into_put()];
            rig.store().commit(oncue_core::unit_of_work::Unit {
                puts,
                ..Default::default()
            })
        })
        .collect();
    for commit in waiting {
        commit.wait().unwrap();
    }
    let after = rig.store().status();
    assert_eq!(after.commits - before.commits, 200);
    assert!(
        after.syncs > before.syncs && after.syncs - before.syncs < 200,
        "{after:?}"
    );
    let volatile = after.syncs;
    rig.draft(&q).volatile().send();
    assert_eq!(
        rig.store().status().syncs,
        volatile,
        "what is not persistent needs no sync"
    );
}
