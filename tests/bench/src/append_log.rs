//! A raw append-only log with group commit, which shows the disk's limit for durable puts. One
//! thread writes all pending records together, syncs once and then acknowledges them.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::sync::mpsc;
use std::thread::JoinHandle;

use anyhow::Context as _;
use bytes::Bytes;
use tokio::sync::oneshot;

/// The maximum number of records that may wait for the writer thread.
const WAITING: usize = 4096;

/// The maximum size of one write, in bytes.
const MAX_WRITE: usize = 16 << 20;

struct Record {
    body: Bytes,
    answer: oneshot::Sender<()>,
}

/// An open log. Its writer thread exits when the log and all its appenders have been dropped.
pub(crate) struct AppendLog {
    sender: mpsc::SyncSender<Record>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl AppendLog {
    pub(crate) fn create(path: &Path) -> anyhow::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        let (sender, receiver) = mpsc::sync_channel(WAITING);
        let thread = std::thread::spawn(move || write(file, &receiver));
        Ok(Self { sender, thread })
    }

    pub(crate) fn appender(&self) -> Appender {
        Appender(self.sender.clone())
    }

    /// Closes the log and joins the writer thread. All appenders must have been dropped first.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        drop(self.sender);
        self.thread
            .join()
            .map_err(|_panic| anyhow::anyhow!("the log's thread panicked"))?
    }
}

/// A handle that appends records to an [`AppendLog`].
#[derive(Clone)]
pub(crate) struct Appender(mpsc::SyncSender<Record>);

impl Appender {
    /// Appends a record and waits until it is durable.
    pub(crate) async fn append(&self, body: Bytes) -> anyhow::Result<()> {
        let (answer, answered) = oneshot::channel();
        // The channel has more capacity than any scenario has appenders.
        let sent = self.0.try_send(Record { body, answer });
        sent.map_err(|_full| anyhow::anyhow!("too many records wait"))?;
        answered.await.context("the log has stopped")
    }
}

fn write(mut file: File, records: &mpsc::Receiver<Record>) -> anyhow::Result<()> {
    let mut buffer = Vec::new();
    let mut answers = Vec::new();
    while let Ok(first) = records.recv() {
        let mut next = Some(first);
        while let Some(record) = next {
            let length = u32::try_from(record.body.len()).context("a record's length")?;
            buffer.extend_from_slice(&length.to_le_bytes());
            buffer.extend_from_slice(&record.body);
            answers.push(record.answer);
            next = (buffer.len() < MAX_WRITE)
                .then(|| records.try_recv().ok())
                .flatten();
        }
        file.write_all(&buffer).context("append")?;
        file.sync_data().context("sync")?;
        buffer.clear();
        for answer in answers.drain(..) {
            let _ = answer.send(());
        }
    }
    Ok(())
}
