//! The description of a style: its exports, its imports, and how it is bound to a component.

use oncue_core::definition::Style;
use wasmtime::component::{InstancePre, Linker};

use super::trigger::OnTrigger;
use crate::contract::Function;
use crate::interfaces::Guest;
use crate::interfaces::caller::Caller;

/// Everything that the host knows of a style.
pub(crate) struct StyleDef {
    pub(crate) style: Style,
    /// The world that its authors know, for sentences.
    pub(crate) world: &'static str,
    /// The exports by which it is found; one of them is enough.
    pub(crate) exports: &'static [HandlerExport],
    /// What its components may import beside what everybody may.
    pub(crate) offers: &'static [Offer],
    /// Links those imports. Called once for the linker of each pool.
    pub(crate) link: fn(&mut Linker<Guest>) -> wasmtime::Result<()>,
    /// Looks the exports up, once for each component.
    pub(crate) bind: fn(&InstancePre<Guest>) -> wasmtime::Result<Bound>,
    /// Whether an instance serves one message only, whatever `reuse` says.
    pub(crate) fresh: bool,
}

/// An export that makes a component a handler.
#[derive(Clone, Copy)]
pub(crate) struct HandlerExport {
    /// `package:name/interface`, or the name of a function that stands alone.
    pub(crate) name: &'static str,
    /// The version: `0.1` for any patch of it, a draft's whole version, empty for a name that has
    /// none.
    pub(crate) version: &'static str,
    /// The function in the interface; empty for a function that stands alone.
    pub(crate) function: &'static str,
    /// What its type must be. None: only the sandbox looks at the type.
    pub(crate) contract: Option<fn() -> Function>,
}

impl HandlerExport {
    /// The name in full, as people write it in WIT.
    pub(crate) fn full(&self) -> String {
        match self.version {
            "" => self.name.to_owned(),
            // A package's first patch.
            version if version.matches('.').count() == 1 => format!("{}@{version}.0", self.name),
            version => format!("{}@{version}", self.name),
        }
    }
}

/// Interfaces that may be imported.
#[derive(Clone, Copy)]
pub(crate) struct Offer {
    /// `wasi:http`.
    pub(crate) package: &'static str,
    /// The interfaces; none listed: all of the package.
    pub(crate) interfaces: &'static [&'static str],
    /// The version, as in [`HandlerExport`].
    pub(crate) version: &'static str,
}

/// A style's exports, found in a component.
pub(crate) enum Bound {
    /// Called once for each message.
    EachMessage(Box<dyn Caller>),
    /// Works the queue itself.
    Queue(OnTrigger),
}
