//! The health checks `oncue check` and `oncue doctor`, and their exit codes.

use serde_json::Value;

use super::with_queues;
use crate::host::{Dirs, oncue};

#[test]
fn monitoring_gets_its_own_exit_codes() {
    let (_home, host) = with_queues();
    host.put("q", b"x");
    host.put("q", b"y");
    let check = |arguments: &[&str], wanted: i32, part: &str| {
        let (code, out, talk) = oncue(&host, arguments);
        assert_eq!(code, wanted, "{arguments:?}: {out}{talk}");
        assert!(out.starts_with("ONCUE ") && out.contains(part), "{out}");
        assert_eq!(out.lines().count(), 1, "{out}");
    };
    check(&["check", "ready"], 0, "OK");
    check(&["check", "live"], 0, "OK");
    check(&["check", "alarms"], 0, "alarms=0;1;;0");
    check(&["check", "queue", "q"], 0, "depth=2;;;0");
    check(&["check", "queue", "q", "--warn-depth", "2"], 1, "WARNING");
    check(&["check", "queue", "q", "--crit-depth", "2"], 2, "CRITICAL");
    check(&["check", "queue", "nowhere"], 3, "UNKNOWN");
    let nobody = ["check", "ready", "--url", &crate::closed_port::url()];
    check(&nobody, 2, "CRITICAL");
    let (code, _, talk) = oncue(&host, &["check", "queue", "q", "--warn-depth", "many"]);
    assert_eq!(code, 3, "wrong usage is unknown: {talk}");
}

#[test]
fn a_doctor_looks_with_and_without_a_host() {
    let home = Dirs::new();
    let host = home.start();
    let data = home.data();
    let plugins = home.plugins();
    let directories = [
        "--data-dir",
        data.to_str().expect("a path"),
        "--plugins-dir",
        plugins.to_str().expect("a path"),
    ];
    let look = |arguments: &[&str]| {
        let all = [&["doctor", "-o", "json"], &directories[..], arguments].concat();
        let (_, out, talk) = oncue(&host, &all);
        let found: Value = serde_json::from_str(&out).unwrap_or_else(|e| panic!("{e}: {talk}"));
        found["checks"].as_array().expect("checks").clone()
    };
    let state = |checks: &[Value], name: &str| {
        let found = checks.iter().find(|check| check["name"] == name);
        found.unwrap_or_else(|| panic!("no {name} in {checks:#?}"))["state"].clone()
    };
    let of = |checks: &[Value], name: &str| {
        let found = checks.iter().find(|check| check["name"] == name);
        found.unwrap_or_else(|| panic!("no {name} in {checks:#?}"))["of"].clone()
    };
    // The host looks at itself, whatever directories are named here.
    let with = look(&["--store-reserve", "1000 TiB"]);
    assert_ne!(state(&with, "free space"), "fail");
    for name in [
        "open files",
        "memory mappings",
        "instance pool",
        "sync",
        "free space",
        "clock",
    ] {
        assert_eq!(of(&with, name), "host", "{name}");
    }
    assert_eq!(state(&with, "host"), "ok");
    assert_eq!(state(&with, "dead letters"), "ok");
    let without = look(&[
        "--url",
        &crate::closed_port::url(),
        "--listen",
        "127.0.0.1:0",
    ]);
    assert_eq!(state(&without, "address"), "ok");
    assert_eq!(of(&without, "sync"), "here");
    assert_eq!(of(&look(&["--here"]), "open files"), "here");
    let told = host.get("/v1/doctor").expect(200).json();
    assert_eq!(
        told["checks"].as_array().map(Vec::len),
        Some(14),
        "{told:#}"
    );

    // A disk that is fuller than its reserve allows fails, and the exit code says so.
    let full = [
        &["doctor"],
        &directories[..],
        &["--here", "--store-reserve", "1000 TiB"],
    ]
    .concat();
    let (code, out, talk) = oncue(&host, &full);
    assert_eq!(code, 1, "{out}{talk}");
    assert!(
        out.contains("\"free space\" (fail") && out.contains("Free some space"),
        "{out}"
    );
    assert!(talk.contains("free space"), "{talk}");
}

#[test]
fn the_doctor_fails_settings_that_a_start_would_refuse() {
    let home = Dirs::new();
    let plugins = format!("--plugins-dir={}", home.plugins().display());
    let (code, text) = home.offline(&[
        "doctor",
        "--here",
        plugins.as_str(),
        "--auth=required",
        "--plugin-keys=junk",
    ]);
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("\"access\" (fail"), "{text}");
    assert!(text.contains("\"plugin keys\" (fail"), "{text}");
}

#[test]
fn the_doctor_warns_of_ignored_settings_even_if_quiet() {
    let (_home, host) = with_queues();
    let talk = |flags: &[&str]| oncue(&host, &[&["doctor", "--quiet"], flags].concat()).2;
    let store = ["--store", "postgres://oncue@127.0.0.1/oncue"];
    assert!(talk(&store).contains("add --here"));
    assert!(!talk(&[]).contains("add --here"));
}
