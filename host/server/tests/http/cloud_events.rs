//! The corners of the CloudEvents HTTP binding and JSON format.

use crate::harness::Server;

const PATH: &str = "/v1/queues/q/messages";

fn binary<'a>(source: &'a str, id: &'a str) -> [(&'static str, &'a str); 4] {
    [
        ("ce-specversion", "1.0"),
        ("ce-type", "paid"),
        ("ce-source", source),
        ("ce-id", id),
    ]
}

#[tokio::test]
async fn source_and_id_of_any_length_tell_events_apart() {
    let server = Server::start().await;
    server.queue("q").await;
    let long = "/branch".repeat(100);
    let long = long.as_str();
    let events = [
        (long, "1"),
        (long, "2"),
        ("/s", long),
        ("a b", "c"),
        ("a", "b c"),
    ];
    for status in [201, 200] {
        for (source, id) in events {
            server
                .call("POST", PATH, &binary(source, id), "x")
                .await
                .is(status);
        }
    }
}

#[tokio::test]
async fn attribute_headers_are_unquoted_when_read_and_escaped_when_written() {
    let server = Server::start().await;
    server.queue("q").await;
    for (sent, answered) in [
        (r#""a b""#, "a%20b"),
        (r#""say \"%2541\"""#, "say%20%22%2541%22"),
        ("%22kept%22", "%22kept%22"),
        (r#""a" "b""#, "%22a%22%20%22b%22"),
        ("\"", "%22"),
        ("%e2%82%ac", "%E2%82%AC"),
    ] {
        let id = server.put("q", &binary("/s", sent), "x").await;
        assert_eq!(
            server.get(&format!("{PATH}/{id}")).await.header("ce-id"),
            answered
        );
    }
}

#[tokio::test]
async fn the_data_of_a_structured_event_keeps_its_meaning() {
    let server = Server::start().await;
    server.queue("q").await;
    let structured = [("content-type", "application/cloudevents+json")];
    let cases = [
        (r#""datacontenttype":"text/json","data":"x""#, r#""x""#),
        (r#""data": 90071992547409931.07"#, "90071992547409931.07"),
        (r#""data": ["a \" b\\", " c"]"#, r#"["a \" b\\"," c"]"#),
        (r#""datacontenttype":null,"data_base64":null,"data":1"#, "1"),
        (r#""data":null,"data_base64":"aGk=""#, "hi"),
    ];
    for (id, (members, body)) in cases.into_iter().enumerate() {
        let head = r#""specversion":"1.0","source":"/s","type":"paid""#;
        let event = format!(r#"{{{head},"id":"{id}",{members}}}"#);
        let id = server.put("q", &structured, &event).await;
        assert_eq!(server.get(&format!("{PATH}/{id}")).await.body, body);
    }
}
