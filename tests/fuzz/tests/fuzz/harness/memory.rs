//! A global allocator that tracks the peak heap usage of all threads.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The heap size in bytes at which the process aborts, to protect the machine.
const HELD_MAX: usize = 2 << 30;

static HELD: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Counts an allocation of `size` bytes and calls `allocate`. Returns null if the heap limit would
/// be exceeded.
fn counted(size: usize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
    let held = HELD.fetch_add(size, Relaxed) + size;
    PEAK.fetch_max(held, Relaxed);
    let pointer = if held <= HELD_MAX {
        allocate()
    } else {
        std::ptr::null_mut()
    };
    if pointer.is_null() {
        HELD.fetch_sub(size, Relaxed);
    }
    pointer
}

#[expect(unsafe_code, reason = "an allocator cannot be written without it")]
// SAFETY: Every method returns null or passes its arguments unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller upholds this method's contract.
        counted(layout.size(), || unsafe { System.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller upholds this method's contract.
        counted(layout.size(), || unsafe { System.alloc_zeroed(layout) })
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.fetch_sub(layout.size(), Relaxed);
        // SAFETY: The caller upholds this method's contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Runs `work`, and returns its result and the peak number of bytes that it added to the heap.
pub(crate) fn peak_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = HELD.load(Relaxed);
    PEAK.store(before, Relaxed);
    let result = work();
    (result, PEAK.load(Relaxed).saturating_sub(before))
}
