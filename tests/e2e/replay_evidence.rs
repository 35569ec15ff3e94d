//! `oncue replay` claims no more than the recording shows.

use serde_json::json;

use crate::replay::{Desk, says};
use crate::work::sample;

#[test]
fn a_put_that_the_recording_does_not_show_is_a_condition_of_the_fix() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["echo.out"]}}));
    let letter = desk.fails("traps", "xx");
    let fix = [letter.as_str(), "--plugin", sample("echo").component];
    let unchecked = json!(["messages of up to 2 bytes to \"echo.out\""]);
    assert_eq!(desk.replay(&fix, "cured")["unchecked"], unchecked);
    let text = desk.run(&[&["replay"], &fix[..]].concat(), 0);
    says(&text, "conditionally fixed: task");
}

#[test]
fn a_result_that_is_used_out_of_order_does_not_confirm_a_fix() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["totals"]}}));
    let mut recording = desk.recording(&desk.fails("traps", r#"{"kind":"book","amount":1}"#));
    let read = json!({"call": "state", "key": "total.book", "answer": {"value": "41"}});
    let depth = json!({"call": "depth", "queue": "totals", "answer": {"depth": 0}});
    let component = sample("running-total").component;
    let fix = ["failure.json", "--plugin", component];

    recording["calls"] = json!([read, depth]);
    desk.write("failure.json", recording.to_string());
    desk.replay(&fix, "cured");

    recording["calls"] = json!([depth, read]);
    desk.write("failure.json", recording.to_string());
    says(
        &desk.replay(&fix, "inconclusive")["notes"],
        "recorded call 2",
    );
}

/// Writes a handler that makes `puts` puts. It traps if the last character of the last put's id
/// has a bit of `mask`.
fn write_sharding_handler(desk: &Desk, file: &str, puts: usize, mask: u8) {
    let puts = "(call $put (i32.const 256) (i32.const 512))".repeat(puts);
    let module = format!(
        r#"(module
  (import "oncue:handler/types@0.1.0" "[resource-drop]message" (func $drop (param i32)))
  (import "oncue:handler/queues@0.1.0" "put" (func $put (param i32 i32)))
  (memory (export "memory") 1)
  (data (i32.const 128) "out")
  (data (i32.const 256) "\80\00\00\00\03")
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) i32.const 1024)
  (func (export "oncue:handler/on-message@0.1.0#handle") (param $message i32) (result i32)
    {puts}
    (if (i32.and (i32.load8_u (i32.const 1047)) (i32.const {mask})) (then unreachable))
    (call $drop (local.get $message))
    i32.const 16))"#
    );
    desk.write("h.wat", module);
    let line = format!("plugin componentize h.wat --world message-handler -O {file}");
    desk.run(&Vec::from_iter(line.split(' ')), 0);
}

#[test]
fn a_success_that_depends_on_the_id_of_a_put_is_inconclusive() {
    let desk = Desk::with(&["traps"]);
    desk.alter("traps", &json!({"grants": {"put": ["out"]}}));
    let mut recording = desk.recording(&desk.fails("traps", "x"));
    let put =
        |id: u8| json!({"call": "put", "queue": "out", "answer": {"id": format!("{id:024}")}});
    recording["calls"] = json!([put(2), put(3)]);
    desk.write("failure.json", recording.to_string());
    write_sharding_handler(&desk, "failed.wasm", 2, 1);
    let failed = desk.replay(&["failure.json", "--plugin", "failed.wasm"], "other-end");
    recording["component"]["digest"] = failed["replayed"]["digest"].clone();
    recording["detail"] = failed["replayed"]["detail"].clone();
    desk.write("failure.json", recording.to_string());

    let fix = ["failure.json", "--plugin", "new.wasm"];
    write_sharding_handler(&desk, "new.wasm", 3, 0);
    desk.replay(&fix, "cured");
    // The last put receives the recorded id of the first.
    write_sharding_handler(&desk, "new.wasm", 1, 1);
    says(&desk.replay(&fix, "inconclusive")["notes"], "message ids");

    // The last put receives an invented id, which is lucky for some numbers of puts.
    let mut without_ids = recording.clone();
    without_ids["calls"] = json!([]);
    without_ids["component"]["digest"] = json!("0".repeat(64));
    desk.write("without-ids.json", without_ids.to_string());
    let mut reports = [
        ("failure.json", String::new()),
        ("without-ids.json", String::new()),
    ];
    for puts in 3..=5 {
        write_sharding_handler(&desk, "new.wasm", puts, 1);
        for (file, text) in &mut reports {
            *text += &desk.run(&["replay", file, "--plugin", "new.wasm"], 1);
        }
    }
    for (_, text) in reports {
        says(&text, "message ids");
    }
}

#[test]
fn a_recorded_refusal_of_other_data_does_not_reproduce_a_failure() {
    let desk = Desk::with(&["echo"]);
    desk.host.define_plain("echo.out");
    desk.host
        .alter("echo.out", &json!({"max-message-length": 100}));
    let mut recording = desk.recording(&desk.fails("echo", "x".repeat(200)));
    // With another digest in the recording, the sample counts as a changed version.
    recording["component"]["digest"] = json!("0".repeat(64));
    let recording = recording.to_string();
    let fix = ["failure.json", "--plugin", sample("echo").component];
    let text = || desk.run(&[&["replay"], &fix[..]].concat(), 1);

    desk.write("failure.json", &recording);
    desk.replay(&fix, "same-end");
    assert!(!text().contains("conditionally"));

    let larger = recording.replace("has 200 bytes", "has 300 bytes");
    desk.write("failure.json", &larger);
    desk.replay(&fix, "same-end");
    assert!(!text().contains("conditionally"));

    desk.write("failure.json", larger.replace("most 100", "most 200"));
    let report = desk.replay(&fix, "diverged");
    says(&report["notes"][0], "now sends 200 bytes");
    assert_eq!(report["replayed"]["detail"], report["recorded"]["detail"]);

    let unknown = recording.replace("most 100", "most many");
    desk.write("failure.json", unknown);
    says(&desk.replay(&fix, "same-end")["notes"][0], "recorded error");
    says(&text(), "conditionally reproduced: task");
}

#[test]
fn a_copy_of_the_failed_version_is_preferred_to_a_newer_build() {
    let desk = Desk::with(&["traps"]);
    let mut recording = desk.recording(&desk.fails("traps", "x"));
    // No host in this folder has kept the version that failed.
    let elsewhere = Desk::with(&[]);
    recording["component"]["plugin"] = json!("rebuilt");
    elsewhere.write("failure.json", recording.to_string());
    for (file, name) in [("rebuilt.wasm", "echo"), ("failed.wasm", "traps")] {
        elsewhere.write(file, std::fs::read(sample(name).component).unwrap());
    }
    let report = elsewhere.replay(&["failure.json"], "same-end");
    assert_eq!(report["replayed"]["digest"], report["recorded"]["digest"]);
}

#[test]
fn a_skipped_wait_counts_against_the_deadline() {
    let desk = Desk::with(&["traps"]);
    let mut recording = desk.recording(&desk.fails("traps", "x"));
    recording["component"]["digest"] = json!("0".repeat(64));
    // The sample waits for a minute in this get, and then succeeds.
    let id = "f".repeat(24);
    recording["calls"] =
        json!([{"call": "get", "queue": "traps", "select": id, "answer": "empty"}]);
    recording["process"]["task-deadline"] = json!("5m");
    let mut notes = |deadline: &str, verdict: &str| {
        recording["process"]["deadline"] = json!(deadline);
        desk.write("failure.json", recording.to_string());
        let fix = ["failure.json", "--plugin", sample("sleeps").component];
        desk.replay(&fix, verdict)["notes"].to_string()
    };
    says(&notes("1m", "inconclusive"), "skipped up to 60000 ms");
    notes("2m", "cured");
}
