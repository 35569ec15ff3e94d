//! Generates 1 KiB message bodies. Varied bodies matter for a store that compresses, because a
//! repeated character would make it look faster than it is.

use bytes::Bytes;
use fastrand::Rng;

pub(crate) const LENGTH: usize = 1024;

/// The number of distinct bodies. Their total size exceeds a compressor's window.
const KINDS: usize = 256;

pub(crate) struct Bodies(Vec<Bytes>);

impl Bodies {
    /// Returns a single body that consists of one repeated character.
    pub(crate) fn constant() -> Self {
        Self(vec![Bytes::from_static(&[b'x'; LENGTH])])
    }

    /// Returns bodies of random bytes, which are as incompressible as encrypted data.
    pub(crate) fn random() -> Self {
        Self::drawn(|random| (0..LENGTH).map(|_| random.u8(..)).collect())
    }

    /// Returns JSON orders with random values.
    pub(crate) fn json() -> Self {
        Self::drawn(|random| {
            let mut text = format!(r#"{{"order":"{:032x}","lines":["#, random.u128(..));
            while text.len() < LENGTH {
                text += &format!(
                    r#"{{"article":"A-{}","quantity":{},"unit-price":{}}},"#,
                    random.u32(..1_000_000),
                    random.u8(..20),
                    random.u16(..)
                );
            }
            text.into_bytes()
        })
    }

    fn drawn(draw: impl Fn(&mut Rng) -> Vec<u8>) -> Self {
        let mut random = Rng::with_seed(1);
        let bodies = (0..KINDS).map(|_| Bytes::from(draw(&mut random)).slice(..LENGTH));
        Self(bodies.collect())
    }

    pub(crate) fn get(&self, number: usize) -> Bytes {
        self.0[number % self.0.len()].clone()
    }
}
