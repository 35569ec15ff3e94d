//! The calls that reach beyond a handler's own message, in each kit: requests, gets,
//! browsing, expiring state, long jobs and SQL.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::project::Project;
use crate::shared::database::Database;

/// Checks a handler that was built from `tests/fixtures/kits`. Returns the database that it used.
pub(super) fn check(project: &Project) -> Database {
    let calls = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/kits/calls");
    succeeds(&mut test(project, &calls));

    let database = Database::start();
    database.psql("CREATE TABLE kit (id integer PRIMARY KEY)");
    let put = json!({"queue": "kit.out", "text": "checked"});
    let expected = json!({"messages": [{"outcome": "committed"}], "puts": [put]});
    check_sql(project, &database, "sql", &expected);
    database
}

/// Runs the handler's case `name` against `database`.
pub(super) fn check_sql(project: &Project, database: &Database, name: &str, expected: &Value) {
    let case = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(case.path().join(name), text).unwrap();
    let input = json!({"messages": [{"properties": {"case": name}}]});
    write("input.json", &input.to_string());
    write("expected.json", &expected.to_string());
    write(
        "kit.toml",
        "[process.grants]\nput = ['kit.out']\ndatabase = 'main'\n[queue.kit]",
    );
    let url = format!("main={}", database.url());
    succeeds(test(project, case.path()).args(["--database", &url]));
}

fn test(project: &Project, cases: &Path) -> Command {
    let mut command = project.test(cases);
    command.args(["--faults", "none", "--manifest"]);
    command.arg(cases.join("kit.toml"));
    command
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
}
