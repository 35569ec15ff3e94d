//! Failures that are not a message's fault, mistakes in a database's setup, and credentials.

use std::process::Command;

use serde_json::json;

use super::scene::{PASSWORD, QUEUE, REPORTS, Scene, define, errors, succeed};
use crate::host::oncue;
use crate::wait::until;
use crate::work::DEAD_LETTERS;

/// Returns the error of `oncue database ping`.
fn ping_error(scene: &Scene) -> String {
    let (code, out, talk) = oncue(&scene.host, &["database", "ping", "main"]);
    assert_ne!(code, 0, "{out}");
    out + &talk
}

fn alter(scene: &Scene, attribute: &str) {
    succeed(&scene.host, &["database", "alter", "main", attribute]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn failures_of_the_database_cost_no_attempt() {
    // The sample's queue dead-letters a message at its first failed attempt.
    let scene = Scene::start("", &[]);
    define(&scene.host, "other", scene.server.port, "other", &[]);
    let grant = "grants.databases-at-least-once=other";
    succeed(&scene.host, &["process", "alter", QUEUE, grant]);
    for (id, failure) in (1..).zip([
        "RAISE serialization_failure",
        "RAISE deadlock_detected",
        "RAISE disk_full",
        "PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(600)",
    ]) {
        // A sequence is not rolled back, so only the first attempt fails.
        let sql = format!("SET ROLE app; CREATE SEQUENCE tries_{id}");
        scene.server.psql(&sql);
        let once = format!("DO $$BEGIN IF nextval('tries_{id}') = 1 THEN {failure}; END IF; END$$");
        let report = scene.run(json!([format!("INSERT INTO notes VALUES ({id})"), once]));
        assert_eq!(errors(&report), ["ok", "ok"]);
    }
    assert_eq!(scene.notes(), "1 2 3 4");
    until("the deadlock to be logged", || {
        scene.host.log().contains("because of a deadlock")
    });
    a_second_database_commits_only_on_success(&scene);
    a_commit_with_an_unknown_outcome_is_looked_up(&scene);
    a_lookup_waits_for_the_synchronous_standby(&scene);
    a_cancelled_wait_for_the_standby_is_not_a_success(&scene);

    assert!(!scene.host.log().contains("has lost at least"));
    // To the host, this looks as if the first and the last commit were lost in the crash. The last
    // commit was in doubt, so only a lookup has confirmed it.
    scene.server.psql(
        "UPDATE oncue_inbox SET value = NULL
         WHERE put_time = (SELECT min(put_time) FROM oncue_inbox WHERE queue <> '')
         OR put_time = (SELECT max(put_time) FROM oncue_inbox)",
    );
    scene.server.crash();
    scene
        .host
        .put(QUEUE, br#"["INSERT INTO notes VALUES (5)"]"#);
    until("the queue to wait for its database", || {
        scene.host.reason(QUEUE) == "database-unavailable"
    });
    scene.server.restart();
    scene.host.wait_for_depth(REPORTS, 1);
    assert_eq!(scene.notes(), "1 2 3 4 5");
    assert_eq!(scene.host.depth(DEAD_LETTERS), 1);
    until("the lost commits to be reported", || {
        scene.host.log().contains("has lost at least 2 of")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn writes_wait_for_a_read_only_database_and_resume_on_a_new_session() {
    let scene = Scene::start("", &[]);
    let set_read_only = |value: &str| {
        let sql = format!("ALTER DATABASE other SET default_transaction_read_only = {value}");
        scene.server.psql(&sql);
    };
    set_read_only("on");
    define(&scene.host, "other", scene.server.port, "other", &[]);
    let grant = "grants.databases-at-least-once=other";
    succeed(&scene.host, &["process", "alter", QUEUE, grant]);
    scene.run(json!([{"sql": "SELECT 1", "database": "other"}]));
    let warning = "but a handler writes to it";
    assert!(!scene.host.log().contains(warning));

    let write = br#"[{"sql": "CREATE TABLE copies ()", "database": "other"}]"#;
    scene.host.put(QUEUE, write);
    until("the warning", || scene.host.log().contains(warning));
    set_read_only("off");
    scene.host.wait_for_depth(REPORTS, 1);
    until("the recovery to be logged", || {
        scene.host.log().contains("accepts writes again")
    });
    assert_eq!(scene.host.depth(DEAD_LETTERS), 0);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn lost_commits_are_reported_behind_a_pooler_and_after_a_restart() {
    let mut scene = Scene::start("", &[]);
    // This function hides PostgreSQL's own, so that the server can appear to change under an open
    // connection, as it does behind a pooler.
    let start_server_in = |year: u32| {
        scene.server.psql(&format!(
            "CREATE OR REPLACE FUNCTION public.pg_postmaster_start_time() RETURNS timestamptz
             LANGUAGE sql AS $$SELECT '{year}-01-01'::timestamptz$$"
        ))
    };
    start_server_in(2001);
    scene.server.psql(
        "ALTER ROLE app SET search_path = public, pg_catalog;
         SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'app'",
    );
    let lose_commits = "UPDATE oncue_inbox SET value = NULL WHERE queue <> ''";
    scene.run(json!(["SELECT 1"]));
    scene.server.psql(lose_commits);
    start_server_in(2002);
    scene.run(json!(["SELECT 1"]));
    until("the first loss to be reported", || {
        scene.host.log().contains("has lost at least 1 of")
    });
    until("the ping to warn of the loss", || {
        let (_, _, talk) = oncue(&scene.host, &["database", "ping", "main"]);
        talk.contains("has lost commits")
    });

    scene.host.signal("KILL");
    until("the host to end", || !scene.host.is_running());
    scene.server.psql(lose_commits);
    let secret = [("ONCUE_SECRET_APP", PASSWORD)];
    scene.host = scene.home.start_with(&[], &secret);
    until("both losses to be reported", || {
        scene.host.log().contains("has lost at least 2 of")
    });
    a_lost_at_least_once_commit_is_reported(&mut scene);
}

fn a_lost_at_least_once_commit_is_reported(scene: &mut Scene) {
    define(&scene.host, "other", scene.server.port, "other", &[]);
    let grant = "grants.databases-at-least-once=other";
    succeed(&scene.host, &["process", "alter", QUEUE, grant]);
    let standby = scene.server.standby();
    standby.promote();
    scene.run(json!([{"sql": "CREATE TABLE lost ()", "database": "other"}]));
    succeed(&scene.host, &["database", "ping", "other"]);
    let report = "of the transactions that handlers committed";
    assert!(!scene.host.log().contains(report));

    scene.host.signal("KILL");
    until("the host to end", || !scene.host.is_running());
    let secret = [("ONCUE_SECRET_APP", PASSWORD)];
    scene.host = scene.home.start_with(&[], &secret);
    // The new primary reuses the lost transaction's id.
    standby.psql("CREATE TABLE filler AS SELECT generate_series(1, 9999)");
    standby.psql(
        "DO $$BEGIN FOR i IN 1..30 LOOP INSERT INTO filler VALUES (i); COMMIT; END LOOP; END$$",
    );
    let url = format!("url=postgres://app@127.0.0.1:{}/other", standby.port);
    succeed(&scene.host, &["database", "alter", "other", &url]);
    succeed(&scene.host, &["database", "ping", "other"]);
    until("the loss to be reported", || {
        scene.host.log().contains(report)
    });

    // Another database cannot show whether the earlier commits were lost.
    scene.run(json!([{"sql": "CREATE TABLE moved ()", "database": "other"}]));
    let url = format!("url=postgres://app@127.0.0.1:{}/postgres", standby.port);
    succeed(&scene.host, &["database", "alter", "other", &url]);
    // A role that may not list the settings can still connect.
    standby.psql("REVOKE SELECT ON pg_settings FROM PUBLIC");
    scene.run(json!([{"sql": "SELECT 1", "database": "other"}]));
    until("the possible loss to be reported", || {
        scene.host.log().contains("may have lost at-least-once")
    });
}

fn a_commit_with_an_unknown_outcome_is_looked_up(scene: &Scene) {
    scene.server.psql(
        "SET ROLE app; CREATE SEQUENCE commits; CREATE TABLE late (id integer);
         CREATE FUNCTION once() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
             IF nextval('commits') = 1 THEN RAISE transaction_resolution_unknown; END IF;
             RETURN NULL; END$$;
         CREATE CONSTRAINT TRIGGER once AFTER INSERT ON late INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION once()",
    );
    scene.run(json!(["INSERT INTO late VALUES (1)"]));
    assert_eq!(scene.server.psql("SELECT id FROM late"), "1");
}

/// A commit whose session ends while it waits for the standby is visible, but a failover loses it.
fn a_lookup_waits_for_the_synchronous_standby(scene: &Scene) {
    let (host, server) = (&scene.host, &scene.server);
    server.set("synchronous_standby_names", "absent");
    // Commits wait only once the checkpointer has read the setting.
    server.psql("CHECKPOINT");
    let waiting = || server.psql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    host.put(QUEUE, br#"["INSERT INTO late VALUES (2)"]"#);
    until("the commit to wait", || !waiting().is_empty());
    let committer = waiting();
    server.psql(&format!("SELECT pg_terminate_backend({committer})"));
    until("the lookup to wait", || {
        waiting().lines().any(|pid| pid != committer)
    });
    assert_eq!(host.depth(REPORTS), 0);
    server.set("synchronous_standby_names", "");
    host.wait_for_depth(REPORTS, 1);
    assert_eq!(server.psql("SELECT sum(id) FROM late"), "3");
    succeed(host, &["queue", "clear", REPORTS, "--yes"]);
}

/// PostgreSQL reports success for a commit whose wait for the standby is cancelled.
fn a_cancelled_wait_for_the_standby_is_not_a_success(scene: &Scene) {
    let (host, server) = (&scene.host, &scene.server);
    server.set("synchronous_standby_names", "absent");
    server.psql("CHECKPOINT");
    let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let starts = || server.psql(&format!("SELECT xact_start {waiting}"));
    let statements = br#"["SET client_min_messages = error", "INSERT INTO late VALUES (0)"]"#;
    host.put(QUEUE, statements);
    until("the commit to wait", || !starts().is_empty());
    let first = starts();
    server.psql(&format!("SELECT pg_cancel_backend(pid) {waiting}"));
    until("the lookup to wait", || {
        starts().lines().any(|start| start != first)
    });
    assert_eq!(host.depth(REPORTS), 0);
    server.set("synchronous_standby_names", "");
    host.wait_for_depth(REPORTS, 1);
    assert_eq!(server.psql("SELECT count(*) FROM late WHERE id = 0"), "1");
    succeed(host, &["queue", "clear", REPORTS, "--yes"]);
}

fn a_second_database_commits_only_on_success(scene: &Scene) {
    let other = |sql: &str| json!({ "sql": sql, "database": "other" });
    scene.run(json!([other("CREATE TABLE copies AS SELECT 1 AS id")]));
    let failing = json!([other("INSERT INTO copies VALUES (2)"), "@reject"]);
    scene.attempt(failing).unwrap_err();
    let read = "SELECT array_agg(id), to_regclass('oncue_inbox') FROM copies";
    let report = scene.run(json!([other(read)]));
    assert_eq!(report[0]["rows"], json!([[["integer:1"], null]]));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn mistakes_in_the_setup_are_explained_without_the_password() {
    let scene = Scene::start("", &[]);
    let mut shown = the_login_is_checked(&scene);
    the_inbox_can_be_created_by_an_administrator(&scene);
    a_statement_is_cancelled_over_tls(&scene);

    let letter = scene.attempt(json!(["SHOW ALL", "SELECT 1 / 0", "@reject"]));
    shown += &letter.unwrap_err().to_string();
    shown += &json!(scene.host.records(QUEUE)).to_string();
    shown += &succeed(&scene.host, &["export"]);
    shown += &scene.host.log();
    assert!(!shown.contains(PASSWORD), "{shown}");
    // The store holds the definitions, the dead letter and the recording of the failed call.
    let stored = |text: &str| {
        let mut grep = Command::new("grep");
        grep.args(["-rqaF", text]).arg(scene.home.data());
        grep.status().unwrap().success()
    };
    assert!(stored("division by zero") && !stored(PASSWORD));
}

/// Returns the error messages.
fn the_login_is_checked(scene: &Scene) -> String {
    let mut shown = String::new();
    scene.server.psql("ALTER ROLE app PASSWORD 'another'");
    for (attribute, cause) in [
        ("password-secret=", "password-secret"),
        ("password-secret=absent", "secret \"absent\" is not set"),
        ("password-secret=app", "28P01"),
    ] {
        alter(scene, attribute);
        let error = ping_error(scene);
        assert!(error.contains(cause), "{error}");
        shown += &error;
    }
    let restore = format!("ALTER ROLE app PASSWORD '{PASSWORD}'");
    scene.server.psql(&restore);
    shown
}

fn the_inbox_can_be_created_by_an_administrator(scene: &Scene) {
    let revoke = "REVOKE CREATE ON SCHEMA public FROM app; DROP TABLE IF EXISTS oncue_inbox";
    scene.server.psql(revoke);
    let error = ping_error(scene);
    let (start, end) = (error.find("CREATE TABLE"), error.find("TO app;"));
    let statements = &error[start.expect(&error)..end.expect(&error) + "TO app;".len()];
    scene.server.psql(statements);
    succeed(&scene.host, &["database", "ping", "main"]);
    scene.run(json!(["INSERT INTO notes VALUES (1)"]));
    let done = "SELECT count(*) FROM oncue_inbox WHERE queue <> '' AND value IS NOT NULL";
    assert_eq!(scene.server.psql(done), "1");

    let forge = "UPDATE oncue_inbox SET value = 'done' WHERE value IS NULL";
    let letter = scene.attempt(json!(["INSERT INTO notes VALUES (2)", forge]));
    assert!(letter.unwrap_err().to_string().contains("oncue_inbox"));
    assert_eq!(scene.notes(), "1");
    scene.run(json!(["DELETE FROM oncue_inbox WHERE value IS NULL"]));
    let letter = scene.attempt(json!(["DELETE FROM oncue_inbox WHERE queue <> ''"]));
    assert!(letter.unwrap_err().to_string().contains("handled twice"));
    assert_eq!(scene.server.psql(done), "2");

    // An open connection notices that the table has lost its identity.
    let identity = "SELECT value FROM oncue_inbox WHERE queue = ''";
    let before = scene.server.psql(identity);
    scene.server.psql("TRUNCATE oncue_inbox");
    scene.run(json!(["SELECT 1"]));
    let after = scene.server.psql(identity);
    assert!(!after.is_empty() && after != before);
    until("the replaced table to be reported", || {
        scene.host.log().contains("(oncue_inbox) was replaced")
    });
}

fn a_statement_is_cancelled_over_tls(scene: &Scene) {
    let (server, port) = (&scene.server, scene.server.port);
    let url = |host: &str, query: &str| {
        let url = format!("url=postgres://app@{host}:{port}/postgres?{query}");
        alter(scene, &url);
    };
    url("localhost", "sslmode=require");
    assert!(ping_error(scene).contains("has no TLS"));
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    server.write("server.crt", &made.cert.pem());
    server.write("server.key", &made.signing_key.serialize_pem());
    server.set("ssl", "on");
    let root = server.data().join("server.crt").display().to_string();
    let strict = format!("sslmode=verify-full&channel_binding=require&sslrootcert={root}");
    url("127.0.0.1", &strict);
    assert!(ping_error(scene).contains("certificate"));
    url("localhost", &strict);
    alter(scene, "statement-timeout=500ms");
    let report = scene.run(json!([
        "SET statement_timeout = 0",
        "@begin",
        "SELECT pg_sleep(600)",
        "@rollback",
        "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
    ]));
    assert_eq!(errors(&report), ["ok", "ok", "57014", "ok", "ok"]);
    assert_eq!(report[4]["rows"], json!([["boolean:true"]]));
    alter(scene, "statement-timeout=30s");
}
