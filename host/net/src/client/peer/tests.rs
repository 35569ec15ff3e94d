use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::rustls::RootCertStore;

use super::*;

fn peer(url: &str) -> Result<Peer, String> {
    Peer::new(url, Arc::new(RootCertStore::empty()))
}

/// A server that takes one connection, gives these answers, and hangs up on the next request.
async fn answering(answers: &'static [(u16, &'static str)]) -> Peer {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("works");
    let url = format!("http://{}/behind/", listener.local_addr().expect("works"));
    tokio::spawn(async move {
        let (reader, mut writer) = listener.accept().await.expect("works").0.into_split();
        drop(listener);
        let mut lines = BufReader::new(reader).lines();
        for (status, body) in answers {
            let first = lines.next_line().await.expect("works").expect("works");
            assert_eq!(first, "GET /behind/v1/x HTTP/1.1");
            while !lines
                .next_line()
                .await
                .expect("works")
                .expect("works")
                .is_empty()
            {}
            let length = body.len();
            let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
            writer.write_all(answer.as_bytes()).await.expect("works");
        }
        lines.next_line().await.expect("works");
    });
    peer(&url).expect("works")
}

#[tokio::test]
async fn an_answer_a_refusal_and_doubt_are_told_apart_on_one_connection() {
    let refusal = r#"{"code": "forbidden", "detail": "no\u001b"}"#;
    let answers = vec![(200, "well"), (403, refusal), (502, "a proxy")];
    let peer = answering(answers.leak()).await;
    let call = || peer.call(Method::GET, "/v1/x", None, Bytes::new(), 100);
    assert_eq!(call().await.expect("works"), "well");
    let (code, message) = ("forbidden".to_owned(), "no".to_owned());
    assert_eq!(call().await, Err(LinkError::Refused { code, message }));
    assert!(matches!(call().await, Err(LinkError::Unanswered(why)) if why.contains("502")));
    assert!(matches!(call().await, Err(LinkError::Unanswered(_))));
}

#[tokio::test]
async fn a_proxy_that_finds_a_request_too_large_has_refused_it() {
    let peer = answering(&[(413, "<html>")]).await;
    let answer = peer.call(Method::GET, "/v1/x", None, Bytes::new(), 100);
    let answer = answer.await;
    assert!(matches!(answer, Err(LinkError::Refused { code, .. }) if code == "body-too-large"));
}

#[test]
fn a_url_that_would_reach_another_place_than_meant_is_refused() {
    for url in ["a:1", "ftp://a", "http://a:99999", "http://u:pw@a", ""] {
        assert!(!peer(url).expect_err("refused").contains("pw"), "{url}");
    }
}

#[test]
fn only_tls_and_loopback_are_private() {
    for url in ["https://a", "http://localhost:1", " http://[::1]/ "] {
        assert!(peer(url).expect("works").is_private(), "{url}");
    }
    assert!(
        !peer("http://localhost.example")
            .expect("works")
            .is_private()
    );
}
