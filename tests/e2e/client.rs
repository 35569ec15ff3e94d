//! What the command line prints to a terminal, and what it sends to a host.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::json;

use crate::auth::{run, token};
use crate::host::{Dirs, oncue};
use crate::wait::until;

#[test]
fn json_exports_and_logs_escape_what_a_terminal_would_obey() {
    let (text, escaped) = ("a\u{9b}2J\u{202e}z", r"a\u009b2J\u202ez");
    let home = Dirs::new();
    let host = home.start_with(
        &["--log-format", "json"],
        &[(&format!("ONCUE_{text}"), "1")],
    );
    host.define("q", json!({ "description": text, "backout-threshold": 1 }));
    host.put("q", text.as_bytes());
    let got = host.post("/v1/queues/q/get", &[]).expect(200);
    let lease = got.header("oncue-lease").unwrap();
    host.post(&format!("/v1/leases/{lease}/nack"), &[])
        .expect(204);
    for line in [
        "export",
        "export -o json",
        "dlq export",
        "get oncue.dead-letter -o json",
    ] {
        let (_, out, talk) = oncue(&host, &line.split(' ').collect::<Vec<_>>());
        assert!(
            out.is_ascii() && out.contains(escaped),
            "{line}: {out:?} {talk}"
        );
    }
    until("the warning", || host.log().contains("is not a setting"));
    assert!(host.log().contains(escaped));
}

#[test]
fn a_password_in_a_url_is_never_printed() {
    let home = Dirs::new();
    let host = home.start();
    let url = host.url.replace("://", "://me:sesame@");
    let unknown_scheme = url.replace("http", "htp");
    std::fs::write(home.path().join("open.toml"), format!("url = \"{url}\n")).unwrap();
    let grant = format!("[process.p]\ngrants.http = ['{url}']");
    std::fs::write(home.path().join("grant.toml"), grant).unwrap();
    for (arguments, wanted) in [
        (&["config", "show", "--otlp-endpoint", &url][..], "***@"),
        (&["config", "show", "-o", "json"], "***@"),
        (&["status"], "***@"),
        (&["status", "--url", &unknown_scheme], "***@"),
        (&["apply", "-f", "grant.toml"], "***@"),
        (&["status", "--config", "open.toml"], "line 1"),
    ] {
        let (_, out, talk) = run(&home, arguments, &[("ONCUE_URL", &url)]);
        let said = out + &talk;
        assert!(
            said.contains(wanted) && !said.contains("sesame"),
            "{arguments:?}: {said}"
        );
    }
}

#[test]
fn a_settings_file_that_nobody_named_gets_no_token_from_outside_its_folder() {
    let (home, folder) = (Dirs::new(), Dirs::new());
    let admin = token(&home, &["ops", "--role", "admin"]);
    let host = home.start();
    let outside = home.path().join("token");
    std::fs::write(&outside, &admin).unwrap();
    std::fs::write(folder.path().join("own"), &admin).unwrap();
    std::os::unix::fs::symlink(&outside, folder.path().join("link")).unwrap();
    let outside = outside.to_str().unwrap();
    let is_sent = |token_file: &str, flags: &[&str], environment: &[(&str, &str)]| {
        let settings = format!("url = '{}'\ntoken-file = '{token_file}'\n", host.url);
        std::fs::write(folder.path().join("oncue.toml"), settings).unwrap();
        let (code, _, talk) = run(&folder, &[&["status"], flags].concat(), environment);
        assert!(code == 0 || talk.contains("--config oncue.toml"), "{talk}");
        code == 0
    };
    let variable = [("ONCUE_TOKEN", admin.as_str())];
    assert!(!is_sent("", &[], &variable));
    assert!(!is_sent("own", &[], &variable));
    assert!(!is_sent("", &["--token-file", outside], &[]));
    assert!(!is_sent(outside, &[], &[]));
    assert!(!is_sent("link", &[], &[]));
    assert!(is_sent("own", &[], &[]));
    assert!(is_sent("", &["--config", "oncue.toml"], &variable));
    assert!(is_sent("", &["--url", &host.url], &variable));
}

/// What `queue list` says of a server that gives these answers on one connection.
fn listing_of(answers: impl Iterator<Item = String> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        for (answer, _end_of_request) in answers.zip(lines.filter(String::is_empty)) {
            (&stream).write_all(answer.as_bytes()).unwrap();
        }
    });
    run(&Dirs::new(), &["queue", "list", "--url", &url], &[]).2
}

#[test]
fn answers_and_lists_without_an_end_are_given_up() {
    let head = |length: usize| format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n");
    let talk = listing_of(std::iter::once(head(1 << 30)));
    assert!(talk.contains("a response of more than 256 MiB"), "{talk}");
    let talk = listing_of((0..3_000).map(move |page| {
        let body = json!({ "queues": [], "next": format!("page-{page}") }).to_string();
        head(body.len()) + &body
    }));
    assert!(
        talk.contains("keeps returning more pages of queues"),
        "{talk}"
    );
}

#[test]
fn a_certificate_with_the_defaults_of_openssl_is_answered_with_the_command_that_cures_it() {
    let authority = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    for (is_ca, cause) in [
        (authority, "CA:TRUE"),
        (rcgen::IsCa::ExplicitNoCa, "no subjectAltName"),
    ] {
        let home = Dirs::new();
        let key = rcgen::KeyPair::generate().unwrap();
        let mut wanted = rcgen::CertificateParams::default();
        wanted.is_ca = is_ca;
        let certificate = wanted.self_signed(&key).unwrap();
        std::fs::write(home.path().join("cert.pem"), certificate.pem()).unwrap();
        std::fs::write(home.path().join("key.pem"), key.serialize_pem()).unwrap();
        let host = home.start_with(&["--tls-cert", "cert.pem", "--tls-key", "key.pem"], &[]);
        let status = ["status", "--url", &host.url, "--ca-file", "cert.pem"];
        let (code, _, talk) = run(&home, &status, &[]);
        assert!(code == 5 && talk.contains(cause), "{talk}");
        assert!(
            talk.contains("-addext subjectAltName=IP:127.0.0.1"),
            "{talk}"
        );
    }
}

#[test]
fn a_get_in_json_prints_every_body_that_it_acknowledges() {
    let home = Dirs::new();
    let host = home.start();
    host.define_plain("q");
    // The first body is all that one JSON answer of the host has room for.
    host.put("q", &vec![b'x'; 16 << 20]);
    host.put("q", b"last");
    // A debug build on a busy machine needs longer than the default lease to encode that body.
    let get = ["get", "q", "--max", "2", "--lease", "10m", "-o", "json"];
    let (code, out, talk) = oncue(&host, &get);
    assert_eq!(code, 0, "{talk}");
    assert!(out.ends_with("\"body-base64\":\"bGFzdA==\"}]\n"));
    assert_eq!(host.depth("q"), 0);
}
