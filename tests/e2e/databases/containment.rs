//! A handler cannot commit early, exceed a limit, reach another database, or leave anything on a
//! pooled connection.

use serde_json::json;

use super::scene::{QUEUE, REPORTS, Scene, define, errors, succeed};
use crate::wait::until;
use crate::work::DEAD_LETTERS;
use crate::workers::process::Worker;

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_handler_is_confined_to_its_transaction() {
    let limits = ["max-rows=100", "max-bytes=64KiB", "statement-timeout=2s"];
    let scene = Scene::start("", &[&limits[..], &["pool-size=1"]].concat());
    it_cannot_commit_early(&scene);
    it_cannot_commit_after_a_swallowed_error(&scene);
    it_cannot_reach_another_database(&scene);
    it_leaves_nothing_on_the_connection(&scene);
    it_never_runs_in_a_changed_session(&scene);
    it_commits_as_durably_as_the_server_now_requires(&scene);
    it_cannot_exceed_the_size_limits(&scene);
    it_cannot_lift_the_time_limit(&scene);
    its_savepoints_nest(&scene);
}

fn it_cannot_commit_early(scene: &Scene) {
    scene
        .server
        .psql("CREATE PROCEDURE commits() LANGUAGE plpgsql AS $$BEGIN COMMIT; END$$");
    let attempts = [
        ("COMMIT", "refused"),
        ("; /* /* */ */ -- \n eNd", "refused"),
        ("COMMIT AND CHAIN", "refused"),
        ("ROLLBACK AND CHAIN", "refused"),
        ("PREPARE TRANSACTION 'early'", "refused"),
        ("SELECT 1; COMMIT", "refused"),
        ("COPY notes FROM STDIN", "refused"),
        ("COPY notes TO STDOUT", "refused"),
        ("RELEASE oncue_0", "3B001"),
        ("ROLLBACK TO oncue_0", "3B001"),
        ("CREATE TABLE early (); COMMIT", "42601"),
        ("CALL commits()", "2D000"),
        ("DO $$BEGIN COMMIT; END$$", "2D000"),
        ("DISCARD ALL", "25001"),
    ];
    for (sql, error) in attempts {
        assert_eq!(scene.try_step(json!(sql))["error"], error, "{sql}");
    }
    let mut steps = vec!["INSERT INTO notes VALUES (1)", "@commit"];
    for (sql, _) in attempts {
        steps.extend(["@begin", sql, "@rollback"]);
    }
    steps.push("@trap");
    let letter = scene.attempt(json!(steps)).unwrap_err();
    assert_eq!(letter["outcome"], "trapped");
    assert_eq!(scene.notes(), "");
}

fn it_cannot_commit_after_a_swallowed_error(scene: &Scene) {
    let deferred = "CREATE TABLE late (id integer UNIQUE INITIALLY DEFERRED)";
    let oversized = format!("SELECT '{}'", "x".repeat(70_000));
    for (last, cause) in [
        ("SELECT 1 / 0", "division by zero"),
        ("ROLLBACK TO misspelt", "does not exist"),
        ("INSERT INTO late VALUES (1), (1)", "late_id_key"),
        ("SELECT generate_series(1, 101)", "max-rows"),
        ("SET transaction_read_only = on", "read-only"),
        ("SELECT 1; SELECT 2", "several statements"),
        ("COPY notes FROM STDIN", "COPY is not supported"),
        ("ROLLBACK", "ROLLBACK is refused"),
        (oversized.as_str(), "max-bytes"),
    ] {
        let steps = json!([deferred, "INSERT INTO notes VALUES (1)", last]);
        let letter = scene.attempt(steps).unwrap_err();
        assert!(letter.to_string().contains(cause), "{letter}");
        assert_eq!(scene.notes(), "");
    }
}

fn it_cannot_reach_another_database(scene: &Scene) {
    define(&scene.host, "other", scene.server.port, "other", &[]);
    let in_database = |name| json!({ "sql": "SELECT current_database()", "database": name });
    let report = scene.run(json!(["other", "absent", "main"].map(in_database)));
    assert_eq!(errors(&report), ["not-granted", "not-granted", "ok"]);
    assert_eq!(report[2]["rows"], json!([["text:postgres"]]));
}

fn it_leaves_nothing_on_the_connection(scene: &Scene) {
    let state = "SELECT pg_backend_pid(), current_user, current_setting('search_path'),
        current_setting('synchronous_commit'), nullif(current_setting('app.note', true), ''),
        to_regclass('pg_temp.left_over')::text,
        (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'),
        (SELECT count(*) FROM pg_listening_channels()),
        (SELECT count(*) FROM pg_cursors WHERE name <> ''),
        (SELECT count(*) FROM pg_prepared_statements)";
    let clean = scene.run(json!([state]));
    let litter = [
        "CREATE TEMPORARY TABLE left_over ()",
        "SELECT pg_advisory_lock(7)",
        "LISTEN gossip",
        "DECLARE kept CURSOR WITH HOLD FOR SELECT 1",
        "PREPARE ready AS SELECT 1",
        "SET app.note = 'private'",
        "SET synchronous_commit = off",
        "SET search_path = pg_temp",
        "SET ROLE guest",
    ];
    assert_eq!(errors(&scene.run(json!(litter))), ["ok"; 9]);
    assert_eq!(scene.run(json!([state])), clean);
    for end in ["@reject", "@trap", "SELECT 1 / 0"] {
        scene
            .attempt(json!([&litter[..], &[end]].concat()))
            .unwrap_err();
        assert_eq!(scene.run(json!([state])), clean, "{end}");
    }
    for sql in [
        "SET client_encoding = 'SJIS'",
        "SET DateStyle = 'German'",
        "SET IntervalStyle = 'sql_standard'",
        "SET extra_float_digits = 0",
        "SELECT set_config('extra_float_digits', '-9', true), pi()",
        "SELECT set_config('extra_float' || '_digits', '0', true), pi()",
        "INSERT INTO notes VALUES (9) RETURNING set_config('extra_float' || '_digits', '0', true)",
    ] {
        assert_eq!(scene.try_step(json!(sql))["error"], "refused", "{sql}");
    }
    let draw_then_seed = || scene.run(json!(["SELECT random()", "SELECT setseed(0.5)"]));
    draw_then_seed();
    assert_ne!(draw_then_seed()[0], draw_then_seed()[0]);
}

/// A trigger on the inbox table changes the role of a checked session once. The module `pooler`
/// tests changes by a pooler's other client.
fn it_never_runs_in_a_changed_session(scene: &Scene) {
    let state = "SELECT current_user::text";
    let clean = scene.run(json!([state]));
    scene.server.psql(
        "CREATE SEQUENCE claims; GRANT ALL ON claims TO PUBLIC;
         CREATE FUNCTION change() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
             IF nextval('public.claims') = 1 THEN SET ROLE guest; END IF; RETURN NULL; END$$;
         CREATE TRIGGER change AFTER INSERT ON oncue_inbox
             FOR EACH ROW EXECUTE FUNCTION change()",
    );
    assert_eq!(scene.run(json!([state])), clean);
    // The message was claimed with the changed role, and again after the check.
    assert_eq!(scene.server.psql("SELECT last_value FROM claims"), "2");
    let remove = "DROP FUNCTION change CASCADE; DROP SEQUENCE claims";
    scene.server.psql(remove);
}

fn it_commits_as_durably_as_the_server_now_requires(scene: &Scene) {
    scene.server.psql(
        "SET ROLE app; CREATE TABLE levels (level text); CREATE TABLE steps (step integer);
         CREATE FUNCTION note_level() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
             IF NEW.step = 1 THEN SET CONSTRAINTS ALL DEFERRED; INSERT INTO steps VALUES (2);
             ELSE INSERT INTO levels VALUES (current_setting('synchronous_commit'));
             END IF; RETURN NULL; END$$;
         CREATE CONSTRAINT TRIGGER noting AFTER INSERT ON steps INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION note_level()",
    );
    // A deferred trigger runs during the commit, and so sees the commit's settings.
    let observe = "INSERT INTO steps VALUES (1)";
    for (configured, used) in [
        ("remote_apply", "remote_apply"),
        ("off", "on"),
        ("on", "on"),
    ] {
        scene.server.set("synchronous_commit", configured);
        scene.run(json!([
            "DELETE FROM levels",
            "SET synchronous_commit = local",
            observe
        ]));
        assert_eq!(scene.server.psql("SELECT level FROM levels"), used);
    }
}

fn it_cannot_exceed_the_size_limits(scene: &Scene) {
    let within = scene.try_step(json!("SELECT generate_series(1, 100)"));
    assert_eq!(within["affected"], 100);
    let before = scene.host.resident();
    for sql in [
        "SELECT generate_series(1, 1000000000)",
        "SELECT repeat('x', 1000) FROM generate_series(1, 100)",
        "SELECT array_fill(1, ARRAY[10000])",
        "SELECT repeat(repeat('x', 1000), 60000)",
    ] {
        assert_eq!(scene.try_step(json!(sql))["error"], "too-large", "{sql}");
    }
    let loud = "DO $$BEGIN RAISE '%', repeat('x', 1000000); END$$";
    let loud = scene.try_step(json!(loud));
    assert!(loud["error"] == "P0001" && loud.to_string().len() < 20_000);
    assert!(scene.host.resident() < before + (40 << 20));
}

fn it_cannot_lift_the_time_limit(scene: &Scene) {
    let alter = |attribute| succeed(&scene.host, &["database", "alter", "main", attribute]);
    alter("statement-timeout=200ms");
    let lift = "SET statement_timeout = 0";
    let report = scene.run(json!([lift, "@begin", "SELECT pg_sleep(600)", "@rollback"]));
    assert_eq!(errors(&report), ["ok", "ok", "57014", "ok"]);
    let held = "DECLARE unread CURSOR WITH HOLD FOR SELECT pg_sleep(600)";
    assert_eq!(errors(&scene.run(json!([held]))), ["ok"]);
    scene.server.psql(
        "SET ROLE app; CREATE TABLE slow (id integer);
         CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
             PERFORM pg_sleep(5); RETURN NULL; END$$;
         CREATE CONSTRAINT TRIGGER lingering AFTER INSERT ON slow INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION linger()",
    );
    let deferred = json!([lift, "INSERT INTO slow VALUES (1)"]);
    let letter = scene.attempt(deferred).unwrap_err();
    assert!(letter.to_string().contains("57014"), "{letter}");
    let stubborn = "DO $$BEGIN LOOP BEGIN PERFORM pg_sleep(600);
        EXCEPTION WHEN query_canceled THEN END; END LOOP; END$$";
    let letter = scene.attempt(json!([lift, stubborn])).unwrap_err();
    assert!(letter.to_string().contains("statement-timeout"), "{letter}");
    let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    until("the statement to end", || {
        scene.server.psql(sleepers) == "0"
    });
    alter("statement-timeout=30s");
}

fn its_savepoints_nest(scene: &Scene) {
    let report = scene.run(json!([
        "INSERT INTO notes VALUES (1)",
        "SAVEPOINT a",
        "@begin",
        "INSERT INTO notes VALUES (2)",
        "@commit",
        "INSERT INTO notes VALUES (1)",
        "SELECT 1",
        "ROLLBACK TO A",
        "INSERT INTO notes VALUES (3)",
        "RELEASE \"a\"",
        "@rollback",
    ]));
    let mut wanted = ["ok"; 11];
    (wanted[5], wanted[6], wanted[10]) = ("23505", "25P02", "refused");
    assert_eq!(errors(&report), wanted);
    assert_eq!(scene.notes(), "1 3");
}

/// Handles a batch in which three of six calls fail, each in another way. The second call tries to
/// roll back a nested transaction that the first one left open.
fn only_the_failed_calls_are_undone(scene: &Scene) {
    let ends = [
        "",
        "@rollback",
        "@reject",
        "@begin",
        "SELECT 1 / 0",
        "@trap",
    ];
    let bodies = ends.iter().zip(1..).map(|(end, id)| {
        let start = if id == 1 { "@begin" } else { "" };
        json!([start, format!("INSERT INTO notes VALUES ({id})"), end]).to_string()
    });
    let bodies: Vec<_> = bodies.collect();
    let bodies: Vec<_> = bodies.iter().map(String::as_str).collect();
    scene.host.put_together(QUEUE, &bodies);
    scene.host.wait_for_depth(QUEUE, 0);
    let depths = [REPORTS, DEAD_LETTERS].map(|queue| scene.host.depth(queue));
    assert_eq!((scene.notes().as_str(), depths), ("1 2 4", [3, 3]));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn each_call_of_a_batch_has_its_own_savepoint() {
    let scene = Scene::start("batch = 10", &[]);
    only_the_failed_calls_are_undone(&scene);

    // A call cannot roll back to the savepoints that the first call has left open.
    let first = r#"["SAVEPOINT a", "@begin", "INSERT INTO notes VALUES (7)"]"#;
    let second = r#"["@rollback", "@begin", "ROLLBACK TO a", "@rollback",
        "INSERT INTO notes VALUES (8)"]"#;
    scene.host.put_together(QUEUE, &[first, second]);
    scene.host.wait_for_depth(REPORTS, 5);
    assert_eq!(scene.notes(), "1 2 4 7 8");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_worker_runs_sql_through_its_host_and_needs_no_password() {
    let scene = Scene::start("batch = 10\nruns-on = [\"worker\"]", &[]);
    let _worker = Worker::start(&scene.host.url, "w", &[]);
    let report = scene.run(json!(["SELECT 1.50, ARRAY[true]", "COMMIT"]));
    assert_eq!(
        report[0]["rows"],
        json!([["numeric:1.50", ["boolean:true"]]])
    );
    assert_eq!(errors(&report), ["ok", "refused"]);
    only_the_failed_calls_are_undone(&scene);
}
