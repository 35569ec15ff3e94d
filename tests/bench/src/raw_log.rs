//! The upper bound for durable throughput: guest calls combined with an append-only file that has
//! no index.
//!
//! Each record has a checksum, and each group of records takes one write and one sync. Comparing a
//! real store with this baseline shows the cost of its indexes, cursors and checks.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_manager::contract::task::Delivered;
use oncue_runtime::bare::Bare;

use crate::cpu::Cpu;
use crate::floor::Cost;

/// The bytes that a record adds to its body, which is about the size of a message header.
const HEADER: usize = 48;

/// An append-only file of fixed-size, checksummed records.
pub(crate) struct RawLog {
    file: File,
    record: Vec<u8>,
    group: Vec<u8>,
}

impl RawLog {
    /// Creates a log file in `directory`, for records whose bodies are `body` bytes long.
    pub(crate) fn create(directory: &Path, body: usize) -> anyhow::Result<Self> {
        let path = directory.join("raw.log");
        let file = OpenOptions::new()
            .create(true)
            .truncate(true)
            .write(true)
            .open(&path)
            .with_context(|| format!("make {}", path.display()))?;
        Ok(Self {
            file,
            record: vec![b'x'; HEADER + body],
            group: Vec::new(),
        })
    }

    /// Appends `records` records, and then syncs once.
    pub(crate) fn append(&mut self, records: usize) -> anyhow::Result<()> {
        self.group.clear();
        for _ in 0..records {
            let sum = crc32c::crc32c(&self.record);
            self.group.extend_from_slice(&sum.to_le_bytes());
            self.group.extend_from_slice(&self.record);
        }
        self.file.write_all(&self.group).context("append")?;
        self.file.sync_data().context("sync")
    }
}

/// The number of in-flight messages at each stage of the pipeline.
#[derive(Default)]
struct Stages {
    /// The number of messages waiting for their put record to be written.
    to_put: usize,
    to_call: usize,
    /// The number of messages waiting for their completion record to be written.
    to_settle: usize,
    closed: bool,
    failed: Option<String>,
}

/// The state shared by the committer thread and the guest threads.
#[derive(Default)]
struct LogState {
    stages: Mutex<Stages>,
    committer: Condvar,
    guests: Condvar,
}

impl LogState {
    fn lock(&self) -> std::sync::MutexGuard<'_, Stages> {
        // A panic elsewhere ends the run anyway.
        self.stages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Measures the lowest cost per message that any durable queue manager could reach on this machine.
/// Each message takes two group-committed records with one guest call between them, and the number
/// of messages in flight is constant.
pub(crate) fn ceiling(
    log: &mut RawLog,
    bare: &Bare,
    message: &Arc<Delivered>,
    in_flight: usize,
    threads: usize,
    (warm, measure): (Duration, Duration),
) -> anyhow::Result<Cost> {
    let shared = LogState::default();
    shared.lock().to_put = in_flight;
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let shared = &shared;
            scope.spawn(move || guests(shared, thread, bare, message));
        }
        let taken = commit(log, &shared, warm, measure);
        shared.lock().closed = true;
        shared.guests.notify_all();
        taken
    })
}

/// Runs the committer loop until the measurement time is over.
fn commit(
    log: &mut RawLog,
    shared: &LogState,
    warm: Duration,
    measure: Duration,
) -> anyhow::Result<Cost> {
    let mut begin = Instant::now() + warm;
    let (mut done, mut counting, mut before) = (0_u64, false, Cpu::now());
    loop {
        let (puts, settles) = next_group(shared)?;
        log.append(puts + settles)?;
        done += settles as u64;
        let mut stages = shared.lock();
        // Each completed message is replaced by a new one.
        stages.to_put += settles;
        stages.to_call += puts;
        drop(stages);
        shared.guests.notify_all();
        let now = Instant::now();
        if !counting && now >= begin {
            (begin, done, counting, before) = (now, 0, true, Cpu::now());
        }
        if counting && now.duration_since(begin) >= measure && done > 0 {
            #[expect(clippy::cast_precision_loss, reason = "a count of some thousands")]
            let done = done as f64;
            return Ok(Cost {
                us: now.duration_since(begin).as_secs_f64() * 1e6 / done,
                cpu: Cpu::now().since(&before).system_us() / done,
            });
        }
    }
}

/// Waits for pending records and takes them all. Returns the counts for both kinds of record.
fn next_group(shared: &LogState) -> anyhow::Result<(usize, usize)> {
    let mut stages = shared.lock();
    loop {
        if let Some(why) = stages.failed.take() {
            anyhow::bail!(why);
        }
        if stages.to_put + stages.to_settle > 0 {
            let puts = std::mem::take(&mut stages.to_put);
            return Ok((puts, std::mem::take(&mut stages.to_settle)));
        }
        stages = shared
            .committer
            .wait(stages)
            .unwrap_or_else(PoisonError::into_inner);
    }
}

/// Runs one guest thread, which calls a bare instance for each message that has been put.
fn guests(shared: &LogState, thread: usize, bare: &Bare, message: &Arc<Delivered>) {
    loop {
        let mut stages = shared.lock();
        while stages.to_call == 0 || stages.closed {
            if stages.closed {
                return;
            }
            stages = shared
                .guests
                .wait(stages)
                .unwrap_or_else(PoisonError::into_inner);
        }
        stages.to_call -= 1;
        drop(stages);
        let ran = bare.run(thread, message, 1);
        let mut stages = shared.lock();
        match ran {
            Ok(end) if end.puts == 1 => stages.to_settle += 1,
            Ok(end) => stages.failed = Some(format!("a guest put {} messages", end.puts)),
            Err(error) => stages.failed = Some(error.to_string()),
        }
        drop(stages);
        shared.committer.notify_one();
    }
}
