//! From bytes to records, each checked by itself and against those before it.

use std::io::BufRead;

use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::message::MAX_PRIORITY;

use super::frame::Frames;
use super::{FileError, Record, Summary};

/// No store counts so far, and at twice as much its ids would begin again.
const MAX_SEQUENCE: u64 = 1 << 63;

/// Reads a backup. It is whole only once [`Reader::read`] has answered `None`.
pub struct Reader<R> {
    frames: Frames<R>,
    summary: Summary,
    messages: u64,
    /// Bytes of the last message's body that are still to come.
    body_bytes_left: u64,
}

impl<R: BufRead> Reader<R> {
    /// Reads as far as the summary.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn open(input: R) -> Result<Self, FileError> {
        let mut frames = Frames::open(input)?;
        let (Record::Begin(summary), _) = frames.read()? else {
            return Err(frames.damaged("its first record is missing"));
        };
        if summary.contents.next_id.sequence.0 > MAX_SEQUENCE {
            return Err(frames.damaged("its next id is impossible"));
        }
        Ok(Self {
            frames,
            summary,
            messages: 0,
            body_bytes_left: 0,
        })
    }

    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Bytes that were found intact so far.
    pub fn offset(&self) -> u64 {
        self.frames.offset
    }

    /// Messages that were read so far.
    pub fn messages(&self) -> u64 {
        self.messages
    }

    /// The next record between the first and the last, with its data.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn read(&mut self) -> Result<Option<(Record, Vec<u8>)>, FileError> {
        let (record, data) = self.frames.read()?;
        self.check(&record, data.len() as u64)
            .map_err(|what| self.frames.damaged(what))?;
        match record {
            Record::End {} if self.frames.is_at_end()? => Ok(None),
            Record::End {} => Err(self.frames.damaged("something follows its end")),
            record => Ok(Some((record, data))),
        }
    }

    fn check(&mut self, record: &Record, length: u64) -> Result<(), &'static str> {
        const WRONG_LENGTH: &str = "a body has another length than its message says";
        let contents = &self.summary.contents;
        if matches!(record, Record::Body {}) != (self.body_bytes_left > 0) {
            return Err(WRONG_LENGTH);
        }
        let expected = match record {
            Record::Body {} => self.body_bytes_left,
            Record::Message(message) => {
                if message.size > MAX_MESSAGE_LENGTH
                    || message.priority > MAX_PRIORITY
                    || message.id.sequence >= contents.next_id.sequence
                {
                    return Err("a message has an impossible size, priority or id");
                }
                self.messages += 1;
                message.size
            }
            Record::Begin(_) => return Err("it begins twice"),
            Record::End {} if self.messages != contents.messages => {
                return Err("it has another number of messages than it announces");
            }
            _ => return Ok(()),
        };
        self.body_bytes_left = expected.checked_sub(length).ok_or(WRONG_LENGTH)?;
        Ok(())
    }
}
