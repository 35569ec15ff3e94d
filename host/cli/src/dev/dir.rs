//! Manages the project's `.oncue` directory, which holds the data and plugins directories of the
//! `oncue dev` host.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use oncue_authors::project::Project;
use oncue_core::code::Code;
use oncue_core::definition::Raw;
use oncue_store::lock_file;
use oncue_terminal::exit::{Exit, Failure};

/// The name of the directory that `oncue dev` creates inside the project.
const FOLDER: &str = ".oncue";

/// The entries of the data directory that `oncue dev --fresh` does not delete. They are caches that
/// are slow to rebuild and hold no user data.
const KEPT: &[&str] = &["plugins-cache", "fuel-rate"];

/// The locked `.oncue` directory of a running `oncue dev`.
pub(super) struct DevDir {
    folder: PathBuf,
    /// The lock file that keeps a second `oncue dev` out of this directory.
    _lock: File,
}

/// The result of installing a plugin into the plugins directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Installed {
    /// At least one file was added or replaced.
    Changed,
    /// The files were identical to those already installed.
    Same,
}

impl DevDir {
    /// Creates and locks the project's `.oncue` directory. If `fresh` is set, also empties it.
    ///
    /// # Errors
    /// Fails if another `oncue dev` holds the lock.
    pub(super) fn take(project: &Path, fresh: bool) -> Result<Self, Failure> {
        let folder = project.join(FOLDER);
        let shown = folder.display().to_string();
        fs::create_dir_all(&folder).with_context(|| format!("\"{shown}\" cannot be created"))?;
        let lock = File::create(folder.join("lock"))
            .with_context(|| format!("\"{shown}\" cannot be written to"))?;
        match lock_file::lock(&lock) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let message = format!(
                    "project \"{project}\" is already in use by another \"oncue dev\"; stop that \
                     one first",
                    project = project.display()
                );
                return Err(Failure::coded(Code::StoreInUse, message));
            }
            Err(TryLockError::Error(error)) => {
                return Err(anyhow::Error::from(error)
                    .context(format!("lock \"{shown}\""))
                    .into());
            }
        }
        let place = Self {
            folder,
            _lock: lock,
        };
        // Keep this directory out of the project's version control.
        fs::write(place.folder.join(".gitignore"), "*\n")
            .with_context(|| format!("\"{shown}\" cannot be written to"))?;
        if fresh {
            place
                .empty()
                .with_context(|| format!("\"{shown}\" cannot be emptied"))?;
        }
        Ok(place)
    }

    /// Returns the host's data directory.
    pub(super) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Returns the host's plugins directory.
    pub(super) fn plugins(&self) -> PathBuf {
        self.folder.join("plugins")
    }

    fn empty(&self) -> io::Result<()> {
        if self.plugins().exists() {
            fs::remove_dir_all(self.plugins())?;
        }
        let entries = match fs::read_dir(self.data()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if KEPT.iter().any(|kept| entry.file_name() == *kept) {
                continue;
            }
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Copies the project's component and manifest into the plugins directory, each atomically, and
    /// removes all other files from it.
    ///
    /// # Errors
    /// Fails if a file is missing or cannot be copied.
    pub(super) fn install_plugin(&self, project: &Project) -> Result<Installed, Failure> {
        let plugins = self.plugins();
        let component = read(&project.component, "component")?;
        let manifest = project
            .find_manifest()
            .map(|path| read(&path, "manifest"))
            .transpose()?;
        let plugin = &project.plugin;
        let named = manifest.as_deref().and_then(component_of);
        let mut files = vec![(named.unwrap_or_else(|| format!("{plugin}.wasm")), component)];
        files.extend(manifest.map(|bytes| (format!("{plugin}.toml"), bytes)));
        let mut installed = Installed::Same;
        // Write the component last, because its arrival completes the plugin.
        for (name, bytes) in files.iter().rev() {
            let path = plugins.join(name);
            if fs::read(&path).is_ok_and(|old| old == *bytes) {
                continue;
            }
            let partial = plugins.join(format!(".{name}.partial"));
            fs::write(&partial, bytes)
                .and_then(|()| fs::rename(&partial, &path))
                .with_context(|| format!("\"{}\" cannot be written", path.display()))?;
            installed = Installed::Changed;
        }
        let entries = fs::read_dir(&plugins).context("cannot read the plugins directory")?;
        for entry in entries.flatten() {
            let name = entry.file_name();
            let ours = files.iter().any(|(file, _)| name == file.as_str());
            if !ours && entry.file_type().is_ok_and(|kind| kind.is_file()) {
                // A failed removal only leaves an extra plugin loaded.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(installed)
    }
}

fn read(path: &Path, what: &str) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| {
        let shown = path.display();
        let message = match error.kind() {
            io::ErrorKind::NotFound => format!(
                "{what} \"{shown}\" does not exist after the build; check the build command and \
                 the paths in {project_file}",
                project_file = oncue_authors::project::PROJECT_FILE
            ),
            _ => format!("{what} \"{shown}\" cannot be read: {error}"),
        };
        Failure::new(Exit::Failed, message)
    })
}

/// Returns the component file name that a manifest specifies, if any.
fn component_of(manifest: &[u8]) -> Option<String> {
    let text = oncue_core::text::decode(manifest).ok()?;
    let raw = toml::from_str::<Raw>(&text).ok()?;
    match raw.get("process")?.get("component")? {
        // Leave anything but a plain file name for the host to reject with a precise error.
        Raw::Text(name) if !name.is_empty() && !name.contains('/') => Some(name.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(folder: &Path, manifest: &str) -> Project {
        let text = "[project]\nname = \"p\"\ncomponent = \"out.wasm\"\nmanifest = \"p.toml\"\n";
        fs::write(folder.join(oncue_authors::project::PROJECT_FILE), text).expect("written");
        fs::write(folder.join("p.toml"), manifest).expect("written");
        Project::read(folder).expect("a project")
    }

    #[test]
    fn what_was_built_is_dropped_under_the_manifests_names() {
        let folder = tempfile::tempdir().expect("a folder");
        let place = DevDir::take(folder.path(), false).expect("a place");
        fs::create_dir(place.plugins()).expect("a folder");
        let mut files = project(folder.path(), "");
        let missing = place.install_plugin(&files).expect_err("nothing is built");
        assert!(
            missing.message.contains("does not exist after the build"),
            "{missing}"
        );
        fs::write(folder.path().join("out.wasm"), "one").expect("written");
        let names = |place: &DevDir| {
            let entries = fs::read_dir(place.plugins()).expect("a folder").flatten();
            let mut names: Vec<_> = entries.map(|entry| entry.file_name()).collect();
            names.sort();
            names
        };
        assert_eq!(
            place.install_plugin(&files).expect("dropped"),
            Installed::Changed
        );
        assert_eq!(names(&place), ["p.toml", "p.wasm"]);
        assert_eq!(
            place.install_plugin(&files).expect("dropped"),
            Installed::Same
        );

        files = project(folder.path(), "[process]\ncomponent = \"other.wasm\"\n");
        assert_eq!(
            place.install_plugin(&files).expect("dropped"),
            Installed::Changed
        );
        assert_eq!(names(&place), ["other.wasm", "p.toml"]);
    }

    #[test]
    fn a_manifest_beside_the_component_is_installed() {
        let folder = tempfile::tempdir().expect("a folder");
        let place = DevDir::take(folder.path(), false).expect("a place");
        fs::create_dir(place.plugins()).expect("a folder");
        let text = "[project]\nname = \"p\"\ncomponent = \"p.wasm\"\n";
        let file = folder.path().join(oncue_authors::project::PROJECT_FILE);
        fs::write(file, text).expect("written");
        fs::write(folder.path().join("p.wasm"), "one").expect("written");
        let files = Project::read(folder.path()).expect("a project");
        let installed = place.plugins().join("p.toml");
        place.install_plugin(&files).expect("installed");
        assert!(!installed.exists());

        fs::write(folder.path().join("p.toml"), "[process]\n").expect("written");
        place.install_plugin(&files).expect("installed");
        assert!(installed.is_file());
    }

    #[test]
    fn a_place_is_for_one_and_can_be_emptied() {
        let folder = tempfile::tempdir().expect("a folder");
        let place = DevDir::take(folder.path(), false).expect("a place");
        let second = DevDir::take(folder.path(), true)
            .err()
            .expect("it is taken");
        assert_eq!(second.exit, Exit::Refused);
        for name in ["store", "plugins-cache"] {
            fs::create_dir_all(place.data().join(name)).expect("a folder");
        }
        fs::create_dir_all(place.plugins()).expect("a folder");
        drop(place);
        let place = DevDir::take(folder.path(), true).expect("a place");
        assert!(!place.data().join("store").exists() && !place.plugins().exists());
        assert!(place.data().join("plugins-cache").exists());
    }
}
