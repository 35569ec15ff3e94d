//! The spans of puts, triggers and handlers, and the trace context that messages carry.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde_json::json;

use super::collector::Collector;
use super::spans::{attribute, check_child, hex, one};
use super::{PARENT, TRACE, two_handlers};
use crate::host::Dirs;
use crate::work::{DEAD_LETTERS, sample};

const CLIENT: &str = "00f067aa0ba902b7";

/// What no span may hold.
const SECRET: &str = "correct horse battery staple";

#[test]
fn one_message_through_two_handlers_is_one_trace() {
    let collector = Collector::start();
    let home = Dirs::new();
    let host = two_handlers(&home, &["--otlp-endpoint", &collector.address()]);
    let headers = [("traceparent", PARENT), ("tracestate", "vendor=1")];
    let id = host.put_with("echo", &headers, b"hello");
    let spans = collector.wait(7);
    assert!(spans.iter().all(|span| hex(&span.trace_id) == TRACE));
    assert!(spans.iter().all(|span| span.trace_state == "vendor=1"));
    let chain = [
        ("send echo", SpanKind::Producer),
        ("trigger echo", SpanKind::Internal),
        ("process echo", SpanKind::Consumer),
        ("send echo.out", SpanKind::Producer),
        ("trigger echo.out", SpanKind::Internal),
        ("process echo.out", SpanKind::Consumer),
        ("send drained", SpanKind::Producer),
    ];
    for (name, kind) in chain {
        assert_eq!(one(&spans, name).kind(), kind, "{name}");
    }
    for pair in chain.windows(2) {
        check_child(one(&spans, pair[1].0), one(&spans, pair[0].0));
    }
    let first = one(&spans, chain[0].0);
    assert_eq!(hex(&first.parent_span_id), CLIENT);
    assert_eq!(attribute(first, "messaging.message.id"), id);
    assert_eq!(attribute(first, "messaging.system"), "oncue");
    let work = one(&spans, "process echo");
    assert_eq!(attribute(work, "messaging.destination.name"), "echo");
    assert_eq!(attribute(work, "messaging.operation.type"), "process");
    assert_eq!(attribute(work, "messaging.message.id"), id);
    assert_eq!(attribute(work, "faas.name"), "echo");
    assert_eq!(attribute(work, "faas.coldstart"), "true");
    assert_eq!(attribute(work, "oncue.outcome"), "committed");
    assert_eq!(attribute(work, "oncue.puts"), "1");
    let record = host.record_of("echo", &id);
    let task = record["id"].as_u64().map(|id| id.to_string());
    let task = task.or(record["id"].as_str().map(ToOwned::to_owned));
    assert_eq!(Some(attribute(work, "faas.invocation_id")), task);
    assert_eq!(
        attribute(work, "faas.version"),
        record["digest"].as_str().unwrap()
    );
    assert_eq!(
        attribute(work, "oncue.fuel"),
        record["cost"]["fuel"].to_string()
    );
    let trigger = one(&spans, "trigger echo");
    let steps = attribute(trigger, "oncue.trigger.steps");
    assert_eq!(steps, "10 12 14 50 54 58 60 62 64 66 68");
    // What the last handler put carries the last span, and an answer says so in its header.
    let last = one(&spans, "send drained");
    let got = host.post("/v1/queues/drained/get", b"").expect(200);
    let wanted = format!("00-{TRACE}-{}-01", hex(&last.span_id));
    assert_eq!(got.header("traceparent"), Some(wanted.as_str()));
    assert_eq!(got.header("tracestate"), Some("vendor=1"));
    assert_eq!(got.header("oncue-property-traceparent"), None);
}

#[test]
fn a_trace_begins_at_a_put_that_has_none() {
    let collector = Collector::start();
    let home = Dirs::new();
    let host = two_handlers(&home, &["--otlp-endpoint", &collector.address()]);
    host.put("echo", b"hello");
    let spans = collector.wait(7);
    let first = one(&spans, "send echo");
    assert!(first.parent_span_id.is_empty());
    assert!(spans.iter().all(|span| span.trace_id == first.trace_id));
    // What its putter did not record is not recorded here, and passed on as it is.
    let plain = PARENT.replace("-01", "-00");
    host.put_with("echo", &[("traceparent", &plain)], b"unseen");
    host.wait_for_depth("drained", 2);
    let found = host.browse("drained");
    let parents = found
        .iter()
        .map(|message| message["properties"]["traceparent"].clone());
    assert!(
        parents.into_iter().any(|parent| parent == plain.as_str()),
        "{found:?}"
    );
    // Nor is one that cannot be understood a reason to refuse a put.
    host.put_with(
        "drained",
        &[("traceparent", "no"), ("tracestate", "a=1")],
        b"x",
    );
    let found = host.browse("drained");
    let newest = found.last().expect("three");
    assert_eq!(
        hexless(&newest["properties"]["traceparent"]),
        55,
        "{newest}"
    );
    assert_eq!(newest["properties"].get("tracestate"), None);
}

/// How long a text is.
fn hexless(text: &serde_json::Value) -> usize {
    text.as_str().map_or(0, str::len)
}

#[test]
fn messages_of_one_unit_are_linked() {
    let collector = Collector::start();
    let home = Dirs::new();
    home.drop_sample(sample("drain"));
    let host = home.start_with(&["--otlp-endpoint", &collector.address()], &[]);
    host.define_plain("drained");
    host.wait_for_plugin("drain", "ready");
    let put = |body: &str| json!({"queue": "drain", "body": body});
    let unit = json!({"puts": [put("1"), put("2"), put("3")]});
    host.send_json("POST", "/v1/units", &unit).expect(201);
    // Three puts in, one trigger, one unit of work, three puts out.
    let spans = collector.wait(8);
    let work = one(&spans, "process drain");
    assert_eq!(attribute(work, "messaging.batch.message_count"), "3");
    let trigger = one(&spans, "trigger drain");
    check_child(work, trigger);
    let puts: Vec<&Span> = spans
        .iter()
        .filter(|span| span.name == "send drain")
        .collect();
    let places = |span: &Span| (hex(&span.trace_id), hex(&span.span_id));
    let (first, others): (Vec<&Span>, Vec<&Span>) = puts
        .into_iter()
        .partition(|span| span.trace_id == work.trace_id);
    check_child(trigger, first[0]);
    let links = work.links.iter();
    let mut linked: Vec<_> = links
        .map(|link| (hex(&link.trace_id), hex(&link.span_id)))
        .collect();
    let mut wanted: Vec<_> = others.into_iter().map(places).collect();
    linked.sort();
    wanted.sort();
    assert_eq!(linked, wanted);
}

#[test]
fn an_attempt_that_failed_says_so_and_put_nothing() {
    let collector = Collector::start();
    let home = Dirs::new();
    home.drop_sample(sample("traps"));
    let host = home.start_with(&["--otlp-endpoint", &collector.address()], &[]);
    host.wait_for_plugin("traps", "ready");
    host.put_with("traps", &[("traceparent", PARENT)], b"x");
    host.wait_for_depth(DEAD_LETTERS, 1);
    let spans = collector.wait(3);
    let work = one(&spans, "process traps");
    assert_eq!(attribute(work, "error.type"), "trapped");
    let status = work.status.as_ref().expect("a status");
    assert_eq!(status.code, 2, "{status:?}");
    assert!(!status.message.is_empty());
    // A refused put has a span too.
    let path = "/v1/queues/traps/messages";
    host.send_json(
        "PATCH",
        "/v1/queues/traps",
        &json!({"max-depth": 1, "trigger": "none"}),
    )
    .expect(200);
    host.put("traps", b"fills it");
    let headers = [("traceparent", PARENT)];
    let refused = host
        .request("POST", path, &headers, b"x")
        .expect("it answers");
    assert_eq!(refused.status, 429);
    let spans = collector.wait(5);
    let failed = spans.iter().filter(|span| span.name == "send traps");
    let codes: Vec<i32> = failed
        .filter_map(|span| Some(span.status.as_ref()?.code))
        .collect();
    assert!(codes.contains(&2), "{codes:?}");
}

#[test]
fn no_secret_is_in_a_span_that_leaves_the_host() {
    let collector = Collector::start();
    let home = Dirs::new();
    let grant = (
        "deadline = \"5s\"",
        "deadline = \"5s\"\ngrants = { secrets = [\"key\"] }",
    );
    home.drop_as("ends-badly", sample("ends-badly"), &[grant]);
    let flags = ["--otlp-endpoint", &collector.address()];
    let host = home.start_with(&flags, &[("ONCUE_SECRET_KEY", SECRET)]);
    host.wait_for_plugin("ends-badly", "ready");
    // Its last words are the secret, in each way in which words get into a span.
    for (way, count) in [("fails", 3), ("abort", 6)] {
        host.put("ends-badly", format!("{way} {SECRET}\n").as_bytes());
        let spans = collector.wait(count);
        let told = spans.iter().filter(|span| span.name.starts_with("process"));
        let told: Vec<_> = told.filter_map(|span| span.status.clone()).collect();
        let last = told.last().expect("a status");
        assert_eq!(last.code, 2, "{way}: {last:?}");
        assert!(!last.message.is_empty(), "{way}");
        assert!(last.message.contains("[secret key]"), "{way}: {last:?}");
    }
    let sent = format!("{:?}", collector.requests.lock().expect("requests"));
    assert!(!sent.contains(SECRET), "{sent}");
    for path in ["/v1/dead-letters", "/v1/tasks", "/metrics", "/v1/audit"] {
        let answer = host.get(path).expect(200);
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        assert!(!text.contains(SECRET), "{path}: {text}");
    }
    for place in [host.log(), host.out()] {
        assert!(!place.contains(SECRET), "{place}");
    }
}

#[test]
fn without_a_collector_a_context_is_passed_on_and_none_begins() {
    let home = Dirs::new();
    let host = two_handlers(&home, &[]);
    host.put("echo", b"carries none");
    // Else both may be one unit of work, which passes the context of its first message on.
    host.wait_for_depth("drained", 1);
    host.put_with(
        "echo",
        &[("traceparent", PARENT), ("tracestate", "a=1")],
        b"carries one",
    );
    host.wait_for_depth("drained", 2);
    let found = host.browse("drained");
    let carried: Vec<_> = found
        .iter()
        .map(|message| {
            message["properties"]
                .as_object()
                .expect("properties")
                .clone()
        })
        .collect();
    let with = carried
        .iter()
        .find(|properties| !properties.is_empty())
        .expect("one");
    assert_eq!(with["traceparent"], PARENT);
    assert_eq!(with["tracestate"], "a=1");
    assert!(carried.iter().any(serde_json::Map::is_empty), "{carried:?}");
}
