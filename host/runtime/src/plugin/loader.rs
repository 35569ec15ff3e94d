//! Turns a file's bytes into a version that can run tasks. The loader converts a core module,
//! detects the style, compiles the component or finds it in the cache, loads it and smoke-tests it.
//!
//! It runs on its own thread, and knows nothing about plugins or queues. Its errors name the file.

use std::borrow::Cow;
use std::fs;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oncue_core::code::Code;
use oncue_core::definition::ProcessAttributes;
use oncue_core::quantity::{format_bytes, format_count, format_millis};
use oncue_manager::contract::plugin::UNGUARDED;
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;
use tracing::warn;

use super::adapt;
use super::archive::Source;
use super::artifact::Artifact;
use super::bounds::MAX_CACHE_BYTES;
use super::bridge::{self, LoadFault};
use super::cache::{Cache, Compiled};
use super::catalog::{CheckError, CheckJob, Passed};
use super::compile::{Cancelled, CompileBounds, CompileError, Compiler};
use super::detect::{self, DetectedStyle};
use super::digest::Digest;
use super::introspect::{self, Interfaces};
use super::refusal::{DEPLOY_AGAIN, Refusal};
use super::signatures::PluginKeys;
use crate::crashes::VersionTag;
use crate::engine::{InstantiationCost, Loaded, Sandbox};
use crate::host::Components;

/// Compiles, loads and smoke-tests components.
pub(crate) struct Loader {
    pub(crate) sandbox: Sandbox,
    /// The compile cache, or `None` if nothing is cached.
    pub(crate) cache: Option<Cache>,
    pub(crate) compiler: Compiler,
    /// A hash that identifies which precompiled code the wasmtime engine can load.
    pub(crate) engine: String,
    pub(crate) bounds: CompileBounds,
    pub(crate) cancelled: Cancelled,
    /// The keys with which components must be signed.
    pub(crate) keys: PluginKeys,
    /// The runtime that provides timers for smoke tests.
    runtime: Runtime,
}

/// A component that is loaded and has passed its smoke test.
pub(crate) struct Prepared {
    pub(crate) loaded: Arc<Loaded>,
    pub(crate) interfaces: Interfaces,
    pub(crate) detected: DetectedStyle,
    /// The compile time, or `None` if the code came from the cache or was already loaded.
    pub(crate) compile_time: Option<Duration>,
    /// The cost of instantiation during the smoke test.
    pub(crate) cost: InstantiationCost,
    /// Whether the component was converted from a core module.
    pub(crate) is_adapted: bool,
}

impl Loader {
    /// Creates a loader that accepts unsigned components.
    ///
    /// # Errors
    /// Fails if the loader's Tokio runtime cannot be created.
    pub(crate) fn new(
        sandbox: Sandbox,
        cache: Option<Cache>,
        compiler: Compiler,
        engine: String,
        bounds: CompileBounds,
        cancelled: Cancelled,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        Ok(Self {
            sandbox,
            cache,
            compiler,
            engine,
            bounds,
            cancelled,
            keys: PluginKeys::default(),
            runtime,
        })
    }

    /// Loads and smoke-tests a version, and adds it to `components` if it passes.
    pub(crate) fn check(
        &self,
        job: &CheckJob,
        source: &Source,
        components: &Components,
    ) -> Result<Passed, CheckError> {
        let (file, digest) = (&job.file, &job.key.component);
        let bytes = source.read(digest).map_err(|error| {
            CheckError::host(format!(
                "\"{file}\": the copy of this version in the host's data directory cannot be read \
                 ({error}){DEPLOY_AGAIN}"
            ))
        })?;
        // An archived version may predate the current keys. The failure is temporary, because the
        // same bytes may be deployed again with a signature.
        if !self.keys.is_empty() && !source.is_signed(&bytes, &self.keys) {
            return Err(CheckError::Host(Refusal::new(
                Code::SignatureWrong,
                format!("\"{file}\": version {digest} is not signed by a key in plugin-keys"),
            )));
        }
        let known = components.get(digest.as_str());
        let fit = self.prepare(&bytes, digest, file, &job.attributes, known)?;
        for warning in fit.detected.warnings() {
            warn!("{warning}");
        }
        let passed = Passed {
            style: fit.detected.style,
            facts: facts(&fit, bytes.len()),
        };
        components.insert(digest.to_string(), fit.loaded);
        Ok(passed)
    }

    /// Prepares a component to run: detects which kind of handler it exports, compiles and loads
    /// it, and instantiates it once as a test. If the component is already loaded, pass it as
    /// `known` to skip compiling and loading.
    ///
    /// # Errors
    /// Fails if the component cannot be called, or if the host cannot complete the check.
    pub(crate) fn prepare(
        &self,
        bytes: &[u8],
        digest: &Digest,
        file: &str,
        attributes: &ProcessAttributes,
        known: Option<Arc<Loaded>>,
    ) -> Result<Prepared, CheckError> {
        let component = self.component(bytes, digest, file)?;
        let interfaces = self.interfaces(&component, digest, file)?;
        let detected =
            detect::detect_for(&interfaces, attributes, file).map_err(CheckError::Refused)?;
        let (loaded, compile_time) = match known {
            Some(loaded) => (loaded, None),
            None => self.load(&component, digest, file)?,
        };
        if !bridge::has_style(&loaded, detected.style) {
            return Err(CheckError::Refused(Refusal::verbatim(format!(
                "\"{file}\" {exports_handler}, but the WebAssembly engine cannot call that export \
                 as a handler; rebuild the component with the WIT files of this version of oncue \
                 [{code}]",
                exports_handler = detected.why,
                code = Code::WrongWorld
            ))));
        }
        let cost = self.smoke_test(&loaded, file, attributes)?;
        Ok(Prepared {
            loaded,
            interfaces,
            detected,
            compile_time,
            cost,
            is_adapted: matches!(component, Cow::Owned(_)),
        })
    }

    /// Returns whether the cache has native code for the file with this digest.
    pub(crate) fn has_compiled(&self, digest: &Digest) -> bool {
        let cache = self.cache.as_ref();
        cache.is_some_and(|cache| cache.look_up(Artifact::Compiled, digest).is_some())
    }

    /// Instantiates a component once under its limits.
    ///
    /// # Errors
    /// Fails if the component needs more than its limits allow, or traps during instantiation.
    pub(crate) fn smoke_test(
        &self,
        loaded: &Loaded,
        file: &str,
        attributes: &ProcessAttributes,
    ) -> Result<InstantiationCost, CheckError> {
        let tried = bridge::smoke_test(&self.sandbox, loaded, file, attributes);
        self.runtime.block_on(tried)
    }

    /// Returns the file's bytes as a component. A core module is converted, and the result is
    /// cached.
    ///
    /// # Errors
    /// Fails if the module cannot be converted, or if the host cannot run the conversion.
    pub(crate) fn component<'a>(
        &self,
        bytes: &'a [u8],
        digest: &Digest,
        file: &str,
    ) -> Result<Cow<'a, [u8]>, CheckError> {
        if !adapt::is_core_module(bytes) {
            return Ok(Cow::Borrowed(bytes));
        }
        self.bytes_of(Artifact::Adapted, bytes, digest, file)
            .map(Cow::Owned)
    }

    /// Returns a component's imports and exports, which are cached under its file's `digest`.
    ///
    /// # Errors
    /// Fails if the component is invalid, or if the host cannot run the parser.
    pub(crate) fn interfaces(
        &self,
        component: &[u8],
        digest: &Digest,
        file: &str,
    ) -> Result<Interfaces, CheckError> {
        let encoded = self.bytes_of(Artifact::Interfaces, component, digest, file)?;
        introspect::decode(&encoded).map_err(|error| {
            if let Some(cache) = &self.cache {
                cache.discard(Artifact::Interfaces, digest);
            }
            CheckError::host(format!(
                "\"{file}\": its list of imports and exports cannot be decoded ({error})"
            ))
        })
    }

    /// Returns the compiler's output of kind `artifact` for the WebAssembly input `bytes`. Runs the
    /// compiler only if that output is not cached.
    fn bytes_of(
        &self,
        artifact: Artifact,
        bytes: &[u8],
        digest: &Digest,
        file: &str,
    ) -> Result<Vec<u8>, CheckError> {
        let made = match self
            .cache
            .as_ref()
            .and_then(|it| it.look_up(artifact, digest))
        {
            Some(cached) => cached,
            None => self.make(artifact, bytes, digest, file)?,
        };
        fs::read(made.path()).map_err(|error| {
            CheckError::host(format!(
                "\"{file}\": the compiler's output cannot be read ({error})"
            ))
        })
    }

    /// Loads a component, compiling it if it is not in the cache. Also returns the compile time, or
    /// `None` on a cache hit.
    ///
    /// `digest` is the cache key. It must be the digest of the plugin file as deployed.
    pub(super) fn load(
        &self,
        bytes: &[u8],
        digest: &Digest,
        file: &str,
    ) -> Result<(Arc<Loaded>, Option<Duration>), CheckError> {
        let tag = VersionTag::of(digest.as_str());
        if let Some(reason) = tag.quarantine_reason(file) {
            // A temporary refusal is retried, so deleting the record needs no restart.
            return Err(CheckError::Host(Refusal::verbatim(reason)));
        }
        if let Some(cache) = &self.cache
            && let Some(compiled) = cache.look_up(Artifact::Compiled, digest)
        {
            match bridge::load(&self.sandbox, file, compiled.path(), tag) {
                Ok(loaded) => return Ok((loaded, None)),
                Err(LoadFault::CheckError(check_error)) => return Err(check_error),
                Err(LoadFault::Stale(text)) => {
                    warn!(
                        "the cached code for \"{file}\" is not usable ({text}); compiling it \
                        again"
                    );
                    cache.discard(Artifact::Compiled, digest);
                }
            }
        }
        let started = Instant::now();
        let compiled = self.make(Artifact::Compiled, bytes, digest, file)?;
        let time = started.elapsed();
        match bridge::load(&self.sandbox, file, compiled.path(), tag) {
            Ok(loaded) => Ok((loaded, Some(time))),
            Err(LoadFault::CheckError(check_error)) => Err(check_error),
            Err(LoadFault::Stale(text)) => Err(CheckError::host(format!(
                "\"{file}\": the newly compiled code cannot be loaded ({text}). The problem is on \
                 this host, not in the plugin"
            ))),
        }
    }

    /// Runs the compiler on `bytes` to build `artifact`, and caches the result under `digest`.
    ///
    /// `digest` must be the digest of the plugin file as deployed, even if that file was a core
    /// module and `bytes` is the component made from it.
    pub(crate) fn make(
        &self,
        artifact: Artifact,
        bytes: &[u8],
        digest: &Digest,
        file: &str,
    ) -> Result<Compiled, CheckError> {
        // Without a cache, use a dummy whose files stay in the temporary directory.
        let nowhere = Cache::open("/dev/null".into(), &self.engine, 0);
        let host = |error: io::Error| {
            CheckError::host(format!(
                "\"{file}\": no file can be created for the compiler's output ({error})"
            ))
        };
        let (cache, mut output) = match &self.cache {
            Some(cache) => (cache, cache.output().map_err(host)?),
            None => (&nowhere, nowhere.output_outside().map_err(host)?),
        };
        let mut made = self.make_to(artifact, bytes, &mut output);
        if matches!(made, Err(CompileError::Host(_))) {
            // The cache's disk may be full, so try once more in the temporary directory.
            output = cache.output_outside().map_err(host)?;
            made = self.make_to(artifact, bytes, &mut output);
        }
        match made {
            Ok(()) => Ok(cache.store(artifact, digest, output)),
            Err(CompileError::Refused(why)) => Err(CheckError::Refused(why.of_file(file))),
            Err(CompileError::Host(why)) => Err(CheckError::Host(why.of_file(file))),
            Err(error @ CompileError::Cancelled) => {
                Err(CheckError::host(format!("\"{file}\" {error}")))
            }
        }
    }

    fn make_to(
        &self,
        artifact: Artifact,
        bytes: &[u8],
        output: &mut NamedTempFile,
    ) -> Result<(), CompileError> {
        let (compiler, engine) = (&self.compiler, &self.engine);
        let file = output.as_file_mut();
        compiler.make(artifact, bytes, engine, file, self.bounds, &self.cancelled)
    }
}

/// Returns the named details that are displayed for a version, such as its size and exports.
fn facts(fit: &Prepared, size: usize) -> Vec<(String, String)> {
    let Prepared {
        interfaces,
        detected,
        compile_time,
        ..
    } = fit;
    let fact = |name: &str, value: String| (name.to_owned(), value);
    let compiled = match compile_time {
        Some(time) => {
            format!(
                "in {}",
                format_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
            )
        }
        None => "before, from the cache".to_owned(),
    };
    let mut size = format_bytes(size as u64);
    if fit.is_adapted {
        size.push_str(", a core module converted to a component");
    }
    let mut facts = vec![
        fact("size", size),
        fact("style", detected.why.clone()),
        fact(
            "exports",
            detect::list(interfaces.exports.iter().map(|it| it.name.as_str())),
        ),
        fact(
            "imports",
            detect::list(interfaces.imports.iter().map(|it| it.name.as_str())),
        ),
        fact("compiled", compiled),
        fact("instantiated", instantiated(&fit.cost)),
    ];
    let warning = detected.warning.iter().cloned();
    facts.extend(warning.map(|text| fact("warning", text)));
    let unguarded = detected.unguarded.iter().cloned();
    facts.extend(unguarded.map(|text| fact(UNGUARDED, text)));
    facts
}

/// Describes the fuel and memory that instantiation used.
fn instantiated(cost: &InstantiationCost) -> String {
    let InstantiationCost { fuel, memory, .. } = *cost;
    format!(
        "using {} fuel and {} of memory",
        format_count(fuel),
        format_bytes(memory)
    )
}

/// Opens the compile cache in the host's data directory.
pub(crate) fn cache_in(data: &std::path::Path, engine: &str) -> Cache {
    Cache::open(data.join("plugins-cache"), engine, MAX_CACHE_BYTES)
}

#[cfg(test)]
#[path = "loader_tests.rs"]
pub(crate) mod tests;
