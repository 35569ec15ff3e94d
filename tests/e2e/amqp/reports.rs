//! What commands and the console report about the queues of AMQP clients.

use super::client::{Client, Kind};
use super::frames::Field;
use super::start;
use crate::host::{Dirs, Host, oncue};
use crate::wait::until;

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

#[test]
fn an_export_includes_a_non_durable_exchange_and_its_bindings() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    client.declare("q", Kind::Durable).unwrap();
    let orders = serde_json::json!({"type": "topic", "durable": false});
    let defined = host.send_json("PUT", "/v1/exchanges/orders", &orders);
    assert_eq!(defined.json()["durable"], false);
    client.bind("q", "orders", "order.paid").unwrap();
    let exported = output(&host, &["export"]);
    assert_has(&exported, "durable = false");
    assert_has(&exported, "order.paid");
}

#[test]
fn a_binding_to_a_non_durable_queue_gets_a_warning() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    client.declare("q", Kind::Transient).unwrap();
    let bound = output(&host, &["exchange", "bind", "amq.fanout", "q"]);
    assert_has(&bound, "the binding is temporary");
}

/// Connects a client whose connection has an exclusive queue without a consumer and an auto-delete
/// queue. Returns the client and the connection's id.
fn client_with_temporary_queues(host: &Host, address: &str) -> (Client, String) {
    let mut client = Client::connect(address);
    client.declare("own", Kind::Exclusive).unwrap();
    client.declare("auto", Kind::AutoDelete).unwrap();
    for queue in ["own", "own", "auto"] {
        client.put(queue, "held");
    }
    client.consume("auto", "tag", [false, false]).unwrap();
    client.expect_deliveries(&["held"]);
    host.wait_for_depth("own", 2);
    let id = host.get("/v1/connections").json()["connections"][0]["id"].to_string();
    (client, id)
}

fn page(host: &Host, path: &str) -> String {
    String::from_utf8(host.get(path).expect(200).body).unwrap()
}

#[test]
fn a_close_counts_the_messages_of_an_exclusive_queue_without_a_consumer() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let (_client, id) = client_with_temporary_queues(&host, &address);
    let text = output(&host, &["connection", "close", &id]);
    assert_has(&text, "exclusive queue \"own\" is deleted with 2 messages");
    assert_has(
        &text,
        "auto-delete queue \"auto\" is deleted with 1 message",
    );
}

#[test]
fn the_console_names_the_queues_that_a_close_deletes() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let (_client, id) = client_with_temporary_queues(&host, &address);
    let clients = page(&host, "/clients");
    let (_, csrf) = clients.split_once("name=\"csrf\" value=\"").unwrap();
    let form = format!("csrf={}", csrf.split('"').next().unwrap());
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let path = format!("/connections/{id}/close");
    let answer = host
        .request("POST", &path, &headers, form.as_bytes())
        .unwrap();
    let result = match answer.header("location") {
        Some(location) => page(&host, location),
        None => String::from_utf8_lossy(&answer.body).into_owned(),
    };
    assert_has(&result, "2 queues with 3 messages: own (2), auto (1)");
}

#[test]
fn a_declared_queue_is_said_to_lack_a_consumer_rather_than_a_process() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    client.declare("q", Kind::Durable).unwrap();
    client.put("q", "held");
    client.flush();
    // The queue has no reason at the instant at which its trigger is evaluated again.
    for (command, wanted) in [
        (&["queue", "list"][..], "no-consumer"),
        (&["queue", "show", "q"][..], "no consumer is attached"),
        (&["check", "queue", "q"][..], "no consumer is attached"),
    ] {
        until(wanted, || output(&host, command).contains(wanted));
    }
    assert!(!output(&host, &["doctor"]).contains("q (no-process)"));
    until("the badge", || {
        page(&host, "/queues/q").contains(">no-consumer<")
    });
    assert!(!page(&host, "/queues/q").contains("Latest tasks"));

    client.consume("q", "tag", [false, false]).unwrap();
    client.expect_deliveries(&["held"]);
    let wanted = "is in use: 1 message awaiting acknowledgement";
    for command in [&["queue", "show", "q"][..], &["explain", "q"][..]] {
        until(wanted, || output(&host, command).contains(wanted));
    }
}

#[test]
fn deleting_a_dead_letter_destination_names_its_sources() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    client.declare("dead", Kind::Durable).unwrap();
    client.bind("dead", "amq.fanout", "").unwrap();
    for (queue, exchange) in [
        ("bound", "amq.fanout"),
        ("named", ""),
        ("other", "amq.topic"),
    ] {
        let arguments = [
            ("x-dead-letter-exchange", Field::Text(exchange.to_owned())),
            ("x-dead-letter-routing-key", Field::Text("dead".to_owned())),
        ];
        client
            .declare_with(queue, Kind::Durable, &arguments)
            .unwrap();
    }
    let text = output(&host, &["queue", "delete", "dead"]);
    assert_has(&text, ": bound, named;");
    assert_has(&text, ": amq.fanout;");
}

#[test]
fn an_amqp_name_that_looks_remote_gets_the_encoded_name_suggested() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    client.declare("pay@eu", Kind::Durable).unwrap();
    let text = output(&host, &["pause", "--queue", "pay@eu"]);
    assert_has(&text, "did you mean \"pay~40eu\"?");
}
