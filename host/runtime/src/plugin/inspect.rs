//! Implements `oncue plugin inspect`: reports a file's interfaces, style and grants, and the cost
//! of compiling and instantiating it.
//!
//! A file that is not WebAssembly is refused, but a component without a handler is still described.
//! The component runs without any grants. `check` reports whether a host would load a plugin.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use oncue_core::definition::{ProcessAttributes, ProcessPatch};
use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::PluginDefinitions;
use serde::Serialize;

use super::artifact::Artifact;
use super::bounds::{COMPILE_MEMORY, COMPILE_TIMEOUT};
use super::bridge::{self, LoadFault};
use super::catalog::{Candidate, CheckError, attributes};
use super::check::{PluginFiles, millis};
use super::compile::{CompileBounds, Compiler};
use super::digest::Digest;
use super::loader::Loader;
use super::manifest::Definitions;
use super::refusal::Refusal;
use super::scan::FileKind;
use super::signatures::PluginKeys;
use super::single::SinglePlugin;
use super::{adapt, detect};
use crate::crashes::VersionTag;
use crate::engine::{InstantiationCost, Loaded, Sandbox};
use crate::style;

/// The prefix of the process attributes that grant permissions.
const GRANTS: &str = "grants.";

/// A description of a component, which need not be a valid plugin.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Inspection {
    pub file: PathBuf,
    /// The SHA-256 digest of the file.
    pub digest: String,
    /// The size of the file, in bytes.
    pub size: u64,
    /// Whether the file is a core module, which is converted to a component when it is loaded.
    pub core_module: bool,
    /// The handler's calling convention, such as `message` or `trigger`.
    ///
    /// `None` if the component lacks the required handler export or has unsupported imports. `why`
    /// then gives the reason.
    pub style: Option<String>,
    /// An explanation of `style`: which export identified the kind of handler, or why the component
    /// cannot be called.
    pub why: String,
    /// Warnings about things that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// The name of the WIT world (the interface definition) for the detected kind of handler.
    pub world: Option<String>,
    /// The names of the component's exports.
    pub exports: Vec<String>,
    /// The names of the component's imports.
    pub imports: Vec<String>,
    /// The path of the manifest file, or `None` if there is none next to the component.
    pub manifest: Option<PathBuf>,
    /// Whether the manifest in effect is embedded in the component.
    pub embedded_manifest: bool,
    /// The error message if the manifest in effect is invalid.
    pub manifest_fault: Option<Refusal>,
    /// The attribute name and value of each grant in the manifest.
    pub grants: Vec<(String, String)>,
    /// The compile time in milliseconds, or `None` if the component was not compiled.
    pub compile_time: Option<u64>,
    /// The size of the compiled code and data, in bytes.
    pub compiled_size: Option<u64>,
    /// The time taken to create the first instance, in microseconds.
    pub instantiate_microseconds: Option<u64>,
    /// The fuel that instantiation consumed before any call.
    pub instantiate_fuel: Option<u64>,
    /// The linear memory of a new instance, in bytes.
    pub memory: Option<u64>,
    /// The result of calling the handler with an empty message. The caller of [`inspect`] fills
    /// this in.
    pub empty_call: Option<EmptyCall>,
    /// The error message if the component could not be compiled or instantiated.
    pub fault: Option<Refusal>,
}

/// The result of a trial call that `oncue plugin inspect` makes to a handler. The handler receives
/// an empty message and has no permissions.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct EmptyCall {
    /// The fuel consumed, including instantiation.
    pub fuel: u64,
    /// The name of the outcome of the trial call to the handler.
    pub outcome: String,
    /// The reason for the failure, if the call failed.
    pub detail: Option<String>,
}

/// The reason why a file could not be inspected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InspectFault {
    /// The file is not a component and cannot be converted to one. The message names the file.
    Refused(Refusal),
    /// The file could not be read, or the host could not run the inspection.
    Host(Refusal),
}

impl From<CheckError> for InspectFault {
    fn from(fault: CheckError) -> Self {
        match fault {
            CheckError::Refused(text) => Self::Refused(text),
            CheckError::Host(text) => Self::Host(text),
        }
    }
}

/// The return value of [`inspect`]: a report on a WebAssembly file, and the plugin that was loaded
/// from the file.
#[derive(Debug)]
pub struct Inspected {
    /// The report on the inspected WebAssembly file, including its imports, exports and compile
    /// time.
    pub inspection: Inspection,
    /// The loaded plugin, or `None` if it cannot be called. It has the resource limits from its
    /// manifest, but none of the permissions.
    pub plugin: Option<SinglePlugin>,
}

/// Describes a file, compiles it, and instantiates it once.
///
/// # Errors
/// Fails if the file cannot be read or is not valid WebAssembly.
pub fn inspect(
    path: &Path,
    sandbox: &Sandbox,
    compiler: Compiler,
) -> Result<Inspected, InspectFault> {
    let shown = path.display().to_string();
    let cannot = |error: &dyn std::fmt::Display| {
        InspectFault::Host(Refusal::from(format!(
            "\"{shown}\" cannot be read ({error})"
        )))
    };
    let length = fs::metadata(path).map_err(|error| cannot(&error))?.len();
    if length > FileKind::Component.max_bytes() {
        return Err(cannot(&"it is too large"));
    }
    let bytes = fs::File::open(path)
        .and_then(|file| oncue_core::text::read_bytes(file, FileKind::Component.max_bytes()))
        .map_err(|error| cannot(&error))?;
    let file = path.file_name().and_then(OsStr::to_str).unwrap_or(&shown);
    let digest = Digest::of(&bytes);
    let loader = loader(sandbox, compiler)?;
    let component = loader.component(&bytes, &digest, file)?;
    let interfaces = loader.interfaces(&component, &digest, file)?;
    let mut inspection = Inspection {
        file: path.to_path_buf(),
        digest: digest.to_string(),
        size: bytes.len() as u64,
        core_module: adapt::is_core_module(&bytes),
        ..Inspection::default()
    };
    let candidate = PluginFiles::file(path, &PluginKeys::default()).ok();
    let candidate = candidate.and_then(|found| found.candidate(file));
    let definitions = inspection.manifest(path, candidate);
    let attributes = attributes(&definitions);
    let detected = detect::detect_for(&interfaces, &attributes, file);
    match &detected {
        Ok(detected) => {
            inspection.style = Some(detected.style.to_string());
            inspection.why.clone_from(&detected.why);
            inspection.warnings.extend(detected.warnings());
            let def = style::find(detected.style);
            inspection.world = def.map(|def| def.world.to_owned());
        }
        Err(why) => inspection.why = why.to_string(),
    }
    inspection.exports = interfaces.exports.into_iter().map(|it| it.name).collect();
    inspection.imports = interfaces.imports.into_iter().map(|it| it.name).collect();
    let measured = inspection.measure(&loader, &component, &digest, file, &attributes);
    let loaded = measured.unwrap_or_else(|fault| {
        let (CheckError::Refused(text) | CheckError::Host(text)) = fault;
        inspection.fault = Some(text);
        None
    });
    let plugin = loaded.zip(detected.ok()).map(|(loaded, detected)| {
        let name = name_of(path);
        SinglePlugin {
            version: bridge::version(&name, &digest, detected.style),
            component: path.to_path_buf(),
            manifest: None,
            definitions: alone(&name, definitions),
            attributes,
            loaded,
            warnings: detected.warnings(),
            why: detected.why,
            compile_time: None,
        }
    });
    Ok(Inspected { inspection, plugin })
}

/// Derives a plugin name from the file stem of `path`. Falls back to the name `"inspected"` if the
/// stem is invalid or reserved.
fn name_of(path: &Path) -> PluginName {
    let stem = path.file_stem().and_then(OsStr::to_str).unwrap_or_default();
    let name = PluginName::new(stem).ok();
    name.filter(|name| !name.is_reserved())
        .unwrap_or_else(|| PluginName::new("inspected").expect("a name"))
}

/// Returns the definitions for running an inspected plugin in isolation. The plugin keeps its
/// process attributes, but gets one default queue instead of the queues in its manifest.
fn alone(name: &PluginName, definitions: Definitions) -> PluginDefinitions {
    PluginDefinitions {
        process: definitions.process,
        queues: Definitions::without_manifest(name).queues,
        ..PluginDefinitions::default()
    }
}

/// Removes all permissions, the output queue and the component path from `process`, so that an
/// inspected handler runs in isolation.
fn ungrant(process: &mut ProcessPatch) {
    process.component = None;
    process.output = None;
    process.grants_put = None;
    process.grants_get = None;
    process.grants_browse = None;
    process.grants_publish = None;
    process.grants_http = None;
    process.grants_environment = None;
    process.grants_secrets = None;
}

fn loader(sandbox: &Sandbox, compiler: Compiler) -> Result<Loader, InspectFault> {
    let host = |error: &dyn std::fmt::Display| {
        InspectFault::Host(Refusal::from(format!(
            "the plugin loader cannot be started: {error}"
        )))
    };
    let bounds = CompileBounds {
        timeout: COMPILE_TIMEOUT,
        memory: COMPILE_MEMORY,
    };
    let engine = bridge::compatibility().map_err(|error| host(&error))?;
    let cancelled = Arc::new(AtomicBool::new(false));
    let loader = Loader::new(sandbox.clone(), None, compiler, engine, bounds, cancelled);
    loader.map_err(|error| host(&error))
}

impl Inspection {
    /// Adds the manifest of the plugin `candidate` to this report, and returns the settings for
    /// running the handler during the inspection.
    ///
    /// The settings grant no permissions, because the handler must run in isolation. They are the
    /// defaults if `candidate` is `None` or its manifest is invalid.
    fn manifest(&mut self, path: &Path, candidate: Option<Candidate>) -> Definitions {
        let Some(candidate) = candidate else {
            return Definitions::default();
        };
        if candidate.manifest_text.is_some() {
            self.manifest = Some(path.with_file_name(&candidate.source_name));
        }
        self.embedded_manifest = candidate.is_packed();
        match &candidate.definitions {
            Ok(definitions) => {
                let entries = attributes(definitions).entries().into_iter();
                let grants = entries.filter(|(name, _)| name.starts_with(GRANTS));
                let shown = grants.map(|(name, raw)| (name.to_owned(), raw.to_string()));
                self.grants = shown
                    .filter(|(_, value)| !matches!(value.as_str(), "" | "[]" | "{}"))
                    .collect();
                let mut definitions = (**definitions).clone();
                ungrant(&mut definitions.process);
                definitions
            }
            Err(reason) => {
                self.manifest_fault = Some(reason.clone());
                Definitions::default()
            }
        }
    }

    fn measure(
        &mut self,
        loader: &Loader,
        component: &[u8],
        digest: &Digest,
        file: &str,
        attributes: &ProcessAttributes,
    ) -> Result<Option<Arc<Loaded>>, CheckError> {
        let started = Instant::now();
        let compiled = loader.make(Artifact::Compiled, component, digest, file)?;
        self.compile_time = Some(millis(started.elapsed()));
        let metadata = fs::metadata(compiled.path());
        self.compiled_size = metadata.ok().map(|metadata| metadata.len());
        if self.style.is_none() {
            // Loading would only report the missing handler again.
            return Ok(None);
        }
        let loaded = match bridge::load(&loader.sandbox, file, compiled.path(), VersionTag::NONE) {
            Ok(loaded) => loaded,
            Err(LoadFault::CheckError(fault)) => return Err(fault),
            Err(LoadFault::Stale(text)) => {
                let text = format!(
                    "\"{file}\": the newly compiled code cannot be loaded ({text}). The problem is \
                     on this host, not in the plugin"
                );
                return Err(CheckError::host(text));
            }
        };
        let InstantiationCost { time, fuel, memory } =
            loader.smoke_test(&loaded, file, attributes)?;
        self.instantiate_microseconds = Some(micros(time));
        self.instantiate_fuel = Some(fuel);
        self.memory = Some(memory);
        Ok(Some(loaded))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
