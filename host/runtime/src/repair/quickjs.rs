//! Guards the QuickJS runtime that `componentize-qjs --sync` 0.4.5 puts into every component.
//!
//! That runtime never runs what waits for a promise and never looks at a rejected one, so an
//! `async` handler would commit without its work. And its random numbers are seeded at build time,
//! so every instance would draw the same. The templates bring promises and random numbers of their
//! own; this is for components built without those, and for what slips past them.
//!
//! The runtime has no names and no hooks. It is recognised by the digest of its code, and the
//! indices below hold for exactly that code. To find them in another version, follow the calls from
//! the entries `random`, `then` and `queueMicrotask` of QuickJS's tables of functions.

use wasm_encoder::{BlockType, InstructionSink, MemArg, NameMap, NameSection, SectionId};

use super::binary::Binary;
use crate::plugin::Digest;

/// The name that a backtrace shows for the functions that end a handler.
pub(crate) const GUARD: &str = "oncue:dropped-promise";

/// What a handler did that was ended there, as the rest of a sentence about it.
pub(crate) const DROPPED_PROMISE: &str = "waited for a promise or rejected one (async, await, \
    then), which QuickJS drops when the handler returns; move the handler into a fresh project of \
    \"oncue new\", whose build runs promises, or write it without them";

/// Length in bytes and SHA-256 of the runtime's code section.
const CODE: (usize, &str) = (
    1_299_303,
    "fd7c9abd98008a82f7a4bb74cf781ba78640a760dc1f865c1931adf6fa75fd1c",
);

const IMPORTED_FUNCTIONS: u32 = 35;
const IMPORTED_GLOBALS: u32 = 6;
/// The import `__stack_pointer`.
const STACK_POINTER: u32 = 0;
/// The import `wasi:random/insecure-seed`, which writes 16 bytes that differ for each instance.
const INSECURE_SEED: u32 = 3;
/// `JS_EnqueueJob`.
const ENQUEUE: u32 = 652;
/// `perform_promise_then`.
const THEN: u32 = 927;
/// `fulfill_or_reject_promise(ctx, promise, value, is_reject)`.
const SETTLE: u32 = 929;
/// `js_math_random(ctx, ...)`.
const RANDOM: u32 = 1425;
/// Where `JSContext` has its `random_state`, in bytes.
const RANDOM_STATE: u64 = 280;

/// The guarded runtime; `None` for any other module.
pub(super) fn guard(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut module = Binary::read(bytes)?;
    let code = module.all(SectionId::Code).next()?;
    if code.len() != CODE.0 || Digest::of(code).as_str() != CODE.1 {
        return None;
    }
    let position = |function: u32| (function - IMPORTED_FUNCTIONS) as usize;
    let is_seeded = module.add_variable(0)?.checked_add(IMPORTED_GLOBALS)?;
    module.prepend(position(RANDOM), &seed_once(is_seeded))?;

    let (mut always, mut if_rejected) = (Vec::new(), Vec::new());
    InstructionSink::new(&mut always).unreachable();
    let mut sink = InstructionSink::new(&mut if_rejected);
    sink.local_get(3).if_(BlockType::Empty).unreachable().end();
    let mut guards = NameMap::new();
    for (function, trap) in [(ENQUEUE, &always), (THEN, &always), (SETTLE, &if_rejected)] {
        module.prepend(position(function), trap)?;
        guards.append(function, GUARD);
    }
    let mut names = NameSection::new();
    names.functions(&guards);
    module.add_custom("name", &names.as_custom().data);
    Some(module.write())
}

/// Instructions that set the state of the random numbers, the first time that they run.
fn seed_once(is_seeded: u32) -> Vec<u8> {
    let at = |offset| MemArg {
        offset,
        align: 3,
        memory_index: 0,
    };
    let mut code = Vec::new();
    let mut sink = InstructionSink::new(&mut code);
    sink.global_get(is_seeded).i32_eqz().if_(BlockType::Empty);
    // The seed is written just below the stack, where nothing lives.
    sink.global_get(STACK_POINTER).i32_const(16).i32_sub();
    sink.call(INSECURE_SEED);
    sink.local_get(0);
    sink.global_get(STACK_POINTER).i32_const(16).i32_sub();
    // A state of zero would stay zero.
    sink.i64_load(at(0)).i64_const(1).i64_or();
    sink.i64_store(at(RANDOM_STATE));
    sink.i32_const(1).global_set(is_seeded).end();
    code
}
