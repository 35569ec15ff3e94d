//! Build information. The source revision is taken from `ONCUE_REVISION` at compile time, which the
//! packaging scripts set.

use std::sync::LazyLock;

use oncue_manager::contract::status::BuildView;
use oncue_runtime::WASMTIME_VERSION;

/// The program's version number.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The source revision, if `ONCUE_REVISION` was set at compile time.
const REVISION: Option<&str> = option_env!("ONCUE_REVISION");

/// The text that `--version` prints: the version, revision, target and Wasmtime version.
pub static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let build = view();
    let revision = build.revision.as_deref().unwrap_or("unknown");
    format!(
        "{VERSION}\nrevision: {revision}\ntarget: {}\nwasmtime: {}",
        build.target, build.wasmtime
    )
});

/// Returns the build information shown in the host's status.
pub fn view() -> BuildView {
    BuildView {
        revision: REVISION
            .filter(|revision| !revision.is_empty())
            .map(str::to_owned),
        target: target(),
        wasmtime: WASMTIME_VERSION.to_owned(),
    }
}

fn target() -> String {
    use std::env::consts::{ARCH, OS};
    let environment = if cfg!(target_env = "musl") {
        "-musl"
    } else if cfg!(target_env = "gnu") {
        "-gnu"
    } else {
        ""
    };
    format!("{ARCH}-{OS}{environment}")
}
