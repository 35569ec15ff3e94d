//! Which signals count as a single request for graceful shutdown, and which force an exit.

use crate::host::{Dirs, Host};
use crate::ledger::browse;
use crate::wait::until;
use crate::work::sample;

/// A host with a task that holds up its end until the deadline.
fn busy_host(home: &Dirs, deadline: &str) -> Host {
    let manifest = "[process]\ndeadline = \"10m\"\ntask-deadline = \"20m\"\n[queue.sleeps]\n";
    std::fs::write(home.plugins().join("sleeps.toml"), manifest).unwrap();
    home.copy(sample("sleeps").component.as_ref(), "sleeps.wasm");
    let host = home.start_with(&["--shutdown-deadline", deadline], &[]);
    host.wait_for_plugin("sleeps", "ready");
    host.put("sleeps", b"get");
    until("the message in hand", || {
        browse(&host, "sleeps")[0]["state"] == "in-unit"
    });
    host
}

#[test]
fn signals_that_arrive_together_are_one_orderly_stop() {
    let home = Dirs::new();
    let host = busy_host(&home, "300ms");
    host.freeze();
    for signal in ["TERM", "INT", "CONT"] {
        host.signal(signal);
    }
    let (code, log) = host.wait();
    assert_eq!(code, 0, "{log}");
}

#[test]
fn signals_that_keep_coming_end_the_host_at_once() {
    let home = Dirs::new();
    let mut host = busy_host(&home, "10m");
    until("the end", || {
        host.signal("INT");
        !host.is_running()
    });
    let (code, log) = host.wait();
    assert!(
        code == 1 && log.contains("exited immediately"),
        "{code}: {log}"
    );
    assert_eq!(home.start().depth("sleeps"), 1);
}
