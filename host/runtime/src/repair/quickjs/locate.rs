//! Finds the functions of QuickJS that the guard patches.
//!
//! The runtime has no names, and its code differs between versions of componentize-qjs, between
//! its speed and size builds, and between the packages for each operating system. So each function
//! is found by its signature, its characteristic instructions and its place in the call graph. A
//! function counts as found only if exactly one matches.

use std::collections::BTreeSet;

use wasm_encoder::SectionId;
use wasmparser::ValType::{I32, I64};
use wasmparser::{
    Export, ExternalKind, FuncType, FunctionBody, Import, Operator, TypeRef, ValType,
};

use super::super::binary::Binary;

/// The multiplier of the xorshift64* generator behind `Math.random`.
const XORSHIFT_MULTIPLIER: i64 = 0x2545_f491_4f6c_dd1d;

/// The bit pattern of the `f64` value 1.0. QuickJS's `Math.random` uses this constant to turn
/// random bits into a float.
const DOUBLE_ONE: i64 = 0x3ff0_0000_0000_0000;

/// The threshold for recognising QuickJS's promise helpers in compiled code, which has no function
/// names.
///
/// A promise helper has at most this many callers. General-purpose helpers have a dozen or more.
const MAX_HELPER_CALLERS: usize = 8;

/// The imports, exports and functions of the QuickJS runtime module.
pub(super) struct Runtime<'a> {
    imports: Vec<Import<'a>>,
    exports: Vec<Export<'a>>,
    functions: Vec<Function>,
    pub(super) imported_functions: u32,
    pub(super) imported_globals: u32,
}

/// A function that is defined, not imported, in the QuickJS runtime module.
struct Function {
    index: u32,
    signature: FuncType,
    callees: BTreeSet<u32>,
    marks: Marks,
}

/// The instruction patterns found in a function's body, which are used to identify QuickJS
/// functions.
#[derive(Default)]
struct Marks {
    /// Whether the function looks like QuickJS's `fulfill_or_reject_promise`. It does if it chooses
    /// between `REJECTED` and `FULFILLED` based on its fourth parameter.
    selects_promise_state: bool,
    has_xorshift: bool,
    has_double_one: bool,
    /// The offset of the first field that the function accesses in the struct passed as its first
    /// argument.
    ///
    /// For QuickJS's `js_math_random`, this locates `ctx->random_state`.
    first_field: Option<u64>,
    /// The first constant that the function compares with a 16-bit field.
    ///
    /// For `fulfill_or_reject_promise`, this is the class ID `JS_CLASS_PROMISE`.
    checked_class: Option<i32>,
    /// The first constant that the function passes to a callee after its own second parameter.
    ///
    /// For `js_promise_new`, this is the class ID in `js_create_from_ctor(ctx, new_target, class)`.
    created_class: Option<i32>,
}

impl<'a> Runtime<'a> {
    /// Parses the imports and functions of the WebAssembly module that contains the QuickJS engine.
    /// Returns `None` if the module is malformed.
    pub(super) fn read(module: &'a Binary<'_>) -> Option<Self> {
        let imports = module.imports()?;
        let imported_functions = u32::try_from(imports.iter().filter(is_function).count()).ok()?;
        let imported_globals = u32::try_from(imports.iter().filter(is_global).count()).ok()?;
        let types = module.function_types()?;
        let declared: Vec<u32> = module.items(SectionId::Function)?;
        let bodies: Vec<FunctionBody<'_>> = module.items(SectionId::Code)?;
        let numbered = (imported_functions..).zip(declared.into_iter().zip(&bodies));
        let functions = numbered.map(|(index, (signature, body))| {
            Function::read(index, types.get(signature as usize)?.clone(), body)
        });
        Some(Self {
            imports,
            exports: module.items(SectionId::Export).unwrap_or_default(),
            functions: functions.collect::<Option<_>>()?,
            imported_functions,
            imported_globals,
        })
    }

    /// Returns the WebAssembly index of the function `name` that is imported from `interface`. Pass
    /// `interface` without its `@version` suffix.
    pub(super) fn imported_function(&self, interface: &str, name: &str) -> Option<u32> {
        let mut functions = self.imports.iter().filter(is_function);
        let found = functions
            .position(|it| it.name == name && it.module.split('@').next() == Some(interface));
        u32::try_from(found?).ok()
    }

    /// Returns the index of the global `__stack_pointer`.
    pub(super) fn stack_pointer(&self) -> Option<u32> {
        let mut globals = self.imports.iter().filter(is_global);
        u32::try_from(globals.position(|it| it.name == "__stack_pointer")?).ok()
    }

    /// Finds QuickJS's `fulfill_or_reject_promise(ctx, promise, value, is_reject)` and returns its
    /// WebAssembly function index.
    pub(super) fn settle(&self) -> Option<u32> {
        let candidates = self.with_signature(&[I32, I64, I64, I32], &[]);
        only(candidates.filter(|it| it.marks.selects_promise_state)).map(|it| it.index)
    }

    /// Finds QuickJS's `JS_EnqueueJob` and returns its WebAssembly function index.
    ///
    /// `settle` is the index of its caller, `fulfill_or_reject_promise`. Returns `None` if the
    /// compiler inlined that call.
    pub(super) fn enqueue(&self, settle: u32) -> Option<u32> {
        let helpers = self.promise_helpers(settle);
        let candidates = self.with_signature(&[I32, I32, I32, I32], &[I32]);
        only(candidates.filter(|it| helpers.contains(&it.index))).map(|it| it.index)
    }

    /// Returns the function index of QuickJS's `perform_promise_then`, so that it can be patched.
    ///
    /// The search starts from `settle`, the index of the related function
    /// `fulfill_or_reject_promise`.
    pub(super) fn then(&self, settle: u32) -> Option<u32> {
        // The function is recognised by its signature, and by sharing a helper with
        // `fulfill_or_reject_promise`.
        let helpers = self.promise_helpers(settle);
        let candidates = self.with_signature(&[I32, I64, I32, I32], &[I32]);
        only(candidates.filter(|it| !it.callees.is_disjoint(&helpers))).map(|it| it.index)
    }

    /// Returns the index of QuickJS's `js_promise_new`, which creates every promise. `settle` is
    /// the index of `fulfill_or_reject_promise`.
    pub(super) fn create(&self, settle: u32) -> Option<u32> {
        // Class IDs differ between versions of QuickJS, so the ID is read from `settle`.
        let settle = self.functions.iter().find(|it| it.index == settle)?;
        let class = settle.marks.checked_class?;
        let candidates = self.with_signature(&[I32, I64, I32], &[I64]);
        only(candidates.filter(|it| it.marks.created_class == Some(class))).map(|it| it.index)
    }

    /// Returns the index of the function that the bindings call when an export has returned.
    pub(super) fn finish(&self) -> Option<u32> {
        let mut exports = self.exports.iter();
        let found = exports.find(|it| it.name == "wit_dylib_export_finish")?;
        let is_defined = found.kind == ExternalKind::Func && found.index >= self.imported_functions;
        is_defined.then_some(found.index)
    }

    /// Returns the index of `js_math_random(ctx, ...)`, the QuickJS function behind `Math.random`.
    /// Also returns the offset of the generator's state, `random_state`, in the struct `JSContext`.
    pub(super) fn random(&self) -> Option<(u32, u64)> {
        let generator = only(self.functions.iter().filter(|it| it.marks.has_xorshift))?.index;
        let candidates = self.with_signature(&[I32, I64, I32, I32], &[I64]);
        let found = only(candidates.filter(|it| {
            it.marks.has_double_one && (it.index == generator || it.callees.contains(&generator))
        }))?;
        Some((found.index, found.marks.first_field?))
    }

    fn with_signature(
        &self,
        parameters: &[ValType],
        results: &[ValType],
    ) -> impl Iterator<Item = &Function> {
        let functions = self.functions.iter();
        functions.filter(move |it| {
            it.signature.params() == parameters && it.signature.results() == results
        })
    }

    /// Returns the indices of QuickJS's promise helpers, which are used to recognise other promise
    /// functions. `settle` is the index of `fulfill_or_reject_promise`.
    fn promise_helpers(&self, settle: u32) -> BTreeSet<u32> {
        // Of the functions that `settle` calls, those with few callers are specific to promises.
        let settle = self.functions.iter().filter(|it| it.index == settle);
        let callees = settle.flat_map(|it| it.callees.iter().copied());
        let is_rare = |callee: &u32| {
            let mut callers = self
                .functions
                .iter()
                .filter(|it| it.callees.contains(callee));
            callers.nth(MAX_HELPER_CALLERS).is_none()
        };
        callees.filter(is_rare).collect()
    }
}

impl Function {
    fn read(index: u32, signature: FuncType, body: &FunctionBody<'_>) -> Option<Self> {
        use Operator::{
            Call, I32Add, I32Const, I32Eq, I32Load16U, I32Ne, I64Const, I64Load, LocalGet, Select,
        };

        let (mut callees, mut marks) = (BTreeSet::new(), Marks::default());
        let mut recent = [const { Operator::Nop }; 4];
        for operator in body.get_operators_reader().ok()? {
            let [_, third_last, second_last, last] = recent;
            recent = [third_last, second_last, last, operator.ok()?];
            match &recent {
                [_, before, argument, Call { function_index }] => {
                    callees.insert(*function_index);
                    if let (LocalGet { local_index: 1 }, I32Const { value }) = (before, argument) {
                        marks.created_class = marks.created_class.or(Some(*value));
                    }
                }
                [_, I32Load16U { .. }, I32Const { value }, I32Eq | I32Ne] => {
                    marks.checked_class = marks.checked_class.or(Some(*value));
                }
                [.., I64Const { value }] => {
                    marks.has_xorshift |= *value == XORSHIFT_MULTIPLIER;
                    marks.has_double_one |= *value == DOUBLE_ONE;
                }
                [
                    I32Const { value: 2 },
                    I32Const { value: 1 },
                    LocalGet { local_index: 3 },
                    Select,
                ] => {
                    marks.selects_promise_state = true;
                }
                [.., LocalGet { local_index: 0 }, I64Load { memarg }] => {
                    marks.first_field = marks.first_field.or(Some(memarg.offset));
                }
                [_, LocalGet { local_index: 0 }, I32Const { value }, I32Add] => {
                    marks.first_field = marks.first_field.or_else(|| u64::try_from(*value).ok());
                }
                _ => {}
            }
        }
        Some(Self {
            index,
            signature,
            callees,
            marks,
        })
    }
}

fn is_function(import: &&Import<'_>) -> bool {
    matches!(import.ty, TypeRef::Func(_) | TypeRef::FuncExact(_))
}

fn is_global(import: &&Import<'_>) -> bool {
    matches!(import.ty, TypeRef::Global(_))
}

/// Returns the item if there is exactly one.
pub(super) fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
