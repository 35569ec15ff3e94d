//! Builds the handlers of the default project templates. A build takes about a minute, so the
//! components are cached in the target folder under a checksum of their sources.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

const CACHE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/bench-components");

/// Returns the path of the `greeter` component for `language`, which `script` builds if needed.
pub(crate) fn component(language: &str, script: &str) -> anyhow::Result<PathBuf> {
    let project = tempfile::tempdir()?;
    let mut create = Command::new(std::env::current_exe()?);
    create.args(["oncue", "new", "greeter", "--lang", language, "--dir"]);
    execute(create.arg(project.path()))?;
    let name = format!("{language}-{:08x}.wasm", checksum(0, project.path())?);
    let cached = Path::new(CACHE).join(name);
    if !cached.exists() {
        let mut build = Command::new("sh");
        execute(build.args(["-c", script]).current_dir(project.path()))?;
        std::fs::create_dir_all(CACHE)?;
        let partial = cached.with_extension("partial");
        std::fs::copy(project.path().join("greeter.wasm"), &partial)?;
        std::fs::rename(partial, &cached)?;
    }
    Ok(cached)
}

/// Extends the checksum `sum` by the contents of a file, or of all files below a folder.
fn checksum(sum: u32, path: &Path) -> anyhow::Result<u32> {
    if !path.is_dir() {
        return Ok(crc32c::crc32c_append(sum, &std::fs::read(path)?));
    }
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(path)? {
        paths.push(entry?.path());
    }
    paths.sort();
    paths.iter().try_fold(sum, |sum, path| checksum(sum, path))
}

fn execute(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output();
    let output = output.with_context(|| format!("run {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{command:?} failed: {errors}");
    Ok(())
}
