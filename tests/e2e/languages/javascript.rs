//! The Web APIs, the database client and the npm packages of the JavaScript kit. The checks are in
//! `tests/fixtures/javascript`, because Node supplies their expected results.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::project::{Project, build_from, copy_into, new_project, require};
use crate::shared::database::Database;

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Builds a new project with the files of `folder` in it.
fn build(folder: &str, label: &str) -> Project {
    require(&["npm", "componentize-qjs"]);
    let place = tempfile::tempdir().unwrap();
    let project = new_project(place.path(), "jobs", "js");
    copy_into(&in_repository(folder), &project);
    build_from(&project, label)
}

fn web_apis() -> Project {
    build("tests/fixtures/javascript", "javascript-web-apis")
}

fn passes(file: &str, project: &Project, database: &str) {
    let output = Command::new("node")
        .arg(file)
        .current_dir(in_repository("tests/fixtures/javascript"))
        .env("ONCUE", env!("CARGO_BIN_EXE_oncue"))
        .env("COMPONENT", &project.component)
        .env("PROJECT", &project.folder)
        .env("DATABASE", database)
        .env("XDG_CACHE_HOME", project.folder.join("cache"))
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success(), "{text}");
}

#[test]
#[ignore = "needs guest toolchains and PostgreSQL: run .ci/tool-tests"]
fn web_apis_and_pg_behave_as_in_node() {
    let (project, database) = (web_apis(), Database::start());
    passes("web-apis.test.js", &project, &database.url());
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn common_packages_work() {
    // The label is that of the table of jobs, so that both tests share one build.
    let project = build("sample-plugins/jobs/js", "jobs-js");
    passes("libraries.test.js", &project, "");
    passes("axios.test.js", &project, "");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_build_reports_code_that_would_differ_from_node() {
    passes("bundling.test.js", &web_apis(), "");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_package_that_needs_node_is_refused_with_an_alternative() {
    let tools = web_apis().folder.join("node_modules");
    let place = tempfile::tempdir().unwrap();
    let folder = new_project(place.path(), "jobs", "js");
    std::os::unix::fs::symlink(tools, folder.join("node_modules")).unwrap();
    for (path, text) in [
        (
            "src/main.js",
            "import 'jws'; import 'fast'; import 'node:crypto';",
        ),
        ("src/node_modules/jws/index.js", "require('crypto')"),
        ("src/node_modules/fast/index.js", "require('./fast.node')"),
        ("src/node_modules/fast/fast.node", ""),
    ] {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let mut bundle = Command::new("node");
    bundle.args(["oncue/bundle.js", "src/main.js"]);
    let output = bundle.current_dir(folder).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{errors}");
    for wanted in [
        "jws needs node:crypto",
        "use jose",
        "fast needs a native add-on",
        "use crypto.subtle or @noble/hashes instead of node:crypto",
    ] {
        assert!(errors.contains(wanted), "no {wanted:?} in {errors}");
    }
}
