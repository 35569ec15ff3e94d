//! Each test runs this program again as the process that dies.

use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::Command;
use std::task::{Context, Waker};

use super::*;

const DIRECTORY_VARIABLE: &str = "ONCUE_TEST_CRASH_DIRECTORY";
const VERSION: VersionTag = VersionTag(0xabc);

fn in_a_call(action: impl FnOnce()) {
    let call = pin!(async { action() });
    let polled = pin!(VERSION.attribute(call)).poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_ready());
}

/// Runs `die` in a child process, and returns the signal that ended it and the recorded crashes.
fn outcome(die: impl FnOnce()) -> (Option<i32>, usize) {
    if let Some(directory) = std::env::var_os(DIRECTORY_VARIABLE) {
        let no_core = rustix::process::Rlimit {
            current: Some(0),
            maximum: Some(0),
        };
        rustix::process::setrlimit(rustix::process::Resource::Core, no_core).expect("a limit");
        record_in(Path::new(&directory));
        wasmtime::Engine::new(&crate::pool::settings()).expect("an engine");
        die();
        // A signal that another thread receives takes a moment to end this one.
        loop {
            std::thread::park();
        }
    }
    let directory = tempfile::tempdir().expect("a directory");
    let test = std::thread::current().name().expect("a test").to_owned();
    let child = Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", &test])
        .env(DIRECTORY_VARIABLE, directory.path())
        .output()
        .expect("it runs");
    let file = directory.path().join(DIRECTORY_NAME);
    let file = file.join(OsStr::from_bytes(VERSION.file_name(&mut [0; 64])));
    let records = std::fs::read_to_string(file).unwrap_or_default();
    (child.status.signal(), records.lines().count())
}

#[test]
fn an_abort_during_a_call_is_recorded() {
    let abort = || in_a_call(|| std::process::abort());
    assert_eq!(outcome(abort), (Some(libc::SIGABRT), 1));
}

#[test]
fn a_segmentation_fault_during_a_call_is_recorded() {
    #[expect(unsafe_code, reason = "the test needs a real fault")]
    // SAFETY: the first page is never mapped, so the process ends here.
    let fault = || unsafe { std::ptr::without_provenance_mut::<u8>(8).write_volatile(1) };
    assert_eq!(outcome(|| in_a_call(fault)), (Some(libc::SIGSEGV), 1));
}

#[test]
fn an_abort_between_calls_is_not_recorded() {
    let abort = || {
        in_a_call(|| ());
        std::process::abort()
    };
    assert_eq!(outcome(abort), (Some(libc::SIGABRT), 0));
}

#[test]
fn an_abort_for_lack_of_memory_is_not_recorded() {
    let abort = || {
        note_failed_allocation();
        std::process::abort()
    };
    assert_eq!(outcome(|| in_a_call(abort)), (Some(libc::SIGABRT), 0));
}

/// systemd's watchdog ends a service with `SIGABRT`.
#[test]
fn an_abort_signal_from_another_process_is_not_recorded() {
    let killed = || {
        // Linux prefers the thread that a `kill` names, so the signal arrives during the call.
        let thread = std::fs::read_link("/proc/thread-self").expect("this thread");
        let id = thread.file_name().expect("its id").to_string_lossy();
        let _ = Command::new("sh")
            .args(["-c", &format!("kill -ABRT {id}")])
            .status();
    };
    assert_eq!(outcome(|| in_a_call(killed)), (Some(libc::SIGABRT), 0));
}
