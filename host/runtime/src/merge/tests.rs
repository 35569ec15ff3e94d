//! Runs a small dynamically linked component before and after merging. Real Python and JavaScript
//! components run in `tests/e2e/languages`.

use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Store};

use super::merge;

/// Has the structure that `wit-component` produces: a shim, a main module with the memory and the
/// table, a library that is placed by imported globals, and a fixup. Every index differs between
/// the library and the merged module.
const LINKED: &str = r#"(component
  (import "double" (func $double (param "n" u32) (result u32)))
  (import "length" (func $length (param "text" string) (result u32)))
  (core module $shim
    (type $t (func (param i32 i32) (result i32)))
    (table (export "table") 1 1 funcref)
    (func (export "length") (type $t)
      (call_indirect (type $t) (local.get 0) (local.get 1) (i32.const 0))))
  (core module $main
    (memory (export "memory") 1)
    (table (export "table") 4 funcref)
    (global (export "counter") (mut i32) (i32.const 1000))
    (global (export "base") i32 (i32.const 2))
    (data "unused")
    (data (i32.const 0) "hello")
    (elem (i32.const 1) $seven)
    (func $seven (export "seven") (result i32) (i32.const 7)))
  (core module $library
    (@custom "dylink.0" "")
    (type $pair (func (result i32 i32)))
    (type $get (func (result i32)))
    (import "env" "memory" (memory 1))
    (import "env" "table" (table 4 funcref))
    (import "env" "base" (global $base i32))
    (import "env" "counter" (global $counter (mut i32)))
    (import "env" "seven" (func $seven (result i32)))
    (import "host" "double" (func $double (param i32) (result i32)))
    (import "host" "length" (func $length (param i32 i32) (result i32)))
    (global $address i32 (i32.add (global.get $base) (i32.const 14)))
    (data $late "\05")
    (elem (global.get $base) $thirty)
    (elem $spare func $seven)
    (func $thirty (result i32) (i32.const 30))
    (func $exported (export "exported") (result i32) (i32.const 400))
    (func $breaks (export "breaks") unreachable)
    (func (export "run") (result i32)
      (memory.init $late (global.get $address) (i32.const 0) (i32.const 1))
      (table.set (i32.const 3) (ref.func $exported))
      (table.init $spare (i32.const 0) (i32.const 0) (i32.const 1))
      (global.set $counter (i32.add (global.get $counter) (table.size)))
      (block (type $pair)
        (call_indirect (type $get) (i32.const 0))
        (call_indirect (type $get) (i32.const 2)))
      i32.add
      (i32.add (call_indirect (type $get) (i32.const 3)))
      (i32.add (call $double (call $seven)))
      (i32.add (call $length (i32.const 0) (i32.load8_u (i32.const 16))))
      (i32.add (global.get $counter)))
    EXTRA)
  (core module $fixup
    (import "" "table" (table 1 1 funcref))
    (import "" "length" (func $length (param i32 i32) (result i32)))
    (elem (i32.const 0) $length))
  (core instance $shim (instantiate $shim))
  (core instance $main (instantiate $main))
  (core func $double (canon lower (func $double)))
  (core instance $library (instantiate $library
    (with "env" (instance $main))
    (with "host" (instance
      (export "double" (func $double))
      (export "length" (func $shim "length"))))))
  (alias core export $main "memory" (core memory $memory))
  (core func $length (canon lower (func $length) (memory $memory)))
  (core instance (instantiate $fixup
    (with "" (instance (export "table" (table $shim "table")) (export "length" (func $length))))))
  LATER
  (func (export "breaks") (canon lift (core func $library "breaks")))
  (func (export "run") (result u32) (canon lift (core func $library "run"))))"#;

fn linked(extra: &str, later: &str) -> Vec<u8> {
    let text = LINKED.replace("EXTRA", extra).replace("LATER", later);
    let bytes = wat::parse_str(text).expect("well-formed");
    Component::new(&Engine::default(), &bytes).expect("valid");
    bytes
}

/// Returns the result of `run` and the backtrace of `breaks`.
fn run(component: &[u8]) -> (u32, String) {
    let engine = Engine::default();
    let mut linker = Linker::new(&engine);
    let mut root = linker.root();
    root.func_wrap("double", |_, (n,): (u32,)| Ok((2 * n,)))
        .expect("defined");
    root.func_wrap("length", |_, (text,): (String,)| {
        Ok((if text == "hello" { 20_000u32 } else { 0 },))
    })
    .expect("defined");
    let mut store = Store::new(&engine, ());
    let component = Component::new(&engine, component).expect("valid");
    let instance = linker.instantiate(&mut store, &component).expect("linked");
    let run = instance.get_typed_func::<(), (u32,)>(&mut store, "run");
    let (sum,) = run.expect("exported").call(&mut store, ()).expect("ran");
    let breaks = instance.get_typed_func::<(), ()>(&mut store, "breaks");
    let trap = breaks.expect("exported").call(&mut store, ());
    (sum, format!("{:?}", trap.expect_err("trapped")))
}

fn modules(component: &[u8]) -> usize {
    let payloads = wasmparser::Parser::new(0).parse_all(component);
    payloads
        .filter(|it| matches!(it, Ok(wasmparser::Payload::ModuleSection { .. })))
        .count()
}

#[test]
fn a_merged_component_computes_the_same_and_keeps_its_function_names() {
    let original = linked("", "");
    let merged = merge(&original).expect("merged");
    assert_eq!((modules(&original), modules(&merged)), (4, 2));
    let expected = 7 + 30 + 400 + 14 + 20_000 + 1004;
    assert_eq!(run(&original).0, expected);
    let (sum, backtrace) = run(&merged);
    assert_eq!(sum, expected);
    assert!(backtrace.contains("breaks"), "{backtrace}");
}

#[test]
fn a_component_whose_behaviour_could_change_is_not_merged() {
    let start = "(func $start) (start $start)";
    let twice = "(core instance (instantiate $main))";
    let second_memory = "(core module $other (memory 1)) (core instance (instantiate $other))";
    let exported_module = r#"(export "module" (core module $main))"#;
    let resource = "(type (resource (rep i32)))";
    let overwrites_the_fixup = r#"(core module $late
        (import "" "table" (table 1 1 funcref)) (elem (i32.const 0) $f) (func $f))
      (core instance (instantiate $late (with "" (instance $shim))))"#;
    let unknown_value = r#"(core module $wide (global (export "g") i64 (i64.const 1)))
      (core module $user (import "" "g" (global i64)) (global i64 (global.get 0)))
      (core instance $wide (instantiate $wide))
      (core instance (instantiate $user (with "" (instance $wide))))"#;
    assert!(merge(&linked(start, "")).is_none());
    for later in [
        twice,
        second_memory,
        exported_module,
        resource,
        overwrites_the_fixup,
        unknown_value,
    ] {
        assert!(merge(&linked("", later)).is_none(), "{later}");
    }
}

#[test]
fn a_statically_linked_or_damaged_component_is_not_merged() {
    let text = LINKED.replace("EXTRA", "").replace("LATER", "");
    let unmarked = wat::parse_str(text.replace("dylink.0", "other")).expect("well-formed");
    assert!(merge(&unmarked).is_none());
    let original = linked("", "");
    assert!(merge(&original[..original.len() - 1]).is_none());
}
