//! Frames in order and once each, over exchanges that may be lost, repeated or late.
//!
//! Bytes are numbered, and sent until they are acknowledged. A frame is its length in four bytes
//! and then MessagePack.

use bytes::{Buf, Bytes, BytesMut};
use oncue_core::canary::canary;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{MAX_EXCHANGE_BYTES, Segment};

/// Bytes of a stream in one exchange.
pub(crate) const SEGMENT_BYTES: usize = MAX_EXCHANGE_BYTES / 2;

/// The same until a link has shown that it carries more in time.
pub(crate) const FIRST_SEGMENT_BYTES: usize = 64 << 10;

/// Levels of nesting in a frame.
const MAX_DEPTH: usize = 32;

/// The other end has broken the protocol.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Violation(pub(crate) &'static str);

/// One end of both streams. Its user bounds what it writes.
#[derive(Default)]
pub struct Stream {
    /// Written and not acknowledged.
    outgoing: BytesMut,
    acknowledged: u64,
    /// Received and not read.
    incoming: BytesMut,
    received: u64,
}

impl Stream {
    /// Appends a frame. One that cannot be encoded goes as an empty one, which the other end
    /// refuses: none is skipped in silence.
    pub fn write(&mut self, frame: &impl Serialize) {
        let encoded = rmp_serde::to_vec_named(frame).unwrap_or_default();
        let length = u32::try_from(encoded.len()).unwrap_or(0);
        self.outgoing.extend_from_slice(&length.to_be_bytes());
        self.outgoing.extend_from_slice(&encoded[..length as usize]);
    }

    /// Bytes that the other end is not known to have.
    pub(crate) fn backlog(&self) -> usize {
        self.outgoing.len()
    }

    /// Bytes that it has.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// What to send next.
    #[must_use]
    pub fn segment(&self) -> Segment {
        self.segment_of(SEGMENT_BYTES)
    }

    pub(crate) fn segment_of(&self, max_bytes: usize) -> Segment {
        let length = self.backlog().min(max_bytes);
        Segment {
            bytes: Bytes::copy_from_slice(&self.outgoing[..length]),
            ..self.receipt()
        }
    }

    /// A segment that only acknowledges.
    pub(crate) fn receipt(&self) -> Segment {
        Segment {
            offset: self.acknowledged,
            bytes: Bytes::new(),
            received: self.received,
        }
    }

    /// Takes what is new in a segment.
    ///
    /// # Errors
    /// It leaves a gap, or acknowledges what was never written.
    pub fn accept(&mut self, segment: &Segment) -> Result<(), Violation> {
        let done = segment.received.saturating_sub(self.acknowledged);
        if done > self.backlog() as u64 || segment.offset > self.received {
            return Err(Violation("its bytes are out of sequence"));
        }
        consume(&mut self.outgoing, done as usize);
        self.acknowledged += done;
        let known = (self.received - segment.offset).min(segment.bytes.len() as u64);
        let (known, new) = segment.bytes.split_at(known as usize);
        if canary("repeated-bytes-taken-again") {
            self.incoming.extend_from_slice(known);
        }
        self.incoming.extend_from_slice(new);
        self.received += new.len() as u64;
        Ok(())
    }

    /// The next frame and its length, if all of it is there.
    ///
    /// # Errors
    /// It is longer than `max_bytes`, or not understood.
    pub fn read<T: DeserializeOwned>(
        &mut self,
        max_bytes: u64,
    ) -> Result<Option<(T, u64)>, Violation> {
        let Some((length, rest)) = self.incoming.split_first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length);
        if u64::from(length) > max_bytes {
            return Err(Violation("it sent a frame that is too large"));
        }
        let Some(encoded) = rest.get(..length as usize) else {
            return Ok(None);
        };
        let mut decoder = rmp_serde::Deserializer::from_read_ref(encoded);
        decoder.set_max_depth(MAX_DEPTH);
        // The decoder's words may quote a body.
        let frame = T::deserialize(&mut decoder).map_err(|_quoting| {
            Violation("it sent a frame that is not understood; run one version on both machines")
        })?;
        consume(&mut self.incoming, size_of::<u32>() + length as usize);
        Ok(Some((frame, length.into())))
    }
}

/// Drops the first bytes, and with the last one the memory that a large frame took.
fn consume(buffer: &mut BytesMut, bytes: usize) {
    buffer.advance(bytes);
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
}
