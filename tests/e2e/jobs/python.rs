//! Checks the Python kit's libraries and its DB-API driver. Building and compiling a Python
//! component takes minutes, so the checks in `tests/fixtures/jobs/python` join the sample's.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::scene::Scene;
use crate::languages::project::copy_into;

const REGISTER: &str = "import checks\nJOBS['check'] = (schema('name'), checks.run)\n";

/// Adds the job `check`, and the packages that it needs, to a project with the sample.
pub(super) fn add_checks(project: &Path) {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/jobs/python");
    copy_into(&fixture, project);
    let append = |name: &str, text: &str| {
        let file = project.join(name);
        fs::write(&file, fs::read_to_string(&file).unwrap() + text).unwrap();
    };
    append("app.py", REGISTER);
    append("requirements.txt", "-r more-requirements.txt\n");
}

pub(super) fn passes_the_checks(scene: &Scene) {
    for name in [
        "database.documents_and_lists",
        "database.sqlalchemy_core",
        "database.transactions",
        "database.types",
        "files.late_imports",
        "files.rs256",
        "files.spreadsheet",
        "files.sqlite",
        "files.temporary_files",
        "files.thread_pool",
        "files.time_formats",
        "network.errors_are_readable",
        "network.failures_after_sending",
        "network.failures_are_quiet",
        "network.refuses_unsupported_framing",
        "network.requests_overlap",
        "network.s3_transfers",
        "network.sockets",
        "network.tls_is_never_plaintext",
        "network.with_httpx",
        "network.with_requests",
        "network.with_urllib",
    ] {
        let check = json!({"name": name});
        scene.succeeds("check", &check, &check);
    }
    for name in [
        "database.abandons_connection",
        "database.abandons_raw_connection",
        "database.abandons_raw_cursor",
        "database.forgets_to_commit",
    ] {
        let dead = scene.run("check", &json!({"name": name})).unwrap_err();
        assert!(dead.to_string().contains("not committed"), "{dead}");
    }
    let count = "SELECT count(*) FROM orders WHERE id = 'forgotten'";
    assert_eq!(scene.database.psql(count), "0");
}
