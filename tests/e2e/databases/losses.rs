//! Which events raise the alarm for lost at-least-once commits.

use serde_json::json;

use super::scene::{QUEUE, Scene, define, succeed};

/// Grants the database `other`, and runs `sql` in it.
fn scene_after(sql: &str) -> Scene {
    let scene = Scene::start("", &[]);
    define(&scene.host, "other", scene.server.port, "other", &[]);
    let grant = "grants.databases-at-least-once=other";
    succeed(&scene.host, &["process", "alter", QUEUE, grant]);
    run(&scene, sql);
    scene
}

fn run(scene: &Scene, sql: &str) {
    scene.run(json!([{"sql": sql, "database": "other"}]));
}

/// Makes the host check the database `other`, and returns whether it reports a loss.
fn reports_loss(scene: &Scene) -> bool {
    succeed(&scene.host, &["database", "ping", "other"]);
    scene.host.log().contains("at-least-once transactions that")
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_crash_after_a_transaction_that_only_took_an_id_is_no_loss() {
    let scene = scene_after("CREATE TABLE copies (id integer)");
    // Nothing else may flush the commit.
    let writer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'";
    let mut stop = std::process::Command::new("kill");
    stop.args(["-STOP", &scene.server.psql(writer)]);
    assert!(stop.status().unwrap().success());
    // Only `other` may be used, because an exactly-once commit would flush the WAL.
    succeed(
        &scene.host,
        &["process", "alter", QUEUE, "grants.database="],
    );
    run(&scene, "SELECT txid_current()");
    scene.server.restart();
    assert!(!reports_loss(&scene), "{}", scene.host.log());
}
