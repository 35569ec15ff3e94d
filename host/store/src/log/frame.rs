//! The frame format of a batch in a log file. Numbers are little-endian, and checksums are CRC32C.
//!
//! | Bytes | Content |
//! |---|---|
//! | 4 | `onc3` |
//! | 8, 8 | the batch's number and length |
//! | 4, 4 | the checksums of the previous header and of the batch |
//! | 4 | the checksum of all the above, seeded with the log's secret salt |
//! | length, 1 | the batch and a line feed |
//!
//! The salt prevents a message body from being mistaken for a frame. The line feed prevents a
//! partly written frame from being completed by the zeros that follow it.

use oncue_core::canary::canary;

use super::Position;

pub(super) const MAGIC: [u8; 4] = *b"onc3";
pub(super) const HEADER_BYTES: usize = 32;
const LAST_BYTE: u8 = b'\n';

/// The largest capacity that a frame's buffer keeps for reuse, in bytes. It is enough for a
/// full-sized group commit.
const KEPT_BYTES_MAX: usize = 20 * 1024 * 1024;

/// A buffer for one batch that reserves space for the log's header, so that the frame can be
/// written with a single call.
#[derive(Debug)]
pub struct Frame(Vec<u8>);

impl Default for Frame {
    fn default() -> Self {
        Self(vec![0; HEADER_BYTES])
    }
}

impl Frame {
    /// Empties the buffer for the next batch.
    pub fn clear(&mut self) {
        self.0.truncate(HEADER_BYTES);
        self.0.shrink_to(KEPT_BYTES_MAX);
    }

    pub fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes + 1);
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    #[must_use]
    pub fn batch(&self) -> &[u8] {
        &self.0[HEADER_BYTES..]
    }

    /// Completes this frame, which is one log batch plus its header, and passes it to `write`.
    /// Returns the result of `write`.
    ///
    /// `previous` is the log position of the preceding batch, and `salt` seeds the header's
    /// checksum. `write` receives the frame's own position and its bytes.
    pub(super) fn sealed<R>(
        &mut self,
        salt: u32,
        previous: Position,
        write: impl FnOnce(Position, &[u8]) -> R,
    ) -> R {
        let number = previous.number + 1;
        let (header, batch) = self.0.split_at_mut(HEADER_BYTES);
        header[..4].copy_from_slice(&MAGIC);
        header[4..12].copy_from_slice(&number.to_le_bytes());
        header[12..20].copy_from_slice(&(batch.len() as u64).to_le_bytes());
        header[20..24].copy_from_slice(&previous.checksum.to_le_bytes());
        header[24..28].copy_from_slice(&crc32c::crc32c(batch).to_le_bytes());
        let checksum = crc32c::crc32c_append(salt, &header[..28]);
        header[28..].copy_from_slice(&checksum.to_le_bytes());
        self.0.push(LAST_BYTE);
        let written = write(Position { number, checksum }, &self.0);
        self.0.pop();
        written
    }
}

/// Returns whether a frame in `bytes` starts or ends with a zero, which no written frame does.
/// `bytes` must start at a frame, and may end inside one.
pub(super) fn has_erased_frame(mut bytes: &[u8]) -> bool {
    let last_index = |frame: &[u8]| {
        let length = frame.strip_prefix(&MAGIC)?.get(8..)?.first_chunk::<8>()?;
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        length.checked_add(HEADER_BYTES)
    };
    while let Some(last) = last_index(bytes).filter(|last| *last < bytes.len()) {
        if bytes[last] == 0 {
            return true;
        }
        bytes = &bytes[last + 1..];
    }
    bytes.first() == Some(&0)
}

/// A frame header whose checksum has been verified.
pub(super) struct Header {
    pub(super) position: Position,
    pub(super) previous_checksum: u32,
    /// The length of the whole frame including its header, in bytes.
    pub(super) length: usize,
    batch_checksum: u32,
}

impl Header {
    /// Parses the frame header at the start of `bytes`. Returns `None` if there is no valid header.
    pub(super) fn read(salt: u32, bytes: &[u8]) -> Option<Self> {
        let (number, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (previous_checksum, rest) = rest.split_first_chunk()?;
        let (batch_checksum, rest) = rest.split_first_chunk()?;
        let checksum = u32::from_le_bytes(*rest.first_chunk()?);
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        (crc32c::crc32c_append(salt, &bytes[..28]) == checksum).then_some(Self {
            position: Position {
                number: u64::from_le_bytes(*number),
                checksum,
            },
            previous_checksum: u32::from_le_bytes(*previous_checksum),
            length: length.checked_add(HEADER_BYTES + 1)?,
            batch_checksum: u32::from_le_bytes(*batch_checksum),
        })
    }

    /// Returns the batch that follows this header in `bytes`, or `None` if it is incomplete or
    /// damaged.
    pub(super) fn batch<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let batch = bytes
            .get(HEADER_BYTES..self.length)?
            .strip_suffix(&[LAST_BYTE])?;
        if canary("ignore-frame-checksum") {
            return Some(batch);
        }
        (crc32c::crc32c(batch) == self.batch_checksum).then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erased_frame_is_found_between_intact_frames() {
        let mut frame = Frame::default();
        frame.push(&[0; 40]);
        let previous = Position {
            number: 0,
            checksum: 0,
        };
        let one = frame.sealed(7, previous, |_, bytes| bytes.to_vec());
        let log = one.repeat(3);
        for end in 0..=log.len() {
            assert!(!has_erased_frame(&log[..end]), "{end}");
        }
        for start in one.len()..2 * one.len() {
            let mut damaged = log.clone();
            damaged[start..2 * one.len()].fill(0);
            let is_inside_magic = (1..MAGIC.len()).contains(&(start - one.len()));
            assert!(is_inside_magic || has_erased_frame(&damaged), "{start}");
        }
    }
}
