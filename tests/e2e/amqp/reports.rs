//! What commands and the console report about the queues of AMQP clients.

use super::client::{Client, Kind};
use super::start;
use crate::host::{Dirs, Host, oncue};

/// Runs a command, and returns its stdout followed by its stderr.
fn output(host: &Host, arguments: &[&str]) -> String {
    let (_, out, talk) = oncue(host, arguments);
    out + &talk
}

#[track_caller]
fn assert_has(text: &str, wanted: &str) {
    assert!(text.contains(wanted), "{wanted:?} is not in: {text}");
}

#[test]
fn an_export_reports_what_it_leaves_out() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    let name = client.declare("", Kind::Durable).unwrap().name;
    client.declare("own", Kind::Exclusive).unwrap();
    for queue in [name.as_str(), "own"] {
        client.bind(queue, "amq.topic", "#").unwrap();
    }
    assert_has(&oncue(&host, &["export", "--json", "-q"]).2, &name);
    assert_has(
        &output(&host, &["export"]),
        "not exported: 1 non-durable or exclusive queue, 2 dependent bindings",
    );
}
