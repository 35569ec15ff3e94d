//! Takes each template of `oncue new` through creation, build, test, deployment and a first
//! message.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use super::cases::{MOST_FUEL, MOST_MEMORY};
use super::project::{build_from, copy_into, large_plugin, new_project, require};
use crate::host::Dirs;
use crate::work::outcome_of;

/// Each language has a test below.
const LANGUAGES: &[&str] = &["rust", "js", "ts", "python", "c", "go"];

fn check(lang: &str, tools: &[&str]) {
    assert!(LANGUAGES.contains(&lang));
    require(tools);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "greeter", lang);
    let project = build_from(&folder, &format!("template-{lang}"));

    let home = Dirs::new();
    project.drop_into(&home);
    let host = home.start();
    host.define("greeter.out", json!({"trigger": "none"}));
    large_plugin(&host, "greeter");
    project.passes_with_cache_of(&home, &project.folder.join("cases"));

    let id = host.put("greeter", b"Ada");
    let record = host.record_of("greeter", &id);
    assert_eq!(outcome_of(&record, &id), "committed", "{record}");
    assert_eq!(host.bodies("greeter.out"), ["hello Ada"]);
    let cost = |name: &str| record["cost"][name].as_u64().expect("a cost");
    let (fuel, memory) = (cost("fuel"), cost("peak-memory"));
    eprintln!("{lang}: a first message: fuel {fuel}, peak memory {memory}");
    assert!(fuel < MOST_FUEL, "{fuel}");
    assert!(memory < MOST_MEMORY, "{memory}");
    if ["js", "ts", "python"].contains(&lang) {
        let log = record["cost"]["log-tail"].as_str().expect("a log");
        assert!(log.contains("greets Ada"), "{log}");
    }
    // What can never succeed goes with the handler's own words.
    let letter = host.dead_letter(&host.put("greeter", b"\xff"));
    assert_eq!(letter["reason"], "rejected", "{letter}");
    assert_eq!(letter["detail"], "the body is not UTF-8", "{letter}");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_rust_template_greets() {
    check("rust", &["cargo"]);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_javascript_template_greets() {
    check("js", &["npm", "componentize-qjs"]);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_typescript_template_greets() {
    check("ts", &["npm", "tsc", "componentize-qjs"]);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_python_template_greets() {
    check("python", &["componentize-py"]);
}

/// CI does not run this test, because compiling pydantic-core takes five minutes of CPU time.
#[test]
#[ignore = "needs guest toolchains and the filter pydantic: run .ci/tool-tests"]
fn the_python_template_builds_pydantic() {
    require(&["cargo", "componentize-py"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "greeter", "python");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/pydantic");
    copy_into(&fixture, &folder);
    std::fs::rename(folder.join("greeter.py"), folder.join("app.py")).expect("the handler moves");
    let project = build_from(&folder, "template-pydantic");
    project.passes(&project.folder.join("cases"));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_c_template_greets() {
    check("c", &["clang-19"]);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_go_template_greets() {
    check("go", &["go"]);
}

#[test]
fn a_first_handler_has_ten_lines_of_code() {
    let files = [
        "src/lib.rs",
        "handler.js",
        "handler.ts",
        "app.py",
        "handler.c",
        "main.go",
    ];
    for (lang, file) in LANGUAGES.iter().zip(files) {
        let place = tempfile::tempdir().expect("a temporary directory");
        let path = new_project(place.path(), "greeter", lang).join(file);
        let text = std::fs::read_to_string(path).expect("the handler");
        // The first line is a comment.
        let code = text.lines().skip(1).filter(|line| !line.is_empty());
        assert!(code.count() <= 10, "{text}");
    }
}

#[test]
fn every_language_has_a_test() {
    let output = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args(["new", "greeter", "--lang", "no-such"])
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs");
    assert_eq!(output.status.code(), Some(2));
    let said = String::from_utf8_lossy(&output.stderr);
    let all = format!("use one of {}\n", LANGUAGES.join(", "));
    assert!(said.contains(&all), "{said}");
}
