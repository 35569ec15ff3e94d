//! Guards the QuickJS runtime that `componentize-qjs --sync` puts into every component.
//!
//! That runtime never runs promise continuations and ignores rejected promises, so an `async`
//! handler would commit without doing its work. It also seeds its random numbers at build time, so
//! every instance would generate the same sequence. The project templates solve both problems. This
//! guard covers components built without the templates, and cases that the templates miss.
//!
//! The guard also corrects the comparison of bigints with numbers; see [`bigint`].
//!
//! The runtime has no hooks, so the guard patches the functions that [`locate`] finds. If one is
//! not found, the others are still patched and the component is reported as unguarded.
//!
//! The guard does not inspect a handler's return value. It therefore misses a thenable that is not
//! a promise, and a promise that was created at build time.

use std::borrow::Cow;

use wasm_encoder::{BlockType, InstructionSink, MemArg, NameMap, NameSection, SectionId};

use self::locate::Runtime;
use super::binary::{Binary, contains};

mod bigint;
mod locate;

/// The function name that identifies a trap caused by using a JavaScript promise.
///
/// The QuickJS runtime would silently drop a promise's work, so the host patches its promise
/// functions to trap. The patched functions get this name, which then appears in the backtrace.
pub(crate) const GUARD: &str = "oncue:dropped-promise";

/// The error message for a JavaScript handler that was stopped for using a promise.
///
/// The handler's QuickJS runtime does not await promises. If the handler continued, its message
/// could be committed although the async work failed or never ran.
pub(crate) const DROPPED_PROMISE: &str = "used a promise (async, await or then) and was stopped. \
     This handler's JavaScript runtime cannot wait for promises. Remove the promise, or move the \
     code into a project created by \"oncue new\". Those projects support promises, except in \
     code generated at run time (eval or new Function). Move such code into a source file";

const UNKNOWN_RUNTIME: &str = "was built with an unrecognised version of componentize-qjs. The \
    host may commit a message although a promise in the handler was rejected or never awaited, \
    and Math.random may return the same numbers in every instance. To fix both problems, build it \
    with componentize-qjs 0.4.5 or 0.5.0";

const UNKNOWN_COMPARISON: &str = "was built with an unrecognised version of componentize-qjs. \
    Comparing a negative bigint with a negative number may give the wrong result. To fix this, \
    build it with componentize-qjs 0.4.5 or 0.5.0";

/// A built-in string that appears in the data of every QuickJS engine.
const ENGINE_MARKER: &[u8] = b"<arg_var>";

/// Substrings of import and export names that identify a module built with componentize-qjs.
///
/// Only these modules need patching, because they never run promise continuations. Other programs
/// that embed QuickJS do run them.
const BINDING_MARKERS: [&[u8]; 2] = [b"componentize_qjs", b"wit_dylib"];

/// The name of the custom section that the host adds to a QuickJS module after applying all of its
/// promise and `Math.random` patches. It prevents the module from being patched twice.
const GUARDED_SECTION: &str = "oncue:guarded";

/// Patches the QuickJS runtime, if it is among `modules`. Returns a warning if some patches could
/// not be applied. The caller prefixes the warning with the file name.
pub(super) fn guard(modules: &mut [&mut Cow<'_, [u8]>]) -> Option<String> {
    let has = |marker: &[u8]| modules.iter().any(|module| contains(module, marker));
    if !has(ENGINE_MARKER) || !BINDING_MARKERS.into_iter().any(has) {
        return None;
    }
    let engine = modules.iter_mut().max_by_key(|module| code_size(module))?;
    // This comes first, because a module that an earlier host guarded lacks this correction.
    let corrected = bigint::correct(engine).map(|it| it.is_changed().then(|| it.write()));
    let warning = corrected.is_none().then(|| UNKNOWN_COMPARISON.to_owned());
    if let Some(corrected) = corrected.flatten() {
        **engine = corrected.into();
    }
    if Binary::read(engine)?.custom(GUARDED_SECTION).is_some() {
        return warning;
    }
    let Some((patched, is_complete)) = patch(engine) else {
        return Some(UNKNOWN_RUNTIME.to_owned());
    };
    **engine = patched.into();
    (!is_complete)
        .then(|| UNKNOWN_RUNTIME.to_owned())
        .or(warning)
}

fn code_size(bytes: &[u8]) -> Option<usize> {
    Binary::read(bytes)?
        .all(SectionId::Code)
        .next()
        .map(<[u8]>::len)
}

/// Patches a QuickJS module to trap when a promise is awaited, rejected or left pending, and to
/// seed `Math.random` in each instance.
///
/// Returns the patched module and whether all patches were applied, or `None` if the module cannot
/// be parsed or rewritten.
fn patch(bytes: &[u8]) -> Option<(Vec<u8>, bool)> {
    // The module never runs promise continuations. Without the trap, an `async` handler would
    // commit without doing its work.
    let original = Binary::read(bytes)?;
    let runtime = Runtime::read(&original)?;
    let position = |function: u32| (function - runtime.imported_functions) as usize;
    let mut module = Binary::read(bytes)?;

    let seeding = Seeding::find(&runtime);
    if let Some(seeding) = &seeding {
        let is_seeded = module
            .add_variable(0)?
            .checked_add(runtime.imported_globals)?;
        module.prepend(position(seeding.random), &seeding.instructions(is_seeded))?;
    }

    let (mut always, mut if_rejected) = (Vec::new(), Vec::new());
    InstructionSink::new(&mut always).unreachable();
    let mut sink = InstructionSink::new(&mut if_rejected);
    sink.local_get(3).if_(BlockType::Empty).unreachable().end();
    let settle = runtime.settle();
    let create = settle.and_then(|settle| runtime.create(settle));
    let pending = module
        .add_variable(0)?
        .checked_add(runtime.imported_globals)?;
    let counter = PromiseCounter::new(pending);
    if let Some((create, settle)) = create.zip(settle) {
        module.prepend(position(create), &counter.increment)?;
        module.prepend(position(settle), &counter.decrement)?;
    }
    let mut traps = [
        (settle.and_then(|settle| runtime.enqueue(settle)), &always),
        (settle.and_then(|settle| runtime.then(settle)), &always),
        (settle, &if_rejected),
        (create.and(runtime.finish()), &counter.trap_if_pending),
    ];
    // A name section lists functions in the order of their indices.
    traps.sort_unstable();
    let mut guards = NameMap::new();
    for (function, trap) in traps {
        if let Some(function) = function {
            module.prepend(position(function), trap)?;
            guards.append(function, GUARD);
        }
    }
    let mut names = NameSection::new();
    names.functions(&guards);
    module.add_custom("name", &names.as_custom().data);

    let is_complete = seeding.is_some() && traps.iter().all(|(function, _)| function.is_some());
    if is_complete {
        module.add_custom(GUARDED_SECTION, &[]);
    }
    Some((module.write(), is_complete))
}

/// Instructions that count the pending promises of an instance.
///
/// Creating a promise cannot simply trap, because an `async` handler that never awaits does all of
/// its work and returns a fulfilled promise.
#[derive(Default)]
struct PromiseCounter {
    increment: Vec<u8>,
    decrement: Vec<u8>,
    trap_if_pending: Vec<u8>,
}

impl PromiseCounter {
    /// Returns instructions that keep the count in the global with the index `count`.
    fn new(count: u32) -> Self {
        let mut code = Self::default();
        let mut sink = InstructionSink::new(&mut code.increment);
        sink.global_get(count).i32_const(1);
        sink.i32_add().global_set(count);

        // The count stops at zero, because promises from build time were never counted.
        let mut sink = InstructionSink::new(&mut code.decrement);
        sink.global_get(count);
        sink.global_get(count).i32_const(0).i32_ne();
        sink.i32_sub().global_set(count);

        let mut sink = InstructionSink::new(&mut code.trap_if_pending);
        sink.global_get(count).if_(BlockType::Empty);
        sink.unreachable().end();
        code
    }
}

/// The functions and offsets needed to seed `Math.random` in each instance.
struct Seeding {
    random: u32,
    /// The byte offset of the `Math.random` generator's state (`random_state`) in QuickJS's
    /// `JSContext` struct.
    state_offset: u64,
    stack_pointer: u32,
    source: SeedSource,
}

/// The WASI function that a patched module calls to seed JavaScript's `Math.random`.
///
/// Each variant holds the function's index. The function writes its result, at most 16 bytes, to a
/// given address.
enum SeedSource {
    InsecureSeed(u32),
    /// Seeds `Math.random` from the wall clock, as QuickJS itself does. This is the fallback for
    /// modules that import no source of random numbers, such as those built with componentize-qjs
    /// 0.5.
    WallClock(u32),
}

impl Seeding {
    fn find(runtime: &Runtime<'_>) -> Option<Self> {
        let (random, state_offset) = runtime.random()?;
        let seed = runtime.imported_function("wasi:random/insecure-seed", "insecure-seed");
        let clock = runtime.imported_function("wasi:clocks/wall-clock", "now");
        Some(Self {
            random,
            state_offset,
            stack_pointer: runtime.stack_pointer()?,
            source: seed
                .map(SeedSource::InsecureSeed)
                .or_else(|| clock.map(SeedSource::WallClock))?,
        })
    }

    /// Returns WebAssembly instructions that seed the `Math.random` generator the first time they
    /// run. `is_seeded` is the index of the global that records whether they have run.
    fn instructions(&self, is_seeded: u32) -> Vec<u8> {
        /// An odd multiplier that scrambles a clock reading, so that similar times give very
        /// different seeds.
        const SPREAD: i64 = 0x1e37_79b9_7f4a_7c15;
        let at = |offset, align| MemArg {
            offset,
            align,
            memory_index: 0,
        };
        // The seed is written just below the stack, where nothing lives.
        let scratch = |sink: &mut InstructionSink<'_>| {
            sink.global_get(self.stack_pointer).i32_const(16).i32_sub();
        };
        let (SeedSource::InsecureSeed(source) | SeedSource::WallClock(source)) = self.source;
        let mut code = Vec::new();
        let mut sink = InstructionSink::new(&mut code);
        sink.global_get(is_seeded).i32_eqz().if_(BlockType::Empty);
        scratch(&mut sink);
        sink.call(source).local_get(0);
        scratch(&mut sink);
        sink.i64_load(at(0, 3));
        if matches!(self.source, SeedSource::WallClock(_)) {
            // The record has seconds, then nanoseconds.
            sink.i64_const(1_000_000_000).i64_mul();
            scratch(&mut sink);
            sink.i64_load32_u(at(8, 2)).i64_add();
            sink.i64_const(SPREAD).i64_mul();
        }
        // A state of zero would stay zero.
        sink.i64_const(1)
            .i64_or()
            .i64_store(at(self.state_offset, 3));
        sink.i32_const(1).global_set(is_seeded).end();
        code
    }
}
