//! Sending spans to a collector: settings, TLS and failures.

use std::io::BufReader;

use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use prost::Message as _;

use super::collector::{Collector, take_and_respond};
use super::spans::{hex, one};
use super::{PARENT, TRACE, two_handlers};
use crate::host::{Dirs, Host};
use crate::wait::until;

/// Spans of this host that its collector did not take.
fn lost(host: &Host) -> u64 {
    let page = String::from_utf8(host.get("/metrics").expect(200).body).expect("text");
    let series = "oncue_spans_total{result=\"lost\"} ";
    let line = page.lines().find_map(|line| line.strip_prefix(series));
    line.expect("the series").parse().expect("a count")
}

#[test]
fn a_collector_that_is_not_there_costs_its_spans_and_one_line() {
    let home = Dirs::new();
    let address = crate::closed_port::url();
    let host = two_handlers(&home, &["--otlp-endpoint", &address]);
    host.put("echo", b"1");
    host.wait_for_depth("drained", 1);
    until("spans to be lost", || lost(&host) >= 7);
    host.put("echo", b"2");
    until("more spans to be lost", || lost(&host) >= 14);
    let lines = host.log().matches("spans cannot be sent").count();
    assert_eq!(lines, 1, "{}", host.log());
    assert_eq!(host.stop(), 0);
}

#[test]
fn a_partial_success_is_counted_and_logged_and_empty_variables_are_unset() {
    let response = ExportTraceServiceResponse {
        partial_success: Some(ExportTracePartialSuccess {
            rejected_spans: 1,
            error_message: "the span is too old".to_owned(),
        }),
    };
    let response = response.encode_to_vec();
    let collector = Collector::with("http", move |stream, sink| {
        let mut reader = BufReader::new(stream);
        while take_and_respond(&mut reader, sink, &response).is_some() {}
    });
    let variables = [
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b%2541"),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", ""),
    ];
    let home = Dirs::new();
    let host = home.start_with(&["--otlp-endpoint", &collector.address()], &variables);
    host.define_plain("q");
    host.put_with("q", &[("traceparent", PARENT)], b"x");
    until("the span to be lost", || lost(&host) == 1);
    until("the reason", || host.log().contains("the span is too old"));
    let page = String::from_utf8(host.get("/metrics").expect(200).body).expect("text");
    let none_exported = "oncue_spans_total{result=\"exported\"} 0";
    assert!(page.contains(none_exported), "{page}");
    let requests = collector.requests.lock().expect("requests");
    assert_eq!(requests[0].0["x-key"], "a b%41");
}

#[test]
fn spans_go_over_tls_to_a_collector_that_a_file_vouches_for_and_to_no_other() {
    let (collector, certificate) = Collector::start_tls();
    let home = Dirs::new();
    let file = home.path().join("collector.pem");
    std::fs::write(&file, certificate).expect("written");
    let file = file.to_str().expect("a path");
    let address = collector.address();
    let key = [("OTEL_EXPORTER_OTLP_HEADERS", "x-key=topsecret,a=b%20c")];
    let host = home.start_with(&["--otlp-endpoint", &address, "--otlp-ca-file", file], &key);
    host.define_plain("q");
    host.put_with("q", &[("traceparent", PARENT)], b"x");
    let spans = collector.wait(1);
    assert_eq!(hex(&one(&spans, "send q").trace_id), TRACE);
    let headers = collector.requests.lock().expect("requests")[0].0.clone();
    assert_eq!(
        (headers["x-key"].as_str(), headers["a"].as_str()),
        ("topsecret", "b c")
    );
    assert!(!host.log().contains("topsecret"), "{}", host.log());
    assert_eq!(host.stop(), 0);
    // The variable that others have for the file does the same.
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", address.as_str()),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", file),
    ];
    let host = home.start_with(&[], &variables);
    host.put_with("q", &[("traceparent", PARENT)], b"y");
    collector.wait(2);
    assert_eq!(host.stop(), 0);
    // The system's certificates do not vouch for it.
    let host = home.start_with(&["--otlp-endpoint", &address], &[]);
    host.put_with("q", &[("traceparent", PARENT)], b"z");
    until("the span to be lost", || lost(&host) == 1);
    assert!(
        host.log().contains("spans cannot be sent"),
        "{}",
        host.log()
    );
    assert_eq!(collector.spans().len(), 2);
}

#[test]
fn what_cannot_be_sent_with_is_refused_at_the_start() {
    let home = Dirs::new();
    let endpoint = format!("https://{}", crate::closed_port::address());
    let https = ["--otlp-endpoint", &endpoint];
    let said = |flags: &[&str], variables: &[(&str, &str)]| {
        let said = home.try_start(flags, variables).map(drop);
        said.expect_err("it is refused")
    };
    let no_file = said(&[https[0], https[1], "--otlp-ca-file", "/nowhere.pem"], &[]);
    assert!(
        no_file.contains("\"/nowhere.pem\" cannot be read"),
        "{no_file}"
    );
    let wrong = [("OTEL_EXPORTER_OTLP_HEADERS", "topsecret")];
    let no_header = said(&https, &wrong);
    assert!(
        no_header.contains("part 1 is not a valid header"),
        "{no_header}"
    );
    assert!(!no_header.contains("topsecret"), "{no_header}");
}

#[test]
fn off_wins_over_the_environment_and_the_environment_names_the_service() {
    let collector = Collector::start();
    let address = collector.address();
    let home = Dirs::new();
    let serve = |flags: &[&str], variables: &[(&str, &str)]| {
        let endpoint = [("OTEL_EXPORTER_OTLP_ENDPOINT", address.as_str())];
        let host = home.start_with(flags, &[&endpoint, variables].concat());
        host.define_plain("q");
        host.put_with("q", &[("traceparent", PARENT)], b"x");
        host
    };
    // A host sends its last spans before it ends.
    assert_eq!(serve(&["--otlp-endpoint", "off"], &[]).stop(), 0);
    assert_eq!(serve(&[], &[("OTEL_SDK_DISABLED", "true")]).stop(), 0);
    assert_eq!(collector.spans().len(), 0);
    let variables = [
        ("OTEL_SERVICE_NAME", "billing"),
        (
            "OTEL_RESOURCE_ATTRIBUTES",
            "service.name=other,site=north%20hall",
        ),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
    ];
    let host = serve(&[], &variables);
    collector.wait(1);
    until("the warning", || host.log().contains("not grpc"));
    let requests = collector.requests.lock().expect("requests");
    let resource = format!("{:?}", requests[0].1.resource_spans[0].resource);
    assert!(
        resource.contains("billing") && resource.contains("north hall"),
        "{resource}"
    );
}
