//! What a child process makes of a dropped file for the host, and the cache keeps.
//!
//! A small file can unfold to gigabytes. So what the host takes into its own memory of each form
//! has a bound, which is checked where the form is made.

use object::read::elf::ElfFile64;
use object::{Endianness, Object as _, ObjectSection as _};
use oncue_core::code::Code;
use oncue_core::quantity::format_bytes;

use super::bounds::{MAX_COMPONENT_BYTES, MAX_METADATA_BYTES};
use super::{adapt, reading, seam};

/// The section of compiled code that wasmtime decodes onto the heap. The others are only mapped.
const METADATA_SECTION: &str = ".wasmtime.info";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The component that was made of a core module.
    Adapted,
    /// What a component imports and exports.
    Interfaces,
    /// Native code.
    Compiled,
}

impl Form {
    pub(super) const ALL: [Self; 3] = [Self::Adapted, Self::Interfaces, Self::Compiled];

    /// How the host asks its child for it.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Adapted => "adapt",
            Self::Interfaces => "read",
            Self::Compiled => "compile",
        }
    }

    /// What is done to the file, in a sentence.
    pub(super) fn made(self) -> &'static str {
        match self {
            Self::Adapted => "made a component",
            Self::Interfaces => "read",
            Self::Compiled => "compiled",
        }
    }

    /// How its files end.
    pub(super) fn extension(self) -> &'static str {
        match self {
            Self::Adapted => "adapted",
            Self::Interfaces => "interfaces",
            Self::Compiled => "cwasm",
        }
    }

    /// Makes it in this process, with no bound on the memory and time that this takes.
    pub(super) fn make(self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        match self {
            Self::Adapted => {
                let component = adapt::adapt(bytes)?;
                within(
                    component.len() as u64,
                    MAX_COMPONENT_BYTES,
                    "as a component",
                )?;
                Ok(component)
            }
            Self::Interfaces => reading::encoded(bytes),
            Self::Compiled => {
                let code = seam::precompile(bytes)?;
                let metadata = metadata_bytes(&code).expect("wasmtime writes this section");
                within(metadata, MAX_METADATA_BYTES, "of types and names")?;
                Ok(code)
            }
        }
    }
}

fn metadata_bytes(code: &[u8]) -> Option<u64> {
    let file = ElfFile64::<Endianness>::parse(code).ok()?;
    Some(file.section_by_name(METADATA_SECTION)?.size())
}

fn within(bytes: u64, most: u64, what: &str) -> Result<(), String> {
    if bytes <= most {
        return Ok(());
    }
    Err(format!(
        "it unfolds to more than {} {what}; make it smaller [{}]",
        format_bytes(most),
        Code::PluginRefused
    ))
}
