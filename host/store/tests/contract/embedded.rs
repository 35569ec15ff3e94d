//! The embedded store under the contract, and what only a store on a disk must do.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use oncue_store::Store;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::rig::{Ending, Harness, Rig, check_sink_is_let_go};

mod backup;
mod busy;
mod crash;
mod damage;
mod disk;
mod dropped_tables;
mod expired_backlog;
#[cfg(target_os = "linux")]
mod failed_syncs;
#[cfg(target_os = "linux")]
mod failing_disk;
mod files;
mod folding;
mod log_damage;
mod log_shortage;
mod opening;
mod repair;
mod space;
mod together;
mod uncommitted;
mod upgrade;
mod windows;

/// Small windows, so that what is in memory is never all.
const WINDOW_ROWS: usize = 4;

/// Options that suit a test: little set aside, no wait for the guard.
fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        window_rows: WINDOW_ROWS,
        guard_interval: Duration::from_millis(5),
        ..EmbeddedOptions::default()
    }
}

/// How often a test of damage or of a failing disk is repeated: `ONCUE_ROUNDS`, or `usual`.
fn rounds(usual: u64) -> std::ops::Range<u64> {
    0..std::env::var("ONCUE_ROUNDS").map_or(usual, |rounds| rounds.parse().unwrap())
}

/// Opens what a rig left, with the same options.
fn open(path: &Path) -> EmbeddedStore {
    EmbeddedStore::open(path, options()).unwrap()
}

/// A directory for one store. The rules need no disk, only its cost, so it is in memory where that
/// can be.
fn new_home() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory)
    } else {
        tempfile::tempdir()
    }
    .unwrap()
}

/// Stores in directories of their own.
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

    /// A rig over a store with these options, and its directory.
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

/// The directory of a rig's store. It is there as long as this is, also when the rig has ended.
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

/// Copies a directory as it stands: what the death of its process would leave, since no byte that a
/// process has given to the kernel depends on it, and none that it has not is there.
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

/// The files of a log, the oldest first.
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

/// The store that stands there.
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
            // A copy would race with the fold.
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
