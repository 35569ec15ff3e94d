//! The option `-o json` of the operator commands.

use serde_json::{Value, json};

use super::{dead_letter, json_of, path_of, with_queues};
use crate::host::oncue;

/// Every command that prints data prints JSON with `-o json`: arguments, and a path into what it
/// prints that must be there. Commands of authors are in `handler_tests`, `export` and `dev`.
#[test]
fn every_command_that_prints_data_prints_json() {
    let (home, host) = with_queues();
    host.define("s", json!({ "trigger": "none" }));
    let dead = dead_letter(&host, "q", "broken", b"one");
    let message = host.put("s", b"x");
    host.send_json("PUT", "/v1/processes/p", &json!({}))
        .expect(201);
    let wit = home.path().join("wit");
    let case = |arguments: &[&str], pointer: &str| {
        let answer = json_of(&host, arguments);
        let found = answer.pointer(pointer);
        assert!(found.is_some(), "{arguments:?}: no {pointer} in {answer:#}");
    };
    case(&["put", "r", "hello"], "/id");
    case(&["get", "r"], "");
    case(&["browse", "s"], "/messages/0/id");
    case(&["message", "show", "s", &message], "/body");
    case(&["queue", "list"], "/queues/0/name");
    case(
        &["queue", "list", "--search", "S", "--max", "1"],
        "/queues/0/name",
    );
    case(&["queue", "show", "s"], "/attributes/trigger");
    case(&["queue", "define", "t"], "/name");
    case(
        &["queue", "alter", "t", "max-tasks=2"],
        "/attributes/max-tasks",
    );
    case(&["queue", "clear", "t", "--yes"], "/cleared");
    case(&["process", "list"], "/processes/0/name");
    case(&["process", "show", "p"], "/attributes/fuel");
    case(&["process", "define", "p2"], "/name");
    case(&["process", "alter", "p2", "fuel=2G"], "/attributes/fuel");
    case(&["plugin", "list"], "/plugins");
    case(&["trigger", "off", "s"], "/control");
    case(&["pause"], "/paused");
    case(&["resume"], "/paused");
    case(&["explain", "s"], "/conditions/0/name");
    case(&["tasks"], "");
    case(&["tasks", "--failed"], "");
    case(&["status"], "/version");
    case(&["ledger"], "/capacity/slots");
    case(&["alarms"], "");
    case(&["top"], "/status/version");
    case(&["top", "--once", "--interval", "200ms"], "/rates/s/put");
    case(&["config", "show"], "/url/value");
    case(&["check", "ready"], "/state");
    case(&["check", "queue", "s"], "/data/0/value");
    case(&["dlq", "list"], "/groups/0/count");
    case(&["dlq", "list", "--messages"], "/messages/0/id");
    case(&["dlq", "show", &dead], "/dead-letter/reason");
    case(&["dlq", "export"], "/body");
    case(&["dlq", "redrive", &dead], "/redriven");
    case(&["dlq", "discard", "--all", "--yes"], "/discarded");
    case(&["redrive", "--all"], "/redriven");
    case(&["export"], "/queue/s/trigger");
    case(&["wit", wit.to_str().expect("a path")], "");
    let file = home.path().join("definitions.toml");
    std::fs::write(&file, "[queue.u]\n").expect("written");
    case(&["apply", "-f", path_of(&file)], "/changes/0/change");
    let script = home.path().join("script.mqsc");
    std::fs::write(&script, "DISPLAY QLOCAL(s*)\nDISPLAY QLOCAL(*)\n").expect("written");
    let (code, out, _) = oncue(&host, &["mqsc", "-f", path_of(&script), "-o", "json"]);
    let answer: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((code, &answer["done"]), (0, &json!(2)), "{answer:#}");
}
