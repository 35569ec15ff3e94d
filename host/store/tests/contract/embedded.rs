//! Runs the contract tests against the embedded store, and adds tests that only apply to a store on
//! disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use oncue_store::Store;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::rig::{Ending, Harness, Rig, check_sink_is_let_go};

mod backup;
mod batches;
mod busy;
mod crash;
mod damage;
mod disk;
mod disk_watch;
mod doubtful_keys;
mod dropped_tables;
mod expired_backlog;
#[cfg(target_os = "linux")]
mod failed_syncs;
#[cfg(target_os = "linux")]
mod failing_disk;
mod files;
mod flushing;
mod incoming_channels;
mod log_damage;
mod log_shortage;
mod log_truncation;
mod lost_copies;
mod lost_log;
mod lost_tables;
mod opening;
mod reappeared;
mod repair;
mod repair_counts;
mod salvaged_copy;
mod space;
#[cfg(target_os = "linux")]
mod stop_causes;
mod together;
mod uncommitted;
mod upgrade;
mod windows;

/// The number of cached rows per index. It is small, so that the tests also exercise reads from
/// disk.
const WINDOW_ROWS: usize = 4;

/// Returns store options for tests, with no reserved disk space and frequent disk checks.
fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        window_rows: WINDOW_ROWS,
        guard_interval: Duration::from_millis(5),
        ..EmbeddedOptions::default()
    }
}

/// Returns the rounds of a test of damage or disk failure. Their number is `ONCUE_ROUNDS` if that
/// is set, and `usual` otherwise.
fn rounds(usual: u64) -> std::ops::Range<u64> {
    0..std::env::var("ONCUE_ROUNDS").map_or(usual, |rounds| rounds.parse().unwrap())
}

/// Opens the store in `path` with the test options.
fn open(path: &Path) -> EmbeddedStore {
    EmbeddedStore::open(path, options()).unwrap()
}

/// Creates a directory for one store. It is in a memory file system if possible, because these
/// tests need no real disk.
fn new_home() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory)
    } else {
        tempfile::tempdir()
    }
    .unwrap()
}

/// A test harness that opens embedded stores in temporary directories.
#[derive(Clone)]
struct Embedded {
    home: Arc<Mutex<TempDir>>,
    options: EmbeddedOptions,
}

impl Embedded {
    fn new() -> Self {
        Self::with(options())
    }

    fn with(options: EmbeddedOptions) -> Self {
        Self {
            home: Arc::new(Mutex::new(new_home())),
            options,
        }
    }

    /// Creates a store with these options, and returns its test rig and its directory.
    fn rig(options: EmbeddedOptions) -> (Rig, StoreDir) {
        let embedded = Self::with(options);
        let rig = Rig::new(embedded.clone());
        let path = embedded.home.lock().path().to_owned();
        (
            rig,
            StoreDir {
                path,
                _keep: embedded.home,
            },
        )
    }
}

/// The directory of a test store. It exists as long as this value does, even after the store is
/// dropped.
struct StoreDir {
    path: PathBuf,
    _keep: Arc<Mutex<TempDir>>,
}

impl std::ops::Deref for StoreDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// Copies the directory of an open store. The copy is what a process crash would leave, because it
/// has exactly the bytes that were passed to the kernel.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Returns the paths of a store's log files, oldest first.
fn log_files(home: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(home)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|it| it == "wal"))
        .collect();
    files.sort();
    files
}

/// A test harness that opens the existing store at a given path.
struct At(PathBuf, EmbeddedOptions);

impl Harness for At {
    fn open(&self) -> Arc<dyn Store> {
        Arc::new(EmbeddedStore::open(&self.0, self.1.clone()).unwrap())
    }
}

impl Harness for Embedded {
    fn open(&self) -> Arc<dyn Store> {
        let home = new_home();
        let store = EmbeddedStore::open(home.path(), self.options.clone()).unwrap();
        *self.home.lock() = home;
        Arc::new(store)
    }

    fn reopen(&self, store: Arc<dyn Store>, ending: Ending) -> Arc<dyn Store> {
        let mut home = self.home.lock();
        if ending == Ending::Kill && self.options.layer_bytes < options().layer_bytes {
            // Copying the directory would race with a flush.
            drop(store);
        } else if ending == Ending::Kill {
            let copied = new_home();
            copy(home.path(), copied.path());
            drop(store);
            *home = copied;
        } else {
            store.close();
            drop(store);
        }
        Arc::new(EmbeddedStore::open(home.path(), self.options.clone()).unwrap())
    }
}

#[test]
fn a_closed_store_lets_go_of_its_sink() {
    check_sink_is_let_go(&Embedded::new());
}

contract!(Embedded::new());
durable_contract!(Embedded::new());
