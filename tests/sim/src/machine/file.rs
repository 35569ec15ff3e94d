//! One file, as the page cache shows it and as the platter has it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fastrand::Rng;

/// Bytes that are written whole or not at all.
const SECTOR: usize = 512;

#[derive(Clone, Debug, Default)]
struct Image {
    size: usize,
    /// Absent ones are zeros.
    sectors: BTreeMap<usize, Vec<u8>>,
}

impl Image {
    fn resize(&mut self, size: usize) {
        self.size = size;
        self.sectors.split_off(&size.div_ceil(SECTOR));
        if let Some(last) = self.sectors.get_mut(&(size / SECTOR)) {
            last[size % SECTOR..].fill(0);
        }
    }

    fn sector(&mut self, number: usize) -> &mut [u8] {
        self.sectors
            .entry(number)
            .or_insert_with(|| vec![0; SECTOR])
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    cached: Image,
    durable: Image,
    dirty: BTreeSet<usize>,
}

/// The sectors that a range touches: the number, the bytes of it, and those of the range.
fn pieces(
    offset: usize,
    length: usize,
) -> impl Iterator<Item = (usize, Range<usize>, Range<usize>)> {
    (offset / SECTOR..(offset + length).div_ceil(SECTOR)).map(move |number| {
        let base = number * SECTOR;
        let (from, to) = (offset.max(base), (offset + length).min(base + SECTOR));
        (number, from - base..to - base, from - offset..to - offset)
    })
}

impl File {
    pub(super) fn size(&self) -> usize {
        self.cached.size
    }

    pub(super) fn read(&self, offset: usize, into: &mut [u8]) {
        for (number, within, part) in pieces(offset, into.len()) {
            let sector = self.cached.sectors.get(&number);
            into[part].copy_from_slice(&sector.map_or(&[0; SECTOR][..], Vec::as_slice)[within]);
        }
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        for (number, within, part) in pieces(offset, bytes.len()) {
            self.cached.size = self.cached.size.max(offset + part.end);
            self.cached.sector(number)[within].copy_from_slice(&bytes[part]);
            self.dirty.insert(number);
        }
    }

    pub(super) fn resize(&mut self, size: usize) {
        let cut = self.cached.sectors.range(size / SECTOR..);
        self.dirty.extend(cut.map(|(number, _)| number));
        self.cached.resize(size);
    }

    /// Writes those dirty sectors that `arrive`, and perhaps the size. All count as clean
    /// afterwards, as on Linux after a failed sync.
    pub(super) fn write_back(&mut self, mut arrives: impl FnMut() -> bool) {
        for number in std::mem::take(&mut self.dirty) {
            if arrives() {
                match self.cached.sectors.get(&number) {
                    Some(bytes) => self.durable.sectors.insert(number, bytes.clone()),
                    None => self.durable.sectors.remove(&number),
                };
            }
        }
        let size = if arrives() {
            self.cached.size
        } else {
            self.durable.size
        };
        self.durable.resize(size);
    }

    pub(super) fn lose_cache(&mut self) {
        self.cached = self.durable.clone();
    }

    /// The place of some byte in a sector that has data.
    pub(super) fn some_byte(&self, rng: &mut Rng) -> Option<usize> {
        let sectors = self.cached.sectors.iter();
        let used: Vec<_> = sectors
            .filter(|(_, bytes)| **bytes != [0; SECTOR])
            .collect();
        let start = rng.choice(used)?.0 * SECTOR;
        Some(rng.usize(start..self.size().min(start + SECTOR)))
    }

    pub(super) fn flip(&mut self, byte: usize) {
        for image in [&mut self.cached, &mut self.durable] {
            image.sector(byte / SECTOR)[byte % SECTOR] ^= 1 << (byte % 8);
        }
    }
}
