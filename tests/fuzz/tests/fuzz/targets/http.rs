//! HTTP requests, passed to the router without a socket. An input has `METHOD PATH`, one header per
//! line, an empty line and the body. `@csrf` in the body is replaced by the console's CSRF token.

use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Method, Request, Response};
use oncue_server::{Api, ServerOptions, api};
use serde_json::Value;
use serde_json::value::RawValue;
use tower::ServiceExt as _;

use super::files::split_once;
use super::host::{Host, NoTasks};
use crate::harness::{Answer, Format, Fuzzer, coded};

/// An HTTP API whose manager has one empty queue, `q`.
pub(crate) struct Server {
    router: Api,
    csrf: Vec<u8>,
    host: Host,
}

impl Server {
    pub(crate) fn start() -> Self {
        let host = Host::start(Arc::new(NoTasks));
        let options = ServerOptions {
            pages: Some(oncue_console::pages()),
            ..ServerOptions::default()
        };
        let router = host.wait(async { api(host.handle.clone(), options) });
        let mut server = Self {
            router,
            csrf: Vec::new(),
            host,
        };
        server.expect("PUT /v1/queues/q");
        let form = server.expect("GET /queues/q/put").into_body();
        let (_, token) = split_once(&form, b"name=\"csrf\" value=\"").expect("a form");
        server.csrf = split_once(token, b"\"").expect("a token").0.to_vec();
        server
    }

    /// Parses an input as a request. Returns `None` if the HTTP library would reject it.
    fn request(&self, input: &[u8]) -> Option<Request<Body>> {
        let (head, body) = split_once(input, b"\n\n").unwrap_or((input.trim_ascii_end(), &[]));
        let mut lines = head.split(|byte| *byte == b'\n');
        let (method, path) = split_once(lines.next()?, b" ")?;
        let mut request = Request::builder().method(method).uri(path);
        for line in lines {
            let (name, value) = split_once(line, b":")?;
            request = request.header(name, value.trim_ascii());
        }
        let is_form = !path.starts_with(b"/v1");
        let body = match is_form.then(|| split_once(body, b"@csrf")).flatten() {
            Some((before, after)) => [before, &self.csrf, after].concat(),
            None => body.to_vec(),
        };
        request.body(body.into()).ok()
    }

    /// Sends a request and returns the response or the error. No request may cause a server error.
    pub(crate) fn send(&self, input: &[u8]) -> Result<Response<Bytes>, String> {
        let request = self.request(input).ok_or("no request")?;
        let is_api = request.uri().path().starts_with("/v1/") && request.method() != Method::HEAD;
        let (head, body) = self.host.wait(async {
            let response = self
                .router
                .clone()
                .oneshot(request)
                .await
                .expect("infallible");
            let (head, body) = response.into_parts();
            (head, to_bytes(body, usize::MAX).await.expect("a body"))
        });
        let text = String::from_utf8_lossy(&body);
        assert!(!head.status.is_server_error(), "{}: {text}", head.status);
        if !head.status.is_client_error() {
            return Ok(Response::from_parts(head, body));
        }
        if !is_api {
            return Err(head.status.to_string());
        }
        let problem: Value = serde_json::from_str(&text).expect("a problem");
        Err(coded(problem["detail"].as_str().expect("a detail")))
    }

    #[track_caller]
    fn expect(&self, request: &str) -> Response<Bytes> {
        self.send(request.as_bytes()).expect(request)
    }

    fn messages(&self) -> Vec<Value> {
        let page = self.expect("GET /v1/queues/q/messages?max=3").into_body();
        let page: Value = serde_json::from_slice(&page).expect("JSON");
        page["messages"].as_array().expect("messages").clone()
    }

    /// Sends a put. Checks that a refused put stores nothing, and that an accepted message can be
    /// fetched in every format.
    fn put(&self, input: &[u8]) -> Answer {
        let answer = self.send(input).map(drop);
        let messages = self.messages();
        assert!(
            answer.is_ok() || messages.is_empty(),
            "{answer:?} left {messages:?}"
        );
        for message in &messages {
            let path = format!(
                "queues/q/messages/{}",
                message["id"].as_str().expect("an id")
            );
            let plain = self.expect(&format!("GET /v1/{path}"));
            assert_eq!(message["size"], plain.body().len());
            self.expect(&format!("GET /{path}"));
            for form in ["application/json", "application/cloudevents+json"] {
                let response = self.expect(&format!("GET /v1/{path}\naccept: {form}"));
                // A message that is not a CloudEvent is returned unchanged.
                if response.body() != plain.body() {
                    serde_json::from_slice::<&RawValue>(response.body()).expect("JSON");
                }
            }
        }
        answer
    }
}

fn fuzz_puts(name: &'static str) {
    let fuzzer = Fuzzer::new(name, Format::Text, 500);
    let (server, mut is_used) = (Server::start(), false);
    fuzzer.run(|input| {
        // The flag stays set after a panic, so the queue is reset then too.
        if std::mem::replace(&mut is_used, true) {
            server.expect("DELETE /v1/queues/q?force=true");
            server.expect("PUT /v1/queues/q");
        }
        let answer = server.put(input);
        is_used = answer.is_ok();
        answer
    });
}

#[test]
fn a_put_with_any_headers_can_be_fetched_or_leaves_nothing() {
    fuzz_puts("headers");
}

#[test]
fn a_cloud_event_can_be_fetched_or_leaves_nothing() {
    fuzz_puts("cloud-events");
}

#[test]
fn a_put_from_a_form_can_be_fetched_or_leaves_nothing() {
    fuzz_puts("forms");
}

#[test]
fn a_unit_of_puts_can_be_fetched_or_leaves_nothing() {
    fuzz_puts("units");
}

#[test]
fn imported_dead_letters_can_be_fetched_or_leave_nothing() {
    fuzz_puts("imports");
}

#[test]
fn a_query_is_answered_or_refused_with_a_code() {
    let fuzzer = Fuzzer::new("queries", Format::Text, 1000);
    let server = Server::start();
    server.expect("POST /v1/queues/q/messages\noncue-property-region: eu\n\n{\"order\":1}");
    fuzzer.run(|path| server.send(&[b"GET ", path].concat()).map(drop));
}
