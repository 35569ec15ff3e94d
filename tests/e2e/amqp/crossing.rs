//! AMQP messages that pass through handlers, dead letters and the command line.

use serde_json::json;

use super::client::{Client, Kind};
use super::frames::{Field, Properties, table};
use super::start;
use crate::host::{Dirs, Host};
use crate::operate::{done, with_input};
use crate::work::sample;

#[test]
fn amqp_messages_pass_through_handlers_and_operators_intact() {
    let home = Dirs::new();
    home.drop_sample(sample("http-echo"));
    home.write("http-echo.toml", "[queue.http-echo]\ntrigger = \"first\"\n");
    let (host, address) = start(&home, &[]);
    host.wait_for_plugin("http-echo", "ready");
    let mut client = Client::connect(&address);
    a_handler_answers_a_call(&mut client);
    a_plugin_keeps_an_auto_delete_queue(&mut client, &host);
    an_exported_dead_letter_comes_back(&mut client, &host);
    operators_reach_a_queue_of_any_name(&mut client, &host);
    only_a_messages_own_expiry_is_its_expiration(&mut client, &host);
}

fn only_a_messages_own_expiry_is_its_expiration(client: &mut Client, host: &Host) {
    let ttl = [("x-message-ttl", Field::Int(3_600_000))];
    client.declare_with("ttl", Kind::Durable, &ttl).unwrap();
    done(host, &["put", "ttl", "plain"]);
    done(host, &["put", "ttl", "own", "--expiry", "10m"]);
    for wanted in [None, Some("600000")] {
        let message = client.get("ttl", true).unwrap().unwrap();
        assert_eq!(message.properties.expiration.as_deref(), wanted);
    }
}

fn typed() -> Properties {
    let nested = Field::Table(table(&[("deep", Field::Bool(true))]));
    Properties {
        headers: Some(table(&[("retries", Field::Int(3)), ("nested", nested)])),
        correlation_id: Some("call-1".to_owned()),
        ..Properties::persistent()
    }
}

fn a_handler_answers_a_call(client: &mut Client) {
    let named = client.declare("", Kind::Exclusive).unwrap().name;
    for reply_to in [named.as_str(), "amq.rabbitmq.reply-to"] {
        let tag = client.consume(reply_to, "", [true, false]).unwrap();
        let request = Properties {
            reply_to: Some(reply_to.to_owned()),
            ..typed()
        };
        client.publish("", "http-echo", &request, "!shows");
        let reply = client.delivery();
        let seen = &reply.body;
        assert!(seen.contains("oncue-property-retries: 3"), "{seen}");
        assert_eq!(reply.properties.correlation_id, request.correlation_id);
        client.cancel(&tag);
    }
}

fn a_plugin_keeps_an_auto_delete_queue(client: &mut Client, host: &Host) {
    client.declare("auto", Kind::AutoDelete).unwrap();
    let tag = client.consume("auto", "", [true, false]).unwrap();
    done(host, &["queue", "alter", "auto", "--process", "http-echo"]);
    client.cancel(&tag);
    // The plugin is the queue's remaining consumer.
    assert_eq!(client.declare("auto", Kind::Passive).unwrap().consumers, 1);
}

fn an_exported_dead_letter_comes_back(client: &mut Client, host: &Host) {
    host.define("orders", json!({"trigger": "none"}));
    client.bind("orders", "amq.topic", "order.*").unwrap();
    client.publish("amq.topic", "order.new", &typed(), "17");
    let first = client.get("orders", false).unwrap().unwrap();
    client.nack(first.tag, [false, false]);
    client.sync().unwrap();
    host.wait_for_depth("oncue.dead-letter", 1);
    assert_eq!(
        host.browse("oncue.dead-letter")[0]["properties"],
        json!({"amqp-exchange": "amq.topic", "amqp-routing-key": "order.new", "retries": "3"})
    );

    let export = done(host, &["dlq", "export"]);
    done(host, &["dlq", "discard", "--all", "--yes"]);
    assert_eq!(with_input(host, &["dlq", "import", "-"], &export).0, 0);
    done(host, &["dlq", "redrive", "--all"]);
    let again = client.get("orders", true).unwrap().unwrap();
    assert_eq!(
        (again.exchange, again.routing_key),
        (first.exchange, first.routing_key)
    );
    assert_eq!(again.properties, typed());
}

fn operators_reach_a_queue_of_any_name(client: &mut Client, host: &Host) {
    let (longest, escaped) = ("@".repeat(255), "~40".repeat(255));
    for (name, encoded) in [
        ("a@b/ö", "a~40b~2f~c3~b6"),
        (longest.as_str(), escaped.as_str()),
    ] {
        client.declare(name, Kind::Durable).unwrap();
        done(host, &["put", encoded, "hello"]);
        let message = client.get(name, true).unwrap().unwrap();
        assert_eq!(
            (message.routing_key.as_str(), message.body.as_str()),
            (name, "hello")
        );
    }
}
