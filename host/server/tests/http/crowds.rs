//! A listener whose connections are all taken.

use std::time::Duration;

use oncue_server::ServerOptions;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::listener::{CLOSE, Listening, assert_is_refused, listen, rest, send};

/// Ends a test that would otherwise hang; shorter than the server's own time limits.
const WAIT_MAX: Duration = Duration::from_secs(40);

async fn ask(listening: &Listening, request: &str) -> String {
    let stream = send(listening.address, &format!("{request} HTTP/1.1\r\n{CLOSE}")).await;
    tokio::time::timeout(WAIT_MAX, rest(stream))
        .await
        .expect("an answer")
}

/// Reads up to a text, which must come before the connection ends.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(stream.read_u8().await.expect("an open connection").into());
    }
    text
}

#[tokio::test]
async fn silent_connections_make_room_and_working_ones_stay() {
    let listening = listen(ServerOptions::for_connections(8)).await;
    let mut events = send(listening.address, "GET /v1/events HTTP/1.1\r\n\r\n").await;
    read_until(&mut events, "200 OK").await;
    let get = format!("POST /v1/queues/q/get?wait=60s HTTP/1.1\r\n{CLOSE}");
    let get = send(listening.address, &get).await;
    let mut silent = Vec::new();
    for begun in [
        "",
        "POST /login HTTP/1.1\r\ncontent-length: 99\r\n\r\ntoken=",
        "GET /livez HTTP/1.1\r\n\r\n",
    ] {
        for _ in 0..9 {
            silent.push(send(listening.address, begun).await);
        }
        assert!(ask(&listening, "GET /livez").await.contains("200 OK"));
    }
    assert!(
        ask(&listening, "POST /v1/queues/q/messages")
            .await
            .contains("201 Created")
    );
    assert!(rest(get).await.contains("200 OK"));
    listening.server.queue("late").await;
    read_until(&mut events, "\"late\"").await;
}

#[tokio::test]
async fn health_answers_while_requests_occupy_every_connection() {
    let listening = listen(ServerOptions::for_connections(8)).await;
    let put = "POST /v1/queues/q/messages HTTP/1.1\r\nexpect: 100-continue\r\n\
               content-length: 5\r\n\r\n";
    let mut open = Vec::new();
    for (request, answer) in [(put, "100"), ("GET /v1/events HTTP/1.1\r\n\r\n", "200")].repeat(4) {
        let mut stream = send(listening.address, request).await;
        read_until(&mut stream, answer).await;
        open.push(stream);
    }
    let refused = ask(&listening, "POST /v1/queues/q/messages").await;
    assert!(refused.contains("raise max-connections"), "{refused}");
    for request in ["GET /livez", "GET /readyz", "GET /v1/status"] {
        assert!(ask(&listening, request).await.contains("200 OK"));
    }
}

#[tokio::test]
async fn a_connection_that_is_never_silent_gives_way_after_an_answer() {
    let options = ServerOptions {
        crowded_idle_time: Duration::MAX,
        ..ServerOptions::for_connections(1)
    };
    let listening = listen(options).await;
    let mut busy = send(listening.address, "").await;
    let chatter = async {
        let mut answer = String::new();
        while !answer.contains("connection: close") {
            busy.write_all(b"GET /livez HTTP/1.1\r\n\r\n")
                .await
                .expect("sent");
            answer = read_until(&mut busy, "}").await;
        }
    };
    let (answer, ()) = tokio::join!(ask(&listening, "GET /livez"), chatter);
    assert!(answer.contains("200 OK"), "{answer}");
}

#[tokio::test]
async fn idle_connections_are_closed_before_a_download_or_a_newcomer() {
    let options = ServerOptions {
        crowded_idle_time: Duration::ZERO,
        ..ServerOptions::for_connections(4)
    };
    let listening = listen(options).await;
    // More than the system keeps for a connection.
    let length = 15 << 20;
    listening.server.put("q", &[], &"x".repeat(length)).await;
    let get = format!("POST /v1/queues/q/get?max=2 HTTP/1.1\r\n{CLOSE}");
    let mut download = send(listening.address, &get).await;
    read_until(&mut download, "200 OK").await;
    let mut idle = Vec::new();
    for _ in 0..8 {
        let mut stream = send(listening.address, "GET /livez HTTP/1.1\r\n\r\n").await;
        read_until(&mut stream, "}").await;
        idle.push(stream);
    }
    let mut newcomer = send(listening.address, "GET /livez HTTP/1.1\r\n").await;
    assert!(ask(&listening, "GET /livez").await.contains("200 OK"));
    newcomer.write_all(CLOSE.as_bytes()).await.expect("sent");
    assert!(rest(newcomer).await.contains("200 OK"));
    assert!(rest(download).await.len() > length);
}

#[tokio::test]
async fn a_new_connection_that_loses_its_place_gets_a_503_for_its_request() {
    let options = ServerOptions {
        crowded_idle_time: Duration::ZERO,
        handshake_time: WAIT_MAX,
        ..ServerOptions::for_connections(1)
    };
    let listening = listen(options).await;
    let mut slow = send(listening.address, "").await;
    assert!(ask(&listening, "GET /livez").await.contains("200 OK"));
    let put = format!("POST /v1/queues/q/messages HTTP/1.1\r\ncontent-length: 1\r\n{CLOSE}x");
    slow.write_all(put.as_bytes()).await.expect("sent");
    assert_is_refused(&rest(slow).await);
    assert!(listening.server.ids("q").await.is_empty());
}
