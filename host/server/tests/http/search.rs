//! Bodies shown in part and searched.

use bytes::Bytes;
use oncue_access::identity::Role;
use oncue_manager::contract::port::{PutOptions, PutRequest};
use serde_json::{Value, json};

use crate::console;
use crate::dead_letters::started;
use crate::guarded::{Guarded, grants};
use crate::harness::Server;

pub(crate) async fn put_many(server: &Server, queue: &str, body: impl Into<Bytes>, count: usize) {
    let put = PutRequest {
        queue: queue.parse().expect("a name"),
        body: body.into(),
        options: PutOptions::default(),
    };
    server
        .handle
        .put(vec![put; count], None)
        .await
        .expect("put");
}

/// One field of each entry of a list.
pub(crate) fn column(list: &Value, field: &str) -> Value {
    list.as_array()
        .expect("a list")
        .iter()
        .map(|entry| entry[field].clone())
        .collect()
}

/// How many were scanned and found, page by page.
async fn pages(server: &Server, query: &str) -> Value {
    let (mut pages, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = server
            .get(&format!("/v1/queues/q/messages?{query}{cursor}"))
            .await
            .is(200)
            .json();
        pages.push((
            page["scanned"].as_u64(),
            page["messages"].as_array().map(Vec::len),
        ));
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return json!(pages),
        }
    }
}

#[tokio::test]
async fn a_search_ignores_case_and_shows_what_surrounds_the_match() {
    let server = started().await;
    // The lower case of this letter is longer than the letter.
    server
        .put("q", &[], &format!("{}MÜLLER\n  <b>", "İ".repeat(900)))
        .await;
    server
        .put("q", &[("oncue-property-region", "eu")], "other")
        .await;
    put_many(&server, "q", vec![0xff, 0], 1).await;
    let previews = async |query: &str| {
        let page = server.get(&format!("/v1/queues/q/messages?{query}")).await;
        column(&page.is(200).json()["messages"], "preview")
    };
    let around = format!("…{}MÜLLER <b>", "İ".repeat(12));
    assert_eq!(previews("search=m%C3%BCller").await, json!([around]));
    assert_eq!(previews("search=region%3DEU").await, json!(["other"]));
    assert_eq!(
        previews("preview=true").await,
        json!(["İ".repeat(120) + "…", "other", null])
    );
    assert_eq!(previews("").await, json!([null, null, null]));
    for text in [String::new(), "x".repeat(201)] {
        server
            .get(&format!("/v1/queues/q/messages?search={text}"))
            .await
            .problem(400, "invalid-parameter");
    }
    console::get(&server, "/queues/q/messages?find=ller")
        .await
        .has("1 found in 3")
        .has("MÜLLER")
        .has_not("MÜLLER <b>");
}

#[tokio::test]
async fn a_search_stops_after_ten_thousand_messages_and_its_cursor_misses_none() {
    let server = started().await;
    put_many(&server, "q", "hay", 10_000).await;
    put_many(&server, "q", "needle", 101).await;
    assert_eq!(
        pages(&server, "search=needle").await,
        json!([[10_000, 0], [100, 100], [1, 1]])
    );
    console::get(&server, "/queues/q/messages?find=needle")
        .await
        .has("more are left to search");
}

#[tokio::test]
async fn a_search_is_bounded_in_bytes_and_finds_a_text_across_two_parts_of_a_body() {
    let server = started().await;
    let body = ["x".repeat((1 << 20) - 3), "x".repeat(11 << 20)].join("needle");
    put_many(&server, "q", body, 3).await;
    assert_eq!(
        pages(&server, "search=needle").await,
        json!([[2, 2], [1, 1]])
    );
}

#[tokio::test]
async fn a_search_of_all_queues_shares_one_work_limit_and_its_cursor_misses_none() {
    let server = started().await;
    put_many(&server, "q", "needle", 3).await;
    put_many(&server, "q", "hay", 9_000).await;
    put_many(&server, "r", "hay", 2_000).await;
    put_many(&server, "r", "needle", 1).await;
    for max in [2, 3, 100] {
        let (mut queues, mut scanned, mut cursor) = (Vec::new(), 0, String::new());
        loop {
            let path = format!("/v1/messages?search=NEEDLE&max={max}{cursor}");
            let page = server.get(&path).await.is(200).json();
            let found = page["messages"].as_array().expect("messages");
            queues.extend(found.iter().map(|message| message["queue"].clone()));
            let more = page["scanned"].as_u64().expect("a count");
            assert!(more <= 10_000 && found.len() <= max);
            scanned += more;
            let Some(next) = page["next"].as_str() else {
                break;
            };
            cursor = format!("&cursor={next}");
        }
        assert_eq!(queues, ["q", "q", "q", "r"]);
        assert_eq!(scanned, 11_004);
    }
    server
        .get("/v1/messages?cursor=q~")
        .await
        .problem(400, "invalid-cursor");
    console::get(&server, "/find?q=needle")
        .await
        .has("/messages?find=needle");
    console::get(&server, "/messages?find=needle")
        .await
        .has("3 found in 10000")
        .has("Search further");
}

#[tokio::test]
async fn a_search_of_all_queues_neither_finds_nor_counts_what_may_not_be_browsed() {
    let reader = ("reader", Role::Application, grants(&["a"], &[], &["b"]));
    let (guarded, admin, made) = Guarded::with(&[reader]).await;
    for queue in ["a", "b"] {
        put_many(&guarded.server, queue, "needle", 1).await;
    }
    for (token, queues) in [(&admin, vec!["a", "b"]), (&made[0], vec!["b"])] {
        let page = guarded
            .call(token, "GET", "/v1/messages?search=needle")
            .await
            .is(200)
            .json();
        assert_eq!(column(&page["messages"], "queue"), json!(queues));
        assert_eq!(page["scanned"], queues.len());
    }
}
