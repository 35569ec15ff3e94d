//! Which responses from a queue's home raise the alarm `forwarding-failing`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::json;

use super::site::Site;

/// Starts a home that extends leases, fails acks and reports every queue as full. Returns its URL.
fn start_failing_home() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let lines = BufReader::new(&connection).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (status, code) = match head {
                _ if head.contains("/extend") => (200, "none"),
                _ if head.contains("/ack ") => (503, "store-stopped"),
                _ => (409, "queue-full"),
            };
            let body = json!({"code": code, "detail": code, "faults": []}).to_string();
            let _ = write!(
                connection,
                "HTTP/1.1 {status} X\r\noncue-request-id: x\r\nconnection: close\r\n\
                 content-length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    url
}

#[test]
fn failing_acks_raise_the_alarm_although_extends_succeed_and_a_full_queue_does_not() {
    let paris = Site::start("paris");
    let channel = json!({ "url": [start_failing_home()] });
    (paris.send_json("PUT", "/v1/channels/other", &channel)).expect(201);
    paris.define("far", json!({ "home": "other" }));
    let lease = format!("/v1/leases/{:032x}.far", 1);
    let mut alarms = String::new();
    crate::wait::until("the alarm", || {
        let put = paris.post("/v1/queues/far/messages", b"");
        assert_eq!(put.json()["code"], "queue-full");
        paris.post(&format!("{lease}/ack"), b"").expect(503);
        paris.post(&format!("{lease}/extend"), b"").expect(200);
        alarms = paris.get("/v1/alarms").json().to_string();
        alarms.contains("forwarding-failing")
    });
    assert!(alarms.contains("acks on"), "{alarms}");
    assert!(!alarms.contains("puts to"), "{alarms}");
}
