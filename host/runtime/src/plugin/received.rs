//! A worker's side of its plugins: checks what the owner sent, and compiles it as a host does.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;

use oncue_core::code::Code;
use oncue_manager::contract::task::ComponentVersion;

use super::bounds::{COMPILE_MEMORY, COMPILE_TIMEOUT, MAX_CACHE_BYTES};
use super::cache::Cache;
use super::catalog::NotPassed;
use super::compile::{Cancelled, CompileBounds, Compiler};
use super::digest::Digest;
use super::loader::Loader;
use super::seam;
use super::signatures::PluginKeys;
use super::storage::make_private;
use crate::engine::Sandbox;
use crate::host::Components;

/// Why a version was not loaded.
#[derive(Debug)]
pub enum NotLoaded {
    /// Another try may succeed.
    ForNow(String),
    /// This program cannot run these bytes.
    Refused(String),
}

impl From<NotPassed> for NotLoaded {
    fn from(error: NotPassed) -> Self {
        match error {
            NotPassed::Host(why) => Self::ForNow(why),
            NotPassed::Refused(why) => Self::Refused(why),
        }
    }
}

/// The versions that a worker can start. Must not be dropped in an async context.
pub struct ReceivedPlugins {
    loader: Loader,
    components: Components,
}

impl std::fmt::Debug for ReceivedPlugins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReceivedPlugins").finish_non_exhaustive()
    }
}

impl ReceivedPlugins {
    /// Loads into `components`. Workers of one user may share the `cache`.
    ///
    /// # Errors
    /// The cache cannot be made, or others could put machine code into it.
    pub fn open(
        sandbox: Sandbox,
        components: Components,
        compiler: Compiler,
        cache: &Path,
        keys: PluginKeys,
    ) -> io::Result<Self> {
        make_private(cache)?;
        let folder = cache.metadata()?;
        if folder.mode() & 0o022 != 0 || folder.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other("other users can write to it"));
        }
        let engine = seam::compatibility().map_err(io::Error::other)?;
        let cache = Some(Cache::open_shared(
            cache.to_owned(),
            &engine,
            MAX_CACHE_BYTES,
        ));
        let bounds = CompileBounds {
            timeout: COMPILE_TIMEOUT,
            memory: COMPILE_MEMORY,
        };
        let mut loader = Loader::new(
            sandbox,
            cache,
            compiler,
            engine,
            bounds,
            Cancelled::default(),
        )?;
        loader.keys = keys;
        Ok(Self { loader, components })
    }

    /// Blocks until the version can be started; answers whether it had to be compiled.
    ///
    /// # Errors
    /// The bytes are not the version's, no trusted key has signed them, or they do not compile.
    pub fn load(
        &self,
        version: &ComponentVersion,
        bytes: &[u8],
        signatures: &[String],
    ) -> Result<bool, NotLoaded> {
        let (file, digest) = (format!("{}.wasm", version.plugin), Digest::of(bytes));
        if digest.as_str() != version.digest {
            return Err(NotLoaded::ForNow(format!(
                "\"{file}\" arrived with another digest; if that goes on, remove {}.wasm from \
                 plugins-kept in the host's data directory",
                version.digest
            )));
        }
        let keys = &self.loader.keys;
        if !keys.is_empty() && !signatures.iter().any(|it| keys.have_signed(bytes, it)) {
            let code = match signatures {
                [] => Code::SignatureMissing,
                _ => Code::SignatureWrong,
            };
            return Err(NotLoaded::ForNow(format!(
                "\"{file}\" is not signed by a key of the worker's plugin-keys; sign it with \
                 minisign, and set the same keys on the host [{code}]"
            )));
        }
        let component = self.loader.component(bytes, &digest, &file)?;
        self.loader.interfaces(&component, &digest, &file)?;
        let (loaded, compile_time) = self.loader.load(&component, &digest, &file)?;
        self.components.insert(digest.to_string(), loaded);
        Ok(compile_time.is_some())
    }

    /// Tasks that run keep their version.
    pub fn unload(&self, digest: &str) {
        self.components.remove(digest);
    }

    /// Ends the compilation under way, and all later ones.
    pub fn cancel(&self) {
        self.loader.cancelled.store(true, Ordering::Relaxed);
    }
}
