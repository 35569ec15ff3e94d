use crate::client::sample;

use serde_json::json;

use super::*;

#[test]
fn only_values_that_the_declaration_implies_are_attributed_to_it() {
    let view: QueueView = sample(json!({
        "attributes": { "delivery": "fifo", "max-depth": 5 },
        "origins": { "delivery": "operator", "max-depth": "operator" },
        "declaration": {
            "durable": true, "exclusive": false, "auto-delete": false, "arguments": {},
            "declared-by": "local", "dead-lettered": 0, "dropped": 0,
        },
    }));
    let shown = Vec::from_iter(origins(&view).into_values());
    assert_eq!(shown, ["declaration", "operator"]);
}

fn view() -> QueueView {
    sample(json!({
        "name": "orders", "depth": 1_250, "counted": 1_250, "running": 1, "owed": 0,
        "verdict": "hold", "reason": "at-max-tasks", "reason-text": "1 of 1 tasks run",
        "control": "off by depth", "start-owed": true, "paused": false, "waiting-inputs": 0,
        "oldest-age": 4_200,
        "counts": { "ready": [1_249, 0, 0], "in-unit": 1, "leased": 0, "bytes": 99 },
        "attributes": { "process": "route-orders", "trigger": "depth" },
    }))
}

#[test]
fn the_list_tells_depth_and_state() {
    assert_eq!(
        table(&[view()]).render(None, false),
        "QUEUE   DEPTH  RUNNING  TRIGGER              STATE         OLDEST  PROCESS\n\
         orders  1 250        1  depth, off by depth  at-max-tasks    4.2s  route-orders\n"
    );
}

#[test]
fn the_list_shows_the_pause_of_a_queue_without_a_trigger() {
    let view = json!({ "name": "q", "reason": "trigger-type-none", "paused": true });
    let text = table(&[sample(view)]).render(None, false);
    assert!(text.contains("paused, trigger-type-none"), "{text}");
}

#[test]
fn the_list_shows_the_pause_of_a_queue_whose_trigger_is_off() {
    let view = json!({ "name": "q", "reason": "trigger-off-by-operator", "paused": true });
    let text = table(&[sample(view)]).render(None, false);
    assert!(text.contains("paused, trigger-off-by-operator"), "{text}");
}

#[test]
fn a_retry_reports_only_the_end_of_the_delay() {
    let text = describe_retry("q", 2);
    assert!(
        text.starts_with("skipped the remaining retry delay for 2 messages"),
        "{text}"
    );
}

#[test]
fn the_headline_shows_the_pause_of_a_queue_without_a_trigger() {
    let view = json!({ "name": "q", "reason": "trigger-type-none", "reason-text": "no trigger",
        "paused": true });
    let text = headline(&sample(view));
    assert_eq!(
        text,
        "queue \"q\" is paused, and resuming it is not enough: no trigger"
    );
}

#[test]
fn states_without_messages_are_left_out() {
    let text = counts(&view()).render(None, false);
    assert!(text.contains("ready           1249"), "{text}");
    assert!(text.contains("in-unit         1"), "{text}");
    assert!(text.contains("start-owed      yes"), "{text}");
    assert!(!text.contains("leased"), "{text}");
    assert_eq!(
        headline(&view()),
        "queue \"orders\" is held: 1 of 1 tasks run"
    );
}
