//! The global allocator, and how long it retains freed memory. The reasons are in
//! `host/docs/architecture.md`.

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_option_set_default, mi_option_t};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// A wrapper around mimalloc that records failed allocations. A failed allocation aborts the
/// process, and the record keeps a running plugin from being blamed for that crash.
struct Allocator;

fn reported(allocation: *mut u8) -> *mut u8 {
    if allocation.is_null() {
        oncue_runtime::crashes::note_failed_allocation();
    }
    allocation
}

#[expect(unsafe_code, reason = "the trait is unsafe")]
// SAFETY: every method passes its arguments to mimalloc and returns the result unchanged.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        reported(unsafe { MiMalloc.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        reported(unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        reported(unsafe { MiMalloc.realloc(pointer, layout, size) })
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }
}

/// How long the allocator keeps freed memory before returning it to the operating system, in
/// milliseconds. The store fills its next memtable within this time, so it can reuse the same
/// pages.
const KEPT_MILLIS: std::ffi::c_long = 10_000;

/// The numeric id of mimalloc 3's `mi_option_purge_delay` option. The Rust bindings have no
/// constant for it.
const PURGE_DELAY: mi_option_t = 15;

/// Sets the allocator's purge delay, unless `MIMALLOC_PURGE_DELAY` overrides it. Call this once,
/// before any other thread starts.
pub(crate) fn keep_memory() {
    #[expect(
        unsafe_code,
        reason = "the crate has no safe call for the allocator's options"
    )]
    // SAFETY: it stores a number under an option's number, which it checks itself; no other thread
    // runs yet.
    unsafe {
        mi_option_set_default(PURGE_DELAY, KEPT_MILLIS);
    }
}

#[cfg(test)]
mod tests {
    use libmimalloc_sys::mi_option_get;

    use super::*;

    #[test]
    fn the_option_is_the_delay_and_is_set() {
        #[expect(unsafe_code, reason = "as above")]
        // SAFETY: as above; it reads a number.
        let get = || unsafe { mi_option_get(PURGE_DELAY) };
        if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
            assert_eq!(
                get(),
                1000,
                "what mimalloc 3 has by itself: another number is another option"
            );
            keep_memory();
            assert_eq!(get(), KEPT_MILLIS);
        }
    }
}
