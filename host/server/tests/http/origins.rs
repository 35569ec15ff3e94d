//! The host's own pages behind a proxy, and foreign pages beside it.

use axum::body::Body;
use axum::http::Request;
use tower::ServiceExt as _;

use crate::guarded::Guarded;
use crate::harness::{Answered, Server};
use crate::sessions::csrf_of;

/// The host's own address, which is also what a plain `proxy_pass` sends.
const HOST: (&str, &str) = ("host", "127.0.0.1:7373");
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");
const PROXY: (&str, &str) = ("origin", "http://queues.example:8080");

fn cookie_of(answered: &Answered) -> (&'static str, &str) {
    let pair = answered.header("set-cookie").split(';').next();
    ("cookie", pair.expect("a pair"))
}

#[tokio::test]
async fn a_page_of_another_local_port_is_foreign() {
    let server = Server::start().await;
    server.queue("q").await;
    server.put("q", &[], "kept").await;
    let clear = async |path: &str, origin: &str, site: Option<&str>| {
        let mut headers = vec![HOST, FORM, ("origin", origin)];
        headers.extend(site.map(|site| ("sec-fetch-site", site)));
        server.call("POST", path, &headers, "confirm=q").await
    };
    let api = "/v1/queues/q/clear";
    for (origin, site) in [
        ("http://localhost:3000", None),
        ("http://127.0.0.1", None),
        ("http://127.0.0.1:3000", Some("same-site")),
        ("http://[::1]:7373", Some("cross-site")),
        ("http://rebound.example:7373", Some("same-origin")),
    ] {
        clear(api, origin, site)
            .await
            .problem(403, "foreign-origin");
        clear("/queues/q/clear", origin, site).await.is(403);
    }
    assert_eq!(server.ids("q").await.len(), 1);
    clear(api, "http://127.0.0.1:7373", None).await.is(200);
    clear(api, "http://localhost:8080", Some("same-origin"))
        .await
        .is(200);
}

#[tokio::test]
async fn behind_a_proxy_the_headers_of_browser_or_proxy_vouch_for_a_login() {
    let (guarded, admin) = Guarded::start().await;
    for (header, status) in [
        (("sec-fetch-site", "same-origin"), 303),
        (("x-forwarded-host", "queues.example:8080, inner"), 303),
        (("sec-fetch-site", "same-site"), 403),
        (("sec-fetch-site", "cross-site"), 403),
        (("x-forwarded-host", "queues.example:8081"), 403),
        (("cookie", "oncue-login="), 403),
    ] {
        let (headers, form) = ([HOST, FORM, PROXY, header], format!("token={admin}"));
        let answered = guarded.server.call("POST", "/login", &headers, form).await;
        assert_eq!(
            answered.is(status).headers.contains_key("set-cookie"),
            status == 303
        );
    }
}

#[tokio::test]
async fn behind_a_proxy_that_says_nothing_forms_pass_on_their_tokens() {
    let (guarded, admin) = Guarded::start().await;
    let server = &guarded.server;
    let send = async |path: &str, given: &Answered, csrf: &str| {
        let headers = [HOST, FORM, PROXY, cookie_of(given)];
        server
            .call("POST", path, &headers, format!("csrf={csrf}&token={admin}"))
            .await
    };
    let (page, anothers) = (server.get("/login").await, server.get("/login").await);
    send("/login", &page, &csrf_of(&anothers)).await.is(403);
    let session = send("/login", &page, &csrf_of(&page)).await.is(303);
    let own = csrf_of(&server.call("GET", "/", &[cookie_of(&session)], "").await);
    send("/queues/a/pause", &session, &csrf_of(&page))
        .await
        .is(403);
    send("/queues/a/pause", &session, &own).await.is(303);
    send("/v1/queues/a/pause", &session, &own).await.is(403);
}

#[tokio::test]
async fn proxies_are_told_not_to_buffer_streams() {
    let server = Server::start().await;
    for path in ["/live", "/v1/events"] {
        let request = Request::get(path).body(Body::empty()).expect("a request");
        let Ok(response) = server.router.clone().oneshot(request).await;
        assert_eq!(response.headers()["x-accel-buffering"], "no", "{path}");
    }
}
