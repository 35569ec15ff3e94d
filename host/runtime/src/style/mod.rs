//! The styles in which a component may be called: one file each, and the table that lists them.
//!
//! A style is found by what a component exports, never by its name. Its file says by which exports,
//! what it brings to import, and how one message becomes one call. A new style is a new file, a
//! line in [`STYLES`] and its word in `oncue_core::definition::Style`. Nothing here takes messages
//! or settles them: that is the drain's. Neighbours: `plugin::shape` judges a file by the table
//! before it is compiled, [`crate::loaded`] binds, `crate::task` calls.

use oncue_core::definition::Style;
use wasmtime::component::Linker;

use crate::interfaces::Guest;

mod command;
mod def;
mod message;
pub(crate) mod offers;
mod output;
mod sending;
mod spin_sqs;
mod trigger;
pub(crate) mod unawaited;
mod wasi_http;
mod wasi_messaging;
mod wasmcloud_messaging;

pub(crate) use def::{Bound, HandlerExport, StyleDef};
pub(crate) use offers::is_offered;

/// All styles. Where several fit a component, the first of this order is used, with a warning: our
/// own worlds say most of what a handler can do, a plain command says least.
pub(crate) const STYLES: &[&StyleDef] = &[
    &message::DEF,
    &trigger::DEF,
    &wasmcloud_messaging::DEF,
    &wasi_messaging::DEF,
    &spin_sqs::DEF,
    &wasi_http::DEF,
    &command::DEF,
];

/// What is known of a style.
pub(crate) fn find(style: Style) -> Option<&'static StyleDef> {
    STYLES.iter().copied().find(|def| def.style == style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_style_is_listed_once() {
        for (at, def) in STYLES.iter().enumerate() {
            let first = STYLES.iter().position(|other| other.style == def.style);
            assert_eq!(first, Some(at), "{}", def.style);
            assert!(!def.exports.is_empty(), "{}", def.style);
        }
    }
}

/// Links the imports that the styles offer in addition to the common interfaces.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    STYLES.iter().try_for_each(|def| (def.link)(linker))
}
