//! Builds a handler project with the command in its `oncue-project.toml`, and caches the result.
//!
//! The build runs in a copy below the target directory, so the repository is not modified. The copy
//! is reused while the project, the interfaces and the tools are unchanged. `.ci/guest-tools`
//! installs the tools.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::host::{Dirs, Host};
use crate::wait::holds_within;

/// The maximum number of files in a project, including its interfaces. A folder with more files
/// contains leftovers from a manual build.
const MAX_FILES: usize = 500;

/// The timeout for compiling a component. The largest takes tens of seconds on two cores.
const COMPILING: Duration = Duration::from_secs(600);

/// The names of build outputs that a manual build leaves among the sources.
const LEFT_BY_A_BUILD: &[&str] = &[
    "node_modules",
    "out",
    "__pycache__",
    "wit_world",
    ".venv",
    "target",
];

/// A lock that serialises builds, because each compiler uses all cores.
static BUILDING: Mutex<()> = Mutex::new(());

/// A handler project that has been built.
pub struct Project {
    /// The name of the project's plugin.
    pub name: String,
    /// The copy of the project in which the build ran.
    pub folder: PathBuf,
    pub component: PathBuf,
    pub manifest: PathBuf,
}

impl Project {
    /// Copies the plugin into the plugins directory, the manifest first.
    pub fn drop_into(&self, home: &Dirs) {
        home.copy(&self.manifest, &format!("{}.toml", self.name));
        home.copy(&self.component, &format!("{}.wasm", self.name));
    }

    /// Builds the command that runs `oncue test` on the plugin with the given cases.
    pub fn test(&self, cases: &Path) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_oncue"));
        command
            .arg("test")
            .arg(&self.component)
            .arg("--case")
            .arg(cases);
        // The cache of compiled code is shared by all test runs.
        command.env("XDG_CACHE_HOME", guests().join("cache"));
        command.stdin(Stdio::null());
        command
    }

    /// Runs golden cases without a host, and asserts that all pass.
    pub fn passes(&self, cases: &Path) {
        self.succeeds(&mut self.test(cases));
    }

    /// Like [`Self::passes`], but reuses a host's compiled code, because compiling Python takes
    /// most of a minute.
    pub fn passes_with_cache_of(&self, home: &Dirs, cases: &Path) {
        let place = tempfile::tempdir().expect("a temporary directory");
        let cache = place.path().join("oncue");
        fs::create_dir(&cache).expect("a folder");
        symlink(home.data().join("plugins-cache"), cache.join("compiled")).expect("a link");
        self.succeeds(self.test(cases).env("XDG_CACHE_HOME", place.path()));
    }

    fn succeeds(&self, test: &mut Command) {
        let output = test.output().expect("the binary runs");
        assert!(
            output.status.success(),
            "{}: {}\n{}{}",
            self.component.display(),
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// Waits until a large plugin is ready, which can take minutes under load. Returns its status.
pub fn large_plugin(host: &Host, name: &str) -> Value {
    let path = format!("/v1/plugins/{name}");
    let is_settled = || {
        let answer = host.get(&path);
        let settled = ["ready", "quarantined"];
        answer.status == 200 && settled.iter().any(|state| answer.json()["state"] == *state)
    };
    let settled = holds_within(COMPILING, is_settled);
    let view = host.get(&path).expect(200).json();
    assert!(settled, "waited {COMPILING:?} in vain: {view}");
    assert_eq!(view["state"], "ready", "{view}");
    view
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns a `PATH` that starts with the guest toolchains and the folder of the `oncue` binary.
pub fn search_path() -> String {
    let bin = root().join("target/guest-tools/bin");
    let own = Path::new(env!("CARGO_BIN_EXE_oncue")).parent();
    let own = own.expect("it lies in a folder").display();
    let rest = std::env::var("PATH").unwrap_or_default();
    format!("{}:{own}:{rest}", bin.display())
}

/// Fails the test unless the tools are installed.
pub fn require(tools: &[&str]) {
    let path = search_path();
    let is_there = |tool: &&&str| {
        let mut folders = path.split(':');
        folders.any(|folder| Path::new(folder).join(tool).exists())
    };
    let missing: Vec<&&str> = tools.iter().filter(|tool| !is_there(tool)).collect();
    assert!(missing.is_empty(), "{missing:?} are missing; run .ci/tools");
}

/// Builds the project in a folder of `sample-plugins/languages`, unless it was built before.
pub fn build(folder: &str) -> Project {
    let source = root().join("sample-plugins/languages").join(folder);
    build_from(&source, &folder.replace('/', "-"))
}

/// Builds the project in `source`. `label` names the cached copy.
pub fn build_from(source: &Path, label: &str) -> Project {
    let settings = fs::read_to_string(source.join("oncue-project.toml")).expect("the project");
    let settings: toml::Table = settings.parse().expect("TOML");
    let setting = |name: &str| {
        let value = &settings["project"][name];
        value.as_str().expect("a text").to_owned()
    };
    let files = files(source);
    let place = guests().join(format!("{label}-{}", digest(&files)));
    let project = Project {
        name: setting("name"),
        folder: place.clone(),
        component: place.join(setting("component")),
        manifest: place.join(setting("manifest")),
    };
    let _one = BUILDING
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    if !project.component.exists() {
        make(&files, &setting("build"), &place);
    }
    assert!(project.component.exists(), "{label}: no component");
    project
}

/// Returns the directory in which built projects are cached.
fn guests() -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent();
    target
        .expect("it lies in the target directory")
        .join("guests/languages")
}

/// Builds the files in a temporary folder, and then renames it to `place`, so that a concurrent
/// test run never sees a partial build.
fn make(files: &[(PathBuf, Vec<u8>)], build: &str, place: &Path) {
    let partial = place.with_extension(format!("partial.{}", std::process::id()));
    let _ = fs::remove_dir_all(&partial);
    write_all(files, &partial);
    let output = Command::new("sh")
        .args(["-c", build])
        .current_dir(&partial)
        .env("PATH", search_path())
        // Share the Rust samples' target directory, where the dependencies are already compiled.
        .env(
            "CARGO_TARGET_DIR",
            guests().parent().expect("it lies in one"),
        )
        .output()
        .expect("sh runs");
    assert!(
        output.status.success(),
        "{build}: {}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    let _ = fs::remove_dir_all(place);
    fs::rename(&partial, place).expect("the folder moves");
}

/// Creates a project in `place` with `oncue new`, and returns its folder.
pub fn new_project(place: &Path, name: &str, lang: &str) -> PathBuf {
    let folder = place.join(name);
    let status = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args(["new", name, "--lang", lang, "--dir"])
        .arg(&folder)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status()
        .expect("the binary runs");
    assert!(status.success(), "{status}");
    folder
}

/// Copies the files in `source` into `project`, replacing files of the same name.
pub fn copy_into(source: &Path, project: &Path) {
    write_all(&files(source), project);
}

fn write_all(files: &[(PathBuf, Vec<u8>)], folder: &Path) {
    for (path, content) in files {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().expect("it lies in a folder")).expect("a folder");
        fs::write(path, content).expect("a copy");
    }
}

/// Reads a project's source files, following symbolic links, sorted by path.
fn files(source: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let (mut found, mut folders) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(source.join(&folder)).expect("a folder") {
            let name = entry.expect("an entry").file_name();
            let path = folder.join(&name);
            let is_left = LEFT_BY_A_BUILD.iter().any(|left| name == *left)
                || path.extension().is_some_and(|ending| ending == "wasm");
            if is_left {
                continue;
            }
            if source.join(&path).is_dir() {
                folders.push(path);
            } else {
                let content = fs::read(source.join(&path)).expect("a file");
                found.push((path, content));
            }
            assert!(found.len() < MAX_FILES, "{} holds a lot", source.display());
        }
    }
    found.sort();
    found
}

/// Returns a 16-digit hash of a build's inputs: the sources and the tools' version stamps.
fn digest(files: &[(PathBuf, Vec<u8>)]) -> String {
    let mut hash = Sha256::new();
    let mut add = |bytes: &[u8]| {
        hash.update(bytes.len().to_le_bytes());
        hash.update(bytes);
    };
    for (path, content) in files {
        add(path.to_string_lossy().as_bytes());
        add(content);
    }
    add(&fs::read(root().join(".ci/guest-tools")).expect("the tools' script"));
    let mut text = String::new();
    for byte in hash.finalize().iter().take(8) {
        write!(text, "{byte:02x}").expect("a string takes it");
    }
    text
}
