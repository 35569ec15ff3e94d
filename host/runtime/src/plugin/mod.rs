//! The plugins directory, which deploys each plugin file that is copied into it.
//!
//! The modules, from the outside in:
//!
//! - `directory` starts the threads with the settings in `config`. `main_thread` drives the modules
//!   below, and `watch` notifies it of changes.
//! - `reconciler` scans the directory (`scan`, `settle`, `writers`), reads complete files, and
//!   performs the actions of `catalog`.
//! - `catalog` is the state machine that decides which version of each plugin serves.
//! - `loader` turns bytes into a loaded version. `adapt` converts core modules, `introspect` and
//!   `detect` find the style, `compile` builds each `artifact` in a child process, `cache` stores
//!   the artifacts, and `bridge` calls the sandbox.
//! - `archive` stores good versions, `manifest` parses `NAME.toml`, and `packed` finds embedded
//!   manifests.
//! - `refusal` holds the errors that these modules find.
//! - `supply` reads files for remote workers, and `received` loads them there.
//! - [`check`], `inspect`, `single`, `componentize` and `packed` implement commands that need no
//!   server.
//!
//! A file that is still being written is never loaded, a bad file never replaces a good version,
//! and compiled code is always verified before it is loaded. The directory is written to only on a
//! `shared` store.

mod adapt;
mod archive;
mod artifact;
mod bounds;
mod bridge;
mod cache;
mod catalog;
pub mod check;
mod compile;
mod componentize;
mod config;
mod detect;
mod digest;
mod directory;
#[doc(hidden)]
pub mod fuzzing;
mod inspect;
mod introspect;
mod load_warnings;
mod loader;
mod main_thread;
mod manifest;
mod manifest_routing;
mod manifest_toml;
mod module;
mod packed;
mod received;
mod reconciler;
mod refusal;
mod scan;
mod schedule;
mod settle;
mod shared;
mod signatures;
mod single;
mod storage;
mod supply;
mod toolchain;
mod unsupported;
mod watch;
#[cfg_attr(not(target_os = "linux"), path = "writers_unknown.rs")]
mod writers;

pub use bounds::MAX_COMPONENT_BYTES;
pub use catalog::Capacity;
pub use check::{CheckReport, check};
pub use compile::{CompileBounds, CompileCommand, Compiler, SUBCOMMAND, compile_child};
pub use componentize::{Componentized, World, componentize};
pub use config::PluginDirectoryConfig;
pub use digest::Digest;
pub use directory::PluginDirectory;
pub use inspect::{EmptyCall, InspectFault, Inspected, Inspection, inspect};
pub use packed::{Packed, pack};
pub use received::{NotLoaded, ReceivedPlugins};
pub use refusal::Refusal;
pub use shared::{FileStore, NewListing, PluginSharing, SharedPlugins, checksum};
pub use signatures::PluginKeys;
pub use single::{SingleFault, SinglePlugin, SingleRequest, load_single};
pub use supply::PluginFiles;
pub use watch::Hint;
pub(crate) use watch::is_change;
