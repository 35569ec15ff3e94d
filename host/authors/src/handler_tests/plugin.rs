//! Loads a plugin for a test run, with the same checks as a host. Compiled code is kept in the
//! user's cache folder, so that a second run does not compile it again.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use oncue_core::admission::Demand;
use oncue_runtime::plugin::{Capacity, CompileCommand, Compiler, SingleFault, SingleRequest};
use oncue_runtime::{Network, Sandbox, SandboxConfig, Secrets};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use oncue_terminal::render::time::format_duration;

use super::bench::Bench;
use crate::project::Project;

/// The maximum number of WebAssembly instances in the test sandbox. A test runs one task at a time,
/// but a finished task's instance may linger briefly.
const SLOTS: u32 = 16;

/// The environment variable that names the user's cache folder.
const CACHE_HOME: &str = "XDG_CACHE_HOME";

/// The folder for compiled components, relative to the user's cache folder.
const CACHE: &str = "oncue/compiled";

/// Checks that a project's component exists, and warns if it is older than its sources.
///
/// # Errors
/// Fails if the component has not been built.
pub(super) fn check_built(screen: &Screen, project: &Project) -> Result<(), Failure> {
    if !project.component.is_file() {
        let message = format!(
            "\"{component}\" is not built; in the project's folder run: {build}",
            component = project.component.display(),
            build = project.build.as_deref().unwrap_or("your build command")
        );
        return Err(Failure::new(Exit::NotFound, message));
    }
    project.warn_if_stale(screen);
    Ok(())
}

/// Loads and compiles the plugin, and returns a test bench for it.
///
/// # Errors
/// Fails if the plugin is not found, if a host would refuse it, or if the sandbox cannot start.
pub(super) fn load(
    screen: &Screen,
    plugin: &Path,
    manifest: Option<&Path>,
    network: Network,
    secrets: Secrets,
) -> Result<Bench, Failure> {
    let sandbox = Sandbox::new(SandboxConfig {
        slots: Some(SLOTS),
        ..SandboxConfig::default()
    })
    .context("cannot create the sandbox")?;
    let command = CompileCommand::this_binary()
        .context("cannot find the oncue executable, which is needed to compile the plugin")?;
    let cache = cache_folder();
    let request = SingleRequest {
        plugin,
        manifest,
        cache: cache.as_deref(),
        // A host's capacity does not apply here, so allow any limits that the sandbox can enforce.
        capacity: Capacity {
            total: Demand {
                memory: u64::MAX,
                fuel: u64::MAX,
            },
            table_elements: sandbox.limits().max_table_elements,
        },
    };
    let mut compiling = |file: &str| screen.say(&format!("compiling \"{file}\" ..."));
    let compiler = Compiler::Child(command);
    let loaded = oncue_runtime::plugin::load_single(&request, &sandbox, compiler, &mut compiling);
    let loaded = loaded.map_err(|fault| match fault {
        SingleFault::Absent(text) => Failure::new(Exit::NotFound, text),
        SingleFault::Host(text) => Failure::new(Exit::Failed, text),
        SingleFault::Refused(faults) => {
            let message = format!("plugin \"{}\" is refused:", plugin.display());
            Failure::new(Exit::Refused, message).with_faults(faults)
        }
    })?;
    if let Some(time) = loaded.compile_time {
        let time = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        screen.say(&format!("compiled in {}", format_duration(time)));
    }
    for warning in &loaded.warnings {
        screen.say(&format!("warning: {warning}"));
    }
    Bench::new(loaded, sandbox, network, secrets)
}

/// Returns the user's cache folder for compiled components, or `None` if the user has no home
/// directory.
#[must_use]
pub fn cache_folder() -> Option<PathBuf> {
    let absolute = |path: PathBuf| path.is_absolute().then_some(path);
    let named = std::env::var_os(CACHE_HOME).map(PathBuf::from);
    let home = || std::env::home_dir().map(|home| home.join(".cache"));
    let base = named
        .and_then(absolute)
        .or_else(|| home().and_then(absolute));
    Some(base?.join(CACHE))
}
