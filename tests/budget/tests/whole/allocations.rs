//! A global allocator that counts allocations and delegates them to the system allocator.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// An allocator that counts the allocations of all threads.
struct Counting;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);
static LARGE: AtomicU64 = AtomicU64::new(0);
static FREED: AtomicU64 = AtomicU64::new(0);

/// The size in bytes from which an allocation is assumed to hold a copy of a message body.
static LARGE_FROM: AtomicUsize = AtomicUsize::new(usize::MAX);

#[global_allocator]
static COUNTING: Counting = Counting;

fn count(size: usize) {
    ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
    BYTES.fetch_add(size as u64, Ordering::Relaxed);
    if size >= LARGE_FROM.load(Ordering::Relaxed) {
        LARGE.fetch_add(1, Ordering::Relaxed);
    }
}

#[expect(
    unsafe_code,
    reason = "an allocator is unsafe by its trait; each call goes to the system's as it came"
)]
// SAFETY: Every method passes its arguments unchanged to the system allocator, which upholds the
// trait's contract. Counting only touches atomics.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: The caller upholds this method's contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: The caller upholds this method's contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        FREED.fetch_add(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: The caller upholds this method's contract.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        FREED.fetch_add(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: The caller upholds this method's contract.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// A lock that each test holds while it runs, because the counters include all threads.
pub(crate) static ALONE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

/// A snapshot of the allocation counters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counts {
    /// The number of allocations, including reallocations.
    pub(crate) allocations: u64,
    pub(crate) bytes: u64,
    /// The number of allocations that are large enough to hold a message body.
    pub(crate) large: u64,
}

/// Returns the allocation counts since the start of the process.
pub(crate) fn counts() -> Counts {
    Counts {
        allocations: ALLOCATIONS.load(Ordering::Relaxed),
        bytes: BYTES.load(Ordering::Relaxed),
        large: LARGE.load(Ordering::Relaxed),
    }
}

/// Returns the number of bytes that are currently allocated.
pub(crate) fn live() -> u64 {
    let freed = FREED.load(Ordering::Relaxed);
    BYTES.load(Ordering::Relaxed).saturating_sub(freed)
}

/// Sets the size in bytes from which an allocation counts as large.
pub(crate) fn large_from(bytes: usize) {
    LARGE_FROM.store(bytes, Ordering::Relaxed);
}
