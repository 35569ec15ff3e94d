//! Injects disk faults. This test binary defines `fsync`, `fdatasync` and the write calls itself,
//! so it also intercepts the calls of the LSM library, which has no fail points.

#![expect(unsafe_code, reason = "stands in for four functions of the C library")]

use std::ffi::{c_int, c_void};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::io::Errno;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Fsync,
    Fdatasync,
    Write,
}

struct Fault {
    call: Call,
    under: PathBuf,
    passes: u64,
    error: Errno,
}

static FAULTS: Mutex<Vec<Fault>> = Mutex::new(Vec::new());

/// Makes one call on a file, or on any file in a folder, fail after `passes` successful ones. Later
/// calls succeed again, as they do on Linux.
pub fn fail_once(call: Call, under: &Path, passes: u64, error: Errno) {
    let under = under.canonicalize().unwrap();
    FAULTS.lock().push(Fault {
        call,
        under,
        passes,
        error,
    });
}

/// Returns whether all faults that were set up for a folder have occurred.
pub fn has_failed(folder: &Path) -> bool {
    let folder = folder.canonicalize().unwrap();
    !FAULTS
        .lock()
        .iter()
        .any(|fault| fault.under.starts_with(&folder))
}

fn due(call: Call, descriptor: c_int) -> Option<Errno> {
    let mut faults = FAULTS.lock();
    faults.iter().find(|fault| fault.call == call)?;
    let path = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()?;
    let meant = |fault: &Fault| fault.call == call && path.starts_with(&fault.under);
    let place = faults.iter().position(meant)?;
    if faults[place].passes > 0 {
        faults[place].passes -= 1;
        return None;
    }
    Some(faults.remove(place).error)
}

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
}

/// Fails a system call if a fault is due, and otherwise runs `real`, which must use rustix to
/// bypass the C library.
fn intercept<T>(
    call: Call,
    descriptor: c_int,
    real: impl FnOnce(BorrowedFd<'_>) -> Result<T, Errno>,
) -> Option<T> {
    // SAFETY: the caller of the C function keeps the descriptor open during the call.
    let file = unsafe { BorrowedFd::borrow_raw(descriptor) };
    let result = due(call, descriptor).map_or_else(|| real(file), Err);
    // SAFETY: the C library's pointer to this thread's errno is always valid.
    result
        .inspect_err(|error| unsafe { *__errno_location() = error.raw_os_error() })
        .ok()
}

#[unsafe(no_mangle)]
extern "C" fn fsync(descriptor: c_int) -> c_int {
    intercept(Call::Fsync, descriptor, |file| rustix::fs::fsync(file)).map_or(-1, |()| 0)
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    intercept(Call::Fdatasync, descriptor, |file| {
        rustix::fs::fdatasync(file)
    })
    .map_or(-1, |()| 0)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn write(descriptor: c_int, bytes: *const c_void, length: usize) -> isize {
    // SAFETY: the caller passes `length` readable bytes.
    let bytes = unsafe { std::slice::from_raw_parts(bytes.cast(), length) };
    intercept(Call::Write, descriptor, |file| {
        rustix::io::write(file, bytes)
    })
    .map_or(-1, usize::cast_signed)
}

/// Replaces the C library's `pwrite64`. A call that fails still writes the first half of its bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(
    descriptor: c_int,
    bytes: *const c_void,
    length: usize,
    offset: u64,
) -> isize {
    // SAFETY: the caller passes `length` readable bytes, and keeps the descriptor open.
    let (bytes, file) = unsafe {
        (
            std::slice::from_raw_parts(bytes.cast(), length),
            BorrowedFd::borrow_raw(descriptor),
        )
    };
    let written = intercept(Call::Write, descriptor, |file| {
        rustix::io::pwrite(file, bytes, offset)
    });
    if written.is_none() {
        let _ = rustix::io::pwrite(file, &bytes[..length / 2], offset);
    }
    written.map_or(-1, usize::cast_signed)
}
