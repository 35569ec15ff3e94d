//! A new version gets a share of the messages first.

use serde_json::{Value, json};

use super::{digest, host_with_version_1, plugin_view, quarantined, serves, version};
use crate::host::{Dirs, Host, oncue};
use crate::work::sample;

/// Demands an exit code; answers all that was printed.
fn run(host: &Host, line: &str, code: i32) -> String {
    let (got, said, error) = oncue(host, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(got, code, "{line}: {said}{error}");
    said + &error
}

/// A host that rolls out `next` beside version 1. One charged failure makes a dead letter.
fn rolling_out(next: &[u8], attributes: &str) -> (Dirs, Host) {
    let (home, host) = host_with_version_1();
    host.alter("p", &json!({"backout-threshold": 1}));
    run(&host, &format!("process alter p {attributes}"), 0);
    home.write("p.wasm", next);
    let said = run(&host, "plugin wait p", 0);
    assert!(
        said.contains(&format!("next version {:.12}", digest(next))),
        "{said}"
    );
    (home, host)
}

fn component(name: &str) -> Vec<u8> {
    std::fs::read(sample(name).component).expect("the sample is read")
}

/// A program that waits 20 ms, so that its deadline is looked at.
fn napping() -> Vec<u8> {
    let text = r#"(module
      (import "wasi_snapshot_preview1" "poll_oneoff"
        (func $poll (param i32 i32 i32 i32) (result i32)))
      (memory (export "memory") 1)
      (func (export "_start")
        (i64.store (i32.const 88) (i64.const 20000000))
        (drop (call $poll (i32.const 64) (i32.const 128) (i32.const 1) (i32.const 192)))))"#;
    let home = Dirs::new();
    home.write("nap.wat", text);
    super::modules::check(
        &home.plugins(),
        "plugin componentize nap.wat -O nap.wasm",
        0,
        &[],
    );
    std::fs::read(home.plugins().join("nap.wasm")).expect("it was made")
}

/// Puts messages and demands that each is echoed once.
fn echoes(host: &Host, bodies: &[&str]) -> Vec<String> {
    let before = host.depth("echo.out");
    let ids = host.put_together("p", bodies);
    host.wait_for_depth("p", 0);
    assert_eq!(host.depth("oncue.dead-letter"), 0);
    host.wait_for_depth("echo.out", before + bodies.len() as u64);
    ids
}

#[test]
fn a_good_version_is_shown_beside_the_current_one_and_promoted() {
    let attributes = "rollout.share=50 rollout.messages=5 rollout.time=never reuse=100";
    let (home, host) = rolling_out(&version(2), attributes);
    echoes(&host, &["x"; 60]);
    let (view, shown) = (plugin_view(&host, "p"), run(&host, "plugin show p", 0));
    let text = |path| String::from_utf8(host.get(path).expect(200).body).expect("text");
    let (metrics, page) = (text("/metrics"), text("/plugins/p"));
    let mut row = vec!["handled".to_owned()];
    for (side, number) in [("current", 1), ("next", 2)] {
        let (of_side, digest) = (&view["rollout"][side], digest(&version(number)));
        let handled = of_side["handled"].as_u64().expect("a count");
        assert!(
            (5..=55).contains(&handled) && of_side["digest"] == digest,
            "{view}"
        );
        let series = format!("oncue_rollout_calls_total{{plugin=\"p\",version=\"{side}\"}}");
        assert!(
            metrics.contains(&format!("{series} {handled}")),
            "{metrics}"
        );
        assert!(page.contains(&digest) && page.contains(&format!(">{handled}<")));
        row.push(handled.to_string());
    }
    assert!(
        shown.lines().any(|line| line.split_whitespace().eq(&row)),
        "{shown}"
    );
    assert!(
        json!(host.records("p"))
            .to_string()
            .contains("by next version")
    );
    run(&host, "process alter p rollout.time=0s", 0);
    serves(&host, "p", &version(2));
    host.kill();
    let host = home.start();
    serves(&host, "p", &version(2));
    assert_eq!(plugin_view(&host, "p")["rollout"], Value::Null);
}

#[test]
fn a_bad_version_costs_no_message_and_stays_taken_back() {
    let (home, host) = rolling_out(&component("traps"), "rollout.share=100");
    let ids = echoes(&host, &["x"; 20]);
    let reason = quarantined(&host, "p");
    assert!(
        reason.contains("rolled back: the new version failed on 3 messages"),
        "{reason}"
    );
    assert!(
        !reason.contains("cannot handle"),
        "not for all who see plugins"
    );
    let detail = host.record_of("p", &ids[0])["detail"].to_string();
    assert!(
        detail.contains("next version") && detail.contains("cannot handle"),
        "{detail}"
    );
    host.kill();
    let host = home.start();
    assert_eq!(quarantined(&host, "p"), reason);
    // Whoever was about to take it back by hand does not go back two versions.
    run(&host, "plugin rollback p", 0);
    serves(&host, "p", &version(1));
}

#[test]
fn a_version_that_hangs_leaves_the_current_one_its_whole_deadline() {
    let attributes = "rollout.share=100 deadline=2s task-deadline=2s";
    let (home, host) = rolling_out(&napping(), attributes);
    run(&host, "plugin promote p", 0);
    home.write("p.wasm", component("sleeps"));
    run(&host, "plugin wait p", 0);
    host.put("p", b"clock");
    host.wait_for_depth("p", 0);
    assert_eq!(host.depth("oncue.dead-letter"), 0);
    let rollout = &plugin_view(&host, "p")["rollout"];
    assert_eq!(rollout["last-regression"]["outcome"], "past-deadline");
}

#[test]
fn a_person_ends_a_rollout_either_way() {
    let (home, host) = rolling_out(&component("drain"), "rollout.share=100");
    let listed = run(&host, "plugin list", 0);
    assert!(
        listed.contains("gets 0 %") && listed.contains("trigger style"),
        "{listed}"
    );
    echoes(&host, &["x"]);
    run(&host, "plugin rollback p", 0);
    assert!(run(&host, "plugin promote p", 4).contains("[no-rollout]"));
    run(&host, "plugin promote nobody", 3);
    home.write("p.wasm", version(2));
    let promote = |number| format!("plugin promote p --digest {:.12}", digest(&version(number)));
    assert!(run(&host, &promote(3), 4).contains("is rolling out a different version"));
    run(&host, &promote(2), 0);
    serves(&host, "p", &version(2));
    run(&host, "plugin rollback p", 0);
    serves(&host, "p", &version(1));
}

#[test]
fn a_paused_rollout_gives_a_third_version_no_messages() {
    let (home, host) = rolling_out(&version(2), "rollout.share=50 rollout.time=never");
    run(&host, "process alter p rollout.share=0", 0);
    home.write("p.wasm", version(3));
    run(&host, "plugin wait p", 0);
    let next = &plugin_view(&host, "p")["rollout"]["next"];
    assert_eq!(next["digest"], digest(&version(3)));
    assert_eq!(next["share"], 0);
    serves(&host, "p", &version(1));
    let said = run(&host, "plugin rollback p", 0);
    assert!(said.contains("rollout.share is still 0"), "{said}");
}

fn page_at(host: &Host, path: &str) -> String {
    String::from_utf8(host.get(path).expect(200).body).expect("text")
}

#[test]
fn the_console_lists_a_rollout_and_takes_it_back_only_once() {
    let (home, host) = rolling_out(&version(2), "rollout.share=50");
    run(&host, "plugin promote p", 0);
    home.write("p.wasm", version(3));
    run(&host, "plugin wait p", 0);
    assert!(page_at(&host, "/plugins").contains("rolling out"));
    let page = page_at(&host, "/plugins/p");
    let fields = ["csrf", "versions"].map(|name| {
        let start = format!("name=\"{name}\" value=\"");
        let (_, rest) = page.split_once(&start).expect("the field");
        format!("{name}={}", rest.split('"').next().expect("its value"))
    });
    let form = fields.join("&");
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    for _ in 0..2 {
        host.request("POST", "/plugins/p/rollback", &headers, form.as_bytes())
            .expect("the host answers");
        let view = plugin_view(&host, "p");
        assert_eq!(view["rollout"], Value::Null);
        assert_eq!(view["digest"], digest(&version(2)));
    }
}

#[test]
fn the_lineage_in_the_console_begins_with_the_words_of_a_panic() {
    let (_home, host) = rolling_out(&component("traps"), "rollout.share=50");
    run(&host, "plugin promote p", 0);
    let ids = host.put_together("p", &["x"]);
    host.wait_for_depth("oncue.dead-letter", 1);
    let page = page_at(
        &host,
        &format!("/queues/oncue.dead-letter/messages/{}", ids[0]),
    );
    let (_, lineage) = page.split_once("h-lineage").expect("the panel");
    assert!(lineage.contains(">cannot handle"), "{lineage}");
}

/// Version 2 with a module that looks like QuickJS and has none of the functions that are guarded.
fn of_an_unknown_toolchain() -> Vec<u8> {
    const CORE_MODULE_SECTION: u8 = 1;
    let text = r#"(module (memory 1) (data (i32.const 0) "<arg_var> wit_dylib"))"#;
    let module = wat::parse_str(text).expect("a module");
    let length = i8::try_from(module.len()).expect("a length of one byte");
    let header = vec![CORE_MODULE_SECTION, length.unsigned_abs()];
    [version(2), header, module].concat()
}

#[test]
fn an_unguarded_toolchain_is_an_alarm_for_as_long_as_its_version_gets_messages() {
    let unknown = of_an_unknown_toolchain();
    let (home, host) = rolling_out(&unknown, "rollout.share=50");
    let is_raised = || {
        let alarms = host.get("/v1/alarms").expect(200).json();
        let mut alarms = alarms["alarms"].as_array().expect("a list").iter();
        alarms.any(|it| it["alarm"] == "unguarded-toolchain" && it["plugin"] == "p")
    };
    assert!(is_raised());
    run(&host, "plugin promote p", 0);
    serves(&host, "p", &unknown);
    assert!(is_raised());
    let warning = ["warning", "componentize-qjs"];
    super::modules::check(&home.plugins(), "plugin check p.wasm", 0, &warning);
    run(&host, "plugin rollback p", 0);
    serves(&host, "p", &version(1));
    assert!(!is_raised());
}

#[test]
fn a_rollout_that_counts_no_calls_shows_no_counts() {
    let (_home, host) = rolling_out(&component("drain"), "rollout.share=100");
    echoes(&host, &["x"; 5]);
    let shown = run(&host, "plugin show p", 0);
    assert!(shown.contains("ROLLOUT"), "{shown}");
    assert!(
        !shown.lines().any(|line| line.starts_with("handled")),
        "{shown}"
    );
    assert!(!page_at(&host, "/plugins/p").contains("Time per call"));
}

#[test]
fn a_share_on_a_process_without_the_name_of_its_plugin_gets_a_warning() {
    let (_home, host) = host_with_version_1();
    let said = run(
        &host,
        "process define pay component=p.wasm rollout.share=10",
        0,
    );
    assert!(said.contains("set them on process \"p\""), "{said}");
    let said = run(&host, "process alter p rollout.share=10", 0);
    assert!(!said.contains("warning"), "{said}");
}
