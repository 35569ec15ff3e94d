//! Tests of the errors for invalid queue and process definitions.

use super::*;

#[test]
fn a_misplaced_attribute_is_directed_to_its_table() {
    for (json, hint) in [
        (r#"{"memory": 1}"#, "set \"memory\" on the process"),
        (
            r#"{"limits": {"memory": 1}}"#,
            "set \"memory\" on the process",
        ),
        (
            r#"{"grants": {"put": []}}"#,
            "set \"grants.put\" on the process",
        ),
        (r#"{"fifo": true}"#, "delivery"),
        (r#"{"expires": 1}"#, "default-expiry"),
        (r#"{"max-age": 1}"#, "default-expiry"),
        (r#"{"output": {"max-tasks": 2}}"#, "needs quotes"),
    ] {
        let text = list_faults(&QueuePatch::parse(&raw(json)).expect_err("refused"));
        assert!(text.contains(hint), "{text}");
    }
    for (json, hint) in [
        (r#"{"backout-threshold": 1}"#, "on the queue"),
        (r#"{"grants": {"env": []}}"#, "grants.environment"),
        (r#"{"put": []}"#, "did you mean \"grants.put\"?"),
        (r#"{"limits": {"memory": 1}}"#, "directly in the process's"),
    ] {
        let text = list_faults(&ProcessPatch::parse(&raw(json)).expect_err("refused"));
        assert!(text.contains(hint), "{text}");
    }
}

#[test]
fn every_fault_is_named_at_once() {
    check_queue(
        r#"{"trigger": "dept", "trigger-depth": 0, "default-priority": 10, "colour": "red",
            "trigger-dpeth": 5, "max-message-length": "16 MB", "retry": {"jiter": 5}}"#,
        &[
            "\"colour\" is not an attribute of a queue; remove it",
            "\"trigger-dpeth\" is not an attribute of a queue; did you mean \"trigger-depth\"?",
            "\"retry.jiter\" is not an attribute of a queue; did you mean \"retry.jitter\"?",
            "\"trigger\" is \"dept\"; use \"first\", \"every\", \"depth\" or \"none\"; \
             did you mean \"depth\"?",
            "\"trigger-depth\" is 0; use a whole number from 1 to 999999999",
            "\"default-priority\" is 10; use a whole number from 0 to 9",
            "\"max-message-length\" is \"16 MB\", which has the unknown unit \"MB\"; write a whole \
             number, alone or with K, M, G, T (powers of 1000) or KiB, MiB, GiB, TiB \
             (powers of 1024)",
        ],
    );
}

#[test]
fn a_misspelled_table_gets_a_suggestion() {
    let faults = ProcessPatch::parse(&raw(r#"{"grant": {"put": ["a"]}}"#)).expect_err("refused");
    let text = faults[0].to_string();
    assert!(text.ends_with("did you mean \"grants\"?"), "{text}");
}

#[test]
fn wrong_types_and_ranges_are_refused() {
    check_queue(
        "[]",
        &["the definition is a list; use a table of attributes"],
    );
    check_queue(
        r#"{"trigger-depth": "5", "max-tasks": 1.5, "hop-limit": 256, "rearm": true,
            "refire-interval": 5, "backoff": "5s", "get": "enable", "process": "a b",
            "retry": {"initial": "-1s"}, "trigger-max-wait": "2 parsecs"}"#,
        &[
            "\"backoff\" is \"5s\"; use a table of backoff.initial, backoff.max",
            "\"trigger-depth\" is \"5\"; use a whole number from 1 to 999999999",
            "\"max-tasks\" is 1.5; use a whole number from 1 to 1000",
            "\"hop-limit\" is 256; use a whole number from 1 to 255",
            "\"rearm\" is true; use \"auto\" or \"manual\"",
            "\"refire-interval\" is 5, which has no unit; write a whole number with ms, s, m, h or \
             d, such as \"250ms\" or \"5m\"",
            "\"get\" is \"enable\"; use \"enabled\" or \"disabled\"; did you mean \"enabled\"?",
            "\"process\" is \"a b\", which has ' ' at position 2; use 1 to 128 of A-Z a-z \
             0-9 . _ -",
            "\"retry.initial\" is \"-1s\", which does not start with a number; write a whole \
             number with ms, s, m, h or d, such as \"250ms\" or \"5m\"",
            "\"trigger-max-wait\" is \"2 parsecs\", which has the unknown unit \"parsecs\"; write \
             a whole number with ms, s, m, h or d, such as \"250ms\" or \"5m\"",
        ],
    );
    check_process(
        r#"{"fuel": 0, "memory": "1 KiB", "deadline": "2h", "batch": 1001, "reuse": 0,
            "component": "../a.wasm", "config": {"a": 1, "": "x"}, "description": 5,
            "grants": {"put": ["ok", "a b", 7], "get": "orders", "environment": {"A=B": "x"},
                "http": ["https://ok.example.com", "https://a.b/c"]}}"#,
        &[
            "\"fuel\" is 0; use a count from 1 to 1000 T",
            "\"memory\" is \"1 KiB\"; use a size from 64 KiB to 4 GiB",
            "\"deadline\" is \"2h\"; use a time from 1ms to 1h",
            "\"batch\" is 1001; use a whole number from 1 to 1000",
            "\"reuse\" is 0; use a whole number from 1 to 1000000",
            "\"component\" is \"../a.wasm\"; use a file name of at most 255 bytes without / or \\",
            "\"config.a\" is 1; use a string in quotes",
            "\"config.\" has an invalid key (0 bytes long); use 1 to 256 bytes, without NUL \
             characters",
            "\"description\" is 5; use a string of at most 4096 bytes",
            "\"grants.put.1\" is \"a b\"; use 1 to 128 of A-Z a-z 0-9 . _ - and * (for an AMQP \
             name, write any other byte as ~ and two lower-case hex digits, such as ~3a for a \
             colon)",
            "\"grants.put.2\" is 7; use a string",
            "\"grants.get\" is \"orders\"; use a list of names, in which * matches any \
             characters",
            "\"grants.environment.A=B\" has \"=\" in its name, which is not allowed for an \
             environment variable; rename it",
            "\"grants.http.1\" is \"https://a.b/c\", which has a path, query or trailing slash; \
             end the URL after the host or port, because a grant covers all paths",
        ],
    );
}

#[test]
fn secrets_are_granted_by_names_that_files_can_have() {
    let names = process(r#"{"grants": {"secrets": ["db-password", "key.pem"]}}"#);
    let mut attributes = ProcessAttributes::default();
    names.apply(&mut attributes);
    assert_eq!(attributes.grants.secrets, ["db-password", "key.pem"]);
    let fault = "is not allowed, because . and .. name directories; use 1 to 128 of A-Z a-z 0-9 . \
     _ -";
    check_process(
        r#"{"grants": {"secrets": [".."]}}"#,
        &[&format!("\"grants.secrets.0\" {fault}")],
    );
    check_process(
        r#"{"grants": {"secrets": ["../x"]}}"#,
        &["\"grants.secrets.0\" has '/' at position 3; use 1 to 128 of A-Z a-z 0-9 . _ -"],
    );
}

#[test]
fn a_time_zone_in_the_cron_key_points_to_the_zone_key() {
    check_queue(
        r#"{"schedule": {"cron": "0 6 * * * Europe/London"}}"#,
        &[
            "\"schedule.cron\" ends with a time zone; remove it, and set schedule.zone to \
             \"Europe/London\"",
        ],
    );
}

#[test]
fn every_fault_of_a_schedule_and_of_the_alarms_is_named() {
    check_queue(
        r#"{"schedule": "0 0 30 2 *", "alarm-depth-high": 101, "alarm-depth-low": "no"}"#,
        &[
            "\"schedule\" names a date that does not exist; correct the day or the month",
            "\"alarm-depth-high\" is 101; use a whole number from 0 to 100, or \"never\"",
            "\"alarm-depth-low\" is \"no\"; use a whole number from 0 to 100, or \"never\"",
        ],
    );
    check_queue(
        r#"{"schedule": {"zone": "Mars", "missed": "twice", "body": 1, "at": "x",
            "properties": {"a": 1}}}"#,
        &[
            "\"schedule.zone\" names \"Mars\", which is not a time zone; use one like \
             Europe/Berlin, \
             or UTC",
            "\"schedule.missed\" is \"twice\"; use \"once\" or \"skip\"",
            "\"schedule.body\" is 1; use a string",
            "\"schedule.at\" is not part of a schedule; use cron, zone, missed, overlap, body, \
             content-type and properties",
            "\"schedule.properties.a\" is 1; use a string in quotes",
            "\"schedule\" has no cron expression; add one",
        ],
    );
    check_queue(
        r#"{"schedule": {"cron": "0 6 * *"}}"#,
        &[
            "\"schedule.cron\" is not a cron expression (it has 4 fields); write minute, hour, day \
             of month, month and day of week, such as 0 6 * * MON-FRI, optionally followed by a \
             time zone (the default is UTC)",
        ],
    );
}

#[test]
fn an_attribute_may_be_given_once() {
    check_queue(
        r#"{"max-tasks": 1, "max-tasks": 2, "retry.jitter": 5, "retry": {"jitter": 6}}"#,
        &[
            "\"max-tasks\" is given twice; remove one",
            "\"retry.jitter\" is given twice; remove one",
        ],
    );
    check_process(
        r#"{"config": {"a": "1", "a": "2"}}"#,
        &["\"config.a\" is given twice; remove one"],
    );
}

#[test]
fn rules_between_attributes_name_both() {
    let faults = |json: &str| -> Vec<String> {
        let definition = QueueDefinition::from_manifest(queue(json));
        let name = QueueName::new("orders").expect("a valid name");
        definition
            .check_for(&name)
            .iter()
            .map(ToString::to_string)
            .collect()
    };
    assert_eq!(
        faults(
            r#"{"backoff": {"initial": "2m"}, "retry": {"initial": "1h", "max": "10s"},
                "trigger": "depth", "trigger-depth": 11, "max-depth": 10,
                "backout-queue": "orders"}"#
        ),
        [
            "\"backoff.initial\" is 2m, but must not exceed backoff.max (1m); lower it or raise \
             backoff.max",
            "\"retry.initial\" is 1h, but must not exceed retry.max (10s); lower it or raise \
             retry.max",
            "\"trigger-depth\" is 11, which the queue can never reach with max-depth 10; lower it \
             or raise max-depth",
            "\"backout-queue\" is \"orders\", the queue itself; name another queue, or use \"\" \
             for the dead-letter queue",
        ]
    );
    assert!(faults(r#"{"backout-queue": "a.dl@oncue"}"#)[0].ends_with("write \"a.dl\""));
    let waits = |trigger| {
        faults(&format!(
            r#"{{"trigger":"{trigger}","trigger-max-wait":"5s"}}"#
        ))
    };
    assert_eq!(
        waits("every"),
        [
            "\"trigger-max-wait\" is 5s, but this attribute applies only to trigger \"depth\". \
             This queue's trigger is \"every\"; set trigger-max-wait to \"never\", or set \
             trigger to \"depth\""
        ]
    );
    assert!(waits("depth").is_empty() && waits("none").is_empty());
    // The same numbers without a depth trigger are no fault: nothing depends on them.
    assert!(faults(r#"{"trigger-depth": 11, "max-depth": 10}"#).is_empty());
    assert_eq!(
        faults(r#"{"alarm-depth-high": 20}"#),
        ["\"alarm-depth-low\" is 20, but must be below alarm-depth-high 20; lower it"]
    );
    assert_eq!(
        faults(r#"{"max-message-length": 1, "schedule": {"cron": "@daily", "body": "ab"}}"#),
        ["\"schedule.body\" has 2 bytes, more than max-message-length 1; shorten it"]
    );

    let task = ProcessDefinition::from_manifest(process(r#"{"deadline": "10m"}"#));
    let texts: Vec<String> = task.check().iter().map(ToString::to_string).collect();
    assert_eq!(
        texts,
        [
            "\"deadline\" is 10m, but must not exceed task-deadline (5m); lower it or raise \
             task-deadline"
        ]
    );
}

#[test]
fn numbers_past_every_range_are_refused_and_not_wrapped() {
    check_queue(
        r#"{"max-depth": 18446744073709551615, "hop-limit": -1}"#,
        &[
            "\"max-depth\" is 18446744073709552000; use a whole number from 1 to 999999999",
            "\"hop-limit\" is -1; use a whole number from 1 to 255",
        ],
    );
    check_process(
        r#"{"memory": 18446744073709551615, "fuel": -1}"#,
        &[
            "\"memory\" is 18446744073709552000; use a size from 64 KiB to 4 GiB",
            "\"fuel\" is -1; use a count from 1 to 1000 T",
        ],
    );
}
