//! The engine's own log: passed on to ours, and watched for failed syncs.
//!
//! fjall syncs its journal by itself before it flushes a memtable, when it seals the journal, and
//! when it closes. A failure there reaches no caller, and the kernel reports it only once, so the
//! committer's next sync succeeds over pages that were dropped. The log is the one place where the
//! engine tells of it, and it does so while it holds the journal's lock: a committer that asks the
//! [`SyncWatch`] after its own sync misses none.
//!
//! The phrases are those of the pinned version; `tests/contract/embedded/failed_syncs.rs` fails
//! when they change.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use rustix::io::Errno;

/// Errors of a sound disk that lacks room, or of a process that lacks descriptors.
const SHORTAGES: [Errno; 5] = [
    Errno::NOSPC,
    Errno::DQUOT,
    Errno::FBIG,
    Errno::MFILE,
    Errno::NFILE,
];

/// One for each open store of this process.
static WATCHES: Mutex<Vec<Weak<SyncWatch>>> = Mutex::new(Vec::new());

/// Whether what failed with this error may be tried again later.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::StorageFull
        || Errno::from_io_error(error).is_some_and(|errno| SHORTAGES.contains(&errno))
}

/// What the engines of one folder have logged. It outlives each of them.
pub(super) struct SyncWatch {
    folder: String,
    failure: OnceLock<String>,
    worker_failed: AtomicBool,
}

impl SyncWatch {
    /// Starts to watch an engine's folder.
    pub(super) fn start(folder: &Path) -> io::Result<Arc<Self>> {
        static INSTALLED: OnceLock<bool> = OnceLock::new();
        if !INSTALLED.get_or_init(|| log::set_logger(&EngineLog).is_ok()) {
            return Err(io::Error::other(
                "this program has a logger of its own, so failed syncs would go unnoticed",
            ));
        }
        log::set_max_level(log::LevelFilter::Warn);
        let watch = Arc::new(Self {
            folder: std::path::absolute(folder)?.display().to_string(),
            failure: OnceLock::new(),
            worker_failed: AtomicBool::new(false),
        });
        let mut watches = WATCHES.lock();
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Arc::downgrade(&watch));
        Ok(watch)
    }

    /// The first failed sync of a journal or of the folder, in the engine's words.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Whether a flush or a compaction has met a failing disk. The log does not say in which
    /// engine of the process.
    pub(super) fn has_worker_failed(&self) -> bool {
        self.worker_failed.load(Ordering::Acquire)
    }

    fn read(&self, line: &str) {
        if line.starts_with("Failed to fsync") && line.contains(&self.folder) {
            self.failure.get_or_init(|| line.to_owned());
        }
        if worker_error(line).is_some_and(|error| !is_shortage(&error)) {
            self.worker_failed.store(true, Ordering::Release);
        }
    }
}

/// The system's error in the last line of a worker: `Worker #1 crashed: Io(Os { code: 5, ...`.
fn worker_error(line: &str) -> Option<io::Error> {
    let (_, rest) = line.strip_prefix("Worker #")?.split_once("Os { code: ")?;
    let (code, _) = rest.split_once(',')?;
    code.parse().ok().map(io::Error::from_raw_os_error)
}

struct EngineLog;

impl log::Log for EngineLog {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        let target = metadata.target();
        target.starts_with("fjall") || target.starts_with("lsm_tree")
    }

    fn log(&self, record: &log::Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let line = record.args().to_string();
        for watch in WATCHES.lock().iter().filter_map(Weak::upgrade) {
            watch.read(&line);
        }
        match record.level() {
            log::Level::Error => tracing::error!("storage engine: {line}"),
            _ => tracing::warn!("storage engine: {line}"),
        }
    }

    fn flush(&self) {}
}
