//! Deferred triggers behave as in a plain `COMMIT`, but cannot weaken the host's commit.

use serde_json::json;

use super::scene::{QUEUE, REPORTS, Scene, define, errors, succeed};
use crate::wait::until;

/// A table whose rows are statements that a deferred trigger runs.
const LATER: &str = "SET ROLE app; CREATE TABLE later (statement text);
    GRANT ALL ON later TO guest;
    CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        EXECUTE NEW.statement; RETURN NULL; END$$;
    CREATE CONSTRAINT TRIGGER run AFTER INSERT ON later INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION run()";

/// Returns a statement that makes a deferred trigger run `sql`.
fn later(sql: &str) -> String {
    format!("INSERT INTO later VALUES ('{}')", sql.replace('\'', "''"))
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn deferred_triggers_commit_the_same_data_as_for_any_client() {
    let scene = Scene::start("", &[]);
    scene.server.psql(LATER);
    scene.server.psql(
        "SET ROLE app; CREATE TABLE seen (what text); GRANT ALL ON seen TO guest;
         CREATE TABLE children (note integer REFERENCES notes INITIALLY DEFERRED)",
    );
    define(&scene.host, "other", scene.server.port, "postgres", &[]);
    let grant = "grants.databases-at-least-once=other";
    succeed(&scene.host, &["process", "alter", QUEUE, grant]);
    let take_seen = || {
        let sql = "WITH taken AS (DELETE FROM seen RETURNING what) SELECT what FROM taken";
        scene.server.psql(sql)
    };
    for (id, database) in [(1, "main"), (2, "other")] {
        let step = |sql: &str| json!({ "sql": sql, "database": database });
        let count = later("INSERT INTO seen SELECT count(*) FROM notes");
        let nested = format!("{count}; INSERT INTO notes VALUES ({id})");
        scene.run(json!([step(&later(&nested))]));
        assert_eq!(take_seen(), id.to_string());

        let role = later("INSERT INTO seen VALUES (current_user)");
        scene.run(json!([step("SET LOCAL ROLE guest"), step(&role)]));
        assert_eq!(take_seen(), "guest");
    }
    let child_first = "INSERT INTO children VALUES (3); INSERT INTO notes VALUES (3)";
    scene.run(json!([later(child_first)]));
    assert_eq!(scene.notes(), "1 2 3");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_deferred_trigger_cannot_weaken_the_commit() {
    let scene = Scene::start("", &[]);
    let (host, server) = (&scene.host, &scene.server);
    server.psql(LATER);
    for change in [
        "UPDATE oncue_inbox SET value = NULL WHERE queue <> ''",
        "DELETE FROM oncue_inbox WHERE queue <> ''",
    ] {
        let steps = json!(["INSERT INTO notes VALUES (1)", later(change)]);
        let letter = scene.attempt(steps).unwrap_err();
        assert!(letter.to_string().contains("oncue_inbox"), "{letter}");
        assert_eq!(scene.notes(), "");
    }

    // The commit waits for the standby, and the time limit does not cancel that wait.
    let limit = "statement-timeout=1s";
    succeed(host, &["database", "alter", "main", limit]);
    scene.run(json!(["SELECT 1"]));
    server.set("synchronous_standby_names", "absent");
    // Commits wait only once the checkpointer has read the setting.
    server.psql("CHECKPOINT");
    let steps = json!([later(&later("SET synchronous_commit = off"))]);
    host.put(QUEUE, steps.to_string().as_bytes());
    let waiting = "SELECT count(*) FROM pg_stat_activity JOIN pg_locks USING (pid)
        WHERE wait_event = 'SyncRep' AND relation = 'later'::regclass
        AND query_start < clock_timestamp() - interval '3 s'";
    until("the commit to wait beyond the limit", || {
        server.psql(waiting) != "0"
    });
    assert_eq!(host.depth(REPORTS), 0);
    server.set("synchronous_standby_names", "");
    host.wait_for_depth(REPORTS, 1);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_deferred_trigger_never_sees_the_setting_of_later_work() {
    let scene = Scene::start("batch = 10", &[]);
    scene.server.psql(LATER);
    let note = later("INSERT INTO notes VALUES (current_setting('app.tenant')::integer)");
    let set = |tenant: u8| format!("SET app.tenant = '{tenant}'");
    let steps = json!([
        "@begin",
        set(7),
        note,
        "@commit",
        "@begin",
        set(8),
        "@commit"
    ]);
    scene.attempt(steps).unwrap_err();
    assert_eq!(scene.notes(), "");
    // Without a write to the trigger's table, the setting may change.
    scene.run(json!(["@begin", set(7), "@commit", set(1), note]));

    let bodies = [2, 3, 4].map(|tenant| json!([set(tenant), note]).to_string());
    let bodies = bodies.each_ref().map(String::as_str);
    scene.host.put_together(QUEUE, &bodies);
    scene.host.wait_for_depth(REPORTS, 3);
    assert_eq!(scene.notes(), "1 2 3 4");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_deferred_trigger_sees_the_setting_that_a_stored_function_made_for_its_message() {
    let scene = Scene::start("batch = 10", &[]);
    scene.server.psql(LATER);
    scene.server.psql(
        "CREATE FUNCTION enter(text) RETURNS text LANGUAGE sql
         AS $$SELECT set_config('app.tenant', $1, true)$$",
    );
    let note = later("INSERT INTO notes VALUES (current_setting('app.tenant')::integer)");
    let bodies = [
        json!(["SELECT enter('1')", note]),
        json!(["SELECT enter('2')"]),
    ];
    let bodies = bodies.map(|it| it.to_string());
    let bodies = bodies.each_ref().map(String::as_str);
    scene.host.put_together(QUEUE, &bodies);
    scene.host.wait_for_depth(REPORTS, 2);
    assert_eq!(scene.notes(), "1");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn explain_names_the_privilege_that_a_batch_lacks() {
    let scene = Scene::start("batch = 10", &[]);
    scene.server.psql("REVOKE SELECT ON pg_trigger FROM PUBLIC");
    scene.host.put_together(QUEUE, &[r#"["SELECT 1"]"#; 2]);
    until("explain to name the privilege", || {
        succeed(&scene.host, &["explain", QUEUE]).contains("pg_catalog.pg_trigger")
    });
    scene.server.psql("GRANT SELECT ON pg_trigger TO PUBLIC");
    scene.host.wait_for_depth(REPORTS, 2);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn no_statement_follows_a_nested_commit_that_leaves_triggers_or_their_timing_behind() {
    let scene = Scene::start("", &[]);
    scene.server.psql(LATER);
    let note = later("INSERT INTO notes VALUES (1)");
    for first in [note.as_str(), "SET CONSTRAINTS ALL IMMEDIATE"] {
        for (end, wanted) in [("@commit", "refused"), ("@rollback", "ok")] {
            let steps = json!(["@begin", first, end, "@begin", "SELECT 1", "@rollback"]);
            let report = scene.run(steps);
            assert_eq!(errors(&report), ["ok", "ok", "ok", "ok", wanted, "ok"]);
        }
    }
    assert_eq!(scene.notes(), "1");
}
