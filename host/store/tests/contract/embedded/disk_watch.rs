//! Tests of a disk that hangs or fails reads for a while, and then recovers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use oncue_core::message::{Body, Sequence};
use oncue_core::unit_of_work::Unit;
use oncue_store::Store;
use oncue_store::clock::ManualClock;
use oncue_store::disk::{Directory, Disk, DiskFile};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{MapTables, Pairs, Rows, Size, Slice, Space, Tables};
use parking_lot::Mutex;

use super::{new_home, options};
use crate::rig::{NOW, queue, record};

/// A directory or file whose syncs block while the mutex is locked. A blocked sync sends a signal.
#[derive(Debug)]
struct Gated<T>(T, Arc<Mutex<()>>, Sender<()>);

impl Disk for Gated<Directory> {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Gated(
            self.0.open(name)?,
            self.1.clone(),
            self.2.clone(),
        )))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }
}

impl DiskFile for Gated<Box<dyn DiskFile>> {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.0.set_size(size)
    }

    fn sync(&self) -> io::Result<()> {
        if self.1.is_locked() {
            self.2.send(()).ok();
        }
        drop(self.1.lock());
        self.0.sync()
    }
}

/// Tables whose lookups fail with `EIO` while the flag is set. The hook runs during the next read
/// of a body.
#[derive(Default)]
struct Unreadable(
    MapTables,
    AtomicBool,
    Mutex<Option<Box<dyn FnOnce() + Send>>>,
);

impl Rows for Unreadable {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>> {
        if let Some(hook) = self.2.lock().take_if(|_| space == Space::Body) {
            hook();
        }
        match self.1.load(Ordering::SeqCst) {
            true => Err(io::Error::from_raw_os_error(5)),
            false => self.0.get(space, key),
        }
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs {
        self.0.scan(space, start, end)
    }
}

impl Tables for Unreadable {
    fn ingest(&self, space: Space, rows: &[(Slice, Option<Slice>)]) -> io::Result<()> {
        self.0.ingest(space, rows)
    }

    fn clear(&self, space: Space) -> io::Result<()> {
        self.0.clear(space)
    }

    fn snapshot(&self) -> Arc<dyn Rows> {
        self.0.snapshot()
    }

    fn version(&self, space: Space) -> u64 {
        self.0.version(space)
    }

    fn size(&self, space: Space) -> Size {
        self.0.size(space)
    }
}

#[test]
fn a_sync_that_hangs_for_a_minute_is_reported_until_it_returns() {
    let (home, clock) = (new_home(), Arc::new(ManualClock::new(NOW)));
    let gate = Arc::new(Mutex::new(()));
    let directory = Directory::new(home.path()).expect("a directory");
    let (signal, waiting) = channel();
    let disk = Arc::new(Gated(directory, gate.clone(), signal));
    let options = EmbeddedOptions {
        clock: clock.clone(),
        guard_interval: Duration::from_secs(3600),
        ..options()
    };
    let tables = Arc::new(MapTables::default());
    let store = EmbeddedStore::open_on(disk, tables, options).expect("a store");

    let closed = gate.lock();
    waiting.try_iter().for_each(drop);
    let commit = store.commit(Unit {
        records: vec![record(&queue("q"), Some("defined"))],
        ..Unit::default()
    });
    // The committer has read the clock by the time that its sync reaches the gate.
    waiting
        .recv_timeout(Duration::from_secs(60))
        .expect("a sync");
    clock.advance(59_000);
    assert!(!store.is_stalled());
    assert!((58..=59).contains(&store.commit_wait()));
    clock.advance(3000);
    assert!(store.is_stalled());
    assert_eq!(store.status().stopped, None);

    drop(closed);
    commit.wait().expect("a commit");
    clock.advance(600_000);
    assert!(!store.is_stalled());
    assert_eq!(store.commit_wait(), 0);
}

#[test]
fn reads_that_keep_failing_are_reported_without_marking_damage() {
    let (home, clock) = (new_home(), Arc::new(ManualClock::new(NOW)));
    let disk = Arc::new(Directory::new(home.path()).expect("a directory"));
    let options = EmbeddedOptions {
        clock: clock.clone(),
        stepped: true,
        ..options()
    };
    let tables = Arc::new(Unreadable::default());
    let store = EmbeddedStore::open_on(disk, tables.clone(), options).expect("a store");
    let read_after = |millis: u64, fails: bool| {
        clock.advance(millis);
        tables.1.store(fails, Ordering::SeqCst);
        assert_eq!(store.state("plugin", "key").is_err(), fails);
        tables.1.store(false, Ordering::SeqCst);
        store.step_disk_guard();
        assert_eq!((store.damage(), store.status().stopped), (None, None));
        store.failing_reads()
    };

    assert_eq!(read_after(0, true), None);
    assert_eq!(read_after(300_000, false), None);
    assert_eq!(read_after(0, true), None);
    let what = read_after(10_000, true).expect("a report");
    assert!(what.contains("os error 5"), "{what}");
    assert!(read_after(60_000, false).is_some());
    assert_eq!(read_after(240_000, false), None);
}

#[test]
fn a_read_of_a_large_body_that_hangs_is_reported_until_it_returns() {
    let (home, clock) = (new_home(), Arc::new(ManualClock::new(NOW)));
    let disk = Arc::new(Directory::new(home.path()).expect("a directory"));
    let options = EmbeddedOptions {
        clock: clock.clone(),
        ..options()
    };
    let tables = Arc::new(Unreadable::default());
    let store = Arc::new(EmbeddedStore::open_on(disk, tables.clone(), options).expect("a store"));
    let ((report, reports), watched) = (channel(), store.clone());
    *tables.2.lock() = Some(Box::new(move || {
        for millis in [59_000, 2_000] {
            clock.advance(millis);
            report.send(watched.is_stalled()).unwrap();
        }
    }));
    let body = Body::Stored {
        sequence: Sequence(1),
        size: 1 << 20,
    };
    let _missing = store.read_body(&body, 0, 1);
    assert_eq!(Vec::from_iter(reports.try_iter()), [false, true]);
    assert!(!store.is_stalled());
}
