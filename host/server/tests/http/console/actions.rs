//! The console's forms: their CSRF token, their effects and their notices.

use axum::body::Body;
use axum::http::Request;

use super::{act, get, post, send, token};
use crate::harness::Server;

const ACTIONS: [&str; 28] = [
    "/exchanges/define",
    "/exchanges/delete",
    "/exchanges/bind",
    "/exchanges/unbind",
    "/exchanges/publish",
    "/connections/1/close",
    "/consumers/1/cancel",
    "/define",
    "/define/preview",
    "/tokens/define",
    "/tokens/define/preview",
    "/tokens/revoke",
    "/queues/q/trigger",
    "/queues/q/pause",
    "/queues/q/resume",
    "/queues/q/enable",
    "/queues/q/clear",
    "/queues/q/put",
    "/queues/q/messages/000000010000000000000001/release",
    "/queues/q/messages/000000010000000000000001/remove",
    "/host/pause",
    "/host/resume",
    "/dead-letters/redrive",
    "/dead-letters/discard",
    "/plugins/p/promote",
    "/plugins/p/rollback",
    "/processes/p/pause",
    "/processes/p/resume",
];

#[tokio::test]
async fn no_form_is_taken_without_its_token() {
    let server = Server::start().await;
    server.queue("q").await;
    for path in ACTIONS {
        let refused = post(&server, path, "on=false&paused=true").await.is(403);
        refused.has("token");
        post(&server, path, "csrf=0&on=false&paused=true")
            .await
            .is(403);
        let request = Request::post(path).header("content-type", "text/plain");
        let body = Body::from("csrf=0");
        send(&server, request.body(body).expect("a request"))
            .await
            .is(415);
    }
    let status = server.handle.status().await.expect("a status");
    assert!(!status.paused, "nothing was done");
}

#[tokio::test]
async fn actions_are_done_and_said() {
    let server = Server::start().await;
    server.queue("q").await;
    let form = "body=hello&content-type=text%2Fplain&priority=3";
    act(&server, "/queues/q/put", form)
        .await
        .has("class=\"note good\"");
    assert_eq!(server.ids("q").await.len(), 1);
    act(&server, "/queues/q/pause", "paused=true")
        .await
        .has("Resume");
    act(&server, "/queues/q/pause", "paused=false")
        .await
        .has("is resumed");
    act(&server, "/queues/q/trigger", "on=false")
        .await
        .has("trigger off by operator");
    act(&server, "/queues/q/enable", "put=false")
        .await
        .has("put disabled");
    let token = token(&server).await;
    let put = post(&server, "/queues/q/put", &format!("csrf={token}&body=kept")).await;
    put.is(403).has("put is disabled").has("kept</textarea>");
    act(&server, "/queues/q/clear", "confirm=Q")
        .await
        .has("note bad")
        .has("nothing was done");
    assert_eq!(server.ids("q").await.len(), 1);
    act(&server, "/queues/q/clear", "confirm=q")
        .await
        .has("1 message removed");
    assert_eq!(server.ids("q").await.len(), 0);
    act(&server, "/host/pause", "paused=true")
        .await
        .has("The host is paused")
        .has("AMQP clients receive no messages");
}

#[tokio::test]
async fn a_repeated_put_is_reported_as_a_duplicate() {
    let server = Server::start().await;
    server.queue("q").await;
    for notice in ["was put to", "No new message was put"] {
        act(&server, "/queues/q/put", "body=a&idempotency-key=k")
            .await
            .has(notice);
    }
    assert_eq!(server.ids("q").await.len(), 1);
}

#[tokio::test]
async fn the_form_of_a_put_comes_back_with_what_was_typed() {
    let server = Server::start().await;
    server.queue("q").await;
    let token = token(&server).await;
    let form = get(&server, "/queues/q/put").await.is(200);
    form.has("enctype=\"multipart/form-data\"")
        .has_not("data-live");
    get(&server, "/queues/nowhere/put").await.is(404);
    let form = format!(
        "csrf={token}&kind=json&body=%0D%0A%7B%22a%22%3A%3Cb%3E&priority=x&delay=5s&\
         persistence=persistent&properties=%3Ci%3E"
    );
    let again = post(&server, "/queues/q/put", &form).await.is(400);
    // The line after the tag is the page's own, the next one was typed.
    again
        .has("role=\"alert\">Nothing was put: ")
        .has("aria-describedby=\"put-body-fault\">\n\n{&#34;a&#34;:&#60;b&#62;</textarea>")
        .has("is not JSON: expected value at line 2 column 6")
        .has("<option value=\"json\" selected>")
        .has("<option value=\"persistent\" selected>")
        .has("name=\"priority\" value=\"x\"")
        .has("id=\"put-priority-fault\">is &#34;x&#34;; use a whole number")
        .has("name=\"delay\" value=\"5s\"")
        .has("&#60;i&#62;</textarea>")
        .has_not("<i>");
    assert_eq!(server.ids("q").await.len(), 0);
    let large = format!("csrf={token}&priority=x&body={}", "y".repeat(2 << 20));
    let again = post(&server, "/queues/q/put", &large).await.is(400);
    assert!(again.text.len() < 100_000, "{}", again.text.len());
    again.has("too long to be shown again");
}

#[tokio::test]
async fn a_file_is_put_as_it_is() {
    let server = Server::start().await;
    server.queue("q").await;
    let token = token(&server).await;
    let mut form = format!(
        "--x\r\nContent-Disposition: form-data; name=\"csrf\"\r\n\r\n{token}\r\n\
         --x\r\nContent-Disposition: form-data; name=\"expiry\"\r\n\r\n10m\r\n\
         --x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.bin\"\r\n\
         Content-Type: image/png\r\n\r\n"
    )
    .into_bytes();
    let file: Vec<u8> = (0..1 << 20).map(|at: u32| (at % 251) as u8).collect();
    form.extend_from_slice(&file);
    form.extend_from_slice(b"\r\n--x--\r\n");
    let request = |form: Vec<u8>| {
        let request = Request::post("/queues/q/put");
        let request = request.header("content-type", "multipart/form-data; boundary=x");
        request.body(Body::from(form)).expect("a request")
    };
    send(&server, request(form.clone())).await.is(303);
    let id = server.ids("q").await[0].clone();
    let message = server
        .get(&format!("/v1/queues/q/messages/{id}"))
        .await
        .is(200);
    assert_eq!(message.header("content-type"), "image/png");
    assert!(
        message.headers.contains_key("oncue-expiry"),
        "{:?}",
        message.headers
    );
    assert_eq!(&message.body[..], &file[..]);
    // One that was cut off, and one without the token.
    form.truncate(form.len() - 8);
    send(&server, request(form))
        .await
        .is(400)
        .has("cannot be read");
    send(&server, request(b"--x--".to_vec())).await.is(403);
    assert_eq!(server.ids("q").await.len(), 1);
}

#[tokio::test]
async fn a_notice_is_shown_once() {
    let server = Server::start().await;
    let token = token(&server).await;
    let sent = post(
        &server,
        "/queues/token/pause",
        &format!("paused=true&csrf={token}"),
    )
    .await;
    let location = sent.location().to_owned();
    get(&server, &location)
        .await
        .is(200)
        .has("class=\"note good\"");
    get(&server, &location)
        .await
        .is(200)
        .has_not("class=\"note good\"");
}

#[tokio::test]
async fn a_message_is_removed_once_it_is_confirmed() {
    let server = Server::start().await;
    server.queue("q").await;
    let id = server.put("q", &[], "a").await;
    let path = format!("/queues/q/messages/{id}");
    act(&server, &format!("{path}/remove"), "confirm=no")
        .await
        .has("note bad");
    assert_eq!(server.ids("q").await.len(), 1);
    act(&server, &format!("{path}/remove"), "confirm=remove")
        .await
        .has("is removed");
    assert_eq!(server.ids("q").await.len(), 0);
}

#[tokio::test]
async fn a_resume_names_a_pause_that_an_earlier_hold_reason_masks() {
    let server = Server::start().await;
    server.queue("q").await;
    act(&server, "/host/pause", "paused=true").await;
    act(&server, "/queues/q/resume", "paused=false")
        .await
        .has("is no longer paused itself, but the host is paused.")
        .has_not("Turn the trigger off");
}
