//! Runs the examples of the manual's pages about several machines, with the test's own addresses
//! and paths in place of the pages'.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::auth::certificate;
use crate::channels::site::Site;
use crate::host::{Dirs, Host};
use crate::shared::database::Database;
use crate::shared::hosts::owner;
use crate::workers::process::Worker;

const SHARED_STORE: &str = include_str!("../../host/docs/operate/shared-store.md");
const WORKERS: &str = include_str!("../../host/docs/operate/workers.md");
const CHANNELS: &str = include_str!("../../host/docs/operate/channels.md");

/// Returns the first `N` code blocks of a page, after the replacements, each of which must apply.
fn examples<const N: usize>(page: &str, replacements: &[(&str, &str)]) -> [String; N] {
    let fenced = page.split("```").skip(1).step_by(2);
    let blocks = fenced.take(N).map(|it| it.split_once('\n').unwrap().1);
    let mut text = blocks.collect::<Vec<_>>().join("\0");
    for (from, to) in replacements {
        assert!(text.contains(from), "no {from} in\n{text}");
        text = text.replace(from, to);
    }
    assert!(
        !text.contains("example"),
        "a foreign address is left:\n{text}"
    );
    let blocks: Vec<_> = text.split('\0').map(str::to_owned).collect();
    blocks.try_into().unwrap()
}

/// Returns a shell that runs `script` with `oncue` on its path and stops at the first failure.
pub fn shell(script: &str) -> Command {
    let mut command = Command::new("bash");
    command
        .args(["-ec", &format!("PATH=$0:$PATH\n{script}")])
        .arg(Path::new(env!("CARGO_BIN_EXE_oncue")).parent().unwrap())
        .stdin(Stdio::null());
    command
}

/// Runs `script` as the site's administrator, and returns its standard output.
fn run_at(site: &Site, script: &str) -> String {
    let output = shell(script)
        .current_dir(site.home.path())
        .env("ONCUE_URL", &site.url)
        .env("ONCUE_TOKEN", &site.admin)
        .env("ONCUE_CA_FILE", site.ca_file())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{script}\n{errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_shared_store_example_starts_a_host_on_an_empty_server() {
    let database = Database::start();
    let home = Dirs::new();
    let (_, key, pem) = certificate(home.path(), "db-ca");
    database.write("server.crt", &pem);
    database.write("server.key", &std::fs::read_to_string(key).unwrap());
    let access =
        "hostssl all oncue 127.0.0.1/32 scram-sha-256\nhost all postgres 127.0.0.1/32 trust";
    database.write("pg_hba.conf", access);
    database.set("ssl", "on");
    let address = format!("127.0.0.1:{}", database.port);
    let replacements = [("db1,db2", address.as_str()), ("/etc/oncue/", "")];
    let [sql, commands] = examples(SHARED_STORE, &replacements);

    for statement in sql.lines() {
        database.psql(statement);
    }
    let (before, serve) = commands.trim_end().rsplit_once('\n').unwrap();
    let mut command = shell(&format!("{{\n{before}\n}} >&2\nexec {serve}"));
    command.current_dir(home.path());
    command.env("ONCUE_LISTEN", "127.0.0.1:0");
    let host = Host::of(command).unwrap_or_else(|log| panic!("{commands}\n{log}"));
    owner([&host]);
    host.define_plain("orders");
    host.put("orders", b"hello");
}

#[test]
fn the_workers_example_joins_a_host_with_a_private_certificate() {
    let site = Site::start("mq");
    site.define("images.resize", json!({}));
    let token_file = site.home.path().join("farm.token");
    let replacements = [
        ("https://mq.example.com:7373", site.url.as_str()),
        ("ca.pem", &site.ca_file()),
        ("farm.token", token_file.to_str().unwrap()),
    ];
    let [prepare, start, check] = examples(WORKERS, &replacements);

    run_at(&site, &prepare);
    let _worker = Worker::spawn(&mut shell(&format!("exec {start}"))).ready();
    let listed = run_at(&site, &check);
    assert!(listed.contains("gpu"), "{listed}");
}

#[test]
fn the_channels_example_delivers_its_message() {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    let token_file = berlin.home.path().join("paris.token");
    let replacements = [
        ("https://berlin.example:7373", berlin.url.as_str()),
        ("/etc/oncue/berlin-ca.pem", &berlin.ca_file()),
        ("/etc/oncue/secrets", "secrets"),
        ("paris.token", token_file.to_str().unwrap()),
    ];
    let [prepare, send, receive] = examples(CHANNELS, &replacements);

    run_at(&berlin, &prepare);
    run_at(&paris, &send);
    let received = run_at(&berlin, &receive);
    assert!(received.contains("hello"), "{received}");
}
