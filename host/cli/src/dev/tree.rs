//! Takes snapshots of a project's files and compares them to find changes.
//!
//! A file that is rewritten with the same content counts as unchanged, so a build that writes into
//! the project does not trigger another build. Files and directories beyond the limits are ignored.
//! Waiting for changes is left to `watcher`.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hasher};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use oncue_authors::project::{PROJECT_FILE, Project};
use oncue_authors::sources::is_code;

/// The maximum number of project files that `oncue dev` watches.
const MAX_FILES: usize = 20_000;

/// The maximum number of project directories that `oncue dev` watches.
const MAX_FOLDERS: usize = 2_000;

/// The maximum size of a file that is compared by content. Larger files are compared by size and
/// modification time.
const MAX_COMPARED: u64 = 1 << 20;

/// The size, modification time and content hash of a file, used to detect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    size: u64,
    modified: Option<SystemTime>,
    /// The hash of the file's content, or `None` if the file is too large or unreadable.
    digest: Option<u64>,
}

impl Fingerprint {
    fn is_same(&self, other: &Self) -> bool {
        match (self.digest, other.digest) {
            (Some(one), Some(two)) => one == two && self.size == other.size,
            _ => self.size == other.size && self.modified == other.modified,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct TreeSnapshot {
    files: BTreeMap<PathBuf, Fingerprint>,
    /// The directories to watch: each scanned directory, and the parent of each file that is
    /// watched individually.
    pub(super) folders: Vec<PathBuf>,
}

impl TreeSnapshot {
    /// Returns the files that were added, modified or removed since the snapshot `before`.
    pub(super) fn changed_since(&self, before: &Self) -> Vec<PathBuf> {
        let same = |path: &PathBuf, print: &Fingerprint| {
            before
                .files
                .get(path)
                .is_some_and(|earlier| earlier.is_same(print))
        };
        let new = self.files.iter().filter(|(path, print)| !same(path, print));
        let gone = before
            .files
            .keys()
            .filter(|path| !self.files.contains_key(*path));
        new.map(|(path, _)| path).chain(gone).cloned().collect()
    }
}

/// The set of project files to watch.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    project: Project,
    /// The files to watch, and the directories to watch recursively.
    roots: Vec<PathBuf>,
    /// The component that the build produces, which is excluded from watching.
    made: Option<PathBuf>,
    /// The files that stdout and stderr are redirected to. They are not watched, even if they are
    /// inside the project.
    own: Vec<Identity>,
}

/// The device and inode numbers that identify a file.
type Identity = (u64, u64);

fn printed_to() -> Vec<Identity> {
    let identity = |stream: &dyn AsFd| {
        let stat = rustix::fs::fstat(stream.as_fd()).ok()?;
        Some((stat.st_dev, stat.st_ino))
    };
    let streams: [&dyn AsFd; 2] = [&std::io::stdout(), &std::io::stderr()];
    streams.into_iter().filter_map(identity).collect()
}

impl Tree {
    /// Determines which of a project's files to watch for changes.
    ///
    /// The project's `watch` list is used, or the whole project directory if that list is empty.
    /// Source code, the manifest and the project file are always watched. Test cases are watched if
    /// `with_cases` is set.
    pub(super) fn of(project: &Project, with_cases: bool) -> Self {
        let mut roots = if project.watch.is_empty() {
            vec![project.folder.clone()]
        } else {
            project.watch.clone()
        };
        roots.push(project.folder.join(PROJECT_FILE));
        roots.extend(project.find_manifest());
        if with_cases {
            roots.extend(project.cases.clone());
        }
        let made = project.build.is_some().then(|| project.component.clone());
        if made.is_none() {
            roots.push(project.component.clone());
        }
        Self {
            project: project.clone(),
            roots,
            made,
            own: printed_to(),
        }
    }

    /// Takes a new snapshot of the watched files. A file is not read again if its size and
    /// modification time are the same as in the snapshot `before`.
    pub(super) fn scan(&self, before: &TreeSnapshot) -> TreeSnapshot {
        let mut scan = TreeSnapshot::default();
        for root in &self.roots {
            if root.is_dir() {
                self.scan_into(root, |_| true, before, &mut scan);
            } else {
                self.add(root, before, &mut scan);
                // Watch the parent too, because editors often save by replacing the file.
                scan.folders.extend(root.parent().map(Path::to_path_buf));
            }
        }
        if !self.project.watch.is_empty() {
            self.scan_into(&self.project.folder, is_code, before, &mut scan);
        }
        scan.folders.sort();
        scan.folders.dedup();
        scan
    }

    fn scan_into(
        &self,
        root: &Path,
        wanted: fn(&Path) -> bool,
        before: &TreeSnapshot,
        scan: &mut TreeSnapshot,
    ) {
        let mut waiting = vec![root.to_path_buf()];
        while let Some(folder) = waiting.pop() {
            // Skip an unreadable directory; a later scan picks it up once it is readable.
            let Ok(entries) = fs::read_dir(&folder) else {
                continue;
            };
            if scan.folders.len() >= MAX_FOLDERS {
                return;
            }
            scan.folders.push(folder);
            for entry in entries.flatten() {
                let path = entry.path();
                // Do not follow symlinks to directories, because they may form cycles.
                match entry.file_type().map(|kind| kind.is_dir()) {
                    Ok(is_folder) if self.project.ignores(&path, is_folder) => {}
                    Ok(true) => waiting.push(path),
                    Ok(false) if wanted(&path) => self.add(&path, before, scan),
                    _ => {}
                }
            }
        }
    }

    fn is_own(&self, metadata: &Metadata) -> bool {
        self.own.contains(&(metadata.dev(), metadata.ino()))
    }

    fn add(&self, path: &Path, before: &TreeSnapshot, scan: &mut TreeSnapshot) {
        if self.made.as_deref() == Some(path) || scan.files.len() >= MAX_FILES {
            return;
        }
        let Ok(metadata) = fs::metadata(path) else {
            return;
        };
        if !metadata.is_file() || self.is_own(&metadata) {
            return;
        }
        let (size, modified) = (metadata.len(), metadata.modified().ok());
        let earlier = before.files.get(path);
        let known = earlier.filter(|earlier| earlier.size == size && earlier.modified == modified);
        let digest = match known {
            Some(known) => known.digest,
            None if size <= MAX_COMPARED => fs::read(path).ok().map(|bytes| digest(&bytes)),
            None => None,
        };
        let print = Fingerprint {
            size,
            modified,
            digest,
        };
        scan.files.insert(path.to_path_buf(), print);
    }
}

fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(paths: &[PathBuf]) -> Vec<String> {
        let name = |path: &PathBuf| path.file_name().map(|name| name.to_string_lossy().into());
        paths.iter().filter_map(name).collect()
    }

    #[test]
    fn changed_new_and_removed_files_are_seen_and_ignored_ones_are_not() {
        let place = tempfile::tempdir().expect("a folder");
        let at = |name: &str| place.path().join(name);
        for folder in ["src", "target", "node_modules", ".oncue"] {
            fs::create_dir(at(folder)).expect("a folder");
        }
        let text = "[project]\nname = \"p\"\nbuild = \"true\"\ncomponent = \"p.wasm\"\n";
        for (name, text) in [("src/a", "1"), ("src/b", "1"), (PROJECT_FILE, text)] {
            fs::write(at(name), text).expect("written");
        }
        let project = Project::read(place.path()).expect("a project");
        let tree = Tree::of(&project, false);
        let first = tree.scan(&TreeSnapshot::default());
        assert!(tree.scan(&first).changed_since(&first).is_empty());

        // Written again with the same bytes: no change.
        fs::write(at("src/a"), "1").expect("written");
        for ignored in ["target/x", "node_modules/x", ".oncue/x", "p.wasm"] {
            fs::write(at(ignored), "x").expect("written");
        }
        let second = tree.scan(&first);
        assert_eq!(names(&second.changed_since(&first)), [""; 0]);

        fs::write(at("src/a"), "2").expect("written");
        fs::write(at("src/c"), "1").expect("written");
        fs::remove_file(at("src/b")).expect("removed");
        let third = tree.scan(&second);
        assert_eq!(names(&third.changed_since(&second)), ["a", "c", "b"]);
    }

    #[test]
    fn beside_what_is_named_only_source_code_is_watched() {
        let place = tempfile::tempdir().expect("a folder");
        let at = |name: &str| place.path().join(name);
        let text = "[project]\nname = \"p\"\nbuild = \"true\"\ncomponent = \"p.wasm\"\n\
                    manifest = \"p.toml\"\nwatch = [\"handler.js\"]\n";
        for (name, text) in [("handler.js", "1"), ("other.js", "1"), (PROJECT_FILE, text)] {
            fs::write(at(name), text).expect("written");
        }
        let project = Project::read(place.path()).expect("a project");
        let tree = Tree::of(&project, false);
        let first = tree.scan(&TreeSnapshot::default());
        fs::write(at("other.js"), "2").expect("written");
        fs::write(at("build.log"), "").expect("written");
        fs::write(at("p.toml"), "").expect("written");
        let second = tree.scan(&first);
        assert_eq!(names(&second.changed_since(&first)), ["other.js", "p.toml"]);
    }
}
