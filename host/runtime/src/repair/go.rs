//! Keeps the heap of a Go program and the adapter of WASI preview 1 apart.
//!
//! The adapter takes two pages with `memory.grow`. Go takes every address from the end of its
//! static data upwards for its heap, whoever grew the memory, so each overwrites the other. Here
//! the end of the static data is moved up by two pages, and the adapter is given those. They lie
//! below the heap, which can therefore grow to the task's memory limit.
//!
//! Go reads that end from `runtime.firstmoduledata`, whose fields up to `end` are the same in all
//! versions that build for WASI. A program in which it is not found is refused.

use std::borrow::Cow;

use wasm_encoder::{BlockType, ConstExpr, Encode, InstructionSink, SectionId};
use wasmparser::{Data, DataKind, Export, FunctionBody, MemoryType, Operator};

use super::binary::{Binary, encoded};

/// Bytes of a page.
const PAGE: i32 = 64 << 10;

/// Pages of the adapter: its stack and its state.
const ADAPTER_PAGES: u8 = 2;

/// The most initialised data of a program that is looked through, in bytes.
const MAX_DATA: usize = 256 << 20;

/// Bytes of one of Go's pointers.
const WORD: usize = 8;

/// Positions in `runtime.moduledata`, in words: the start and end of the four kinds of variables.
const VARIABLES: std::ops::Range<usize> = 24..32;
/// The position of `end` there.
const END: usize = 34;

/// How the table begins that the first word of `runtime.moduledata` points to: its magic number,
/// padding, the sizes of an instruction and of a pointer.
const TABLE_HEADER: [u8; WORD] = [0xf1, 0xff, 0xff, 0xff, 0, 0, 1, 8];

/// Separates the two, if they are among the modules of one component.
///
/// # Errors
/// They are, and the program is not laid out as expected.
pub(super) fn separate(modules: &mut [&mut Cow<'_, [u8]>]) -> Result<(), String> {
    let Some(program) = modules.iter().position(|module| is_go(module)) else {
        return Ok(());
    };
    let mut numbered = modules.iter().enumerate();
    let found = numbered.find_map(|(at, module)| Some((at, growing_allocator(module)?)));
    let Some((adapter, allocator)) = found else {
        return Ok(());
    };
    let unknown = || {
        "is a Go program whose memory layout is not known here, so its heap could overwrite the \
         WASI adapter; build it with Go 1.25 to 1.27, without an obfuscator"
            .to_owned()
    };
    let (with_room, room) = make_room(modules[program]).ok_or_else(unknown)?;
    let confined = confine(modules[adapter], allocator, room).ok_or_else(unknown)?;
    *modules[program] = with_room.into();
    *modules[adapter] = confined.into();
    Ok(())
}

/// Whether the standard Go compiler made it: by its sections, or where those are stripped by a
/// name that its runtime has in the data.
fn is_go(bytes: &[u8]) -> bool {
    const SYMBOL: &[u8] = b"runtime.sysReserveOS";
    Binary::read(bytes).is_some_and(|module| {
        let mut data = module.all(SectionId::Data);
        module.custom("go:buildid").is_some()
            || data.any(|data| memchr::memmem::find(data, SYMBOL).is_some())
    })
}

/// The position of the function by which an adapter grows the memory. It has none when the program
/// exports an allocator, or when it has been confined.
fn growing_allocator(bytes: &[u8]) -> Option<usize> {
    let module = Binary::read(bytes)?;
    let exports: Vec<Export<'_>> = module.items(SectionId::Export)?;
    exports.iter().find(|it| it.name == "cabi_import_realloc")?;
    let bodies: Vec<FunctionBody<'_>> = module.items(SectionId::Code)?;
    bodies.iter().position(|body| {
        let operators = body.get_operators_reader().into_iter().flatten();
        operators
            .map_while(Result::ok)
            .take_while(|operator| !matches!(operator, Operator::Return))
            .any(|operator| matches!(operator, Operator::MemoryGrow { .. }))
    })
}

/// The program with pages between its static data and its heap, and their addresses.
fn make_room(bytes: &[u8]) -> Option<(Vec<u8>, std::ops::Range<i32>)> {
    let mut module = Binary::read(bytes)?;
    let memory: MemoryType = *module.items(SectionId::Memory)?.first()?;
    let page = u64::from(PAGE.unsigned_abs());
    let (field, end) = end_of_data(&image(&module)?, memory.initial.checked_mul(page)?)?;
    let first = i32::try_from(end.next_multiple_of(page)).ok()?;
    let heap = first.checked_add(i32::from(ADAPTER_PAGES) * PAGE)?;

    // An active segment of the first memory. As the last one it wins over the linker's value.
    let mut segment = vec![0];
    ConstExpr::i32_const(i32::try_from(field).ok()?).encode(&mut segment);
    i64::from(heap).to_le_bytes().encode(&mut segment);
    module.append(SectionId::Data, &segment)?;
    // The count of segments is optional.
    let _ = module.append(SectionId::DataCount, &[]);

    let more = |pages: u64| pages.saturating_add(ADAPTER_PAGES.into());
    let larger = [wasm_encoder::MemoryType {
        minimum: more(memory.initial),
        maximum: memory.maximum.map(|most| most.max(more(memory.initial))),
        memory64: memory.memory64,
        shared: memory.shared,
        page_size_log2: memory.page_size_log2,
    }];
    module.replace(SectionId::Memory, encoded(larger.as_slice()))?;
    Some((module.write(), first..heap))
}

/// The memory as the program starts with it, to the end of its last segment.
fn image(module: &Binary<'_>) -> Option<Vec<u8>> {
    let mut image = Vec::new();
    for segment in module.items::<Data<'_>>(SectionId::Data)? {
        let DataKind::Active { offset_expr, .. } = segment.kind else {
            return None;
        };
        let Ok(Operator::I32Const { value }) = offset_expr.get_operators_reader().read() else {
            return None;
        };
        let start = usize::try_from(value).ok()?;
        let end = Some(start + segment.data.len()).filter(|end| *end <= MAX_DATA)?;
        image.resize(image.len().max(end), 0);
        image[start..end].copy_from_slice(segment.data);
    }
    Some(image)
}

/// The address and the value of `runtime.firstmoduledata.end`, if exactly one place looks like it.
fn end_of_data(image: &[u8], memory: u64) -> Option<(usize, u64)> {
    let (words, _) = image.as_chunks::<WORD>();
    let mut found = words
        .windows(END + 1)
        .enumerate()
        .filter_map(|(at, fields)| {
            let field = |position: usize| u64::from_le_bytes(fields[position]);
            let table = image.get(usize::try_from(field(0)).ok()?..)?;
            let fits = table.starts_with(&TABLE_HEADER)
                && VARIABLES.chain([END]).map(field).is_sorted()
                && (image.len() as u64..=memory).contains(&field(END));
            fits.then(|| ((at + END) * WORD, field(END)))
        });
    found.next().filter(|_| found.next().is_none())
}

/// The adapter with an allocator that hands out the pages of `room` and traps for any other wish.
fn confine(bytes: &[u8], allocator: usize, room: std::ops::Range<i32>) -> Option<Vec<u8>> {
    /// The allocator's parameter that says how many bytes are wanted.
    const SIZE: u32 = 3;
    let mut adapter = Binary::read(bytes)?;
    // An adapter imports no globals, so the position is the index.
    let next = adapter.add_variable(room.start)?;
    let mut code = Vec::new();
    let mut sink = InstructionSink::new(&mut code);
    sink.global_get(next).i32_const(room.end).i32_eq();
    sink.local_get(SIZE).i32_const(PAGE).i32_ne();
    sink.i32_or().if_(BlockType::Empty).unreachable().end();
    sink.global_get(next);
    sink.global_get(next).i32_const(PAGE).i32_add();
    sink.global_set(next).return_();
    adapter.prepend(allocator, &code)?;
    Some(adapter.write())
}
