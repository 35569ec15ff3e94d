//! `alter` changes one part of a compound attribute, or says which parts it dropped.

use serde_json::json;

use crate::host::{Dirs, Host, oncue};

/// Runs a command that must succeed, and returns what it printed on stderr.
fn run(host: &Host, line: &str) -> String {
    let (code, _, said) = oncue(host, &Vec::from_iter(line.split(' ')));
    assert_eq!(code, 0, "{line}: {said}");
    said
}

#[test]
fn a_schedule_keeps_its_other_parts_or_names_those_that_are_dropped() {
    let home = Dirs::new();
    let host = home.start();
    let schedule = || host.queue("q")["attributes"]["schedule"].clone();
    host.define(
        "q",
        json!({"trigger": "none", "schedule": "@daily Asia/Tokyo"}),
    );
    run(
        &host,
        "queue alter q schedule.body=go schedule.properties.a.b=c",
    );
    run(&host, "queue alter q schedule.cron=@weekly");
    assert_eq!(
        schedule(),
        json!({"cron": "@weekly", "zone": "Asia/Tokyo", "body": "go", "properties": {"a.b": "c"}})
    );
    let said = run(&host, "queue alter q --reset schedule.properties.a.b");
    assert!(!said.contains("warning"), "{said}");
    assert!(schedule()["properties"].is_null());
    for wrong in ["schedule.crom=@daily", "--reset=schedule.missed"] {
        assert_ne!(oncue(&host, &["queue", "alter", "q", wrong]).0, 0);
    }
    let said = run(&host, "queue alter q schedule=@monthly");
    assert!(
        said.contains("Asia/Tokyo") && said.contains("body"),
        "{said}"
    );
    assert_eq!(schedule(), "@monthly");
}

#[test]
fn altering_a_part_of_an_unknown_queue_reports_the_queue() {
    let home = Dirs::new();
    let host = home.start();
    let change = "schedule.overlap=skip";
    let (_, _, said) = oncue(&host, &["queue", "alter", "nosuch", change]);
    assert!(said.contains("unknown-queue"), "{said}");
}

#[test]
fn a_whole_schedule_with_a_part_is_refused_with_the_fix() {
    let home = Dirs::new();
    let host = home.start();
    let line = ["queue", "define", "q", "schedule=@daily", "schedule.body=x"];
    let (code, _, said) = oncue(&host, &line);
    assert_ne!(code, 0, "{said}");
    assert!(said.contains("schedule.cron="), "{said}");
}

#[test]
fn a_part_cannot_be_both_set_and_reset() {
    let home = Dirs::new();
    let host = home.start();
    let schedule = json!({"cron": "@daily", "body": "old", "properties": {"a": "old"}});
    host.define("q", json!({"trigger": "none", "schedule": schedule}));
    for (reset, set) in [
        ("schedule.body", "schedule.body=new"),
        ("schedule.properties", "schedule.properties.b=new"),
    ] {
        let (code, _, said) = oncue(&host, &["queue", "alter", "q", "--reset", reset, set]);
        assert_ne!(code, 0, "{said}");
        assert!(said.contains("invalid-definition"), "{said}");
    }
    let kept = host.queue("q")["attributes"]["schedule"].clone();
    assert_eq!(kept["body"], "old");
    assert_eq!(kept["properties"], json!({"a": "old"}));
}

#[test]
fn the_tables_and_lists_of_a_process_lose_no_entry_silently() {
    let home = Dirs::new();
    let host = home.start();
    run(
        &host,
        "process define p config=region=eu grants.put=audit,out",
    );
    run(
        &host,
        "process alter p config.tier=gold grants.environment.TZ=UTC",
    );
    let attributes = &host.get("/v1/processes/p").expect(200).json()["attributes"];
    assert_eq!(
        attributes["config"],
        json!({"region": "eu", "tier": "gold"})
    );
    assert_eq!(attributes["grants"]["environment"], json!({"TZ": "UTC"}));
    let said = run(&host, "process alter p config=tier=free grants.put=out");
    assert!(said.contains("region") && said.contains("audit"), "{said}");
}

#[test]
fn a_table_in_braces_is_refused_on_the_command_line() {
    let home = Dirs::new();
    let host = home.start();
    for table in ["config={mode=\"test\"}", "grants.environment=[A=1]"] {
        let (code, _, said) = oncue(&host, &["process", "define", "p", table]);
        assert_ne!(code, 0, "{said}");
        assert!(said.contains("KEY=VALUE"), "{said}");
    }
}

#[test]
fn concurrent_changes_of_different_parts_all_apply() {
    let home = Dirs::new();
    let host = home.start();
    host.define("q", json!({"trigger": "none", "schedule": "@daily"}));
    std::thread::scope(|scope| {
        for key in 0..8 {
            let host = &host;
            // The process does not exist yet.
            scope.spawn(move || {
                run(
                    host,
                    &format!("process define p component=c config.{key}=v"),
                )
            });
            scope.spawn(move || run(host, &format!("queue alter q schedule.properties.k{key}=v")));
        }
    });
    let (_, process, _) = oncue(&host, &["process", "show", "p", "-o", "json"]);
    let process: serde_json::Value = serde_json::from_str(&process).expect("JSON");
    let queue = host.queue("q");
    let schedule = &queue["attributes"]["schedule"];
    for table in [&process["attributes"]["config"], &schedule["properties"]] {
        assert_eq!(table.as_object().expect("a table").len(), 8, "{table}");
    }
}
