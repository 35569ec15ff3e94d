//! A host that cannot serve properly is reported as unfit, and hands the store over when it can.

use std::fs;

use serde_json::json;

use super::database::Database;
use super::hosts::{self, is_owner, join, owner, wait_for_followers};
use crate::auth::{ask, token};
use crate::host::{Dirs, Host};
use crate::wait::until;

/// Waits until `view` lists a follower as unfit for this reason.
fn expect_unfit(view: impl Fn() -> serde_json::Value, name: &str, reason: &str) {
    until(reason, || {
        let view = view();
        let mut hosts = view["hosts"].as_array().into_iter().flatten();
        hosts.any(|host| {
            let trouble = host["trouble"].as_str().unwrap_or_default();
            (host["name"] == name && host["can-take-over"] == false)
                && (trouble.starts_with("unfit: ") && trouble.contains(reason))
        })
    });
}

fn hosts_of(host: &Host) -> impl Fn() -> serde_json::Value {
    || host.get("/v1/hosts").json()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_owner_that_others_cannot_reach_hands_over_to_a_fit_host() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    // The database listens there, so no host ever answers.
    let wrong = format!("http://127.0.0.1:{}", database.port);
    let a = join(&homes[0], &url, "a", &["--advertise", &wrong]);
    owner([&a]);
    let b = join(&homes[1], &url, "b", &[]);
    until("the handover", || is_owner(&b));
    expect_unfit(hosts_of(&b), "a", "cannot forward");
    until("the alarm", || {
        let alarms = b.get("/v1/alarms").json();
        alarms.to_string().contains("host-unfit")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_without_a_secret_is_unfit_until_it_has_the_secret() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let secrets = homes.each_ref().map(|home| home.path().join("secrets"));
    for folder in &secrets {
        fs::create_dir(folder).unwrap();
    }
    fs::write(secrets[0].join("bank-key"), "s").unwrap();
    let flags = ["--secrets-dir", "secrets", "--store-lease", "5s"];
    let a = join(&homes[0], &url, "a", &flags);
    owner([&a]);
    let _b = join(&homes[1], &url, "b", &flags);
    let process = json!({ "component": "pay.wasm", "grants": { "secrets": ["bank-key"] } });
    let defined = a.send_json("PUT", "/v1/processes/pay", &process);
    assert!(defined.status < 300, "{}", defined.json());
    expect_unfit(hosts_of(&a), "b", "bank-key");
    assert_eq!(a.post("/v1/handover", b"").json()["code"], "no-successor");

    fs::write(secrets[1].join("bank-key"), "s").unwrap();
    wait_for_followers(&a, 1);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_cannot_write_its_tokens_is_unfit_and_serves_as_the_last_resort() {
    let database = Database::start();
    let (homes, [a, b]) = hosts::start(&database.url(), &["--store-lease", "5s"]);
    fs::create_dir(homes[1].data().join("tokens.new")).unwrap();
    let admin = token(&homes[0], &["ops", "--role", "admin"]);
    let view = || ask(&a, &admin, "GET", "/v1/hosts").json();
    expect_unfit(view, "b", "cannot be written");
    assert_eq!(a.stop(), 0);
    owner([&b]);
    assert_eq!(ask(&b, &admin, "GET", "/v1/queues").status, 200);
    assert_eq!(b.get("/v1/queues").status, 401);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_with_an_unusable_file_is_unfit() {
    let database = Database::start();
    let (homes, [a, b]) = hosts::start(&database.url(), &["--store-lease", "5s"]);
    let admin = token(&homes[0], &["ops", "--role", "admin"]);
    until("the token to spread", || {
        b.get("/v1/queues").status == 401 && homes[1].data().join("tokens.toml").exists()
    });
    let view = || ask(&a, &admin, "GET", "/v1/hosts").json();
    fs::create_dir(homes[1].data().join("in-hand")).unwrap();
    expect_unfit(view, "b", "in-hand");
    fs::write(homes[1].data().join("tokens.toml"), "garbage[").unwrap();
    expect_unfit(view, "b", "tokens.toml");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_cannot_read_the_plugin_list_is_unfit_until_the_list_is_rebuilt() {
    let database = Database::start();
    let (url, flags) = (database.url(), ["--store-lease", "5s"]);
    let (_homes, [a]) = hosts::start(&url, &flags);
    let set = |columns: &str| {
        database.psql(&format!(
            "UPDATE oncue.documents SET {columns} WHERE name = 'plugins'"
        ));
    };
    // The owner repairs only damage that keeps the revision.
    let garble = "revision = DEFAULT, body = overlay(body placing 'x' from 1)";
    until("the owner's list", || {
        let sql = "SELECT length(body) > 0 FROM oncue.documents WHERE name = 'plugins'";
        database.psql(sql) == "t"
    });
    set(garble);
    let home = Dirs::new();
    let _b = join(&home, &url, "b", &flags);
    expect_unfit(hosts_of(&a), "b", "list of plugins");

    set("revision = DEFAULT, body = ''");
    wait_for_followers(&a, 1);
}
