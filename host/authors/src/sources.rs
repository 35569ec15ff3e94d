//! Distinguishes a project's source files from the files that builds and editors leave behind.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use oncue_terminal::render::Screen;

use crate::project::{PROJECT_FILE, Project};

/// The names of folders that build tools create. Changes inside them are ignored, wherever they are
/// in the project.
const TOOL_FOLDERS: &[&str] = &["target", "node_modules", "__pycache__", "venv"];

/// The name of the project folder to which the templates' build scripts write their output.
const OUT: &str = "out";

/// The suffixes of editors' temporary files.
const TEMPORARY: &[&str] = &["~", "#", ".swp", ".swo", ".swx", ".tmp"];

/// The file extensions of source code, separated by spaces.
const CODE: &str = "c cc cjs cpp go h hpp js mjs mod mts py rs sh toml ts wat wit zig";

/// The maximum number of directory entries to examine when looking for a changed source file.
const MAX_ENTRIES: usize = 20_000;

/// Returns whether the file's extension is that of source code.
pub fn is_code(file: &Path) -> bool {
    let extension = file.extension().unwrap_or_default();
    CODE.split(' ').any(|known| extension == known)
}

impl Project {
    /// Returns whether changes to this file or folder are ignored because it is not a build input.
    pub fn ignores(&self, path: &Path, is_folder: bool) -> bool {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        let by_name = if is_folder {
            name.starts_with('.') || TOOL_FOLDERS.contains(&name) || path == self.folder.join(OUT)
        } else {
            TEMPORARY.iter().any(|ending| name.ends_with(ending))
        };
        by_name || self.ignore.iter().chain(&self.cases).any(|it| it == path)
    }

    /// Prints a warning if a source file is newer than the built component.
    pub(crate) fn warn_if_stale(&self, screen: &Screen) {
        if let (Some(build), Some(source)) = (&self.build, self.newer_source()) {
            screen.say(&format!(
                "warning: \"{file}\" is newer than the component that is tested, so the component \
                 may be out of date; in the project's folder run: {build}",
                file = source.display()
            ));
        }
    }

    /// Returns a source file that was modified after the component was built, if there is one.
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
