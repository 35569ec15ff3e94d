//! Runs the Python kit's TLS code in `python3`, with mocks in place of the host's interfaces.

use std::fs;
use std::process::Command;

use super::project::{new_project, require};

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_python_kit_sends_close_notify_before_it_drops_a_connection() {
    require(&["python3"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "upload", "python");
    // The real file needs the host's interfaces.
    fs::write(folder.join("oncue_entry/__init__.py"), "").expect("written");
    let output = Command::new("python3")
        .args(["-S", "-c", include_str!("../../fixtures/kits/tls_close.py")])
        .current_dir(&folder)
        .output()
        .expect("python3 runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
