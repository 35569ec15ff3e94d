//! Corrects what some toolchains build wrongly, before a component is compiled: faults with which
//! a handler would commit a wrong result, and which its author cannot see in the source.
//!
//! [`go`] keeps Go's heap and the WASI adapter apart; [`quickjs`] seeds random numbers, corrects
//! bigint comparisons and ends a handler whose promises would be dropped. Any other component
//! passes unchanged. The result is validated and sandboxed like the original: nothing here is
//! trusted.
//!
//! Each guard recognises its toolchain separately from the internals that it patches. A component
//! of that toolchain which the patch does not fit is reported by [`unguarded`].

use std::borrow::Cow;

use wasm_encoder::ComponentSectionId;

use self::binary::Binary;
pub(crate) use self::binary::contains;

mod binary;
mod go;
pub(crate) mod quickjs;

/// A version number in every compile cache key. Incrementing it invalidates the cache.
///
/// Increment it when you change the output of this module, `merge`, `plugin::adapt` or
/// `plugin::introspect`, or when you change the WASI adapter.
pub(crate) const VERSION: u32 = 5;

/// The maximum depth to which nested components are searched for Go and QuickJS modules to patch.
/// Composing components normally creates only a few levels.
const MAX_DEPTH: usize = 32;

/// Returns the component with known toolchain defects corrected. This is idempotent, and malformed
/// input is returned unchanged for the validator to report.
///
/// # Errors
/// Fails if a defect cannot be corrected. The caller prefixes the message with the file name.
pub(crate) fn repair(component: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let corrected = repaired(component, 0, &mut None)?;
    Ok(corrected.map_or(Cow::Borrowed(component), Cow::Owned))
}

/// Returns a warning if the component contains a Go or QuickJS runtime that [`repair`] does not
/// fully recognise. The known bugs of that runtime may then remain unpatched.
///
/// The caller prefixes the warning with the file name.
pub(crate) fn unguarded(component: &[u8]) -> Option<String> {
    let mut warning = None;
    // A component that is refused needs no warning; compiling it reports the error.
    repaired(component, 0, &mut warning).ok()?;
    warning
}

/// Patches the known bugs of the Go and QuickJS runtimes in the component `bytes`, including those
/// in nested components. Returns the patched component, or `None` if nothing changed.
///
/// `depth` is the current nesting depth. `warning` receives the first warning, if any.
fn repaired(
    bytes: &[u8],
    depth: usize,
    warning: &mut Option<String>,
) -> Result<Option<Vec<u8>>, String> {
    let Some(mut component) = Binary::read(bytes).filter(|_| depth < MAX_DEPTH) else {
        return Ok(None);
    };
    for inner in component.all_mut(ComponentSectionId::Component) {
        if let Some(corrected) = repaired(inner, depth + 1, warning)? {
            *inner = corrected.into();
        }
    }
    let mut modules: Vec<_> = component.all_mut(ComponentSectionId::CoreModule).collect();
    let of_quickjs = quickjs::guard(&mut modules);
    go::separate(&mut modules)?;
    *warning = warning
        .take()
        .or(of_quickjs)
        .or_else(|| go::unverified(&modules));
    Ok(component.is_changed().then(|| component.write()))
}

#[cfg(test)]
mod tests;
