//! The settings of an embedded store, and the errors of opening one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::engine::layers::LAYERS_TO_WAIT;
use crate::clock::{Clock, SystemClock};
use crate::random::Random;

/// The settings of an embedded store.
#[derive(Clone, Debug)]
pub struct EmbeddedOptions {
    /// Whether to open the store even if commits are lost or rows are damaged. All indexes and
    /// counts are then rebuilt.
    pub accept_loss: bool,
    /// The path of a file outside the store's directory that records the last durable commit. A
    /// shared store ignores this option.
    ///
    /// If the directory is replaced by an older copy, its log ends before that commit, so the store
    /// can detect the loss at startup.
    pub witness: Option<PathBuf>,
    /// The ids of old stores that must no longer be used, for example because a restore has
    /// replaced them.
    ///
    /// Opening such a store reports data loss, because it lacks the commits made to its
    /// replacement. A shared store ignores this option.
    pub superseded: Vec<u32>,
    /// Whether the data directory was restored from a file-level copy, such as a disk snapshot. The
    /// caller must detect this.
    ///
    /// If so, the store gets a new id, as it would after a restore from a backup. A shared store
    /// ignores this option.
    pub is_put_back: bool,
    /// Whether each startup adds random amounts to the commit number and the message sequence
    /// number.
    ///
    /// If the store is rolled back to an older copy, it then continues from different numbers than
    /// before. This avoids reusing message ids and plugin state revisions.
    pub randomizes_counters: bool,
    /// The free disk space below which puts are refused, in bytes.
    pub reserve_bytes: u64,
    /// The size of the ballast file, which is deleted when the disk is full so that gets can
    /// continue. 0 disables the file.
    pub ballast_bytes: u64,
    /// The maximum total size of non-persistent message bodies, in bytes. A put that would exceed
    /// this limit is refused. A single queue may use only part of the total.
    pub volatile_bytes_max: u64,
    /// The limit on the total size of all units of work that are waiting to be written, in bytes.
    /// Beyond it, applications' puts are refused.
    pub waiting_bytes_max: u64,
    /// The size of the cache for blocks read from disk, in bytes.
    pub cache_bytes: u64,
    /// The target size of one memtable flush, measured in bytes of write-ahead log. Commits stall
    /// when four times this amount is unflushed.
    pub layer_bytes: u64,
    /// The number of rows at the start of each index that are cached in memory.
    pub window_rows: usize,
    /// The interval at which free disk space is checked and the log is checkpointed.
    pub guard_interval: Duration,
    /// Overrides the measured free disk space, for tests.
    pub free_bytes: Option<Arc<AtomicU64>>,
    /// The clock used to measure how long syncs take.
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers, for example for the id of a new store.
    pub random: Random,
    /// If set, the store starts no threads, and the caller drives commits, flushes and disk checks
    /// with the `step_*` methods.
    pub stepped: bool,
}

impl EmbeddedOptions {
    /// Converts a limit on the unflushed write-ahead log to a value for the `layer_bytes` option.
    ///
    /// `log_bytes` is the log size at which commits should wait for a flush. It is clamped to
    /// between 64 KiB and 4 GiB.
    #[must_use]
    pub fn layer_of(log_bytes: u64) -> u64 {
        log_bytes.clamp(64 << 10, 4 << 30) / LAYERS_TO_WAIT as u64
    }
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            accept_loss: false,
            witness: None,
            superseded: Vec::new(),
            is_put_back: false,
            randomizes_counters: false,
            reserve_bytes: 256 * 1024 * 1024,
            ballast_bytes: 64 * 1024 * 1024,
            volatile_bytes_max: 256 * 1024 * 1024,
            waiting_bytes_max: 256 * 1024 * 1024,
            cache_bytes: 64 * 1024 * 1024,
            layer_bytes: 32 * 1024 * 1024,
            window_rows: 4096,
            guard_interval: Duration::from_secs(1),
            free_bytes: None,
            clock: Arc::new(SystemClock),
            random: Random::default(),
            stepped: false,
        }
    }
}

/// The reason why a store could not be opened. The directory is unchanged unless the error says
/// otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another process has the store open.
    #[error(
        "store directory \"{directory}\" is in use by process {process}; stop that process or \
         use another directory [store-in-use]",
        directory = path.display()
    )]
    InUse {
        path: PathBuf,
        /// The id of the process that holds the lock, if it is known.
        process: String,
    },
    /// The directory contains something other than the expected store.
    #[error(
        "store directory \"{directory}\" contains other data ({found}); use an empty or a new \
         directory [store-version]",
        directory = path.display()
    )]
    Foreign {
        path: PathBuf,
        /// A description of the directory's unexpected contents.
        found: String,
    },
    /// The store has a format that this version cannot read.
    #[error(
        "store directory \"{directory}\" has format {found}, but this version supports up to \
         format {known}; use the version of oncue that wrote it, or a later one. If no newer \
         version has used the directory, its file \"format\" is damaged [store-version]",
        directory = path.display()
    )]
    Version {
        path: PathBuf,
        found: String,
        /// The newest format that this version can read.
        known: u32,
    },
    /// The `format` file does not contain a format version.
    #[error(
        "\"{file}\" is damaged: it contains no format version. If a later version of oncue has \
         used this directory, keep the file, because it stops older versions from opening the \
         store. Otherwise, delete only this file, and the host will recreate it [store-version]",
        file = path.display()
    )]
    FormatFile { path: PathBuf },
    /// Commits that were acknowledged may be missing from the store.
    #[error(
        "store directory \"{directory}\" may have lost acknowledged commits: {what}. If you \
         restored a copy over existing files, leftover files may be the cause; restore it into an \
         empty directory. Otherwise, restore a backup (which undoes all later puts and gets), or \
         continue without those commits by running {repair} [store-corrupt]",
        repair = repair_command(path),
        directory = path.display()
    )]
    Lost {
        path: PathBuf,
        /// A description of the missing commits.
        what: String,
    },
    /// The database of a shared store lacks commits that this host knows were acknowledged.
    #[error(
        "the database lacks acknowledged commits: {what}. First check that --store names the right \
         database. If the database server was replaced, keep the old server's data, because this \
         host's copy (\"{directory}\") may lack the commits too. You can switch back to a server \
         that still has the commits, but only if no host has used --accept-loss or served from the \
         current database since the loss. Switching back discards all later commits, which loses \
         some messages and redelivers others. If no server has the commits, a host's copy may \
         still have them. To rescue a copy, stop its host and run \
         \"oncue backup FILE --data-dir DIR\". To continue without the missing commits instead, \
         start each host that reports this error once with --accept-loss [store-corrupt]",
        directory = path.display()
    )]
    Diverged { path: PathBuf, what: String },
    /// A row or a file is damaged.
    #[error(
        "store directory \"{directory}\" is damaged: {what}. If you restored a copy over \
         existing files, leftover files may be the cause; restore it into an empty directory. \
         Otherwise, restore a backup (which undoes all later puts and gets), or keep the readable \
         data by running {repair} [store-corrupt]",
        repair = repair_command(path),
        directory = path.display()
    )]
    Damaged {
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The store has damage that `oncue repair` cannot fix.
    #[error(
        "store directory \"{directory}\" is damaged beyond repair: {what}; keep the directory, and \
         restore a backup into an empty directory [store-corrupt]",
        directory = path.display()
    )]
    BeyondRepair { path: PathBuf, what: String },
    /// The store's directory contains a file that does not belong to it.
    #[error(
        "\"{file}\" does not belong to the store; move it elsewhere [store-corrupt]",
        file = path.display()
    )]
    Stray { path: PathBuf },
    /// The [external record of the store's last commit](EmbeddedOptions::witness) cannot be used.
    ///
    /// The file is unreadable, is a dangling symbolic link, or links to the file of another data
    /// directory.
    #[error(
        "file \"{file}\", which records the store's last commit, cannot be used: {error} \
         [store-stopped]",
        file = path.display()
    )]
    Witness {
        path: PathBuf,
        error: std::io::Error,
    },
    /// An I/O operation failed.
    #[error(
        "store directory \"{directory}\" cannot be opened: {error}; check that it exists, is \
         writable and has free space [store-stopped]",
        directory = path.display()
    )]
    Disk {
        /// The directory or file that could not be accessed.
        path: PathBuf,
        error: std::io::Error,
    },
}

/// Returns the `oncue repair` command line to suggest for the store directory `store`.
///
/// If the path is `X/store`, the command uses `--data-dir X`. For any other path, such as a
/// temporary copy, it uses the placeholder `DIR`.
fn repair_command(store: &Path) -> String {
    let data = store.parent().filter(|_| store.ends_with("store"));
    let data = data.unwrap_or(Path::new("DIR")).display();
    format!("oncue repair --accept-loss --data-dir \"{data}\"")
}
