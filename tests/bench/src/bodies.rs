//! Bodies of 1 KiB. Where a store compresses, one repeated letter would flatter it.

use bytes::Bytes;
use fastrand::Rng;

pub(crate) const LENGTH: usize = 1024;

/// Together more than a compressor looks back.
const KINDS: usize = 256;

pub(crate) struct Bodies(Vec<Bytes>);

impl Bodies {
    /// One for all.
    pub(crate) fn constant() -> Self {
        Self(vec![Bytes::from_static(&[b'x'; LENGTH])])
    }

    /// As encrypted ones are.
    pub(crate) fn random() -> Self {
        Self::drawn(|random| (0..LENGTH).map(|_| random.u8(..)).collect())
    }

    /// Lines of an order, with random values.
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
