//! Decodes a backup into records, and validates each one on its own and against the earlier ones.

use std::io::BufRead;

use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::message::MAX_PRIORITY;
use oncue_core::unit_of_work::{DATABASE_ROW, RecordKind};

use super::frame::Frames;
use super::{FileError, Record, Summary};
use crate::doubt_rows::INCOMING_CHANNELS;

/// The highest message sequence number that a valid backup may contain. No real store reaches it,
/// and the limit leaves ample room before message ids overflow.
const MAX_SEQUENCE: u64 = 1 << 63;

/// Reads the records of a backup. The backup is known to be complete only after [`Reader::read`]
/// has returned `None`.
pub struct Reader<R> {
    frames: Frames<R>,
    summary: Summary,
    messages: u64,
    /// The number of bytes of the current message's body that have not been read yet.
    body_bytes_left: u64,
    /// The number of database definitions read so far.
    databases: u64,
    /// The number of incoming channels read so far.
    incoming_channels: u64,
}

impl<R: BufRead> Reader<R> {
    /// Opens a backup and reads its summary.
    ///
    /// # Errors
    /// Fails if the input is not a backup, or if its beginning is damaged.
    pub fn open(input: R) -> Result<Self, FileError> {
        let mut frames = Frames::open(input)?;
        let (Record::Begin(summary), _) = frames.read()? else {
            return Err(frames.damaged("the backup's header record is missing"));
        };
        if summary.contents.next_id.sequence.0 > MAX_SEQUENCE {
            return Err(frames.damaged(
                "the next message id in the backup's header is out of \
                range",
            ));
        }
        Ok(Self {
            frames,
            summary,
            messages: 0,
            body_bytes_left: 0,
            databases: 0,
            incoming_channels: 0,
        })
    }

    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Returns the number of bytes verified so far.
    pub fn offset(&self) -> u64 {
        self.frames.offset
    }

    /// Returns the number of messages read so far.
    pub fn messages(&self) -> u64 {
        self.messages
    }

    /// Returns the number of database definitions read so far.
    pub fn databases(&self) -> u64 {
        self.databases
    }

    /// Returns the number of incoming channels read so far.
    pub fn incoming_channels(&self) -> u64 {
        self.incoming_channels
    }

    /// Returns the next record and its data, or `None` at the end of the backup.
    ///
    /// # Errors
    /// Fails if the backup is damaged, truncated or unreadable.
    pub fn read(&mut self) -> Result<Option<(Record, Vec<u8>)>, FileError> {
        let (record, data) = self.frames.read()?;
        self.check(&record, data.len() as u64)
            .map_err(|what| self.frames.damaged(what))?;
        match record {
            Record::End {} if self.frames.is_at_end()? => Ok(None),
            Record::End {} => Err(self.frames.damaged("extra data follows the last record")),
            record => Ok(Some((record, data))),
        }
    }

    fn check(&mut self, record: &Record, length: u64) -> Result<(), &'static str> {
        const WRONG_LENGTH: &str = "a message body does not have its recorded size";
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
                    return Err("a message has an invalid size, priority or id");
                }
                self.messages += 1;
                message.size
            }
            Record::Definition {
                kind: RecordKind::Host,
                name,
            } if name.starts_with(DATABASE_ROW) => {
                self.databases += 1;
                return Ok(());
            }
            Record::State { namespace, .. } if namespace == INCOMING_CHANNELS => {
                self.incoming_channels += 1;
                return Ok(());
            }
            Record::Begin(_) => return Err("the backup has two header records"),
            Record::End {} if self.messages != contents.messages => {
                return Err("the number of messages differs from the count in the backup's header");
            }
            _ => return Ok(()),
        };
        self.body_bytes_left = expected.checked_sub(length).ok_or(WRONG_LENGTH)?;
        Ok(())
    }
}
