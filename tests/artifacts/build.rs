//! Builds the samples in `sample-plugins/` for `wasm32-wasip2`, and generates a Rust file that
//! lists them. Each folder in `polite`, `foreign`, `hostile`, `command` and `core` is one sample,
//! and contains either a package or a prebuilt `NAME.wasm`. The samples in `core` are built for
//! `wasm32-wasip1` instead, which produces core modules.
//!
//! The nested cargo uses a separate target directory, because the outer cargo keeps its own locked
//! until this script ends. The outer build's settings are removed from the environment.

use std::env;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const TARGET: &str = "wasm32-wasip2";

/// The compilation target for the samples in the [`CORE`] folder.
const CORE_TARGET: &str = "wasm32-wasip1";

/// The folders that contain samples, in the order in which the generated list has them.
const KINDS: &[&str] = &["polite", "foreign", "hostile", "command", CORE];

/// The folder whose samples are core modules.
const CORE: &str = "core";

/// Prefixes of the environment variables that are hidden from the nested cargo, because they would
/// make the samples differ from a manual `cargo build`. Registry and network settings are kept.
const OUTER_SETTINGS: &[&str] = &[
    "CARGO_BUILD_",
    "CARGO_CFG_",
    "CARGO_ENCODED_RUSTFLAGS",
    "CARGO_FEATURE_",
    "CARGO_INCREMENTAL",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PROFILE_",
    "CARGO_TARGET_",
    "CARGO_UNSTABLE_",
    "RUSTC_WORKSPACE_WRAPPER",
    "RUSTDOCFLAGS",
    "RUSTFLAGS",
];

/// A sample's name and the paths of its component and manifest.
struct Sample {
    name: String,
    kind: &'static str,
    component: PathBuf,
    manifest: Option<PathBuf>,
}

fn main() {
    let here = PathBuf::from(variable("CARGO_MANIFEST_DIR"));
    let out = PathBuf::from(variable("OUT_DIR"));
    let root = here
        .ancestors()
        .nth(2)
        .expect("this package lies two folders below the root");
    let guests = root.join("sample-plugins");

    // Cargo scans these folders recursively. Watching all of `sample-plugins` would include the
    // target folder that a manual build leaves there.
    let others = ["bindings", "Cargo.toml", "Cargo.lock"];
    for input in KINDS.iter().chain(&others) {
        println!("cargo::rerun-if-changed={}", guests.join(input).display());
    }
    println!("cargo::rerun-if-changed={}", root.join("wit").display());
    println!(
        "cargo::rerun-if-changed={}",
        root.join("rust-toolchain.toml").display()
    );
    // The sample `socket-client` uses this file of the Rust kit.
    let kit = root.join("host/authors/templates/rust/oncue/src/net.rs");
    println!("cargo::rerun-if-changed={}", kit.display());
    println!("cargo::rerun-if-changed=build.rs");

    set_up(root);
    let target_dir = target_dir(&out);
    let cores = folders(&guests.join(CORE));
    let all = ["--workspace".to_owned()].into_iter();
    let others = cores.iter().map(|name| format!("--exclude={name}"));
    let components = build_guests(&guests, &target_dir, TARGET, all.chain(others));
    let packages = cores.iter().map(|name| format!("--package={name}"));
    let modules = build_guests(&guests, &target_dir, CORE_TARGET, packages);
    let mut samples = Vec::new();
    for &kind in KINDS {
        let built = if kind == CORE { &modules } else { &components };
        // Empty the folder first, so that the files of a removed sample do not remain.
        let place = out.join(kind);
        let _ = fs::remove_dir_all(&place);
        fs::create_dir_all(&place).expect("make a folder in OUT_DIR");
        for name in folders(&guests.join(kind)) {
            samples.push(collect(kind, name, &guests, built, &place));
        }
    }
    let text = render(&samples);
    fs::write(out.join("samples.rs"), text).expect("write samples.rs to OUT_DIR");
}

/// Returns an environment variable that cargo sets for every build script.
fn variable(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| panic!("cargo sets {name} for a build script"))
}

/// Installs the WebAssembly targets, in case `.cargo/rustc-wrapper` has not already done so.
fn set_up(root: &Path) {
    let status = Command::new(root.join(".cargo/set-up"))
        .arg(variable("RUSTC"))
        .status()
        .expect("run .cargo/set-up");
    assert!(status.success(), "this machine lacks what is named above");
}

/// Returns the nested cargo's target directory. It is next to the outer profile's folder, so that
/// all profiles share it, or inside `OUT_DIR` if the layout is not the usual one.
fn target_dir(out: &Path) -> PathBuf {
    // TARGET_DIR/PROFILE/build/PACKAGE-HASH/out
    let in_build = out
        .ancestors()
        .nth(2)
        .is_some_and(|folder| folder.ends_with("build"));
    match out.ancestors().nth(4) {
        Some(shared) if in_build => shared.join("guests"),
        _ => out.join("guests-target"),
    }
}

/// Builds the packages with a nested cargo, and returns the folder that contains the output.
fn build_guests(
    guests: &Path,
    target_dir: &Path,
    target: &str,
    packages: impl Iterator<Item = String>,
) -> PathBuf {
    let mut cargo = Command::new(variable("CARGO"));
    cargo
        .args(["build", "--release", "--locked", "--target", target])
        .args(packages)
        .arg("--target-dir")
        .arg(target_dir)
        .current_dir(guests);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if OUTER_SETTINGS.iter().any(|prefix| text.starts_with(prefix)) {
            cargo.env_remove(&name);
        }
    }
    let status = cargo.status().expect("run cargo for the sample plugins");
    assert!(
        status.success(),
        "the sample plugins do not build ({status}); to see it alone, run in {}: \
         cargo build --release --target {target}",
        guests.display()
    );
    target_dir.join(target).join("release")
}

/// Returns the names of the samples in a folder, sorted so that the output is reproducible.
fn folders(parent: &Path) -> Vec<String> {
    let entries = fs::read_dir(parent)
        .unwrap_or_else(|error| panic!("read folder {}: {error}", parent.display()));
    let mut names: Vec<String> = entries
        .map(|entry| entry.expect("read a folder's entry"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| {
            entry
                .file_name()
                .into_string()
                .expect("a sample's name is ASCII")
        })
        .collect();
    names.sort();
    names
}

/// Copies a sample's component and manifest into `OUT_DIR/KIND/`, and names both after the sample,
/// as in a plugins directory.
fn collect(kind: &'static str, name: String, guests: &Path, built: &Path, place: &Path) -> Sample {
    let folder = guests.join(kind).join(&name);
    let source = if folder.join("Cargo.toml").exists() {
        // rustc replaces dashes in a library's file name, but keeps them in a binary's.
        let program = folder.join("src/main.rs").exists();
        let file = if program {
            name.clone()
        } else {
            name.replace('-', "_")
        };
        built.join(format!("{file}.wasm"))
    } else {
        folder.join(format!("{name}.wasm"))
    };
    let component = copy(&source, &place.join(format!("{name}.wasm")));
    let manifest = folder.join(format!("{name}.toml"));
    let manifest = manifest
        .exists()
        .then(|| copy(&manifest, &place.join(format!("{name}.toml"))));
    Sample {
        name,
        kind,
        component,
        manifest,
    }
}

fn copy(from: &Path, to: &Path) -> PathBuf {
    fs::copy(from, to)
        .unwrap_or_else(|error| panic!("copy {} to {}: {error}", from.display(), to.display()));
    to.to_path_buf()
}

/// Generates the Rust source with a constant per sample, the list of samples and
/// `for_each_sample!`.
fn render(samples: &[Sample]) -> String {
    let mut text = String::new();
    let mut list = String::new();
    let mut calls = String::new();
    for sample in samples {
        let Sample {
            name,
            kind,
            component,
            manifest,
        } = sample;
        let constant = name.replace('-', "_").to_uppercase();
        let function = name.replace('-', "_");
        let component = literal(component);
        let _ = writeln!(text, "/// The component of the {kind} sample `{name}`.");
        let _ = writeln!(text, "pub const {constant}: &str = {component};");
        let manifest = match manifest {
            Some(path) => {
                let _ = writeln!(text, "/// The manifest of the {kind} sample `{name}`.");
                let _ = writeln!(
                    text,
                    "pub const {constant}_MANIFEST: &str = {};",
                    literal(path)
                );
                format!("Some({constant}_MANIFEST)")
            }
            None => "None".to_owned(),
        };
        let (polite, core) = (*kind == "polite", *kind == CORE);
        let _ = writeln!(
            list,
            "    Artifact {{ name: {name:?}, polite: {polite}, core: {core}, \
             component: {constant}, manifest: {manifest} }},"
        );
        let _ = writeln!(calls, "        $each!({kind} {function});");
    }
    let _ = writeln!(
        text,
        "/// Every sample, the polite ones first, each kind sorted by name.\n\
         pub const ALL: &[Artifact] = &[\n{list}];"
    );
    let _ = writeln!(
        text,
        "/// Expands the macro `$each` once for each sample, as `$each!(polite echo);` or\n\
         /// `$each!(hostile traps_before_get);`. See the crate's page.\n\
         #[macro_export]\n\
         macro_rules! for_each_sample {{\n    ($each:ident) => {{\n{calls}    }};\n}}"
    );
    text
}

/// Formats a path as a Rust string literal.
fn literal(path: &Path) -> String {
    format!(
        "{:?}",
        path.to_str().expect("the target directory's path is UTF-8")
    )
}
