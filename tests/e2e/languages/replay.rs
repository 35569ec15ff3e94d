//! Replays a failure that depends on a random number, the clock and an HTTP response. The
//! components are the same as in `matrix`.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::matrix::{CARGO_ADD, NPM_INSTALL, PIP_INSTALL, build};
use super::project::{Project, large_plugin, require};
use crate::host::Dirs;
use crate::replay::{Desk, says};
use crate::web::Web;

const CACHE: &str = "plugins-cache";

/// Keeps what a host has compiled beside the project, which spares these tests most of their time.
pub fn keep_compiled(home: &Dirs, project: &Project) {
    copy_cache(&home.data(), &project.folder);
}

/// A host checks its cache, and compiles again whatever is missing or half copied.
fn copy_cache(from: &Path, to: &Path) {
    fs::create_dir_all(to.join(CACHE)).expect("a folder");
    for file in fs::read_dir(from.join(CACHE))
        .into_iter()
        .flatten()
        .flatten()
    {
        let _ = fs::copy(file.path(), to.join(CACHE).join(file.file_name()));
    }
}

fn check(lang: &str, add_dependency: &str) -> Desk {
    let (project, home, web) = (build(lang, add_dependency), Dirs::new(), Web::start());
    project.drop_into(&home);
    copy_cache(&project.folder, &home.data());
    let desk = Desk::start(home);
    large_plugin(&desk.host, "matrix");
    keep_compiled(&desk.home, &project);
    desk.alter("matrix", &json!({"grants": {"http": [web.origin()]}}));
    let letter = desk.fails("matrix", format!("gambles {}/echo", web.origin()));
    let recording = desk.recording(&letter);
    let words = recording["detail"].as_str().expect("words");
    assert!(
        words.contains("lost ") && words.contains("on 200 ping"),
        "{words}"
    );

    let report = desk.replay(&[&letter], "same-end");
    assert_eq!(report["replayed"]["detail"], words);
    assert_eq!(report["first-difference"], json!(null));
    // Each of the three decides the end.
    for (input, other) in [
        ("/random", json!("")),
        ("/clocks/wall", json!([1_000_000_000])),
        ("/calls/0/answer/response/status", json!(201)),
    ] {
        let mut changed = recording.clone();
        *changed.pointer_mut(input).expect("it is recorded") = other;
        desk.write("changed.json", changed.to_string());
        desk.replay(&["changed.json"], "other-end");
    }
    assert_eq!(web.requests().len(), 1, "only the host has asked");
    desk
}

/// Checks that a change is a fix only if it also succeeds with other seeds of Python's generator.
fn check_seeded_generator(desk: &Desk) {
    let letter = desk.fails("matrix", "lottery");
    let recording = desk.recording(&letter);
    let detail = recording["detail"].as_str().expect("a reason");
    let (_, rest) = detail.split_once("drew <").expect("the number");
    let (drawn, _) = rest.split_once('>').expect("the number");
    for (winner, verdict, note) in [
        (drawn, "inconclusive", "with other random numbers"),
        ("any", "cured", "5 other random seeds"),
    ] {
        desk.write(
            "fix.toml",
            format!("[process.config]\nwinner = \"{winner}\"\n"),
        );
        let report = desk.replay(&[&letter, "--manifest", "fix.toml"], verdict);
        assert_eq!(report["replayed"]["outcome"], "committed");
        says(&report["notes"], note);
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_failure_by_chance_clock_and_http_replays_in_rust() {
    require(&["cargo"]);
    check("rust", CARGO_ADD);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_failure_by_chance_clock_and_http_replays_in_javascript() {
    require(&["npm", "componentize-qjs"]);
    check("js", NPM_INSTALL);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_failure_by_chance_clock_and_http_replays_in_python() {
    require(&["python3", "componentize-py"]);
    check_seeded_generator(&check("python", PIP_INSTALL));
}
