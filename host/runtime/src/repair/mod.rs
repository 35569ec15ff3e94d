//! Corrects what some toolchains build wrongly, before a component is compiled: faults with which
//! a handler would commit a wrong result, and which its author cannot see in the source.
//!
//! [`go`] keeps Go's heap and the WASI adapter apart; [`quickjs`] seeds random numbers and ends a
//! handler whose promises would be dropped. Any other component passes unchanged. The result is
//! validated and sandboxed like the original: nothing here is trusted.

use std::borrow::Cow;

use wasm_encoder::ComponentSectionId;

use self::binary::Binary;

mod binary;
mod go;
pub(crate) mod quickjs;

/// The version of all that the host does to a file before the compiler sees it: this module,
/// `plugin::adapt`, `plugin::reading` and the adapter. It is a part of every key of the cache, so
/// raise it with any change of their results.
pub(crate) const VERSION: u32 = 1;

/// Levels of components within components that are looked through; composition makes a few.
const MAX_DEPTH: usize = 32;

/// The component with its known faults corrected. Correcting it again changes nothing, and what
/// is malformed is left for the validator to describe.
///
/// # Errors
/// A fault that is recognised and cannot be corrected, as the rest of a sentence about the file.
pub(crate) fn repair(component: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    Ok(repaired(component, 0)?.map_or(Cow::Borrowed(component), Cow::Owned))
}

/// `None` when there is nothing to correct.
fn repaired(bytes: &[u8], depth: usize) -> Result<Option<Vec<u8>>, String> {
    let Some(mut component) = Binary::read(bytes).filter(|_| depth < MAX_DEPTH) else {
        return Ok(None);
    };
    for inner in component.all_mut(ComponentSectionId::Component) {
        if let Some(corrected) = repaired(inner, depth + 1)? {
            *inner = corrected.into();
        }
    }
    let mut modules: Vec<_> = component.all_mut(ComponentSectionId::CoreModule).collect();
    for module in &mut modules {
        if let Some(corrected) = quickjs::guard(module) {
            **module = corrected.into();
        }
    }
    go::separate(&mut modules)?;
    Ok(component.is_changed().then(|| component.write()))
}

#[cfg(test)]
mod tests;
