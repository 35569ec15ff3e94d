//! What is corrected and what is left alone. Real programs run in `tests/e2e/languages`.

use super::*;
use crate::plugin::{Digest, componentize};

/// A program that is marked as Go's, with these data segments.
fn go_program(data: &str) -> Result<Vec<u8>, Vec<String>> {
    let text = format!(
        r#"(module (@custom "go:buildid" "x")
          (import "wasi_snapshot_preview1" "fd_read" (func (param i32 i32 i32 i32) (result i32)))
          (memory (export "memory") 3) (func (export "_start")) {data})"#
    );
    componentize(text.as_bytes(), "program.wat", None).map(|made| made.bytes)
}

/// A table at 8, and at 1024 module data that points to it and says that the data ends at 4096.
const LAYOUT: &str = r#"(data (i32.const 8) "\f1\ff\ff\ff\00\00\01\08")
    (data (i32.const 1024) "\08") (data (i32.const 1296) "\00\10\00\00\00\00\00\00")"#;

#[test]
fn a_change_of_the_adaptation_comes_with_a_new_version() {
    let made = Digest::of(&go_program(LAYOUT).expect("adapted"));
    assert_eq!(
        (VERSION, made.as_str()),
        (
            1,
            "b4006ac8e4906c4a192c94a3e57b63f69a9c2048ba20c9ea832069eb78b26e12"
        ),
        "caches hold what the version before made: raise VERSION, then note both here"
    );
}

#[test]
fn what_is_corrected_is_valid_and_not_corrected_twice() {
    let component = go_program(LAYOUT).expect("adapted");
    let mut validator = wasmparser::Validator::new();
    validator.validate_all(&component).expect("valid");
    assert!(matches!(repair(&component), Ok(Cow::Borrowed(_))));
}

#[test]
fn a_go_program_of_an_unknown_layout_is_refused() {
    let twice = [
        LAYOUT,
        &LAYOUT.replace("1024", "2024").replace("1296", "2296"),
    ]
    .concat();
    let past_its_memory = LAYOUT.replace(r"\00\10\00", r"\00\10\40");
    for data in ["", &twice, &past_its_memory] {
        let faults = go_program(data).expect_err("refused");
        assert!(faults[0].contains("build it with Go"), "{faults:?}");
    }
}

#[test]
fn a_truncated_component_is_left_to_the_validator() {
    let whole = go_program(LAYOUT).expect("adapted");
    for length in (0..whole.len()).step_by(7) {
        assert!(matches!(repair(&whole[..length]), Ok(Cow::Borrowed(_))));
    }
}
