//! Runs the audit log's writes in order on a thread of their own.
//!
//! Entries are written from the threads that serve requests. If those threads did the I/O, a disk
//! that hangs would block all of them, and with them puts, gets and health checks.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

/// How long a caller waits for a write. A slower write completes in the background. Unit tests
/// read each entry back at once, so they wait longer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 20 } else { 1 });

/// The time after which a write counts as slow. Callers then do not wait until a write is fast
/// again.
const SLOW_WRITE: Duration = Duration::from_millis(if cfg!(test) { 20_000 } else { 250 });

/// The limit on the memory of the writes that wait for the disk, in bytes.
pub(super) const MAX_WAITING_BYTES: usize = 4 << 20;

/// The memory that is counted for a write in addition to its data, in bytes.
const OVERHEAD_BYTES: usize = 256;

struct Job {
    bytes: usize,
    submitted: Instant,
    work: Box<dyn FnOnce() + Send>,
    /// Dropped when the work has ended, which wakes the caller.
    done: mpsc::Sender<()>,
}

#[derive(Debug, Default)]
struct Progress {
    waiting_bytes: usize,
    /// The time at which the running write was submitted, if there is one.
    began: Option<Instant>,
    /// Whether the last write was slow, including its wait for earlier writes.
    is_slow: bool,
}

/// A handle to the writer thread. The thread ends after the handle is dropped.
#[derive(Debug)]
pub(super) struct Writer {
    jobs: mpsc::Sender<Job>,
    progress: Arc<Mutex<Progress>>,
}

fn lock(progress: &Mutex<Progress>) -> MutexGuard<'_, Progress> {
    progress.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writer {
    pub(super) fn start() -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let progress = Arc::<Mutex<Progress>>::default();
        let shared = Arc::clone(&progress);
        let thread = std::thread::Builder::new().name("oncue-audit".to_owned());
        thread.spawn(move || {
            for job in queue {
                lock(&shared).began = Some(job.submitted);
                (job.work)();
                let mut progress = lock(&shared);
                progress.waiting_bytes -= job.bytes;
                progress.began = None;
                progress.is_slow = job.submitted.elapsed() >= SLOW_WRITE;
                drop(job.done);
            }
        })?;
        Ok(Self { jobs, progress })
    }

    /// Runs `work`, which holds `bytes` of data, after all earlier writes. Waits for it for up to
    /// [`WRITE_TIMEOUT`], and not at all while the disk is slow.
    ///
    /// Returns `false` without running `work` if too many writes are waiting.
    pub(super) fn run(&self, bytes: usize, work: impl FnOnce() + Send + 'static) -> bool {
        let bytes = bytes + OVERHEAD_BYTES;
        let mut progress = lock(&self.progress);
        if progress.waiting_bytes > 0 && progress.waiting_bytes + bytes > MAX_WAITING_BYTES {
            return false;
        }
        progress.waiting_bytes += bytes;
        let is_slow = progress.is_slow;
        drop(progress);
        let done = self.submit(bytes, Box::new(work));
        if !is_slow && self.busy_for() < SLOW_WRITE {
            let _ = done.recv_timeout(WRITE_TIMEOUT);
        }
        true
    }

    /// Blocks until all earlier writes have ended. Returns `false` if `timeout` passes first.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        let is_idle = lock(&self.progress).waiting_bytes == 0;
        is_idle || {
            let done = self.submit(0, Box::new(|| {}));
            done.recv_timeout(timeout) != Err(mpsc::RecvTimeoutError::Timeout)
        }
    }

    fn submit(&self, bytes: usize, work: Box<dyn FnOnce() + Send>) -> mpsc::Receiver<()> {
        let (done, waiting) = mpsc::channel();
        // The thread outlives the handle, because a panic on it ends the process.
        let _ = self.jobs.send(Job {
            bytes,
            submitted: Instant::now(),
            work,
            done,
        });
        waiting
    }

    /// Returns how long the oldest unfinished write has waited, or zero if there is none.
    pub(super) fn busy_for(&self) -> Duration {
        let began = lock(&self.progress).began;
        began.map_or(Duration::ZERO, |it| it.elapsed())
    }

    /// Simulates a write that has timed out. It ends when the returned sender is dropped.
    #[cfg(test)]
    pub(super) fn hang(&self) -> mpsc::Sender<()> {
        let ((release, released), (started, has_started)) = (mpsc::channel(), mpsc::channel());
        let work = move || {
            started.send(()).expect("the caller waits");
            let _ = released.recv();
        };
        self.submit(0, Box::new(work));
        has_started.recv().expect("the write starts");
        self.backdate(WRITE_TIMEOUT);
        release
    }

    #[cfg(test)]
    pub(super) fn backdate(&self, by: Duration) {
        lock(&self.progress).began = Instant::now().checked_sub(by);
    }
}
