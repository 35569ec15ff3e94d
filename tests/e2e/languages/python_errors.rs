//! Exceptions that `asyncio` and `concurrent.futures` discard must not go unnoticed in Python.

use std::fs;

use serde_json::{Value, json};

use super::project::{Project, build_from, new_project, require};

const HANDLER: &str = include_str!("../../fixtures/kits/discarded_errors.py");

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_python_exception_that_is_never_retrieved_fails_the_message() {
    require(&["python3", "componentize-py"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "errors", "python");
    fs::write(folder.join("app.py"), HANDLER).expect("written");
    let project = build_from(&folder, "python-errors");
    let is_scenario = |name: &&str| {
        ["lost_", "logged_", "handled"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    let scenarios = HANDLER
        .lines()
        .filter_map(|line| line.strip_prefix("async def ")?.strip_suffix("():"))
        .filter(is_scenario);
    for name in scenarios {
        let (has_passed, report) = run(&project, name);
        let wrong = report["cases"][0]["trials"][0]["wrong"].to_string();
        let must_fail = name.starts_with("lost_");
        assert_eq!(has_passed, !must_fail, "{name}: {report}");
        assert_eq!(wrong.contains("ValueError"), must_fail, "{name}: {report}");
    }
    // A deferral must not hide a failure either.
    for (name, words) in [
        ("deferred_gather", "rejected: credit failed"),
        ("deferred_task", "ValueError: credit failed"),
        ("deferred_callback", "ValueError: credit failed"),
        ("deferred_thread", "ValueError: credit failed"),
        ("deferred_twice", "1: deferred"),
        ("deferred_unfinished", "1: deferred"),
    ] {
        let (_, report) = run(&project, name);
        let first = report["cases"][0]["trials"][0]["wrong"][0].to_string();
        assert!(first.contains(words), "{name}: {report}");
    }
}

/// Runs a scenario with `oncue test`, expecting a commit. Returns success and the report.
fn run(project: &Project, name: &str) -> (bool, Value) {
    let case = tempfile::tempdir().expect("a temporary directory");
    let input = json!({"messages": [{"text": name}]});
    let expected = json!({"messages": [{"outcome": "committed"}], "puts": []});
    fs::write(case.path().join("input.json"), input.to_string()).expect("written");
    fs::write(case.path().join("expected.json"), expected.to_string()).expect("written");
    let mut test = project.test(case.path());
    let output = test.args(["--faults", "none", "-o", "json"]).output();
    let output = output.expect("the binary runs");
    let report = serde_json::from_slice(&output.stdout).expect("a report");
    (output.status.success(), report)
}
