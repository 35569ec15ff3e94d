//! What can be set when an embedded store is opened, and why one may not open.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::engine::layers::LAYERS_TO_WAIT;
use crate::clock::{Clock, SystemClock};
use crate::random::Random;

/// Settings of an embedded store.
#[derive(Clone, Debug)]
pub struct EmbeddedOptions {
    /// Open although commits are lost or rows damaged, and make indexes and counts anew.
    pub accept_loss: bool,
    /// Puts are refused while fewer bytes are free on the disk.
    pub reserve_bytes: u64,
    /// A file of this many bytes is given up when the disk is full, so that gets can go on; 0
    /// makes none.
    pub ballast_bytes: u64,
    /// Bodies of messages that are not persistent, in bytes: more are refused.
    pub volatile_bytes_max: u64,
    /// Bytes of units that wait for the disk, past which applications' puts are refused.
    pub waiting_bytes_max: u64,
    /// Memory for blocks read from disk, in bytes.
    pub cache_bytes: u64,
    /// The log is folded in layers of so many bytes. Commits wait while four are unfolded.
    pub layer_bytes: u64,
    /// Rows kept in memory of each index's front.
    pub window_rows: usize,
    /// How often the disk is looked at and the high-water file is written.
    pub guard_interval: Duration,
    /// Stands for the free bytes of the disk, for tests.
    pub free_bytes: Option<Arc<AtomicU64>>,
    /// Times the syncs.
    pub clock: Arc<dyn Clock>,
    /// Draws the origin of a new store.
    pub random: Random,
    /// The store makes no threads: the caller steps its committer, fold and disk guard.
    pub stepped: bool,
}

impl EmbeddedOptions {
    /// The layer with which commits wait at so many bytes of log, within 64 KiB and 4 GiB.
    #[must_use]
    pub fn layer_of(log_bytes: u64) -> u64 {
        log_bytes.clamp(64 << 10, 4 << 30) / LAYERS_TO_WAIT as u64
    }
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            accept_loss: false,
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

/// Why a store was not opened. Nothing in the directory was changed, unless it says so.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another process has it.
    #[error(
        "data directory \"{}\" is in use by process {process}; stop that one or name \
         another directory [store-in-use]",
        path.display()
    )]
    InUse {
        path: PathBuf,
        /// Its process id, when it is known.
        process: String,
    },
    /// It is not a data directory.
    #[error(
        "data directory \"{}\" holds something else ({found}); name an empty or a new \
         directory [store-version]",
        path.display()
    )]
    Foreign {
        path: PathBuf,
        /// What stands in it.
        found: String,
    },
    /// It was written by another version.
    #[error(
        "data directory \"{}\" has format {found} and this version knows {known}; open \
         it with the version that wrote it, or a later one; if there is none, its file \"format\" \
         is damaged [store-version]",
        path.display()
    )]
    Version {
        path: PathBuf,
        found: String,
        /// The newest known format.
        known: u32,
    },
    /// The file that names the format names none.
    #[error(
        "\"{}\" is damaged: it names no format; unless a later version has used this directory, \
         delete that one file, which holds no data and is written again [store-version]",
        path.display()
    )]
    FormatFile { path: PathBuf },
    /// Acknowledged commits are gone.
    #[error(
        "data directory \"{}\" has lost acknowledged commits: {what}; restore a backup, \
         or go on without them: oncue repair --accept-loss [store-corrupt]",
        path.display()
    )]
    Lost {
        path: PathBuf,
        /// What is missing.
        what: String,
    },
    /// The database of a shared store lacks what this host knows to be acknowledged.
    #[error(
        "the database lacks acknowledged commits that the copy in \"{}\" has seen: {what}; check \
         --store, and bring back the server that has them. To go on without them, start each host \
         once with --accept-loss [store-corrupt]",
        path.display()
    )]
    Diverged { path: PathBuf, what: String },
    /// A row or a file is damaged.
    #[error(
        "data directory \"{}\" is damaged: {what}; restore a backup, or keep what can be read: \
         oncue repair --accept-loss [store-corrupt]",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The damage is of a kind that accepting a loss does not repair.
    #[error(
        "data directory \"{}\" is damaged beyond repair: {what}; keep it, and restore a backup \
         into an empty directory [store-corrupt]",
        path.display()
    )]
    BeyondRepair { path: PathBuf, what: String },
    /// A file among the store's is not one of them.
    #[error(
        "\"{}\" does not belong to the store; move it elsewhere [store-corrupt]",
        path.display()
    )]
    Stray { path: PathBuf },
    /// The disk refused.
    #[error(
        "data directory \"{}\" cannot be opened: {error}; check that it exists, is \
         writable and has room [store-stopped]",
        path.display()
    )]
    Disk {
        /// The directory or file.
        path: PathBuf,
        error: std::io::Error,
    },
}
