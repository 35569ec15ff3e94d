//! The form that sends an edited copy of a message.

use oncue_access::identity::Role;
use serde_json::json;

use super::{act, get};
use crate::guarded::{Guarded, grants};
use crate::harness::Server;

/// Publishes a text to the queue `b`. Returns the host, the tokens of an administrator and of an
/// application that may only put and browse, and the path of the message's resend form.
async fn with_published_message() -> (Guarded, String, String, String) {
    let support = ("support", Role::Application, grants(&["b"], &[], &["b"]));
    let (host, admin, mut made) = Guarded::with(&[support]).await;
    let binding = json!({"exchange": "amq.fanout", "queue": "b"});
    let bound = host.json(&admin, "POST", "/v1/bindings", binding).await;
    bound.is(200);
    let bearer = format!("Bearer {admin}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("content-type", "text/plain"),
    ];
    let publish = "/v1/exchanges/amq.fanout/messages";
    let published = host.server.call("POST", publish, &headers, "pay").await;
    published.is(201);
    let page = host.call(&admin, "GET", "/v1/queues/b/messages").await;
    let id = page.json()["messages"][0]["id"].take();
    let path = format!("/queues/b/messages/{}/resend", id.as_str().expect("an id"));
    (host, admin, made.remove(0), path)
}

#[tokio::test]
async fn an_unedited_copy_of_a_published_message_needs_no_right_to_publish() {
    let (host, admin, support, path) = with_published_message().await;
    for (form, status) in [
        ("to=b&body=pay&content-type=text%2Fhtml", 403),
        ("to=b&body=forged&content-type=text%2Fplain", 403),
        ("to=b&body=pay&content-type=text%2Fplain", 303),
    ] {
        host.form(&support, &path, &path, form).await.is(status);
    }
    let page = host.call(&admin, "GET", "/v1/queues/b/messages").await;
    assert_eq!(page.json()["messages"][1]["content-type"], "text/plain");
}

#[tokio::test]
async fn the_form_keeps_mixed_line_endings_and_lets_the_browser_cut_no_field() {
    let server = Server::start().await;
    server.queue("q").await;
    let id = server.put("q", &[], "1\r\nb\nc").await;
    let path = format!("/queues/q/messages/{id}/resend");
    for form in [path.as_str(), "/queues/q/put"] {
        let page = get(&server, form).await.is(200);
        let fields = page
            .text
            .split("multipart/form-data")
            .nth(1)
            .expect("a form");
        let fields = fields.split("</form>").next().expect("its end");
        assert!(!fields.contains("maxlength"), "{fields}");
    }
    get(&server, &path).await.has("1⟨U+000D⟩\nb\nc</textarea>");
    act(&server, &path, "to=q&body=2⟨U%2B000D⟩%0D%0Ab%0D%0Ac").await;
    let copy = server.ids("q").await.pop().expect("a copy");
    let copy = server.get(&format!("/v1/queues/q/messages/{copy}")).await;
    assert_eq!(&copy.body[..], b"2\r\nb\nc");
}

#[tokio::test]
async fn the_form_promises_a_mark_only_to_a_caller_who_may_set_it() {
    let (host, admin, support, path) = with_published_message().await;
    let (promise, warning) = ("a redrive skips it", "a redrive delivers it a second time");
    host.page(&admin, &path).await.has(promise).has_not(warning);
    host.page(&support, &path)
        .await
        .has(warning)
        .has_not(promise);
}

#[tokio::test]
async fn the_form_warns_that_the_copy_is_not_delayed() {
    let (host, admin, _, path) = with_published_message().await;
    let page = host.page(&admin, &path).await;
    page.has("does not inherit the original's delay or expiry");
}

#[tokio::test]
async fn the_form_warns_of_a_compressed_original() {
    let server = Server::start().await;
    server.queue("q").await;
    for (encoding, is_warned) in [("gzip", true), ("utf-8", false)] {
        let header = [("oncue-property-content-encoding", encoding)];
        let id = server.put("q", &header, "x").await;
        let page = get(&server, &format!("/queues/q/messages/{id}/resend")).await;
        assert_eq!(page.text.contains("keeps the content encoding"), is_warned);
    }
}
