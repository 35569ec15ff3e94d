//! Data stored by the release 7d8ea1ea opens whole: a data directory, a backup and a PostgreSQL
//! store. `tests/upgrade/make-fixture` made the fixture, including that release's own view of it.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::auth::run;
use crate::host::{Dirs, Host};
use crate::shared::database::Database;
use crate::shared::hosts::{join, owner};
use crate::work::sample;

const FIXTURE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/fixtures/release-7d8ea1ea.tar.gz"
);

fn unpacked() -> Dirs {
    let home = Dirs::new();
    let status = Command::new("tar")
        .args(["--extract", "--gzip", "--file", FIXTURE, "--directory"])
        .arg(home.path())
        .status();
    assert!(status.expect("tar runs").success());
    home
}

/// Asserts that `new` has everything that `old` has. It may have more fields.
fn assert_includes(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, field) in fields {
                assert_includes(&new[name], field, &format!("{path}.{name}"));
            }
        }
        (Value::Array(new), Value::Array(old)) if new.len() == old.len() => {
            for (new, old) in new.iter().zip(old) {
                assert_includes(new, old, path);
            }
        }
        // Moments are shown with the clock's present skew, which differs by milliseconds.
        (Value::String(_), Value::String(old)) if old.starts_with("20") && old.ends_with('Z') => {}
        _ => assert_eq!(new, old, "{path}"),
    }
}

/// Compares the host with the release's view in the directory `view`, then works with the data.
fn assert_whole(home: &Dirs, host: &Host, view: &Path) {
    let recorded = |name: String| -> Value {
        serde_json::from_slice(&std::fs::read(view.join(name)).unwrap()).unwrap()
    };
    for queue in [
        "orders",
        "totals",
        "large",
        "to.berlin",
        "oncue.dead-letter",
    ] {
        let old = recorded(format!("{queue}.messages.json"));
        assert_ne!(old["messages"][0], Value::Null, "{queue}");
        assert_includes(&host.browse(queue).into(), &old["messages"], queue);
    }
    for queue in ["orders", "running-total", "ticks"] {
        let (new, old) = (host.queue(queue), recorded(format!("{queue}.queue.json")));
        for field in ["attributes", "paused"] {
            assert_includes(&new[field], &old[field], queue);
        }
    }
    assert_eq!(host.bodies("large"), ["x".repeat(1_500_000)]);
    assert_eq!(host.get("/v1/channels/berlin").json()["state"], "stopped");

    // The plugin's state has survived if its total continues from 42.
    home.drop_sample(sample("running-total"));
    host.put("running-total", br#"{"kind": "tea", "amount": 8}"#);
    host.wait_for_depth("totals", 2);
    let total: Value = serde_json::from_str(&host.bodies("totals")[1]).unwrap();
    assert_eq!(total["total"], 50);
}

#[test]
fn a_data_directory_of_the_release_opens_whole() {
    let home = unpacked();
    assert_whole(&home, &home.start(), &home.path().join("local-view"));
}

#[test]
fn a_backup_of_the_release_restores_whole() {
    let (fixture, home) = (unpacked(), Dirs::new());
    let backup = fixture.path().join("local.backup");
    let line = ["restore", backup.to_str().unwrap(), "--data-dir", "data"];
    let (code, _, errors) = run(&home, &line, &[]);
    assert_eq!(code, 0, "{errors}");
    assert_whole(&home, &home.start(), &fixture.path().join("local-view"));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_postgresql_store_of_the_release_opens_whole() {
    let database = Database::start();
    let (fixture, home) = (unpacked(), Dirs::new());
    database.psql(&format!("\\i {}/shared.sql", fixture.path().display()));
    let host = join(&home, &database.url(), "new", &["--store-lease", "60s"]);
    owner([&host]);
    assert_whole(&home, &host, &fixture.path().join("shared-view"));
}
