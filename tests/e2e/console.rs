//! Tests the console in a real browser. One walkthrough leads from a faulty plugin to a handled
//! message, and every page is checked at desktop and phone widths. The browser steps are in
//! `tests/browser/walk.mjs`; this file sets up the host and its plugins.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::auth::{run, token};
use crate::host::{Dirs, Host, oncue};
use crate::wait::until;
use crate::work::sample;

/// Where Debian has the browser.
const CHROMIUM: &str = "/usr/bin/chromium";

/// Why the walk cannot be done here.
fn missing(tests: &Path) -> Option<String> {
    if !Path::new(CHROMIUM).exists() {
        return Some(format!("{CHROMIUM} is not there; apt-get install chromium"));
    }
    let client = tests.join("node_modules/axe-core");
    (!client.exists()).then(|| format!("npm ci --prefix {} was not run", tests.display()))
}

/// Runs a script of `tests/browser` against a host.
fn walk(script: &str, host: &Host, environment: &[(&str, &Path)]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tests = root.join("tests/browser");
    assert_eq!(missing(&tests), None);
    let walk = Command::new("node")
        .arg(tests.join(script))
        .env("ONCUE_URL", &host.url)
        .env("ONCUE_SHOTS", root.join("target/screenshots"))
        .env("ONCUE_CHROMIUM", CHROMIUM)
        .envs(environment.iter().copied())
        .output()
        .expect("node runs");
    let said = String::from_utf8_lossy(&walk.stdout);
    let failed = String::from_utf8_lossy(&walk.stderr);
    assert!(walk.status.success(), "{said}\n{failed}\n{}", host.log());
    eprintln!("{said}");
}

#[test]
#[ignore = "needs Chromium: run .ci/tool-tests"]
fn the_console_is_walked_in_a_browser() {
    let home = Dirs::new();
    let host = home.start();
    host.define_plain("settled");
    host.define_plain("echo.out");
    let (plugins, component) = (home.plugins(), |name| Path::new(sample(name).component));
    let environment = [
        ("ONCUE_PLUGINS", plugins.as_path()),
        ("ONCUE_FIRST", component("batch-settle")),
        ("ONCUE_FIXED", component("echo")),
    ];
    walk("walk.mjs", &host, &environment);
}

#[test]
#[ignore = "needs Chromium: run .ci/tool-tests"]
fn the_console_is_entered_with_a_token_and_left() {
    let home = Dirs::new();
    let host = home.start();
    let admin = token(&home, &["ops", "--role", "admin"]);
    until("the token to be asked for", || {
        host.get("/v1/status").status == 401
    });
    walk("login.mjs", &host, &[("ONCUE_TOKEN", Path::new(&admin))]);
}

#[test]
#[ignore = "needs Chromium: run .ci/tool-tests"]
fn three_failing_queues_among_forty_are_seen_first_at_every_width() {
    let home = Dirs::new();
    for name in ["traps", "spins", "route-orders", "echo"] {
        home.copy(Path::new(sample(name).component), &format!("{name}.wasm"));
    }
    home.write("torn.wasm", "not a component");
    walk("failing.mjs", &home.start(), &[]);
}

#[test]
fn commands_name_what_fails_first_in_the_panics_words_also_after_a_restart() {
    let home = Dirs::new();
    home.drop_sample(sample("traps"));
    let host = home.start();
    host.wait_for_plugin("traps", "ready");
    host.dead_letter(&host.put("traps", b"x"));
    let check = |host: &Host, is_failing: bool| {
        for command in [&["queue", "list"][..], &["plugin", "list"], &["status"]] {
            let (_, out, _) = oncue(host, command);
            let first = out.lines().nth(1).unwrap_or_default();
            assert!(first.contains("trapped: cannot handle"), "{out}");
            assert_eq!(first.contains("failing"), is_failing, "{out}");
        }
    };
    check(&host, true);
    host.stop();
    let host = home.start();
    host.wait_for_plugin("traps", "ready");
    check(&host, false);
}

#[test]
fn commands_tell_a_schedule_in_its_zone_beside_utc() {
    let home = Dirs::new();
    let host = home.start();
    host.define("night", json!({"schedule": "0 6 * * * Asia/Tokyo"}));
    let environment = [("ONCUE_URL", host.url.as_str()), ("TZ", "Asia/Kolkata")];
    for command in [
        &["schedule", "list"][..],
        &["queue", "show", "night"],
        &["explain", "night"],
    ] {
        let (_, out, _) = run(&home, command, &environment);
        assert!(
            out.contains("06:00:00 JST") && out.contains("21:00:00.000Z"),
            "{out}"
        );
        assert_eq!(
            out.contains("02:30:00 IST"),
            command[0] == "schedule",
            "{out}"
        );
    }
}
