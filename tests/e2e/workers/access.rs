//! Workers' tokens, secrets and TLS, and the errors when one of them is wrong.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::json;
use ureq::middleware::MiddlewareNext;

use super::process::Worker;
use super::{QUICK, drop_for_workers, handled, shared_cache, wait_for_text};
use crate::auth::{certificate, token};
use crate::closed_port;
use crate::host::{Dirs, Host};

fn send_token(host: &mut Host, token: &str) {
    let bearer = format!("Bearer {token}");
    let add = move |mut request: ureq::http::Request<ureq::SendBody<'_>>,
                    next: MiddlewareNext<'_>| {
        request
            .headers_mut()
            .insert("authorization", bearer.parse().unwrap());
        next.handle(request)
    };
    host.agent = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .middleware(add)
        .build()
        .into();
}

fn farm_token(home: &Dirs) -> String {
    token(
        home,
        &[
            "farm",
            "--role",
            "application",
            "--work",
            "shows-*",
            "--secrets",
            "db-*",
        ],
    )
}

#[test]
fn a_worker_gets_the_secrets_that_its_token_names_and_keeps_them_in_memory() {
    let home = Dirs::new();
    drop_for_workers(
        &home,
        "shows-call",
        &[(
            "[process.grants]",
            "[process.grants]\nsecrets = [\"db-key\"]",
        )],
    );
    let mut host = home.start_with(&QUICK, &[("ONCUE_SECRETS_DIR", ".")]);
    host.wait_for_plugin("shows-call", "ready");
    host.define_plain("shows-call.out");
    host.put("shows-call", b"");
    let explain = "/v1/queues/shows-call/explain";
    let shut_out = |host: &Host, name: &str, flags: &[&str]| {
        let worker = Worker::start(&host.url, name, flags);
        wait_for_text(host, explain, "db-key");
        assert_eq!(host.reason("shows-call"), "no-worker");
        assert_eq!(worker.stop(), 0);
    };
    shut_out(&host, "local", &[]);
    let admin = token(&home, &["ops", "--role", "admin"]);
    wait_for_text(&host, explain, "not-authorized");
    send_token(&mut host, &admin);
    shut_out(&host, "admin", &["--token", &admin]);

    let file = home.path().join("token");
    fs::write(&file, farm_token(&home)).unwrap();
    let flags = ["--cache", shared_cache(&home), "--log", "debug"];
    let mut command = Worker::command(&host.url, "w", &flags);
    let worker = Worker::spawn(
        command
            .env("ONCUE_TOKEN_FILE", &file)
            .env("ONCUE_SECRET_DB_KEY", "the worker's own"),
    )
    .ready();
    wait_for_text(&host, explain, "is not set");
    for value in ["swordfish-1", "swordfish-1", "swordfish-2"] {
        fs::write(home.path().join("db-key"), value).unwrap();
        handled(&host, "shows-call", b"");
        let told = host.bodies("shows-call.out").pop().unwrap();
        assert!(told.contains(&format!("DB_KEY={value}\n")), "{told}");
    }
    let audit = fs::read_to_string(home.data().join("audit/audit.jsonl")).unwrap();
    assert_eq!(
        ["worker-join", "db-key to w", "exchange", "swordfish"].map(|it| audit.matches(it).count()),
        [3, 2, 0, 0],
        "{audit}"
    );

    assert_eq!(home.offline(&["token", "revoke", "farm"]).0, 0);
    worker.wait_for_log("revoked");
    fs::write(&file, farm_token(&home)).unwrap();
    host.send_json("PATCH", "/v1/processes/shows-call", &json!({"output": ""}))
        .expect(200);
    let record = handled(&host, "shows-call", b"").to_string();
    assert!(record.contains("DB_KEY=[secret db-key]"), "{record}");
    let mut search = Command::new("grep");
    search
        .args(["-Rq", "swordfish"])
        .arg(worker.path())
        .arg(home.path().join("compiled"));
    assert_eq!(search.status().unwrap().code(), Some(1));
}

#[test]
fn a_worker_with_a_wrong_token_url_or_certificate_ends_and_says_what_to_do() {
    let home = Dirs::new();
    let (farm, other) = (
        farm_token(&home),
        token(&home, &["ops", "--role", "operator"]),
    );
    let (pem, key, _) = certificate(home.path(), "host");
    let (pem, key) = (pem.to_str().unwrap(), key.to_str().unwrap());
    let host = home.start_with(&QUICK, &[("ONCUE_TLS_CERT", pem), ("ONCUE_TLS_KEY", key)]);
    let check = |url: &str, flags: &[&str], wanted: i32, part: &str| {
        let (code, log) = Worker::spawn(&mut Worker::command(url, "w", flags)).wait();
        assert!(code == wanted && log.contains(part), "{code}: {log}");
        assert!(!log.contains(&farm), "{log}");
    };
    let (url, good) = (&host.url, ["--ca-file", pem, "--token", &farm]);
    check(url, &good[..2], 4, "--token-file");
    check(url, &good[2..], 5, "a CA in ca-file");
    check(
        url,
        &["--ca-file", pem, "--token", &other],
        4,
        "lacks the right \"work\"",
    );
    check(
        &format!("{url}/v1"),
        &good,
        3,
        "upgrade that host, or check the URL",
    );
    check(&url.replace("https", "http"), &good, 5, "write https://");
    check(
        &url.replace("https://", ""),
        &good,
        2,
        "is not a valid host URL",
    );
    // No loopback address by its form, though it could lead only to this test's host.
    check(
        &url.replace("https://127.0.0.1", "http://0.0.0.0"),
        &good,
        2,
        "insecure-http",
    );
    let open = home.path().join("compiled");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(open, fs::Permissions::from_mode(0o777)).unwrap();
    check(
        url,
        &["--cache", home.path().to_str().unwrap()],
        2,
        "other users can write",
    );
    let urls = format!("{url}/v1,{},{url}", closed_port::url());
    assert_eq!(Worker::start(&urls, "w", &good).stop(), 0);
}
