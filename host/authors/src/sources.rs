//! Which files in a project's folder are its author's, and which are left by builds and editors.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use oncue_terminal::render::Screen;

use crate::project::{PROJECT_FILE, Project};

/// Folders of build tools, at any depth.
const OF_TOOLS: &[&str] = &["target", "node_modules", "__pycache__", "venv"];

/// Where the templates build, at the top of a project.
const OUT: &str = "out";

/// Endings of editors' temporary files.
const TEMPORARY: &[&str] = &["~", "#", ".swp", ".swo", ".swx", ".tmp"];

/// Extensions of source code.
const CODE: &str = "c cc cjs cpp go h hpp js mjs mod mts py rs sh toml ts wat wit zig";

/// Files and folders that one search looks at.
const MAX_ENTRIES: usize = 20_000;

/// Whether a file is source code, by its name.
pub fn is_code(file: &Path) -> bool {
    let extension = file.extension().unwrap_or_default();
    CODE.split(' ').any(|known| extension == known)
}

impl Project {
    /// Whether a file or folder is none of the build's inputs.
    pub fn ignores(&self, path: &Path, is_folder: bool) -> bool {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        let by_name = if is_folder {
            name.starts_with('.') || OF_TOOLS.contains(&name) || path == self.folder.join(OUT)
        } else {
            TEMPORARY.iter().any(|ending| name.ends_with(ending))
        };
        by_name || self.ignore.iter().chain(&self.cases).any(|it| it == path)
    }

    /// Says so when the component lacks a change of its sources.
    pub(crate) fn warn_if_stale(&self, screen: &Screen) {
        if let (Some(build), Some(source)) = (&self.build, self.newer_source()) {
            screen.say(&format!(
                "warning: \"{}\" is newer than the component that is tested; in the project's \
                 folder run: {build}",
                source.display()
            ));
        }
    }

    /// A source file that was changed after the component was built, if there is one.
    fn newer_source(&self) -> Option<PathBuf> {
        let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
        let built = modified(&self.component);
        let (mut folders, mut left) = (vec![self.folder.clone()], MAX_ENTRIES);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                left = left.checked_sub(1)?;
                let path = entry.path();
                let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
                let is_ours = self.manifest.as_ref() == Some(&path) || path.ends_with(PROJECT_FILE);
                if is_ours || self.ignores(&path, is_folder) {
                    continue;
                }
                if is_folder {
                    folders.push(path);
                } else if is_code(&path) && modified(&path) > built {
                    return Some(path);
                }
            }
        }
        None
    }
}
