//! Tests the served OpenAPI document with schemathesis, which sends valid and invalid requests to a
//! host with queues, a dead letter and plugins. No response may be a server error or be missing
//! from the document. A client generated from the document must be able to put, get and
//! acknowledge.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::auth::token;
use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::work::{DEAD_LETTERS, sample};

/// Test cases of each operation and phase; more by this variable.
const CASES: (&str, &str) = ("ONCUE_CASES", "4");

/// Repeats the cases.
const SEED: (&str, &str) = ("ONCUE_SEED", "66");

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Where `.ci/run` installs it.
fn program() -> PathBuf {
    root().join("target/schemathesis/bin/schemathesis")
}

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

/// A host with something of everything. Tokens come after: with one, every request needs it.
fn stocked(home: &Dirs) -> Host {
    for name in ["echo", "traps", "route-orders"] {
        home.drop_sample(sample(name));
    }
    let host = home.start();
    for plugin in ["echo", "traps", "route-orders"] {
        host.wait_for_plugin(plugin, "ready");
    }
    for queue in ["replies", "invoices"] {
        host.define_plain(queue);
        // The tool may put such a message itself, and come upon it by its id.
        host.put_with(queue, &[], b"\xff has no type");
        host.put_with(queue, &JSON, b"\"hello\"");
    }
    host.put_with("traps", &JSON, b"\"x\"");
    host.wait_for_depth(DEAD_LETTERS, 1);
    host
}

/// Tries the document of a host in all phases.
fn try_document(host: &Host, flags: &[&str]) {
    assert!(program().exists(), "no Schemathesis; run .ci/tools");
    let setting = |(name, usual): (&str, &str)| std::env::var(name).unwrap_or(usual.to_owned());
    let folder = tempfile::tempdir().expect("a directory");
    let tried = Command::new(program())
        .arg("--config-file")
        .arg(root().join("tests/document/schemathesis.toml"))
        .args(["run", &format!("{}/openapi.json", host.url)])
        .args(["--phases", "examples,coverage,fuzzing,stateful"])
        .args(["--continue-on-failure", "--no-color"])
        .args(["--max-examples", &setting(CASES), "--seed", &setting(SEED)])
        // A host answers 429 to whoever fails to name itself again and again, which the check of
        // ignored tokens takes for a fault; the tests of http ask every route without one.
        .args(["--exclude-checks", "ignored_auth,missing_required_header"])
        // A stream has no end.
        .args(["--exclude-path", "/v1/events", "--request-timeout", "60"])
        .args(["--generation-database", "none"])
        .args(flags)
        .current_dir(folder.path())
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&tried.stdout);
    assert!(tried.status.success(), "{said}\n{}", host.log());
    host.get("/livez").expect(200);
    // A guest's panic stands within a line, as the words of a task that failed.
    let log = host.log();
    let panicked = |line: &&str| line.starts_with("thread '") && line.contains("panicked");
    assert_eq!(log.lines().find(panicked), None);
    let end: Vec<&str> = said.lines().rev().take(12).collect();
    for line in end.into_iter().rev() {
        eprintln!("{line}");
    }
}

#[test]
#[ignore = "needs OpenAPI tools: run .ci/tool-tests"]
fn the_document_is_true_of_a_host_that_asks_nobody() {
    let home = Dirs::new();
    let host = stocked(&home);
    // It is told of tokens, and takes whatever comes.
    let flags = ["--generation-with-security-parameters", "false"];
    try_document(&host, &flags);
}

#[test]
#[ignore = "needs OpenAPI tools: run .ci/tool-tests"]
fn the_document_is_true_of_a_host_with_tokens() {
    let home = Dirs::new();
    let host = stocked(&home);
    let admin = token(&home, &["ops", "--role", "admin"]);
    until("the token to be asked for", || {
        host.get("/v1/status").status == 401
    });
    let header = format!("Authorization: Bearer {admin}");
    // Messages come as our own JSON, so the checks that the tool's file turns off apply.
    let as_json = ["--header", "Accept: application/json", "--checks", "all"];
    try_document(&host, &[&["--header", &header], &as_json[..]].concat());
}

#[test]
#[ignore = "needs OpenAPI tools: run .ci/tool-tests"]
fn a_generated_python_client_puts_gets_and_acknowledges() {
    let tools = root().join("target/openapi-client/bin");
    assert!(tools.exists(), "no client generator; run .ci/tools");
    let home = Dirs::new();
    let host = home.start();
    host.define_plain("orders");
    let rights = ["--put", "*", "--get", "orders", "--browse", "orders"];
    let shop = token(
        &home,
        &[&["shop", "--role", "application"], &rights[..]].concat(),
    );
    until("the token to be asked for", || {
        host.get("/v1/status").status == 401
    });
    let folder = tempfile::tempdir().expect("a directory");
    let document = host.get("/openapi.json").expect(200).json().to_string();
    std::fs::write(folder.path().join("openapi.json"), document).expect("written");
    let run = |program: &str, arguments: &[&str]| {
        let output = Command::new(tools.join(program))
            .args(arguments)
            .current_dir(folder.path())
            // The generator formats its output with the ruff beside it.
            .env("PATH", &tools)
            .env("PYTHONPATH", folder.path())
            .output()
            .expect("it runs");
        let printed = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&printed)
        );
    };
    let generate = "generate --path openapi.json --meta none --output-path oncue_client";
    run(
        "openapi-python-client",
        &generate.split(' ').collect::<Vec<_>>(),
    );
    let script = root().join("tests/document/use_client.py");
    run(
        "python",
        &[script.to_str().expect("UTF-8"), &host.url, &shop],
    );
}
