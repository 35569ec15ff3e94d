//! A disk that keeps only what POSIX promises, and fails on request.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;

use fastrand::Rng;
use oncue_store::disk::{Disk, DiskFile};
use parking_lot::{Mutex, MutexGuard};

use super::file::File;

thread_local! {
    /// Not a field of the disk, which must be `Send`.
    static MEANWHILE: Cell<Option<Box<dyn Fn()>>> = const { Cell::new(None) };
}

/// Runs `work`, and `meanwhile` inside each of its syncs: a real sync takes time, in which the
/// other threads go on.
pub(crate) fn with_slow_syncs<T>(meanwhile: Box<dyn Fn()>, work: impl FnOnce() -> T) -> T {
    MEANWHILE.set(Some(meanwhile));
    let result = work();
    MEANWHILE.take();
    result
}

pub(super) fn take_time() {
    if let Some(meanwhile) = MEANWHILE.take() {
        meanwhile();
        MEANWHILE.set(Some(meanwhile));
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SimulatedDisk(Arc<Mutex<DiskState>>);

#[derive(Clone, Debug)]
pub(crate) struct DiskState {
    pub(crate) rng: Rng,
    /// No file can grow.
    pub(crate) is_full: bool,
    /// One call fails, after so many.
    pub(crate) fails_after: Option<u32>,
    /// The process dies in a call, after so many.
    pub(crate) dies_after: Option<u32>,
    /// Every call fails, and does nothing.
    pub(crate) is_dead: bool,
    /// The calls that have failed since this was last emptied.
    pub(crate) failed: Vec<&'static str>,
    files: Vec<File>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
}

impl SimulatedDisk {
    pub(super) fn new(seed: u64) -> Self {
        // An earlier run may have left it by a panic, and its host must not be touched.
        std::mem::forget(MEANWHILE.take());
        Self(Arc::new(Mutex::new(DiskState {
            rng: Rng::with_seed(seed),
            is_full: false,
            fails_after: None,
            dies_after: None,
            is_dead: false,
            failed: Vec::new(),
            files: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
        })))
    }

    pub(super) fn copy(&self) -> Self {
        Self(Arc::new(self.state().clone().into()))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// The state, for a process that still lives.
    pub(super) fn alive(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.state();
        match state.is_dead {
            true => Err(io::Error::other("the process is dead")),
            false => Ok(state),
        }
    }
}

fn counts_down(calls: &mut Option<u32>) -> bool {
    let is_now = *calls == Some(0);
    *calls = calls.and_then(|calls| calls.checked_sub(1));
    is_now
}

impl DiskState {
    /// Counts a call, and fails it if its time has come.
    pub(super) fn call(&mut self, what: &'static str) -> io::Result<()> {
        self.is_dead = counts_down(&mut self.dies_after);
        if self.is_dead || counts_down(&mut self.fails_after) {
            self.failed.push(what);
            return Err(io::Error::other("simulated failure"));
        }
        Ok(())
    }

    pub(super) fn grow(&mut self) -> io::Result<()> {
        if self.is_full {
            self.failed.push("no space left");
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Of what was not synced nothing, some or all stays, in no order.
    pub(crate) fn cut_power(&mut self) {
        let (percent, rng) = (self.rng.u8(0..=3) * 34, &mut self.rng);
        let mut arrives = || rng.u8(..100) < percent;
        let names = self.names.keys().chain(self.durable_names.keys());
        for name in names.cloned().collect::<BTreeSet<_>>() {
            if arrives() {
                match self.names.get(&name) {
                    Some(file) => self.durable_names.insert(name, *file),
                    None => self.durable_names.remove(&name),
                };
            }
        }
        self.names = self.durable_names.clone();
        for file in self.names.values() {
            self.files[*file].write_back(&mut arrives);
            self.files[*file].lose_cache();
        }
    }

    /// Flips a bit of a file or cuts it short, the newest more often than others.
    pub(crate) fn damage(&mut self) -> Option<Damage> {
        let used = self
            .names
            .iter()
            .filter(|(_, file)| self.files[**file].size() > 0);
        let (name, &number) = match self.rng.bool() {
            true => used.max_by_key(|(_, file)| **file)?,
            false => self.rng.choice(used.collect::<Vec<_>>())?,
        };
        let file = &mut self.files[number];
        let (byte, copy) = (file.some_byte(&mut self.rng)?, file.clone());
        let what = if self.rng.bool() {
            file.flip(byte);
            format!("a bit flips in byte {byte} of {name}")
        } else {
            file.resize(byte);
            file.write_back(|| true);
            format!("{name} is cut to {byte} bytes")
        };
        Some(Damage { what, number, copy })
    }

    pub(crate) fn restore(&mut self, damage: Damage) {
        self.files[damage.number] = damage.copy;
    }
}

/// What was done to a file, and the file before it.
pub(crate) struct Damage {
    pub(crate) what: String,
    number: usize,
    copy: File,
}

impl Disk for SimulatedDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.alive()?.names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let state = &mut *self.alive()?;
        state.call("open fails")?;
        if !state.names.contains_key(name) {
            state.grow()?;
            state.names.insert(name.to_owned(), state.files.len());
            state.files.push(File::default());
        }
        Ok(Box::new(OpenFile {
            disk: self.clone(),
            file: state.names[name],
        }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.alive()?;
        state.call("removal fails")?;
        state
            .names
            .remove(name)
            .map(drop)
            .ok_or(ErrorKind::NotFound.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut state = self.alive()?;
        state.call("directory sync fails")?;
        state.durable_names = state.names.clone();
        Ok(())
    }
}

struct OpenFile {
    disk: SimulatedDisk,
    file: usize,
}

impl DiskFile for OpenFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.alive()?.files[self.file].size() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let mut state = self.disk.alive()?;
        // Reads are many, and would use up the faults of a start.
        if state.rng.u8(..8) == 0 {
            state.call("read fails")?;
        }
        let file = &state.files[self.file];
        if offset as usize + into.len() > file.size() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        file.read(offset as usize, into);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (mut state, offset) = (self.disk.alive()?, offset as usize);
        let mut result = state.call("write fails");
        if offset + bytes.len() > state.files[self.file].size() {
            result = result.and_then(|()| state.grow());
        }
        let written = match result {
            Ok(()) => bytes.len(),
            Err(_) => state.rng.usize(..bytes.len().max(1)),
        };
        state.files[self.file].write(offset, &bytes[..written]);
        result
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        let mut state = self.disk.alive()?;
        state.call("resize fails")?;
        state.files[self.file].resize(size as usize);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        take_time();
        let state = &mut *self.disk.alive()?;
        let result = state.call("sync fails");
        if !state.is_dead {
            state.files[self.file].write_back(|| result.is_ok() || state.rng.bool());
        }
        result
    }
}
