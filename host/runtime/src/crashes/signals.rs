//! The signal handler that records a crash. Everything it calls is async-signal-safe: it makes
//! system calls, and neither allocates nor takes a lock.

#![expect(unsafe_code, reason = "there is no safe interface for signal handlers")]

use std::ffi::{CStr, c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{mem, ptr};

use rustix::fs::{CWD, Mode, OFlags, mkdir, openat};

use super::{DIRECTORY, RECORD, RUNNING, VersionTag};

/// The signals that count as a crash caused by a plugin. `SIGBUS` is left out, because it means
/// that a memory-mapped file was truncated or its disk is full.
const SIGNALS: [c_int; 4] = [libc::SIGABRT, libc::SIGSEGV, libc::SIGILL, libc::SIGFPE];

/// The handlers that were installed before ours, in the order of [`SIGNALS`].
static PREVIOUS: OnceLock<[libc::sigaction; SIGNALS.len()]> = OnceLock::new();

/// Whether a crash has been recorded already. This prevents counting one crash twice when a fault
/// signal is followed by an abort.
static IS_RECORDED: AtomicBool = AtomicBool::new(false);

/// Installs the signal handlers that record crashes. Later calls do nothing.
///
/// Call this before the first wasmtime engine is created. wasmtime's own handler then runs first,
/// and forwards only the signals that are not guest traps.
pub(crate) fn install_handlers() {
    PREVIOUS.get_or_init(|| {
        SIGNALS.map(|signal| {
            // SAFETY: all zeros is a valid `sigaction`, both pointers are valid, and `handle` has
            // the signature that `SA_SIGINFO` requires.
            unsafe {
                let mut action: libc::sigaction = mem::zeroed();
                let mut previous: libc::sigaction = mem::zeroed();
                action.sa_sigaction = handle as *const () as libc::sighandler_t;
                action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
                libc::sigaction(signal, &raw const action, &raw mut previous);
                previous
            }
        })
    });
}

extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    // SAFETY: with `SA_SIGINFO` the kernel passes a valid `siginfo_t`. The sender's process id is
    // set when the code is `SI_TKILL`.
    let (is_fault, is_own_abort) = unsafe {
        let code = (*info).si_code;
        let is_own = code == libc::SI_TKILL && (*info).si_pid() == libc::getpid();
        (code > 0, is_own)
    };
    let version = RUNNING.get();
    if (is_fault || is_own_abort)
        && version != VersionTag::NONE
        && let Some(directory) = DIRECTORY.get()
        && !IS_RECORDED.swap(true, Ordering::SeqCst)
    {
        // The process is dying, so a failure cannot be reported.
        let _ = record(directory, version);
    }
    let mut previous = SIGNALS.iter().zip(PREVIOUS.get().into_iter().flatten());
    let previous = previous.find(|(number, _)| **number == signal);
    // SAFETY: these calls are async-signal-safe, and `action` came from `sigaction`.
    unsafe {
        match previous {
            // The instruction faults again after the return. That reaches the previous handler,
            // which reports stack overflows.
            Some((_, action)) if is_fault => libc::sigaction(signal, action, ptr::null_mut()),
            _ => {
                libc::signal(signal, libc::SIG_DFL);
                libc::raise(signal)
            }
        };
    }
}

fn record(directory: &CStr, version: VersionTag) -> rustix::io::Result<()> {
    // It exists already after an earlier crash.
    let _ = mkdir(directory, Mode::RWXU);
    let directory = openat(CWD, directory, OFlags::DIRECTORY, Mode::empty())?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::APPEND;
    let mut buffer = [0; 64];
    // rustix adds the terminating zero on the stack for a name as short as this.
    let name = version.file_name(&mut buffer);
    let file = openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?;
    rustix::io::write(file, RECORD).map(drop)
}
