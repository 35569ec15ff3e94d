//! Watches a project's files on a background thread, using file system notifications and periodic
//! scans. A change is reported once the files have stopped changing.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context as _;
use oncue_runtime::watch::DirectoriesWatch;
use oncue_terminal::exit::Failure;
use tokio::sync::mpsc::Sender;

use super::Event;
use super::tree::{Tree, TreeSnapshot};

/// The interval of the fallback scan that catches missed file system notifications.
const SLOW_SCAN: Duration = Duration::from_secs(5);

/// The scan interval when file system notifications are unavailable.
const FAST_SCAN: Duration = Duration::from_millis(500);

/// The debounce period: how long files must stay unchanged before a change is reported.
const DEBOUNCE: Duration = Duration::from_millis(120);

/// The maximum number of debounce periods to wait before reporting files that keep changing.
const MAX_DEBOUNCES: usize = 20;

/// Watches a project's files for changes. Dropping it stops the watcher thread.
pub(super) struct Watcher {
    stop: Arc<AtomicBool>,
    wake: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Watcher {
    /// Starts watching `tree` and sends subsequent changes to `events`.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(super) fn start(tree: Tree, events: Sender<Event>) -> Result<Self, Failure> {
        // A capacity of one coalesces all pending notifications.
        let (wake, hints) = sync_channel(1);
        let stop = Arc::new(AtomicBool::new(false));
        let hint = {
            let wake = wake.clone();
            Arc::new(move || {
                let _ = wake.try_send(());
            })
        };
        let first = tree.scan(&TreeSnapshot::default());
        let thread = {
            let stop = Arc::clone(&stop);
            let watch = DirectoriesWatch::new(hint);
            let body = move || run(&tree, first, watch, &hints, &events, &stop);
            std::thread::Builder::new()
                .name("oncue-dev-watch".to_owned())
                .spawn(body)
                .context("cannot start the thread that watches the project")?
        };
        Ok(Self {
            stop,
            wake,
            thread: Some(thread),
        })
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        let _ = self.wake.try_send(());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has already been printed.
            let _ = thread.join();
        }
    }
}

fn run(
    tree: &Tree,
    mut before: TreeSnapshot,
    mut watch: DirectoriesWatch,
    hints: &Receiver<()>,
    events: &Sender<Event>,
    stop: &AtomicBool,
) {
    let folders = |scan: &TreeSnapshot| scan.folders.clone();
    loop {
        let has_hints = watch.set(folders(&before).iter().map(PathBuf::as_path));
        let period = if has_hints { SLOW_SCAN } else { FAST_SCAN };
        match hints.recv_timeout(period) {
            Err(RecvTimeoutError::Disconnected) => return,
            Ok(()) | Err(RecvTimeoutError::Timeout) => {}
        }
        if stop.load(Ordering::SeqCst) {
            return;
        }
        let mut now = tree.scan(&before);
        if !now.changed_since(&before).is_empty() {
            now = debounce(tree, now, hints, stop);
        }
        let changed = now.changed_since(&before);
        before = now;
        if stop.load(Ordering::SeqCst) {
            return;
        }
        // If the channel is full, it already holds enough changes to cause a rebuild.
        if !changed.is_empty() {
            let _ = events.try_send(Event::Changed(changed));
        }
    }
}

/// Rescans until two consecutive snapshots are equal, and returns the last snapshot.
fn debounce(
    tree: &Tree,
    mut now: TreeSnapshot,
    hints: &Receiver<()>,
    stop: &AtomicBool,
) -> TreeSnapshot {
    for _ in 0..MAX_DEBOUNCES {
        // Sleep for the full period even if notifications arrive, since the aim is to debounce.
        std::thread::sleep(DEBOUNCE);
        while hints.try_recv().is_ok() {}
        let next = tree.scan(&now);
        let is_same = next.changed_since(&now).is_empty();
        now = next;
        if is_same || stop.load(Ordering::SeqCst) {
            break;
        }
    }
    now
}

/// Formats `path` relative to the project directory.
pub(super) fn below(folder: &Path, path: &Path) -> String {
    path.strip_prefix(folder)
        .unwrap_or(path)
        .display()
        .to_string()
}
