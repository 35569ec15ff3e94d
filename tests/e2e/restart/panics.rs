//! A host that cannot write its output, and a host in which a thread panics.

use std::fs::File;
use std::process::{Child, Stdio};

use crate::host::Dirs;
use crate::wait::until;

/// Kills its process when the test ends.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_host_starts_and_stops_cleanly_when_its_output_is_on_a_full_disk() {
    let home = Dirs::new();
    let socket = home.path().join("notify");
    let notices = std::os::unix::net::UnixDatagram::bind(&socket).unwrap();
    notices.set_nonblocking(true).unwrap();
    let full = || File::options().write(true).open("/dev/full").unwrap();
    let mut command = home.command(&[], &[("NOTIFY_SOCKET", socket.to_str().unwrap())]);
    command.stdin(Stdio::null()).stdout(full()).stderr(full());
    let mut host = Running(command.spawn().unwrap());
    let mut notice = [0; 256];
    let mut length = 0;
    until("the host to be ready", || {
        assert_eq!(host.0.try_wait().unwrap(), None);
        length = notices.recv(&mut notice).unwrap_or(0);
        length > 0
    });
    let notice = String::from_utf8_lossy(&notice[..length]);
    let url = notice.split_whitespace().find(|it| it.starts_with("http"));
    ureq::get(format!("{}/readyz", url.unwrap()))
        .call()
        .unwrap();
    let id = rustix::process::Pid::from_child(&host.0);
    rustix::process::kill_process(id, rustix::process::Signal::TERM).unwrap();
    assert_eq!(host.0.wait().unwrap().code(), Some(0));
}

#[test]
fn the_panic_of_an_essential_thread_ends_the_host() {
    for format in ["text", "json"] {
        let home = Dirs::new();
        let log = home.path().join("log");
        let point = [("ONCUE_FAIL_POINT", "guard.step.panic")];
        let mut command = home.command(&["--log-format", format], &point);
        command.stdout(Stdio::null());
        command.stderr(File::create(&log).unwrap());
        let mut host = Running(command.spawn().unwrap());
        until("the host to end", || host.0.try_wait().unwrap().is_some());
        assert_eq!(host.0.wait().unwrap().code(), Some(1));
        let log = std::fs::read_to_string(log).unwrap();
        let is_named =
            |line: &str| line.contains("oncue-disk-guard") && line.contains("[internal]");
        assert!(log.lines().any(is_named), "{log}");
        let is_json = |line| serde_json::from_str::<serde_json::Value>(line).is_ok();
        assert_eq!(log.lines().all(is_json), format == "json", "{log}");
    }
}
