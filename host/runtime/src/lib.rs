//! The sandbox, which runs handlers under their limits. This is the only crate that uses wasmtime,
//! wasmtime-wasi and notify.
//!
//! It knows nothing about queues, triggers or policy: a [`oncue_manager::tasks::TaskSession`] acts
//! on behalf of the guest. Every `wasmtime::Error` becomes an outcome or a [`PluginError`] before
//! it leaves the crate.
//!
//! [`host`] starts a task, `task` runs it, and `style` calls its handler. `interfaces` has the
//! functions that a guest may call, and [`engine`] compiles and loads components.

pub mod bare;
pub mod crashes;
pub mod engine;
pub mod error;
pub mod host;
pub mod measure;
mod merge;
pub mod network;
pub mod plugin;
pub mod pool;
pub mod profile;
pub mod secrets;
pub mod watch;

mod classify;
mod contract;
mod interfaces;
mod limiter;
mod loaded;
mod repair;
mod script_error;
mod sink;
mod stop;
mod style;
mod task;
mod ticker;
mod trap_cause;
mod worker;

/// The version of wasmtime that this program is built with.
pub const WASMTIME_VERSION: &str = "48.0.12";

pub use engine::{InstantiationCost, Loaded, Needs, Sandbox, SandboxConfig, SandboxLimits};
pub use error::PluginError;
pub use host::{Components, WasmTaskHost};
pub use network::{Network, NetworkError, NetworkSettings};
pub use secrets::{HostFiles, SecretError, Secrets};

#[cfg(test)]
mod tests {
    #[test]
    fn the_version_told_is_the_one_that_is_locked() {
        let locked = include_str!("../../../Cargo.lock");
        let wanted = format!(
            "name = \"wasmtime\"\nversion = \"{}\"\n",
            super::WASMTIME_VERSION
        );
        assert!(locked.contains(&wanted), "Cargo.lock has another wasmtime");
    }
}
