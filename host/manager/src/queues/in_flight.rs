//! The in-flight file: which messages handlers are working on, written before each run and never
//! synced.
//!
//! It is memory-mapped, so what is written survives the death of the process (that is what an
//! attempt must be recorded against); it does not survive a power cut, and need not: then the
//! kernel lost the attempt with the machine, and no message. Recovery reads it after an unclean end
//! (see [`crate::scheduler::recovery`]).

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use memmap2::MmapMut;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::trigger::TaskId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Messages that can be marked at once. More tasks than this run unmarked: their messages are then
/// not suspects after a crash, which loses a diagnosis and no message.
const SLOTS: usize = 8192;

/// The same without a file.
const SLOTS_IN_MEMORY: usize = 256;

/// Bytes of one slot: a used flag, the length of the queue's name, the interrupted count,
/// origin, sequence, the name, the task.
const SLOT: usize = 160;

const USED: usize = 0;
const NAME_LENGTH: usize = 1;
const INTERRUPTED: usize = 2;
const ORIGIN: usize = 4;
const SEQUENCE: usize = 8;
const NAME: usize = 16;
/// After the longest name. Zero in a file of an older version.
const TASK: usize = SLOT - 8;

/// A message that a handler works on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub queue: QueueName,
    pub id: MessageId,
    /// The low byte of its interrupted count then. Once that has risen, the mark is used up.
    pub interrupted: u8,
    /// The task that holds it; older versions do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
}

/// The file, or nothing for a volatile manager.
#[derive(Debug)]
pub struct InFlight(Option<Mutex<Slots>>);

#[derive(Debug)]
struct Slots {
    map: MmapMut,
    free: Vec<u32>,
    /// False once the host was asked to stop: a mark then leaves its used flag down.
    marks_suspects: bool,
}

impl InFlight {
    /// No file: nothing is marked.
    #[must_use]
    pub fn none() -> Self {
        Self(None)
    }

    /// Opens or makes the file, and answers what was in flight when the process that wrote it
    /// ended.
    ///
    /// # Errors
    /// The file cannot be made or mapped.
    pub fn open(path: &Path) -> io::Result<(Self, Vec<Mark>)> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        file.set_len((SLOTS * SLOT) as u64)?;
        #[expect(
            unsafe_code,
            reason = "the file is in the data directory, which one process locks; it is never cut"
        )]
        // SAFETY: the mapping is private to this process by the data directory's lock.
        let mut map = unsafe { MmapMut::map_mut(&file)? };
        let found = marked(&map);
        map.fill(0);
        Ok((Self::over(map), found))
    }

    /// What stands in the file, which is left as it is. Nothing if it cannot be read.
    #[must_use]
    pub fn peek(path: &Path) -> Vec<Mark> {
        marked(&std::fs::read(path).unwrap_or_default())
    }

    /// Marks that end with the process, for a simulation.
    pub(crate) fn in_memory() -> io::Result<Self> {
        MmapMut::map_anon(SLOTS_IN_MEMORY * SLOT).map(Self::over)
    }

    fn over(map: MmapMut) -> Self {
        Self(Some(Mutex::new(Slots {
            free: (0..(map.len() / SLOT) as u32).rev().collect(),
            map,
            marks_suspects: true,
        })))
    }

    /// The messages that are marked now.
    pub(crate) fn marked(&self) -> Vec<Mark> {
        let slots = self.0.as_ref();
        slots.map_or_else(Vec::new, |slots| marked(&slots.lock().map))
    }

    /// Marks a message as in flight; answers its slot.
    pub fn mark(
        &self,
        queue: &QueueName,
        id: MessageId,
        interrupted: u32,
        task: TaskId,
    ) -> Option<u32> {
        let mut slots = self.0.as_ref()?.lock();
        let number = slots.free.pop()?;
        let used = u8::from(slots.marks_suspects);
        let start = number as usize * SLOT;
        let slot = slots.map.get_mut(start..start + SLOT)?;
        let name = queue.as_str().as_bytes();
        slot.get_mut(NAME..NAME + name.len())?.copy_from_slice(name);
        slot.get_mut(SEQUENCE..NAME)?
            .copy_from_slice(&id.sequence.0.to_le_bytes());
        slot.get_mut(ORIGIN..SEQUENCE)?
            .copy_from_slice(&id.origin.to_le_bytes());
        *slot.get_mut(NAME_LENGTH)? = u8::try_from(name.len()).ok()?;
        *slot.get_mut(INTERRUPTED)? = interrupted as u8;
        slot.get_mut(TASK..SLOT)?
            .copy_from_slice(&task.0.to_le_bytes());
        // The flag last: a process that dies in between leaves an empty slot.
        *slot.get_mut(USED)? = used;
        Some(number)
    }

    /// The host was asked to stop: however it ends from here on, no message is the cause. Voids
    /// the marks that are there and those to come.
    pub fn clear_suspects(&self) {
        let Some(slots) = &self.0 else { return };
        let mut slots = slots.lock();
        slots.marks_suspects = false;
        let flags = slots.map.iter_mut().skip(USED).step_by(SLOT);
        flags.filter(|used| **used != 0).for_each(|used| *used = 0);
    }

    /// True when no message can be marked before another mark is taken away.
    pub fn is_full(&self) -> bool {
        let slots = self.0.as_ref();
        slots.is_some_and(|slots| slots.lock().free.is_empty())
    }

    /// Takes the mark away: the message is settled or released.
    pub fn clear(&self, slot: Option<u32>) {
        if let (Some(number), Some(slots)) = (slot, &self.0) {
            let mut slots = slots.lock();
            if let Some(used) = slots.map.get_mut(number as usize * SLOT) {
                *used = 0;
            }
            slots.free.push(number);
        }
    }
}

fn marked(map: &[u8]) -> Vec<Mark> {
    let slots = map.chunks_exact(SLOT);
    let used = slots.filter(|slot| slot.get(USED) == Some(&1));
    used.filter_map(read).collect()
}

fn read(slot: &[u8]) -> Option<Mark> {
    let length = usize::from(*slot.get(NAME_LENGTH)?);
    let name = std::str::from_utf8(slot.get(NAME..NAME + length)?).ok()?;
    let origin = u32::from_le_bytes(slot.get(ORIGIN..SEQUENCE)?.try_into().ok()?);
    let sequence = u64::from_le_bytes(slot.get(SEQUENCE..NAME)?.try_into().ok()?);
    let task = u64::from_le_bytes(slot.get(TASK..SLOT)?.try_into().ok()?);
    let id = MessageId {
        origin,
        sequence: Sequence(sequence),
    };
    Some(Mark {
        queue: QueueName::new(name).ok()?,
        id,
        interrupted: *slot.get(INTERRUPTED)?,
        task: (task != 0).then_some(TaskId(task)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_in_flight_is_read_back_and_what_was_cleared_is_not() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("in-hand");
        let queue = QueueName::new("orders").expect("name");
        let id = |n| MessageId {
            origin: 7,
            sequence: Sequence(n),
        };
        {
            let (file, before) = InFlight::open(&path).expect("open");
            assert!(before.is_empty());
            let first = file.mark(&queue, id(1), 0, TaskId(8));
            file.mark(&queue, id(2), 3, TaskId(9));
            file.clear(first);
            // Dropped without clearing: as a killed process leaves it.
        }
        let (_, after) = InFlight::open(&path).expect("open again");
        assert_eq!(
            after,
            [Mark {
                queue,
                id: id(2),
                interrupted: 3,
                task: Some(TaskId(9))
            }]
        );
        let (_, third) = InFlight::open(&path).expect("open a third time");
        assert!(third.is_empty(), "read once, then forgotten");
    }
}
