//! Corrects how QuickJS compares a negative bigint with a negative number.
//!
//! If the operands have the same sign and different binary exponents, `js_bigint_float64_cmp`
//! orders them by magnitude. That is wrong for negative operands: `-1000n < -10.5` is false. The
//! patch reverses that order if the number is negative.

use wasm_encoder::{BlockType, InstructionSink, SectionId};
use wasmparser::FunctionBody;
use wasmparser::ValType::{F64, I32};

use super::super::binary::{Binary, contains};
use super::locate::only;

/// Corrects the comparison in the QuickJS module `bytes`.
///
/// Returns `None` if the function is not recognised. The returned module is unchanged if the
/// function was already corrected.
pub(super) fn correct(bytes: &[u8]) -> Option<Binary<'_>> {
    let mut module = Binary::read(bytes)?;
    let (faulty, corrected) = (exponent_order(false), exponent_order(true));
    let types = module.function_types()?;
    let declared: Vec<u32> = module.items(SectionId::Function)?;
    let bodies: Vec<FunctionBody<'_>> = module.items(SectionId::Code)?;
    let functions = declared.into_iter().zip(&bodies).enumerate();
    let (position, body) = only(functions.filter_map(|(position, (signature, body))| {
        let (signature, body) = (types.get(signature as usize)?, body.as_bytes());
        let is_comparison = signature.params() == [I32, F64]
            && signature.results() == [I32]
            && (contains(body, &faulty) || contains(body, &corrected));
        is_comparison.then_some((position, body))
    }))?;
    if let Some(start) = memchr::memmem::find(body, &faulty) {
        let body = [&body[..start], &corrected, &body[start + faulty.len()..]].concat();
        module.replace_body(position, &body)?;
    }
    Some(module)
}

/// Returns the instructions that order operands with different exponents. The faulty form is
/// identical in every build of componentize-qjs 0.4.5 and 0.5.0 that was examined.
fn exponent_order(is_corrected: bool) -> Vec<u8> {
    const EXPONENT_BIAS: i32 = 1023;
    let (bigint_exponent, number, number_exponent) = (0, 1, 2);
    let mut code = Vec::new();
    let mut sink = InstructionSink::new(&mut code);
    sink.i32_const(EXPONENT_BIAS).i32_sub();
    sink.local_tee(number_exponent).i32_ne();
    sink.if_(BlockType::Empty).i32_const(-1).i32_const(1);
    sink.local_get(bigint_exponent).local_get(number_exponent);
    sink.i32_lt_s();
    if is_corrected {
        sink.local_get(number).f64_const(0.0.into());
        sink.f64_lt().i32_xor();
    }
    sink.select();
    code
}
