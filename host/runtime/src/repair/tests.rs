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
            5,
            "1a99de9c1ba4e782ebc9c2e66c495a9ad1e2b57c6177bf3c5902a29c476bb363"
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

#[test]
fn a_go_program_of_an_unknown_version_is_reported() {
    let warning = |version: &str| {
        let data = format!(r#"{LAYOUT} (data (i32.const 64) "go1.21 {version}")"#);
        unguarded(&go_program(&data).expect("adapted"))
    };
    assert_eq!(warning("go1.27.3"), None);
    assert!(
        warning("go1.28.0")
            .expect("a warning")
            .contains("Go version")
    );
}

#[test]
fn a_go_program_with_an_unknown_adapter_is_reported() {
    let text = r#"(component
      (core module (@custom "go:buildid" "go1.27.3") (memory 3))
      (core module (import "env" "memory" (memory 0))
        (func (export "allocate") (result i32) (memory.grow (i32.const 1)))))"#;
    let warning = unguarded(&wat::parse_str(text).expect("a component"));
    assert!(warning.expect("a warning").contains("with a WASI adapter"));
}

/// The functions that the guard looks for in QuickJS, reduced to what it recognises them by.
const QUICKJS: &str = r#"(component (core module
  (import "wasi:clocks/wall-clock@0.2.0" "now" (func (param i32)))
  (import "env" "__stack_pointer" (global (mut i32)))
  (memory 1) (global i32 (i32.const 0)) (data (i32.const 0) "<arg_var>")
  (func (export "wit_dylib_export_call"))
  (func (export "wit_dylib_export_finish") (param i32 i32))
  (func $from_constructor (param i32 i64 i32) (result i64) (i64.const 0))
  (func $create (param i32 i64 i32) (result i64)
    (call $from_constructor (local.get 0) (local.get 1) (i32.const 52)))
  (func $settle (param i32 i64 i64 i32)
    (drop (i32.ne (i32.load16_u (local.get 0)) (i32.const 52)))
    (drop (select (i32.const 2) (i32.const 1) (local.get 3)))
    (drop (call $enqueue (local.get 0) (local.get 0) (local.get 0) (local.get 0))))
  (func $then (param i32 i64 i32 i32) (result i32)
    (call $enqueue (local.get 0) (local.get 0) (local.get 0) (local.get 0)))
  (func $enqueue (param i32 i32 i32 i32) (result i32) (i32.const 0))
  (func $compare (param i32 f64) (result i32) (local i32)
    (if (i32.ne (local.get 0) (local.tee 2 (i32.sub (local.get 2) (i32.const 1023))))
      (then (return (select (i32.const -1) (i32.const 1) (i32.lt_s (local.get 0) (local.get 2))))))
    (i32.const 0))
  (func $random (param i32 i64 i32 i32) (result i64)
    (i64.or (i64.mul (i64.load offset=280 (local.get 0)) (i64.const 0x2545f4914f6cdd1d))
      (i64.const 0x3ff0000000000000)))))"#;

#[test]
fn a_quickjs_runtime_is_guarded_once() {
    let original = wat::parse_str(QUICKJS).expect("a component");
    assert_eq!(unguarded(&original), None);
    let guarded = repair(&original).expect("guarded");
    assert!(contains(&guarded, quickjs::GUARD.as_bytes()));
    let mut validator = wasmparser::Validator::new();
    validator.validate_all(&guarded).expect("valid");
    assert!(matches!(repair(&guarded), Ok(Cow::Borrowed(_))));
}

#[test]
fn a_quickjs_runtime_that_an_earlier_host_guarded_gets_the_bigint_correction() {
    let text = QUICKJS.replace("(memory 1)", r#"(@custom "oncue:guarded" "") (memory 1)"#);
    let original = wat::parse_str(text).expect("a component");
    let corrected = repair(&original).expect("corrected");
    assert_ne!(*corrected, *original);
    assert_eq!(unguarded(&corrected), None);
}

#[test]
fn a_quickjs_runtime_in_which_a_function_is_not_found_is_reported() {
    let warning = |known: &str, changed: &str| {
        unguarded(&wat::parse_str(QUICKJS.replace(known, changed)).expect("a component"))
    };
    let second_then = "(func (param i32 i64 i32 i32) (result i32)
        (call $enqueue (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))) (func $then";
    for (known, changed) in [
        ("(i32.const 2)", "(i32.const 3)"),
        ("(func $then", second_then),
        ("i32.load16_u", "i32.load"),
        (
            "(local.get 1) (i32.const 52)",
            "(local.get 1) (i32.const 9)",
        ),
        ("i32.lt_s", "i32.gt_s"),
        ("(param i32 f64)", "(param i32 f32)"),
        ("export_finish", "export_end"),
        ("0x2545f4914f6cdd1d", "5"),
        ("wall-clock", "system-clock"),
    ] {
        let warning = warning(known, changed).expect(known);
        assert!(warning.contains("componentize-qjs"), "{warning}");
    }
    assert_eq!(warning("wit_dylib", "embeds-it-itself"), None);
}
