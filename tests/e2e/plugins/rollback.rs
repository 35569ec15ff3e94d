//! Rolling a plugin back to its previous version, which stays in effect until the file changes.

use super::{
    MANIFEST, digest, handles, host_with_version_1, plugin_view, quarantined, serves, version,
};
use crate::backup::expect;
use crate::host::{Dirs, oncue};
use crate::wait::until;

#[test]
fn a_rollback_pins_the_version_before_until_the_file_changes() {
    let (home, host) = host_with_version_1();
    let (code, _, error) = oncue(&host, &["plugin", "rollback", "p"]);
    assert_ne!(code, 0);
    assert!(error.contains("no working version older than"), "{error}");
    home.write("p.wasm", version(2));
    serves(&host, "p", &version(2));
    let (code, said, error) = oncue(&host, &["plugin", "rollback", "p"]);
    assert_eq!(code, 0, "{error}");
    assert!(error.contains(&digest(&version(1))[..12]), "{said}{error}");
    assert_eq!(
        plugin_view(&host, "p")["digest"],
        digest(&version(1)).as_str()
    );
    handles(&host, "p", &version(1));
    // It is durable, and a file of the same content is no change.
    assert_eq!(host.stop(), 0);
    let host = home.start();
    serves(&host, "p", &version(1));
    home.write("p.wasm", version(2));
    home.write("other.wasm", version(3));
    // Looks come in order: when this one is there, the rewritten file was seen too.
    host.wait_for_plugin("other", "ready");
    handles(&host, "p", &version(1));
    home.write("p.wasm", version(4));
    serves(&host, "p", &version(4));
    until("the version before to be listed", || {
        plugin_view(&host, "p")["previous"][0] == digest(&version(1)).as_str()
    });
}

#[test]
fn a_version_that_was_rolled_back_gets_no_message_after_a_restore() {
    let (home, host) = host_with_version_1();
    home.write("p.wasm", version(2));
    serves(&host, "p", &version(2));
    assert_eq!(oncue(&host, &["plugin", "rollback", "p"]).0, 0);
    let new = Dirs::new();
    expect(
        &new,
        &format!("backup b --url {}", host.url),
        0,
        "backed up",
    );
    expect(&new, "restore b --data-dir data", 0, "");
    new.write("p.toml", MANIFEST);
    new.write("p.wasm", version(2));
    let restored = new.start();
    let reason = quarantined(&restored, "p");
    let fix = format!("Put version {} into", &digest(&version(1))[..12]);
    assert!(reason.contains(&fix), "{reason}");
    assert!(!reason.contains("deploy this version again"), "{reason}");
    let id = restored.put("p", b"waits");
    new.write("p.wasm", version(1));
    assert_eq!(restored.record_of("p", &id)["digest"], digest(&version(1)));
}

#[test]
fn a_rollback_of_no_plugin_is_not_found() {
    let (_home, host) = host_with_version_1();
    let (code, _, error) = oncue(&host, &["plugin", "rollback", "nobody"]);
    assert_eq!(code, 3, "{error}");
    assert!(error.contains("\"nobody\""), "{error}");
}

#[test]
fn a_version_stays_held_back_when_its_files_are_removed_and_deployed_again() {
    for hold in ["plugin rollback p", "process alter p rollout.share=0"] {
        let (home, host) = host_with_version_1();
        let run = |line: &str| {
            let (code, _, error) = oncue(&host, &Vec::from_iter(line.split(' ')));
            assert_eq!(code, 0, "{line}: {error}");
        };
        run("process alter p rollout.share=50 rollout.time=never");
        home.write("p.wasm", version(2));
        run("plugin wait p");
        run(hold);
        for (deployed, serving) in [(2, 1), (3, 3)] {
            home.remove("p.wasm");
            home.remove("p.toml");
            until("the removal", || plugin_view(&host, "p").is_null());
            home.write("p.toml", MANIFEST);
            home.write("p.wasm", version(deployed));
            serves(&host, "p", &version(serving));
        }
    }
}
