//! SHA-256 digests, which identify components in the archive, the cache and the API.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::sync::Arc;

// On processors without SHA instructions, ring is faster than sha2, and components are large.
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The number of hexadecimal digits in a digest.
const LENGTH: usize = 64;
/// The number of digits in an abbreviated digest.
const SHORT: usize = 12;
/// The size of the buffer for hashing a file, in bytes.
const PIECE: usize = 64 << 10;

/// A SHA-256 digest, as 64 lower-case hexadecimal digits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(Arc<str>);

impl Digest {
    /// Computes the digest of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let mut hash = Context::new(&SHA256);
        hash.update(bytes);
        Self::finish(hash)
    }

    /// Computes the digest of a file without loading all of it into memory.
    pub(super) fn of_file(path: &Path) -> io::Result<Self> {
        let mut file = BufReader::with_capacity(PIECE, File::open(path)?);
        let mut hash = Context::new(&SHA256);
        while !file.fill_buf()?.is_empty() {
            hash.update(file.buffer());
            file.consume(file.buffer().len());
        }
        Ok(Self::finish(hash))
    }

    fn finish(hash: Context) -> Self {
        let mut text = String::with_capacity(LENGTH);
        for byte in hash.finish().as_ref() {
            for digit in [byte >> 4, byte & 15] {
                text.push(char::from_digit(u32::from(digit), 16).expect("four bits are a digit"));
            }
        }
        Self(text.into())
    }

    /// Parses a digest. Returns `None` unless `text` is 64 lower-case hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_digit = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
        (text.len() == LENGTH && text.bytes().all(is_digit)).then(|| Self(text.into()))
    }

    /// Returns all 64 hexadecimal digits.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the first 12 digits, for use in messages.
    #[must_use]
    pub fn short(&self) -> &str {
        &self.0[..SHORT]
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.short())
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).ok_or_else(|| serde::de::Error::custom("not a SHA-256 digest"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_what_sha256sum_prints() {
        let wanted = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let digest = Digest::of(b"abc");
        assert_eq!(digest.as_str(), wanted);
        assert_eq!(Digest::parse(wanted), Some(digest.clone()));
        assert_eq!(digest.short(), "ba7816bf8f01");
        for text in ["", "ba78", &wanted.to_uppercase(), &format!("{wanted}0")] {
            assert_eq!(Digest::parse(text), None, "{text}");
        }
    }
}
