//! Handlers that share one server session with another client of a real PgBouncer.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::scene::{PASSWORD, QUEUE, Scene, define, succeed};
use crate::host::oncue;
use crate::shared::database::programs;
use crate::wait::until;

const PGBOUNCER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/target/pgbouncer/usr/sbin/pgbouncer"
);

/// Runs its arguments until standard input closes, which it also does when the test is killed.
const UNTIL_INPUT_CLOSES: &str = r#"exec 3<&0; (read -r _ <&3; kill -KILL $$) & exec "$@""#;

/// A PgBouncer in transaction mode, with one server session of the user `app` per database.
struct Pooler {
    port: u16,
    url: String,
    process: Child,
    _directory: tempfile::TempDir,
}

impl Pooler {
    fn start(server_port: u16) -> Self {
        assert!(Path::new(PGBOUNCER).exists(), "no PgBouncer; run .ci/tools");
        // An open connection keeps other tests from getting the port.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _reserved = (
            TcpStream::connect(address).unwrap(),
            listener.accept().unwrap(),
        );
        drop(listener);
        let (directory, port) = (tempfile::tempdir().unwrap(), address.port());
        let file = directory.path().join("pgbouncer.ini");
        let settings = format!(
            "[databases]\n\
             * = host=127.0.0.1 port={server_port} user=app password={PASSWORD}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
        );
        std::fs::write(&file, settings).unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", UNTIL_INPUT_CLOSES, "sh", PGBOUNCER, "--quiet"]);
        if rustix::process::geteuid().is_root() {
            command.arg("--user=nobody");
        }
        let mut pooler = Self {
            port,
            url: format!("postgres://app@{address}/postgres?sslmode=disable"),
            process: command.arg(file).stdin(Stdio::piped()).spawn().unwrap(),
            _directory: directory,
        };
        until("PgBouncer to listen", || {
            let ended = pooler.process.try_wait().unwrap();
            assert_eq!(ended, None, "{PGBOUNCER} has ended");
            TcpStream::connect(address).is_ok()
        });
        pooler
    }

    /// Runs SQL as another client.
    fn psql(&self, sql: &str) {
        let mut psql = Command::new(programs().join("psql"));
        psql.env_clear().args(["-Xqw", "-c", sql, &self.url]);
        let output = psql.output().unwrap();
        assert!(output.status.success(), "{sql}: {output:?}");
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        // Waiting closes the standard input first.
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn another_client_of_pgbouncer_cannot_change_a_handlers_session() {
    let scene = Scene::start("", &[]);
    let pooler = Pooler::start(scene.server.port);
    let url = format!("url={}", pooler.url);
    succeed(&scene.host, &["database", "alter", "main", &url]);
    let state = "SELECT current_user::text, current_setting('search_path'),
        current_setting('transaction_isolation'), current_setting('synchronous_commit'),
        current_setting('lock_timeout'), nullif(current_setting('app.tenant', true), ''),
        to_regclass('pg_temp.notes')::text";
    let clean = scene.run(json!([state]));
    scene.server.psql("GRANT ALL ON oncue_inbox TO guest");
    for change in [
        "SET app.tenant = 'another'",
        "SET lock_timeout = 4711",
        "SET search_path = pg_temp",
        "SET synchronous_commit = local",
        "SET default_transaction_isolation = 'serializable'",
        "SET ROLE guest",
        "CREATE TEMPORARY TABLE notes ()",
    ] {
        pooler.psql(change);
        assert_eq!(scene.run(json!([state])), clean, "{change}");
    }

    pooler.psql("SET lock_timeout = 4711");
    let ping = ["database", "ping", "main"];
    let (_, _, talk) = oncue(&scene.host, &ping);
    assert!(talk.contains("lock_timeout was changed"), "{talk}");
    // PgBouncer has closed the refused session.
    succeed(&scene.host, &ping);
}

/// Grants `database` behind a new pooler, under the name `other`.
fn grant_behind_pooler(scene: &Scene, database: &str) -> Pooler {
    let pooler = Pooler::start(scene.server.port);
    define(&scene.host, "other", pooler.port, database, &[]);
    let grant = "grants.databases-at-least-once=other";
    succeed(&scene.host, &["process", "alter", QUEUE, grant]);
    pooler
}

/// Runs a statement in the database `other`, and returns its rows.
fn run(scene: &Scene, sql: &str) -> Value {
    scene.run(json!([{"sql": sql, "database": "other"}]))[0]["rows"].take()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_read_only_session_is_replaced_even_if_settings_cannot_be_listed() {
    let scene = Scene::start("", &[]);
    let server = &scene.server;
    server.psql("REVOKE SELECT ON pg_settings FROM PUBLIC");
    let pooler = grant_behind_pooler(&scene, "postgres");
    let mode = "SELECT current_setting('transaction_read_only')";
    assert_eq!(run(&scene, mode), json!([["text:off"]]));
    pooler.psql("SET default_transaction_read_only = on");
    assert_eq!(run(&scene, mode), json!([["text:off"]]));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_new_session_of_a_latin1_database_is_checked_in_utf8() {
    let scene = Scene::start("", &[]);
    let server = &scene.server;
    server.psql("CREATE DATABASE latin OWNER app ENCODING 'LATIN1' TEMPLATE template0");
    server.psql("ALTER ROLE app CREATEROLE");
    let _pooler = grant_behind_pooler(&scene, "latin");
    run(&scene, "CREATE ROLE café ROLE app");
    run(&scene, "ALTER ROLE app IN DATABASE latin SET role = café");
    server.psql(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = 'latin'",
    );
    let role = run(&scene, "SELECT current_user::text");
    assert_eq!(role, json!([["text:café"]]));
}
