//! Gives a host a wrong wall clock, using libfaketime. The monotonic clock is unaffected, as on a
//! real machine whose time is set wrongly.

use std::process::Command;
use std::sync::LazyLock;

use crate::host::{Dirs, Host};

const FILE: &str = "clock";

/// The path of libfaketime. It is preloaded directly, because the `faketime` wrapper would
/// intercept the signals meant for the host.
static LIBRARY: LazyLock<String> = LazyLock::new(|| {
    let line = ["-m", "-f", "+0", "printenv", "LD_PRELOAD"];
    let output = Command::new("faketime").args(line).output().ok();
    let output = output.filter(|output| output.status.success());
    let output = output.expect("faketime cannot be run: .ci/tools installs it");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
});

/// Sets the clock `hours` ahead. A running host sees the change within two seconds.
pub fn set(home: &Dirs, hours: i32) {
    let partial = home.path().join("clock.partial");
    std::fs::write(&partial, format!("{hours:+}h\n")).unwrap();
    std::fs::rename(partial, home.path().join(FILE)).unwrap();
}

/// Starts a host with the clock that [`set`] has configured.
pub fn start(home: &Dirs, flags: &[&str]) -> Host {
    let file = home.path().join(FILE);
    let environment = [
        ("LD_PRELOAD", LIBRARY.as_str()),
        ("FAKETIME_TIMESTAMP_FILE", file.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    let host = home.start_with(flags, &environment);
    // libfaketime creates these files, and would leave them behind when the host is killed.
    for name in ["faketime_shm", "sem.faketime_sem"] {
        let _ = std::fs::remove_file(format!("/dev/shm/{name}_{}", host.id()));
    }
    host
}
