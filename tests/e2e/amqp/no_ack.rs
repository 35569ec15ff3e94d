//! The end of a connection whose `no-ack` consumer may not have read its deliveries.

use super::client::{Client, Kind};
use super::start;
use crate::host::{Dirs, oncue};
use crate::wait::until;

const WARNING: &str = "no-ack deliveries may be lost";

/// Returns a client that has had a `no-ack` delivery, and that never answers `connection.close`.
fn consumer(address: &str) -> Client {
    let mut client = Client::connect(address);
    client.declare("q", Kind::Durable).unwrap();
    client.put("q", "one");
    client.consume("q", "tag", [true, false]).unwrap();
    assert_eq!(client.delivery().body, "one");
    client
}

#[test]
fn an_operators_close_that_the_client_does_not_confirm_is_logged() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &["--shutdown-deadline", "4s"]);
    let _client = consumer(&address);
    let id = host.get("/v1/connections").json()["connections"][0]["id"].to_string();
    let (code, _, talk) = oncue(&host, &["connection", "close", &id]);
    assert_eq!(code, 0, "{talk}");
    until("the host warns", || host.log().contains(WARNING));
}

#[test]
fn a_lost_connection_is_logged() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    drop(consumer(&address));
    until("the host warns", || host.log().contains(WARNING));
}

#[test]
fn a_clean_close_is_not_logged() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    consumer(&address).close();
    host.signal("TERM");
    let (code, log) = host.wait();
    assert_eq!(code, 0, "{log}");
    assert!(!log.contains(WARNING), "{log}");
}

#[test]
fn tasks_drain_while_a_shutdown_waits_for_a_slow_consumer() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &["--shutdown-deadline", "1h"]);
    let client = consumer(&address);
    host.signal("TERM");
    until("the manager is draining", || {
        host.get("/v1/status").json()["phase"] == "draining"
    });
    drop(client);
    assert_eq!(host.wait().0, 0);
}
