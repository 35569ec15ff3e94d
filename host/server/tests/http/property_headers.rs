//! Messages with more properties than HTTP clients read headers.

use serde_json::{Map, Value, json};

use crate::dead_letters::started;

#[tokio::test]
async fn many_properties_share_a_header_that_a_put_takes_back() {
    let server = started().await;
    let properties: Map<String, Value> = (0..200)
        .map(|number| (format!("P{number}"), json!("a&b=ü +")))
        .collect();
    let unit = json!({"puts": [{"queue": "q", "properties": properties}]});
    server.json("POST", "/v1/units", unit).await.is(201);
    let got = server.post("/v1/queues/q/get").await.is(200);
    assert!(got.headers.len() < 95, "{}", got.headers.len());
    let names = got.headers.keys().map(|name| name.as_str());
    let headers: Vec<_> = names
        .filter(|name| name.starts_with("oncue-propert"))
        .map(|name| (name, got.header(name)))
        .collect();
    server.put("r", &headers, "").await;
    let again = server.get("/v1/queues/r/messages").await.json();
    assert_eq!(again["messages"][0]["properties"], json!(properties));
    server
        .call(
            "POST",
            "/v1/queues/r/messages",
            &[("oncue-properties", "a")],
            "",
        )
        .await
        .problem(400, "invalid-message");
}

#[tokio::test]
async fn no_property_is_left_out_for_its_length() {
    let server = started().await;
    let long = "x".repeat(6_000);
    let properties = json!({"a": long.repeat(2), "b": [long, long, long], "c": "short"});
    let unit = json!({"puts": [{"queue": "q", "properties": properties}]});
    server.json("POST", "/v1/units", unit).await.is(201);
    let got = server.post("/v1/queues/q/get").await.is(200);
    assert_eq!(got.header("oncue-property-a"), long.repeat(2));
    assert_eq!(got.headers.get_all("oncue-property-b").iter().count(), 3);
    assert_eq!(got.header("oncue-property-c"), "short");
}
