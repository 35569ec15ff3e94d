//! What the commands and the console show to a token with few rights.

use crate::auth::token;
use crate::host::{Dirs, Host, oncue};

/// Starts a host with the tokens `admin` and `shop`. `shop` has `grant` on the queues `a.*`.
fn start(dirs: &Dirs, grant: &str) -> Host {
    let admin = token(dirs, &["admin", "--role", "admin"]);
    let shop = token(
        dirs,
        &[
            "shop",
            "--role",
            "application",
            grant,
            "a.*",
            "--put",
            "a.r@far",
        ],
    );
    for (name, secret) in [("admin", admin), ("shop", shop)] {
        std::fs::write(dirs.path().join(name), secret).unwrap();
    }
    dirs.start()
}

/// Runs a command with the named token, checks whether it succeeds, and returns all its output.
fn run(dirs: &Dirs, host: &Host, name: &str, command: &str, succeeds: bool) -> String {
    let file = dirs.path().join(name);
    let mut arguments = vec!["--token-file", file.to_str().unwrap()];
    arguments.extend(command.split(' '));
    let (code, out, errors) = oncue(host, &arguments);
    assert_eq!(code == 0, succeeds, "{command}: {errors}");
    out + errors.as_str()
}

#[test]
fn a_producer_does_not_see_the_depth_of_a_transmission_queue() {
    let dirs = Dirs::new();
    let host = start(&dirs, "--put");
    let channel = format!("channel define far --to {} --token-secret absent", host.url);
    for command in [
        channel.as_str(),
        "channel stop far",
        "queue define a.home home=far",
        "queue alter to.far max-depth=4",
        "put payroll@far x --count 3",
    ] {
        run(&dirs, &host, "admin", command, true);
    }
    for (command, succeeds, depth) in [
        ("queue home a.home --json", true, "3 messages"),
        ("explain a.home --json", true, "3 messages"),
        ("put a.r@far x --count 2", false, "3 of 4"),
    ] {
        for name in ["admin", "shop"] {
            let text = run(&dirs, &host, name, command, succeeds);
            assert_eq!(text.contains(depth), name == "admin", "{name}: {text}");
        }
    }
    run(&dirs, &host, "shop", "put a.r@far x", true);
    let text = run(&dirs, &host, "shop", "put a.r@far x", false);
    assert!(
        text.contains("[queue-full]") && !text.contains("4 of 4"),
        "{text}"
    );
}

#[test]
fn a_refused_redrive_names_the_missing_right_on_each_queue() {
    let dirs = Dirs::new();
    let host = start(&dirs, "--operate");
    for command in ["queue define a.bo", "queue define a.in backout-queue=a.bo"] {
        run(&dirs, &host, "admin", command, true);
    }
    let text = run(
        &dirs,
        &host,
        "shop",
        "dlq redrive --from a.in --detail x",
        false,
    );
    for missing in [
        r#""operate" on queue "oncue.dead-letter""#,
        r#""browse" on queue "a.bo""#,
    ] {
        assert!(text.contains(missing), "{text}");
    }
}

#[test]
fn the_overview_links_to_dead_letters_only_if_the_caller_may_open_them() {
    let dirs = Dirs::new();
    let tokens = ["admin", "observer"].map(|role| (role, token(&dirs, &[role, "--role", role])));
    let host = dirs.start();
    for (role, secret) in tokens {
        let bearer = format!("Bearer {secret}");
        let page = host.request("GET", "/", &[("authorization", bearer.as_str())], b"");
        let page = String::from_utf8(page.unwrap().expect(200).body).unwrap();
        assert_eq!(page.contains("href=\"/dead-letters"), role == "admin");
    }
}
