//! A host with the sample `runs-sql`, and a server with two databases that need passwords.

use serde_json::{Value, json};

use crate::host::{Dirs, Host, oncue};
use crate::shared::database::Database;
use crate::wait::until;
use crate::work::{DEAD_LETTERS, sample};

/// The password of the user `app`, who owns the database `app`.
pub const PASSWORD: &str = "sesame-5f1c9e";

pub const QUEUE: &str = "runs-sql";
pub const REPORTS: &str = "runs-sql.out";

pub struct Scene {
    pub host: Host,
    pub home: Dirs,
    pub server: Database,
}

/// Starts a server on which the user `app` owns the databases `app` and `other`.
pub fn server() -> Database {
    let server = Database::start();
    server.psql(&format!(
        "CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'; CREATE ROLE guest; GRANT guest TO app;
         GRANT CREATE ON SCHEMA public TO app"
    ));
    server.psql("CREATE DATABASE other OWNER app");
    let rules = "host all,replication postgres 127.0.0.1/32 trust\n\
                 host all all 127.0.0.1/32 scram-sha-256\n";
    server.write("pg_hba.conf", rules);
    // This also reloads the rules.
    server.set("log_disconnections", "on");
    server
}

/// Defines a database for the user `app`, with further attributes as `NAME=VALUE`.
pub fn define(host: &Host, name: &str, port: u16, database: &str, attributes: &[&str]) {
    let url = format!("url=postgres://app@127.0.0.1:{port}/{database}?sslmode=disable");
    let (secret, processes) = ("password-secret=app", "processes=*");
    let arguments = ["database", "define", name, &url, secret, processes];
    succeed(host, &[&arguments, attributes].concat());
}

/// Runs a command that must succeed, and returns its output.
pub fn succeed(host: &Host, arguments: &[&str]) -> String {
    let (code, out, talk) = oncue(host, arguments);
    assert_eq!(code, 0, "{arguments:?}: {talk}");
    out
}

impl Scene {
    /// Starts a host whose process has the grant `database = "main"`. `process` holds further lines
    /// for `[process]`, and `attributes` are those of the database.
    pub fn start(process: &str, attributes: &[&str]) -> Self {
        let (home, server) = (Dirs::new(), server());
        server.psql("SET ROLE app; CREATE TABLE notes (id integer PRIMARY KEY)");
        let process = format!("[process]\n{process}\n");
        let changes = [
            ("[process]\n", process.as_str()),
            ("put = [", "database = \"main\"\nput = ["),
        ];
        home.drop_as(QUEUE, sample(QUEUE), &changes);
        let host = home.start_with(&[], &[("ONCUE_SECRET_APP", PASSWORD)]);
        host.define_plain(REPORTS);
        define(&host, "main", server.port, "postgres", attributes);
        host.wait_for_plugin(QUEUE, "ready");
        Self { host, home, server }
    }

    /// Handles one message, and returns the report of each step, or else the dead-letter header.
    pub fn attempt(&self, steps: Value) -> Result<Vec<Value>, Value> {
        let letters = self.host.depth(DEAD_LETTERS);
        let id = self.host.put(QUEUE, steps.to_string().as_bytes());
        let has_failed = || self.host.depth(DEAD_LETTERS) > letters;
        until("the message to be handled", || {
            self.host.depth(REPORTS) > 0 || has_failed()
        });
        if has_failed() {
            return Err(self.host.dead_letter(&id));
        }
        let got = self.host.post(&format!("/v1/queues/{REPORTS}/get"), &[]);
        let lease = got.header("oncue-lease").unwrap();
        let ack = format!("/v1/leases/{lease}/ack");
        self.host.post(&ack, &[]).expect(204);
        Ok(got.json().as_array().unwrap().clone())
    }

    /// Handles one message that must commit, and returns the report of each step.
    pub fn run(&self, steps: Value) -> Vec<Value> {
        let report = self.attempt(steps.clone());
        report.unwrap_or_else(|letter| panic!("{steps}: {letter}"))
    }

    /// Runs one step inside a savepoint that is then rolled back, and returns its report.
    pub fn try_step(&self, step: Value) -> Value {
        self.run(json!(["@begin", step, "@rollback"])).remove(1)
    }

    /// Returns the ids in the table `notes`, separated by spaces.
    pub fn notes(&self) -> String {
        let sql = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM notes";
        self.server.psql(sql)
    }
}

/// Returns the SQLSTATE or the kind of error of each step, or `ok`.
pub fn errors(report: &[Value]) -> Vec<&str> {
    let errors = report.iter().map(|step| step["error"].as_str());
    errors.map(|error| error.unwrap_or("ok")).collect()
}
