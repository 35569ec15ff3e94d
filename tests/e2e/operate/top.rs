//! `oncue top` when its output is not a terminal.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{done, with_queues};
use crate::wait::until;

#[test]
fn top_prints_a_frame_into_a_pipe() {
    let (_home, host) = with_queues();
    host.put("r", b"x");
    let out = done(&host, &["top", "--once"]);
    assert!(
        out.contains("running") && out.contains("dead letters"),
        "{out}"
    );
    let row = out.lines().find(|line| line.starts_with("r "));
    assert!(row.is_some_and(|row| row.contains('1')), "{out}");
    assert!(!out.lines().any(|line| line.starts_with("q ")), "{out}");
    let out = done(&host, &["top", "--all", "--sort", "name"]);
    assert!(out.lines().any(|line| line.starts_with("q ")), "{out}");
    assert!(out.contains("PUT/s") && out.contains("LEFT/s"), "{out}");
}

#[test]
fn top_tells_programs_what_comes_and_what_leaves() {
    let (_home, host) = with_queues();
    let top = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args([
            "top",
            "--once",
            "--interval",
            "3s",
            "-o",
            "json",
            "--url",
            &host.url,
        ])
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let id = top.id().to_string();
    let signal = |name: &str| {
        assert!(
            Command::new("kill")
                .args([name, &id])
                .status()
                .unwrap()
                .success()
        )
    };
    // It is held between its two looks: a put under way at one is in the depth but not yet counted.
    until("the first look", || {
        std::fs::read_to_string(format!("/proc/{id}/wchan"))
            .unwrap()
            .contains("nanosleep")
    });
    signal("-STOP");
    host.put("q", b"stays");
    host.put("r", b"goes");
    let got = host.post("/v1/queues/r/get", &[]).expect(200);
    let lease = got.header("oncue-lease").expect("a lease");
    host.post(&format!("/v1/leases/{lease}/ack"), &[])
        .expect(204);
    signal("-CONT");
    let output = top.wait_with_output().expect("it ends");
    assert!(output.status.success());
    let frame: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let one = frame["rates"]["q"]["put"].as_f64().expect("a rate");
    assert!(one > 0.0, "{frame:#}");
    for (queue, put, left) in [
        ("q", one, 0.0),
        ("r", one, one),
        ("oncue.dead-letter", 0.0, 0.0),
    ] {
        assert_eq!(
            frame["rates"][queue],
            json!({ "put": put, "left": left }),
            "{frame:#}"
        );
    }
}
