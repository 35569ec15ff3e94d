//! The fixed limits and default settings of the plugins directory. The settings that an operator
//! can change are in [`PluginDirectoryConfig`](super::PluginDirectoryConfig).

use std::time::Duration;

/// The maximum size of a component file, in bytes.
pub const MAX_COMPONENT_BYTES: u64 = 256 << 20;
/// The maximum size of a manifest, in bytes.
pub(super) const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// The maximum number of directory entries that one scan examines. Further entries are ignored.
pub(super) const MAX_ENTRIES: usize = 10_000;
/// The number of earlier good versions of each plugin that are kept for rollbacks.
pub(super) const KEPT_VERSIONS: usize = 3;
/// The maximum disk space for all archived plugin versions, in bytes. A plugin's active version is
/// never evicted.
pub(super) const MAX_KEPT_BYTES: u64 = 4 << 30;
/// The maximum total size, in bytes, of the component copies that the version archive keeps in
/// memory when it cannot write them to disk.
pub(super) const MAX_HELD_BYTES: usize = 512 << 20;
/// The maximum number of plugins whose version history is read at start-up.
pub(super) const MAX_RECORDS: usize = 10_000;
/// The maximum number of removed plugins for which the host remembers the name of the output queue.
///
/// The host uses these names to reject a plugin that is redeployed without its manifest. Such a
/// plugin would have no output queue, so its output would be discarded.
pub(super) const MAX_REMOVED_OUTPUTS: usize = 256;
/// The maximum number of replaced or rolled-back components remembered for a removed plugin.
pub(super) const MAX_RETIRED: usize = 8;
/// The maximum size of the file with one plugin's version history, in bytes.
pub(super) const MAX_RECORD_BYTES: u64 = 16 << 20;

/// The maximum size of the compile cache, in bytes. The least recently used files are evicted
/// first.
pub(super) const MAX_CACHE_BYTES: u64 = 2 << 30;
/// The maximum size of a component's compiled native code, in bytes. Native code is a few times
/// larger than the WebAssembly file.
pub(super) const MAX_COMPILED_BYTES: u64 = 1 << 30;
/// The maximum size of the metadata (types and names) in a compiled component, in bytes. It is
/// limited because wasmtime decodes it onto the heap, once per engine.
pub(super) const MAX_METADATA_BYTES: u64 = 16 << 20;
/// The default memory limit for one compilation, in bytes. Each MiB of WebAssembly needs about 30
/// MiB.
pub(super) const COMPILE_MEMORY: u64 = 2 << 30;
/// The default processor time limit for one compilation.
pub(super) const COMPILE_TIMEOUT: Duration = Duration::from_secs(300);
/// The factor by which a compilation's wall-clock time may exceed its CPU time limit. After that,
/// the compiler process is killed and the compilation is retried later.
pub(super) const COMPILE_WAIT_FACTOR: u32 = 12;
/// The maximum number of bytes that are kept of the compiler process's standard error.
pub(super) const MAX_COMPILE_STDERR: u64 = 16 << 10;
/// The interval at which a compiler process is checked for exit, timeout and host shutdown.
pub(super) const COMPILE_POLL: Duration = Duration::from_millis(20);

/// The default time for which a file must stay unchanged before it counts as completely written.
pub(super) const SETTLE: Duration = Duration::from_millis(200);
/// The default interval between periodic scans of the plugins directory.
pub(super) const RESCAN: Duration = Duration::from_secs(5);
/// The interval between scans if the file system sends no change notifications.
pub(super) const RESCAN_WITHOUT_HINTS: Duration = Duration::from_secs(1);
/// The delay between a change notification and the scan, so that a burst causes only one scan.
pub(super) const DEBOUNCE: Duration = Duration::from_millis(20);
/// How long a file in the plugins directory may remain partly written before a warning is logged.
/// The warning is not repeated.
pub(super) const SLOW_FILE: Duration = Duration::from_secs(5);
/// The capacity of the channel that sends events to the thread that manages plugins.
pub(super) const MAX_COMMANDS: usize = 1024;
/// The maximum number of iterations of the loop that applies changes in the plugins directory. One
/// iteration can create work for the next, but three normally suffice.
pub(super) const MAX_ROUNDS: usize = 64;

/// The number of names that a message lists before it says "and N more".
pub(super) const MAX_LISTED: usize = 8;
/// The maximum number of ignored files that are reported to the manager. The log lists every
/// ignored file.
pub(super) const MAX_IGNORED: usize = 100;
