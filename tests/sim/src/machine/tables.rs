//! An ordered map in place of the engine, with the faults of the disk.

use std::io;
use std::sync::Arc;

use oncue_store::tables::{MapTables, Pairs, Rows, Size, Slice, Space, Tables};

use super::disk::{SimulatedDisk, take_time};

pub(super) struct SimulatedTables {
    pub(super) map: MapTables,
    pub(super) disk: SimulatedDisk,
}

impl SimulatedTables {
    /// A write that fails has happened whole or not at all.
    fn write(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        take_time();
        let mut disk = self.disk.alive()?;
        disk.grow()?;
        let result = disk.call("fold fails");
        if result.is_ok() || disk.rng.bool() {
            write()?;
        }
        result
    }
}

impl Rows for SimulatedTables {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>> {
        self.map.get(space, key)
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs {
        self.map.scan(space, start, end)
    }
}

impl Tables for SimulatedTables {
    fn ingest(&self, space: Space, rows: &[(Slice, Option<Slice>)]) -> io::Result<()> {
        self.write(|| self.map.ingest(space, rows))
    }

    fn clear(&self, space: Space) -> io::Result<()> {
        self.write(|| self.map.clear(space))
    }

    fn snapshot(&self) -> Arc<dyn Rows> {
        self.map.snapshot()
    }

    fn version(&self, space: Space) -> u64 {
        self.map.version(space)
    }

    fn size(&self, space: Space) -> Size {
        self.map.size(space)
    }
}
