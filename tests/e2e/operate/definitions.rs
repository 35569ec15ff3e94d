//! `oncue export` and `oncue apply` copy definitions from one host to another.

use serde_json::json;

use super::{done, with_input};
use crate::host::Dirs;
use crate::work::sample;

#[test]
fn definitions_go_out_and_come_in_the_same() {
    let home = Dirs::new();
    home.drop_sample(sample("echo"));
    let host = home.start();
    host.wait_for_plugin("echo", "ready");
    host.define("plain", json!({}));
    let attributes = json!({
        "trigger": "depth", "trigger-depth": 4, "process": "work", "backout-queue": "plain",
        "retry": { "max": "1m", "jitter": 5 }, "description": "it's \"so\"\nin two lines",
    });
    host.define("audit.in", attributes);
    host.define("echo", json!({ "max-tasks": 3 }));
    let process = json!({
        "component": "work.wasm", "fuel": "2 G", "config": { "region": "eu", "a b": "c" },
        "grants": { "put": ["x", "audit.*"], "environment": { "LOG": "info" } },
    });
    host.send_json("PUT", "/v1/processes/work", &process)
        .expect(201);
    let exported = done(&host, &["export"]);
    assert!(exported.contains("[queue.\"audit.in\"]"), "{exported}");
    // Of what a manifest defines, only what the operator laid over it.
    assert!(
        exported.contains("[queue.echo]\nmax-tasks = 3\n"),
        "{exported}"
    );
    assert!(!exported.contains("[process.echo]"), "{exported}");
    assert_eq!(exported, done(&host, &["export"]));

    let other_home = Dirs::new();
    let other = other_home.start();
    let (code, out, talk) = with_input(&other, &["apply", "-f", "-", "--dry-run"], &exported);
    assert_eq!(code, 0, "{talk}");
    assert!(out.contains("+ queue audit.in trigger-depth = 4"), "{out}");
    assert!(talk.contains("nothing was done"), "{talk}");
    assert_eq!(other.get("/v1/queues/plain").status, 404);
    let (code, again, _) = with_input(&other, &["apply", "-f", "-"], &exported);
    assert_eq!((code, again), (0, out));
    assert_eq!(done(&other, &["export"]), exported);
    let (code, out, talk) = with_input(&other, &["apply", "-f", "-"], &exported);
    assert_eq!((code, out.as_str()), (0, ""), "{talk}");
    assert!(talk.contains("nothing to change"), "{talk}");

    // What the file no longer has goes; what it does not name stays.
    let less = "[queue.\"audit.in\"]\ntrigger = \"every\"\n";
    let (code, out, talk) = with_input(&other, &["apply", "-f", "-"], less);
    assert_eq!(code, 0, "{talk}");
    assert!(
        out.contains("~ queue audit.in trigger = \"depth\" -> \"every\""),
        "{out}"
    );
    assert!(out.contains("- queue audit.in retry.max = \"1m\""), "{out}");
    assert_eq!(other.queue("audit.in")["attributes"]["retry"]["max"], "5m");
    assert_eq!(other.queue("echo")["attributes"]["max-tasks"], 3);

    // What the host alone can see, a circle, refuses all of it, in a dry run as well.
    let circle = "[queue.first]\nmax-tasks = 2\n[queue.plain]\nbackout-queue = \"audit.in\"\n\
                  [queue.\"audit.in\"]\nbackout-queue = \"plain\"\n";
    for more in [&["--dry-run"][..], &[]] {
        let all = [&["apply", "-f", "-"][..], more].concat();
        let (code, out, talk) = with_input(&other, &all, circle);
        assert_eq!((code, out.as_str()), (2, ""), "{talk}");
        assert!(talk.contains("leads back to \"plain\""), "{talk}");
        assert_eq!(
            talk.contains("nothing was changed"),
            more.is_empty(),
            "{talk}"
        );
        assert_eq!(other.get("/v1/queues/first").status, 404);
    }

    let bad = "[queue.a]\nmax-tasks = 0\n[queue.b]\ntrigger = \"often\"\n";
    let (code, out, talk) = with_input(&other, &["apply", "-f", "-"], bad);
    assert_eq!((code, out.as_str()), (2, ""));
    assert!(
        talk.contains("queue.a.max-tasks") && talk.contains("queue.b.trigger"),
        "{talk}"
    );
    assert_eq!(other.get("/v1/queues/a").status, 404);
    let all = done(&other, &["export", "--all"]);
    assert!(all.contains("max-depth = 1000000  # default"), "{all}");
}

#[test]
fn apply_warns_about_a_queue_in_every_output_format() {
    let home = Dirs::new();
    let host = home.start();
    for format in ["table", "json"] {
        let file = format!("[queue.{format}]\nschedule = \"*/90 * * * *\"\n");
        let (code, _, talk) = with_input(&host, &["apply", "-f", "-", "-o", format], &file);
        assert_eq!(code, 0, "{talk}");
        assert!(talk.contains("warning: "), "{format}: {talk}");
    }
}

#[test]
fn apply_warns_once_about_a_missing_backout_queue() {
    let home = Dirs::new();
    let host = home.start();
    let file = "[queue.a]\nbackout-queue = \"typo\"\n[queue.b]\nbackout-queue = \"typo\"\n\
                [queue.c]\nbackout-queue = \"d\"\n[queue.d]\nmax-tasks = 2\n";
    let (code, _, talk) = with_input(&host, &["apply", "-f", "-"], file);
    assert_eq!(code, 0, "{talk}");
    assert_eq!(talk.matches("warning: backout queue").count(), 1, "{talk}");
    assert!(talk.contains("\"typo\" does not exist"), "{talk}");
}
