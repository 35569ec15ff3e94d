//! A disk that hangs blocks no caller, raises an alarm and loses no entry silently.

use super::writer::MAX_WAITING_BYTES;
use super::*;

fn entries(audit: &Audit) -> Vec<serde_json::Value> {
    let text = std::fs::read_to_string(audit.directory().join(FILE)).expect("readable");
    let parse = |line| serde_json::from_str(line).expect("an entry");
    text.lines().map(parse).collect()
}

#[test]
fn entries_wait_in_order_while_a_write_hangs() {
    let data = tempfile::tempdir().expect("a directory");
    let audit = Audit::open(data.path()).expect("opened");
    let release = audit.0.writer.hang();
    let in_progress = audit.begin(&host_entry("queue-clear", "first"));
    audit.note_host("queue-clear", "first");
    drop(in_progress);
    audit.note_host("queue-clear", "second");
    assert!(entries(&audit).is_empty());
    assert_eq!(audit.hang(), None);
    audit.0.writer.backdate(SYNC_TIMEOUT);
    assert!(audit.hang().expect("an alarm").contains("written"));

    drop(release);
    audit.sync().expect("synced");
    assert_eq!(audit.hang(), None);
    let reopened = Audit::open(data.path()).expect("opened");
    let objects = Vec::from_iter(entries(&reopened).iter().map(|it| it["object"].clone()));
    assert_eq!(objects, ["first", "second"]);
}

#[test]
fn requests_that_wait_for_a_hung_disk_leave_threads_for_other_work() {
    let data = tempfile::tempdir().expect("a directory");
    let audit = Audit::open(data.path()).expect("opened");
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.max_blocking_threads(3).enable_time().build();
    runtime.expect("a runtime").block_on(async {
        let release = audit.0.writer.hang();
        audit.note_host("queue-define", "orders");
        let syncs = [(); 3].map(|()| tokio::spawn(audit.clone().wait_for_sync()));
        let read = |()| tokio::spawn(audit.clone().read_page(AuditQuery::default()));
        let _reads = [(); 3].map(read);
        tokio::task::yield_now().await;
        let other_work = tokio::task::spawn_blocking(|| ());
        assert!(tokio::time::timeout(SYNC_TIMEOUT, other_work).await.is_ok());
        drop(release);
        for sync in syncs {
            sync.await.expect("no panic").expect("synced");
        }
    });
}

#[test]
fn entries_beyond_the_memory_limit_are_counted() {
    let data = tempfile::tempdir().expect("a directory");
    let audit = Audit::open(data.path()).expect("opened");
    let release = audit.0.writer.hang();
    let (object, count) = ("x".repeat(MAX_OBJECT), MAX_WAITING_BYTES / MAX_OBJECT);
    (0..count).for_each(|_| audit.note_host("queue-clear", &object));
    drop(release);
    assert_eq!(audit.maintain(), None);
    let (gaps, written): (Vec<_>, Vec<_>) =
        (entries(&audit).into_iter()).partition(|it| it["action"] == "entries-missed");
    assert_eq!(gaps.len(), 1);
    assert_eq!(gaps[0]["object"], (count - written.len()).to_string());
}

#[test]
fn only_a_sync_that_outlasts_its_timeout_is_a_hang() {
    let data = tempfile::tempdir().expect("a directory");
    let audit = Audit::open(data.path()).expect("opened");
    *audit.sync_began() = Some(Instant::now());
    assert_eq!(audit.hang(), None);
    *audit.sync_began() = Instant::now().checked_sub(SYNC_TIMEOUT);
    assert!(audit.hang().is_some());
    audit.note_host("started", "");
    audit.sync().expect("synced");
    assert_eq!(audit.hang(), None);
}

#[test]
fn a_stop_writes_the_delayed_entries_and_the_number_of_dropped_ones() {
    let data = tempfile::tempdir().expect("a directory");
    let audit = Audit::open(data.path()).expect("opened");
    let release = audit.0.writer.hang();
    audit.note_host("queue-clear", "delayed");
    drop(release);
    audit.close();
    audit.0.dropped.store(3, Ordering::Relaxed);
    audit.close();
    let objects = Vec::from_iter(entries(&audit).iter().map(|it| it["object"].clone()));
    assert_eq!(objects, ["delayed", "3"]);
}
