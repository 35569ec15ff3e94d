//! Runs the audit log's writes in order on a thread of their own.
//!
//! Entries are written from the threads that serve requests. If those threads did the I/O, a disk
//! that hangs would block all of them, and with them puts, gets and health checks.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

/// How long a caller waits for a write. A slower write completes in the background, and callers do
/// not wait until a write is fast again. Unit tests read each entry back at once, so they wait
/// longer.
const SLOW_WRITE: Duration = Duration::from_millis(if cfg!(test) { 20_000 } else { 500 });

/// The limit on the memory of the writes that wait for the disk, in bytes.
pub(super) const MAX_WAITING_BYTES: usize = 4 << 20;

/// The memory that is counted for a write in addition to its data, in bytes.
const OVERHEAD_BYTES: usize = 512;

struct Job {
    bytes: usize,
    submitted: Instant,
    work: Box<dyn FnOnce() + Send>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The numbers of writes that have been submitted and that have ended.
    submitted: u64,
    ended: u64,
    waiting_bytes: usize,
    /// The time at which the running write was submitted, if there is one.
    began: Option<Instant>,
    /// Whether the last write was slow, including its wait for earlier writes.
    is_slow: bool,
}

#[derive(Debug, Default)]
struct Shared {
    progress: Mutex<Progress>,
    write_ended: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn perform(&self, job: Job) {
        self.lock().began = Some(job.submitted);
        (job.work)();
        let mut progress = self.lock();
        progress.ended += 1;
        progress.waiting_bytes -= job.bytes;
        progress.began = None;
        progress.is_slow = job.submitted.elapsed() >= SLOW_WRITE;
        self.write_ended.notify_all();
    }
}

/// A handle to the writer thread. The thread ends after the handle is dropped.
#[derive(Debug)]
pub(super) struct Writer {
    jobs: mpsc::SyncSender<Job>,
    shared: Arc<Shared>,
}

impl Writer {
    pub(super) fn start() -> io::Result<Self> {
        let (jobs, queue) = mpsc::sync_channel(MAX_WAITING_BYTES / OVERHEAD_BYTES);
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("oncue-audit".to_owned());
        thread.spawn(move || queue.iter().for_each(|job| own.perform(job)))?;
        Ok(Self { jobs, shared })
    }

    /// Runs `work`, which holds `bytes` of data, after all earlier writes. Waits for it, unless the
    /// disk is slow.
    ///
    /// Returns `false` without running `work` if too many writes are waiting.
    pub(super) fn run(&self, bytes: usize, work: impl FnOnce() + Send + 'static) -> bool {
        let is_queued = self.submit(bytes, Box::new(work));
        let is_slow = self.shared.lock().is_slow;
        if is_queued && !is_slow {
            self.flush(SLOW_WRITE.saturating_sub(self.busy_for()));
        }
        is_queued
    }

    /// Blocks until all earlier writes have ended. Returns `false` if `timeout` passes first.
    pub(super) fn flush(&self, timeout: Duration) -> bool {
        let progress = self.shared.lock();
        let (wanted, write_ended) = (progress.submitted, &self.shared.write_ended);
        let waited = write_ended.wait_timeout_while(progress, timeout, |it| it.ended < wanted);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    fn submit(&self, bytes: usize, work: Box<dyn FnOnce() + Send>) -> bool {
        let job = Job {
            bytes: bytes + OVERHEAD_BYTES,
            submitted: Instant::now(),
            work,
        };
        let mut progress = self.shared.lock();
        let total = progress.waiting_bytes + job.bytes;
        let fits = progress.waiting_bytes == 0 || total <= MAX_WAITING_BYTES;
        if !fits || self.jobs.try_send(job).is_err() {
            return false;
        }
        progress.waiting_bytes = total;
        progress.submitted += 1;
        true
    }

    /// Returns how long the oldest unfinished write has waited, or zero if there is none.
    pub(super) fn busy_for(&self) -> Duration {
        let began = self.shared.lock().began;
        began.map_or(Duration::ZERO, |it| it.elapsed())
    }

    /// Simulates a write that has timed out. It ends when the returned sender is dropped.
    #[cfg(test)]
    pub(super) fn hang(&self) -> mpsc::SyncSender<()> {
        let (release, released) = mpsc::sync_channel(1);
        let (started, has_started) = mpsc::sync_channel(1);
        let work = move || {
            started.send(()).expect("the caller waits");
            let _ = released.recv();
        };
        assert!(self.submit(0, Box::new(work)));
        has_started.recv().expect("the write starts");
        self.backdate(SLOW_WRITE);
        release
    }

    #[cfg(test)]
    pub(super) fn backdate(&self, by: Duration) {
        self.shared.lock().began = Instant::now().checked_sub(by);
    }
}
