//! What holds for queues and processes alike, and the defaults that people were promised.

mod properties;
mod refusals;

use super::*;
use crate::names::{ProcessName, QueueName};

fn raw(json: &str) -> Raw {
    serde_json::from_str(json).expect("the test's own JSON is well-formed")
}

fn queue(json: &str) -> QueuePatch {
    QueuePatch::parse(&raw(json)).unwrap_or_else(|faults| panic!("{}", list_faults(&faults)))
}

fn process(json: &str) -> ProcessPatch {
    ProcessPatch::parse(&raw(json)).unwrap_or_else(|faults| panic!("{}", list_faults(&faults)))
}

/// Parsing gives exactly these faults, in this order.
fn check<T: std::fmt::Debug>(parsed: Result<T, Vec<Fault>>, wanted: &[&str]) {
    let faults = parsed.expect_err("refused");
    let texts: Vec<String> = faults.iter().map(ToString::to_string).collect();
    assert_eq!(texts, wanted);
}

fn check_queue(json: &str, wanted: &[&str]) {
    check(QueuePatch::parse(&raw(json)), wanted);
}

fn check_process(json: &str, wanted: &[&str]) {
    check(ProcessPatch::parse(&raw(json)), wanted);
}

#[test]
fn every_style_is_a_word_of_the_definition_and_of_the_wire() {
    for style in Style::ALL {
        let patch = ProcessPatch::parse(&raw(&format!(r#"{{"style": "{style}"}}"#)));
        assert!(patch.is_ok(), "{style}");
        let wire = serde_json::to_string(style).expect("a word");
        assert_eq!(wire, format!("\"{style}\""));
        let read: Style = serde_json::from_str(&wire).expect("its own word");
        assert_eq!(read, *style);
    }
    assert!(serde_json::from_str::<Style>("\"other\"").is_err());
}

#[test]
fn a_pattern_reaches_other_managers_only_if_it_names_them_or_everything() {
    for (pattern, queue, covers) in [
        ("*", "a@b", true),
        ("a*", "a@b", false),
        ("*b", "a@b", false),
        ("*@b", "a@b", true),
        ("a@*", "a@b", true),
        ("*@b", "a@c", false),
        ("*@*", "a", false),
        ("*@b", "oncue.replies@b", false),
    ] {
        let pattern = super::Pattern::new(pattern).expect("a pattern");
        assert_eq!(
            pattern.matches(&queue.parse().expect("a name")),
            covers,
            "{pattern} {queue}"
        );
    }
    for text in ["a@", "@b", "a@b@c"] {
        assert!(super::Pattern::new(text).is_err() && crate::names::QueueName::new(text).is_err());
    }
}

#[test]
fn a_schedule_is_a_text_where_that_is_enough() {
    let written = |text: &str| {
        let read = queue(&format!("{{\"schedule\": {text}}}"));
        serde_json::to_string(&read).expect("it is written")
    };
    let short = r#"{"schedule":"0 6 * * * Europe/Berlin"}"#;
    assert_eq!(written(r#""0 6 * * *  Europe/Berlin""#), short);
    assert_eq!(
        written(r#"{"cron": "0 6 * * *", "zone": "Europe/Berlin"}"#),
        short
    );
    assert_eq!(written(r#""@daily UTC""#), r#"{"schedule":"@daily"}"#);
    let long = r#"{"cron":"0 6 * * *","missed":"skip","body":"{}","properties":{"a":"b"}}"#;
    assert_eq!(written(long), format!("{{\"schedule\":{long}}}"));
}

/// The scalars of the documented manifest, as released.
const PROMISED_QUEUE: &str = r#"{
    "trigger": "first", "trigger-depth": 100, "trigger-max-wait": "never", "trigger-priority": 0,
    "trigger-data": "", "rearm": "auto", "max-tasks": 1, "refire-interval": "1s",
    "backoff": {"initial": "100ms", "max": "60s"},
    "retry": {"initial": "1s", "max": "5m", "jitter": 20},
    "backout-threshold": 5, "backout-queue": "", "max-depth": 1000000,
    "max-message-length": "16 MiB", "delivery": "priority", "hop-limit": 16,
    "idempotency-window": "10m", "defer-max-age": "1d", "input-linger": "2s", "schedule": "",
    "service-interval": "0s", "alarm-oldest": "5m", "alarm-depth-high": 80, "alarm-depth-low": 20,
    "receives-alarms": "off",
    "target": {"name": "", "max-tasks": "unlimited", "rate": "unlimited", "breaker": "off",
        "failures": 5, "pause": "5s", "max-pause": "5m", "grace": "1h"},
    "get": "enabled", "put": "enabled", "usage": "normal", "home": "",
    "default-priority": 0, "default-persistence": "persistent", "default-expiry": "never"}"#;

const PROMISED_PROCESS: &str = r#"{
    "component": "", "description": "", "style": "auto", "fuel": "10 G", "memory": "64 MiB",
    "table-elements": 20000, "deadline": "30s", "task-deadline": "5m", "log-limit": "64 KiB",
    "recordings": "stored",
    "max-puts": 10000, "max-handles": 10000, "max-unit": 10000, "reuse": 1, "batch": 1,
    "output": "", "environment-data": "", "user-data": "", "runs-on": [],
    "prefetch": 256, "path": "",
    "rollout": {"share": 0, "messages": 100, "time": "5m", "failures": 3},
    "grants": {"put": [], "get": [], "browse": [], "http": [], "environment": {}, "secrets": [],
        "database": "", "databases-at-least-once": [], "sockets": [], "publish": []},
    "config": {}}"#;

#[test]
fn the_documented_defaults_are_the_defaults() {
    let promised = QueueDefinition::from_manifest(queue(PROMISED_QUEUE));
    assert_eq!(promised.resolve(), QueueAttributes::default());
    let missing: Vec<&str> = QUEUE_ATTRIBUTES
        .iter()
        .map(|info| info.name)
        .filter(|name| promised.origin(name) == Origin::Default)
        .collect();
    assert_eq!(missing, ["process", "description", "trigger-control"]);

    let promised = ProcessDefinition::from_manifest(process(PROMISED_PROCESS));
    assert_eq!(promised.resolve(), ProcessAttributes::default());
    for info in PROCESS_ATTRIBUTES {
        assert_eq!(
            promised.origin(info.name),
            Origin::Manifest,
            "{}",
            info.name
        );
    }
}

#[test]
fn the_tables_tell_the_truth() {
    let queues = QueueAttributes::default().entries();
    let processes = ProcessAttributes::default().entries();
    let infos = QUEUE_ATTRIBUTES.iter().chain(PROCESS_ATTRIBUTES);
    for (info, (name, value)) in infos.zip(queues.into_iter().chain(processes)) {
        assert_eq!(info.name, name);
        assert_eq!(info.default, value.to_string(), "{name}");
        assert!(info.meaning.ends_with('.'), "{name}: {}", info.meaning);
        assert!(!(info.accepts)().is_empty(), "{name}");
    }
    assert!(QueueDefinition::default().check().is_empty());
    assert!(ProcessDefinition::default().check().is_empty());
    assert!(ProcessDefinition::default().warnings().is_empty());
}

#[test]
fn the_wire_shows_every_attribute_in_human_form() {
    let attributes = QueueAttributes {
        process: Some(ProcessName::new("ship").expect("a valid name")),
        trigger_max_wait: Some(250),
        get: false,
        ..QueueAttributes::default()
    };
    let json = serde_json::to_string(&attributes).expect("serialises");
    assert!(
        json.starts_with(r#"{"process":"ship","description":"","trigger":"first","#),
        "{json}"
    );
    assert!(
        json.contains(r#""trigger-control":"on","trigger-depth":100,"#),
        "{json}"
    );
    assert!(json.contains(r#""trigger-max-wait":"250ms","#), "{json}");
    assert!(
        json.contains(r#""retry":{"initial":"1s","max":"5m","jitter":20},"#),
        "{json}"
    );
    assert!(
        json.contains(r#""get":"disabled","put":"enabled","#),
        "{json}"
    );
    assert!(json.ends_with(r#""default-expiry":"never"}"#), "{json}");

    let changes = process(r#"{"grants": {"put": ["audit.*"], "get": null}, "fuel": 1000000}"#);
    let json = serde_json::to_string(&changes).expect("serialises");
    assert_eq!(
        json,
        r#"{"fuel":"1 M","grants":{"put":["audit.*"],"get":null}}"#
    );
}

#[test]
fn low_limits_are_warned_about() {
    let warned = |json: &str| -> Vec<String> {
        let definition = ProcessDefinition::from_manifest(process(json));
        definition
            .warnings()
            .iter()
            .map(|warning| warning.path.join("."))
            .collect()
    };
    assert_eq!(
        warned(r#"{"fuel": "49 M", "memory": "31 MiB"}"#),
        ["fuel", "memory"]
    );
    assert!(warned(r#"{"fuel": "50 M", "memory": "32 MiB"}"#).is_empty());
}

#[test]
fn an_operator_wins_until_reset() {
    let base = queue(r#"{"max-tasks": 4, "retry": {"initial": "2s"}}"#);
    let mut definition = QueueDefinition::from_manifest(base);
    definition.alter(&queue(r#"{"max-tasks": 8, "max-depth": 10}"#));
    assert_eq!(definition.resolve().max_tasks, 8);
    assert_eq!(definition.origin("max-tasks"), Origin::Operator);
    assert_eq!(definition.origin("retry.initial"), Origin::Manifest);
    assert_eq!(definition.origin("retry.max"), Origin::Default);

    // A reload of the manifest does not touch what the operator said.
    definition.base = queue(r#"{"max-tasks": 2}"#).into();
    assert_eq!(definition.resolve().max_tasks, 8);
    assert_eq!(definition.resolve().retry.initial, 1_000);

    let mut changes = queue(r#"{"max-tasks": null}"#);
    assert!(changes.reset("max-depth"));
    assert!(!changes.reset("max-dept"));
    definition.alter(&changes);
    assert_eq!(definition.resolve().max_tasks, 2);
    assert_eq!(definition.resolve().max_depth, 1_000_000);
    assert!(definition.overlay.is_empty());
    assert_eq!(
        QueueDefinition::from_operator(&changes),
        QueueDefinition::default()
    );
}

#[test]
fn a_whole_group_can_be_reset() {
    let mut wanted = ProcessPatch::default();
    let names = "put get browse publish http sockets database databases-at-least-once environment \
                 secrets";
    for name in names.split(' ') {
        assert!(wanted.reset(&format!("grants.{name}")), "{name}");
    }
    assert_eq!(process(r#"{"grants": null}"#), wanted);
    let mut definition = ProcessDefinition::from_operator(&process(
        r#"{"grants": {"put": ["a"], "environment": {"A": "b"}}, "batch": 2}"#,
    ));
    definition.alter(&wanted);
    assert_eq!(definition.resolve().grants, Grants::default());
    assert_eq!(definition.resolve().batch, 2);
}

#[test]
fn flags_are_read_by_the_kind_of_the_attribute() {
    let flags = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
            .collect()
    };
    let given = flags(&[
        ("trigger-depth", "5"),
        ("description", "5"),
        ("retry.max", "1h"),
    ]);
    let wanted = queue(r#"{"trigger-depth": 5, "description": "5", "retry": {"max": "1h"}}"#);
    assert_eq!(QueuePatch::parse_flags(&given), Ok(wanted));

    let given = flags(&[
        ("grants.put", "invoices, audit.*"),
        ("config", "region=eu,mode=a=b"),
        ("memory", "128MiB"),
    ]);
    let wanted = process(
        r#"{"grants": {"put": ["invoices", "audit.*"]}, "memory": "128 MiB",
            "config": {"region": "eu", "mode": "a=b"}}"#,
    );
    assert_eq!(ProcessPatch::parse_flags(&given), Ok(wanted));

    for list in [r#"["a", "b.*"]"#, "['a','b.*',]", " [a, b.*] "] {
        let given = ProcessPatch::parse_flags(&flags(&[("grants.put", list)]));
        assert_eq!(given, Ok(process(r#"{"grants": {"put": ["a", "b.*"]}}"#)));
    }

    check(
        QueuePatch::parse_flags(&flags(&[("trigger-depth", "five"), ("nothing", "1")])),
        &[
            "\"nothing\" is not an attribute of a queue; remove it",
            "\"trigger-depth\" is \"five\"; use a whole number from 1 to 999999999",
        ],
    );
}

#[test]
fn grants_open_only_what_they_name() {
    let grants = ProcessDefinition::from_manifest(process(
        r#"{"grants": {"put": ["invoices", "audit.*"], "browse": ["*"]}}"#,
    ));
    let grants = grants.resolve().grants;
    let name = |text: &str| QueueName::new(text).expect("a valid name");
    assert!(grants.may_put(&name("invoices")) && grants.may_put(&name("audit.eu")));
    assert!(!grants.may_put(&name("orders")) && !grants.may_get(&name("invoices")));
    assert!(grants.may_browse(&name("orders")) && !grants.may_browse(&QueueName::dead_letter()));
}

#[test]
fn the_component_is_named_after_the_process_unless_it_says() {
    let name = ProcessName::new("ship").expect("a valid name");
    assert_eq!(
        ProcessAttributes::default().component_for(&name),
        "ship.wasm"
    );
    let other = ProcessAttributes {
        component: "x.wasm".to_owned(),
        ..Default::default()
    };
    assert_eq!(other.component_for(&name), "x.wasm");
}

#[test]
fn an_older_worker_sees_a_newer_attribute_only_if_it_is_set() {
    let plain = ProcessAttributes::default();
    let sent = plain.to_portable_raw().to_string();
    assert!(
        !["path", "database", "sockets", "publish"]
            .iter()
            .any(|it| sent.contains(it)),
        "{sent}"
    );
    assert_eq!(plain.revision(), 0);
    let publisher = ProcessDefinition::from_manifest(process(r#"{"grants": {"publish": ["a"]}}"#));
    assert_eq!(publisher.resolve().revision(), 2);
    for json in [
        r#"{"path": "/a"}"#,
        r#"{"grants": {"database": "a"}}"#,
        r#"{"grants": {"databases-at-least-once": ["a"]}}"#,
        r#"{"grants": {"sockets": ["a:1"]}}"#,
    ] {
        let newer = ProcessDefinition::from_manifest(process(json)).resolve();
        assert_eq!(newer.revision(), 1, "{json}");
        assert_eq!(
            ProcessAttributes::parse(&newer.to_portable_raw()),
            Ok(newer)
        );
    }
}
