//! Which plugins a worker loads, and that they behave there as they do on a host.

use std::fs;

use serde_json::json;

use super::process::Worker;
use super::{ON_WORKERS, QUICK, drop_for_workers, handled, shared_cache, wait_for_text};
use crate::auth::run;
use crate::drain::says;
use crate::host::Dirs;
use crate::plugins::guarded::{pair, sign};
use crate::plugins::{MANIFEST, digest, version};
use crate::wait::until;
use crate::work::outcome_of;

#[test]
fn plugins_of_every_style_run_unchanged_on_a_worker() {
    let foreign = [
        "http-echo",
        "wasi-messaging-echo",
        "wasmcloud-messaging-echo",
    ];
    let all = [&foreign[..], &["drain", "upper-core", "spin-sqs"]].concat();
    let home = Dirs::new();
    for name in &all {
        drop_for_workers(&home, name, &[]);
    }
    let host = home.start_with(&QUICK, &[]);
    for name in &all {
        host.wait_for_plugin(name, "ready");
    }
    let _worker = Worker::start(&host.url, "w", &["--cache", shared_cache(&home)]);
    wait_for_text(&host, "/v1/workers", "\"digest\"");
    says(&host, "plugin wait --timeout 5m", 0, "ready");
    let view = host.get("/v1/workers").json().to_string();
    assert!(!view.contains("loading"), "{view}");
    for (queue, output, wanted) in [
        ("drain", "drained", "tea"),
        ("upper-core", "upper-core.out", "TEA from upper-core"),
    ] {
        host.define_plain(output);
        handled(&host, queue, b"tea");
        assert_eq!(host.bodies(output), [wanted]);
    }
    handled(&host, "spin-sqs", b"delete");
    for name in foreign {
        let id = host.put_with(name, &[("oncue-reply-to", "oncue.replies")], b"reply tea");
        let record = host.record_of(name, &id);
        assert_eq!(
            (outcome_of(&record, &id), &record["worker"]),
            ("committed", &json!("w"))
        );
    }
    assert_eq!(
        host.bodies("oncue.replies"),
        ["reply tea", "tea", "reply tea"]
    );
    let wrong = host.put("upper-core", b"\xff");
    assert_eq!(host.dead_letter(&wrong)["detail"], "the body is not UTF-8");
}

#[test]
fn a_worker_loads_only_what_has_its_digest_and_a_signature_that_it_trusts() {
    let (home, ours) = (Dirs::new(), pair());
    fs::write(home.path().join("bare.wasm"), version(1)).unwrap();
    fs::write(home.path().join("p.toml"), [ON_WORKERS, MANIFEST].concat()).unwrap();
    let pack = [
        "plugin",
        "pack",
        "bare.wasm",
        "--manifest",
        "p.toml",
        "-O",
        "plugins/p.wasm",
    ];
    assert_eq!(run(&home, &pack, &[]).0, 0);
    let host = home.start_with(&QUICK, &[]);
    host.define_plain("echo.out");
    host.wait_for_plugin("p", "ready");
    let file = home.plugins().join("p.wasm");
    let kept = home.data().join(format!(
        "plugins-kept/{}.wasm",
        digest(&fs::read(&file).unwrap())
    ));
    fs::write(&kept, version(2)).unwrap();

    let (key, cache) = (ours.pk.to_base64(), home.path().to_str().unwrap());
    let flags = ["--plugin-keys", &key, "--cache", cache];
    let worker = Worker::start(&host.url, "w", &flags);
    wait_for_text(&host, "/v1/workers", "the wrong digest");
    fs::remove_file(kept).unwrap();
    wait_for_text(&host, "/v1/workers", "[signature-missing]");
    says(
        &host,
        "plugin wait p",
        0,
        "worker \"w\" could not load a plugin",
    );
    sign(&ours, &file);
    handled(&host, "p", b"tea");
    assert!(worker.log().contains("compiled=true"));
    assert_eq!(worker.stop(), 0);

    // What is in the cache is held to the keys too.
    sign(&pair(), &file);
    let worker = Worker::start(&host.url, "w", &flags);
    wait_for_text(&host, "/v1/workers", "[signature-wrong]");
    sign(&ours, &file);
    worker.wait_for_log("compiled=false");
    let is_mapped = || {
        fs::read_to_string(format!("/proc/{}/maps", worker.id()))
            .unwrap()
            .contains(".cwasm")
    };
    assert!(is_mapped());
    home.remove("p.wasm");
    worker.wait_for_log("unloaded");
    until("its code to be unmapped", || !is_mapped());
}
