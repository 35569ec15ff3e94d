//! A task record reports features that the sandbox lacks, and how a program exited.

use serde_json::json;

use crate::host::Dirs;
use crate::replay::{Desk, says};
use crate::work::sample;

/// A program for WASI 0.2 that exits with status 3.
const EXITS: &str = r#"(component
  (import "wasi:cli/exit@0.2.12" (instance $exit
    (export "exit-with-code" (func (param "status-code" u8)))))
  (core func $exit (canon lower (func $exit "exit-with-code")))
  (core module $main
    (import "host" "exit" (func $exit (param i32)))
    (func (export "run") (result i32) (call $exit (i32.const 3)) unreachable))
  (core instance $main (instantiate $main (with "host" (instance (export "exit" (func $exit))))))
  (func $run (result (result)) (canon lift (core func $main "run")))
  (instance $run (export "run" (func $run)))
  (export "wasi:cli/run@0.2.0" (instance $run)))"#;

fn shown(desk: &Desk, queue: &str, body: &str) -> String {
    desk.host.wait_for_plugin(queue, "ready");
    let task = desk.host.record_of(queue, &desk.fails(queue, body))["id"].to_string();
    desk.run(&["task", "show", &task], 0)
}

#[test]
fn a_record_tells_of_time_zones_files_unset_configuration_and_the_exit_status() {
    let home = Dirs::new();
    home.drop_sample(sample("ends-badly"));
    home.drop_as(
        "request-reply",
        sample("request-reply"),
        &[("wait =", "wiat =")],
    );
    home.write("exits.wasm", wat::parse_str(EXITS).unwrap());
    let desk = Desk::start(home);
    assert!(!shown(&desk, "ends-badly", "abort").contains("note:"));
    says(&shown(&desk, "exits", ""), "exited with status 3");
    says(
        &shown(&desk, "request-reply", ""),
        "\"wait\" was requested by the handler but is not set",
    );
    desk.alter(
        "ends-badly",
        &json!({"grants": {"environment": {"TZ": "Asia/Tokyo"}}}),
    );
    let record = shown(
        &desk,
        "ends-badly",
        "fails rates.csv: No such file or directory",
    );
    for note in [
        "the sandbox has no files",
        "local time stays UTC",
        "with status 1",
    ] {
        says(&record, note);
    }
    let dialled = "fails dial tcp 127.0.0.1:6379: connect: Connection refused";
    says(
        &shown(&desk, "ends-badly", dialled),
        "the sandbox has no sockets",
    );
}
