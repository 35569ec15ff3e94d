//! What outlives a host's process.

mod disk;
mod file;
mod tables;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_manager::{Clock, ManualClock};
use oncue_store::backup::{Reader, RestoreError};
use oncue_store::cluster::Member;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, Follower, OpenError};
use oncue_store::random::Random;
use oncue_store::tables::{MapTables, Rows, Space, Tables};

pub(crate) use self::disk::{SimulatedDisk, with_slow_syncs};
use self::tables::SimulatedTables;
use crate::plan::{GUARD_INTERVAL, Setup};

pub(crate) const START: Timestamp = Timestamp(1_000_000_001);
const RESERVE_BYTES: u64 = 1 << 20;
const FREE_BYTES: u64 = 1 << 40;

/// A clone has the same clock, disk and tables.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) disk: SimulatedDisk,
    tables: Arc<SimulatedTables>,
    free_bytes: Arc<AtomicU64>,
    /// What the in-flight file says.
    pub(crate) in_flight: Vec<(QueueName, MessageId)>,
    clock_was_set: bool,
    /// It has booted with a clock that was set, so the next host cannot know the time.
    pub(crate) misleads: bool,
}

impl Machine {
    pub(crate) fn new(seed: u64) -> Self {
        let disk = SimulatedDisk::new(seed);
        Self {
            clock: Arc::new(ManualClock::new(START)),
            tables: Arc::new(SimulatedTables {
                map: MapTables::default(),
                disk: disk.clone(),
            }),
            disk,
            free_bytes: Arc::new(AtomicU64::new(FREE_BYTES)),
            in_flight: Vec::new(),
            clock_was_set: false,
            misleads: false,
        }
    }

    pub(crate) fn open_store(&self, setup: &Setup, seed: u64) -> Result<EmbeddedStore, OpenError> {
        let options = self.options(setup, seed);
        EmbeddedStore::open_on(Arc::new(self.disk.clone()), self.tables.clone(), options)
    }

    pub(crate) fn open_copy(
        &self,
        member: Arc<Member>,
        setup: &Setup,
        seed: u64,
    ) -> Result<Follower, OpenError> {
        let options = EmbeddedOptions {
            guard_interval: Duration::from_millis(GUARD_INTERVAL),
            ..self.options(setup, seed)
        };
        Follower::open_on(
            Arc::new(self.disk.clone()),
            self.tables.clone(),
            member,
            options,
        )
    }

    fn options(&self, setup: &Setup, seed: u64) -> EmbeddedOptions {
        EmbeddedOptions {
            reserve_bytes: RESERVE_BYTES,
            ballast_bytes: 0,
            free_bytes: Some(Arc::clone(&self.free_bytes)),
            window_rows: setup.window_rows,
            layer_bytes: setup.layer_bytes,
            clock: self.clock.clone(),
            random: Random::new(Some(seed)),
            stepped: true,
            ..EmbeddedOptions::default()
        }
    }

    pub(crate) fn replace_disk(&mut self, seed: u64) {
        *self = Self {
            clock: Arc::clone(&self.clock),
            ..Self::new(seed)
        };
    }

    /// The same machine with a snapshot of its disk and tables.
    pub(crate) fn copy(&self) -> Self {
        let (disk, map) = (self.disk.copy(), self.tables.map.clone());
        let tables = Arc::new(SimulatedTables {
            map,
            disk: disk.clone(),
        });
        Self {
            disk,
            tables,
            ..self.clone()
        }
    }

    /// Fills a new disk from a backup.
    pub(crate) fn restore(
        &mut self,
        file: &[u8],
        setup: &Setup,
        seed: u64,
    ) -> Result<(), RestoreError> {
        self.replace_disk(seed);
        EmbeddedStore::restore_into(
            || self.open_store(setup, seed),
            &mut Reader::open(file)?,
            |_| {},
        )
    }

    /// Bytes of the keys and rows in the tables.
    pub(crate) fn table_bytes(&self) -> u64 {
        let scan = |space| self.tables.scan(space, &[], &[u8::MAX; 32]).flatten();
        let rows = Space::ALL.into_iter().flat_map(scan);
        rows.map(|(key, row)| (key.len() + row.map_or(0, |row| row.len())) as u64)
            .sum()
    }

    /// One keyspace is as if it had never been written.
    pub(crate) fn lose_table(&mut self, chance: &mut Rng) {
        let (old, map, lost) = (
            &self.tables.map,
            MapTables::default(),
            chance.choice(Space::ALL),
        );
        for space in Space::ALL.into_iter().filter(|space| Some(*space) != lost) {
            let pairs = old.scan(space, &[], &[u8::MAX; 32]).flatten();
            let mut rows: Vec<_> = pairs.map(|(key, row)| (key, row.ok())).collect();
            while map.version(space) < old.version(space) {
                map.ingest(space, &std::mem::take(&mut rows))
                    .expect("a map takes rows");
            }
        }
        let disk = self.disk.clone();
        self.tables = Arc::new(SimulatedTables { map, disk });
    }

    /// How many bodies the tables hold.
    pub(crate) fn bodies(&self) -> usize {
        self.tables.scan(Space::Body, &[], &[u8::MAX]).count()
    }

    pub(crate) fn set_clock(&mut self, by: i64) {
        self.clock
            .set(Timestamp(self.clock.now().0.saturating_add_signed(by)));
        self.clock_was_set = true;
    }

    pub(crate) fn fill_disk(&self, completely: bool) {
        self.free_bytes.store(0, Ordering::Relaxed);
        self.disk.state().is_full = completely;
    }

    pub(crate) fn free_disk(&self) {
        self.free_bytes.store(FREE_BYTES, Ordering::Relaxed);
        self.disk.state().is_full = false;
    }

    /// Ends the faults of the disk, those to come too.
    pub(crate) fn heal(&self) {
        self.free_disk();
        let mut disk = self.disk.state();
        (disk.fails_after, disk.dies_after) = (None, None);
    }

    pub(crate) fn cut_power(&mut self) {
        self.disk.state().cut_power();
        self.clock.reboot();
        self.in_flight.clear();
        self.misleads = self.clock_was_set;
    }
}
