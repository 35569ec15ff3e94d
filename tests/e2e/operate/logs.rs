//! `oncue logs` shows and follows the output of tasks.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::done;
use crate::host::Dirs;
use crate::wait::until;
use crate::work::sample;

#[test]
fn logs_are_shown_and_followed_as_tasks_end() {
    let home = Dirs::new();
    home.drop_sample(sample("batch-settle"));
    let host = home.start();
    host.define_plain("settled");
    host.wait_for_plugin("batch-settle", "ready");
    let id = host.put("batch-settle", b"trap");
    host.record_of("batch-settle", &id);
    let out = done(&host, &["logs", "--plugin", "batch-settle"]);
    assert!(out.contains("queue batch-settle: trapped"), "{out}");
    assert!(out.contains("panicked at"), "{out}");
    assert_eq!(done(&host, &["logs", "--queue", "settled"]), "");

    let mut child = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args([
            "logs",
            "-f",
            "--max",
            "0",
            "--queue",
            "batch-settle",
            "-o",
            "json",
        ])
        .env("ONCUE_URL", &host.url)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut lines = BufReader::new(child.stdout.take().expect("stdout")).lines();
    // The stream is open when a task that ends is told of: more are put until one is.
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        let _ = sender.send(lines.next());
    });
    let mut told = None;
    until("a log to be followed", || {
        // One at a time: a task that always finds another message does not end.
        host.record_of("batch-settle", &host.put("batch-settle", b"trap"));
        told = receiver.try_recv().ok().flatten();
        told.is_some()
    });
    let line = told.expect("a line").expect("text");
    let record: Value = serde_json::from_str(&line).expect("JSON");
    assert_eq!(record["queue"], "batch-settle");
    assert!(
        record["cost"]["log-tail"]
            .as_str()
            .expect("a log")
            .contains("panicked")
    );
    let _ = child.kill();
    let _ = child.wait();
}
