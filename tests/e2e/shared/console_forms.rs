//! Console forms on a shared store, where a host buffers a request before the owner sees it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::database::Database;
use super::forwarding::{LONG_LEASE, address};
use super::hosts::{self, join};
use crate::auth::token;
use crate::host::{Dirs, Host};
use crate::wait::until;

const BODY_LIMIT: usize = 64 << 10;

/// Sends a request, and leaves the last `missing` bytes of its body unsent.
fn send(host: &Host, head: &str, body: &str, missing: usize) -> TcpStream {
    let mut stream = TcpStream::connect(address(host)).unwrap();
    let (length, sent) = (body.len(), &body[..body.len() - missing]);
    let request = format!(
        "{head}\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n\
         content-type: application/x-www-form-urlencoded\r\n\r\n{sent}"
    );
    // A request that is refused early may find the connection closed.
    let _ = stream.write_all(request.as_bytes());
    stream
}

fn ask(host: &Host, head: &str, body: &str) -> String {
    let mut response = String::new();
    let _ = send(host, head, body, 0).read_to_string(&mut response);
    response
}

fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    let (_, rest) = text.split_once(start).expect(text);
    rest.split(end).next().unwrap()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn unfinished_requests_without_a_session_do_not_block_console_forms() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let admin = token(&homes[0], &["ops", "--role", "admin"]);
    let flags = [LONG_LEASE, ["--body-limit", "64KiB"]].concat();
    let owner = join(&homes[0], &url, "a", &flags);
    hosts::owner([&owner]);
    let follower = join(&homes[1], &url, "b", &flags);
    let bearer = format!("Bearer {admin}");
    until("the queue to be defined through the follower", || {
        let defined = follower.request("PUT", "/v1/queues/q", &[("authorization", &bearer)], b"");
        defined.is_ok_and(|answer| answer.status < 300)
    });
    let login = ask(&owner, "POST /login HTTP/1.1", &format!("token={admin}"));
    let cookie = between(&login, "set-cookie: ", ';');
    let page = ask(&owner, &format!("GET / HTTP/1.1\r\ncookie: {cookie}"), "");
    let csrf = between(&page, "name=\"csrf\" value=\"", '"');
    let (put, junk) = ("POST /queues/q/put HTTP/1.1", "x".repeat(BODY_LIMIT));
    let forged = format!("{put}\r\ncookie: oncue-session=forged");
    for host in [&owner, &follower] {
        let _unfinished = [0, 1].map(|_| send(host, &forged, &junk, 1));
        until("the memory for unknown clients to be used up", || {
            ask(host, &forged, &junk).starts_with("HTTP/1.1 503")
        });
        let form = format!("csrf={csrf}&body={}", &junk[..BODY_LIMIT - 1_000]);
        let response = ask(host, &format!("{put}\r\ncookie: {cookie}"), &form);
        assert!(response.starts_with("HTTP/1.1 303"), "{response}");
    }
}
