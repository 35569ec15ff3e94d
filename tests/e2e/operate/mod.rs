//! Operator commands against a real host. This file has the helpers that run the commands.

mod about;
mod checks;
mod dead_letters;
mod definitions;
mod hints;
mod imported_order;
mod json_output;
mod logs;
mod mqsc;
mod random_order;
mod resent_order;
mod service_manager;
mod top;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::host::{Dirs, Host, oncue};

/// A message that a consumer gives back once and for all; its id.
pub(crate) fn dead_letter(host: &Host, queue: &str, reason: &str, body: &[u8]) -> String {
    let id = host.put(queue, body);
    let got = host
        .post(&format!("/v1/queues/{queue}/get"), &[])
        .expect(200);
    let lease = got.header("oncue-lease").expect("a lease").to_owned();
    host.post(&format!("/v1/leases/{lease}/nack?reason={reason}"), &[])
        .expect(204);
    id
}

/// A host with queues `q` and `r`, whose messages are dead after one attempt.
pub(crate) fn with_queues() -> (Dirs, Host) {
    let home = Dirs::new();
    let host = home.start();
    for queue in ["q", "r"] {
        host.define(queue, json!({ "trigger": "none", "backout-threshold": 1 }));
    }
    (home, host)
}

/// Runs a command that must do what it is asked; answers its output.
#[track_caller]
pub(crate) fn done(host: &Host, arguments: &[&str]) -> String {
    let (code, out, talk) = oncue(host, arguments);
    assert_eq!(code, 0, "{arguments:?}: {out}\n{talk}");
    out
}

/// Runs a command with `-o json`; answers what it printed.
#[track_caller]
pub(crate) fn json_of(host: &Host, arguments: &[&str]) -> Value {
    let all = [arguments, &["-o", "json"]].concat();
    let out = done(host, &all);
    serde_json::from_str(&out).unwrap_or_else(|error| panic!("{arguments:?}: {error}: {out}"))
}

/// Runs a command with something on stdin.
pub(crate) fn with_input(host: &Host, arguments: &[&str], input: &str) -> (i32, String, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args(arguments)
        .env("ONCUE_URL", &host.url)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(input.as_bytes()).expect("written");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (
        output.status.code().unwrap_or(-1),
        text(output.stdout),
        text(output.stderr),
    )
}

fn path_of(path: &Path) -> &str {
    path.to_str().expect("a path")
}
