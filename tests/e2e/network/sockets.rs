//! Granted sockets, with and without TLS.

use std::fs;

use serde_json::json;

use super::server::{Server, authority};
use super::{TLS_FLAGS, ask, assign_certificate, deploy, start};
use crate::host::Dirs;
use crate::replay::{Desk, says};
use crate::workers::process::Worker;
use crate::workers::shared_cache;

const CLIENT: &str = "socket-client";

#[test]
fn a_socket_reaches_only_the_granted_host_and_port() {
    let home = Dirs::new();
    let tls = authority(home.path());
    let (server, other) = (Server::start(&tls), Server::start(&tls));
    let (port, wrong) = (server.port, other.port);
    deploy(&home, CLIENT, "p", &[format!("localhost:{port}")]);
    deploy(&home, CLIENT, "none", &[]);
    let host = start(&home, &[], &[]);
    let refuses = |name: &str, steps: &str, what: &str| {
        let (told, record) = ask(&host, CLIENT, name, steps);
        assert!(told.starts_with("error "), "{steps}: {told}");
        says(&record["cost"]["refused"], what);
    };
    let connect = format!("connect localhost {port}");
    let address = format!("127.0.0.1:{port}");
    refuses("none", &connect, "resolve localhost");
    refuses(
        "none",
        &format!("std {address}"),
        &format!("connect {address}"),
    );
    // The address of a granted name is allowed only after a lookup of that name.
    refuses(
        "p",
        &format!("std {address}"),
        &format!("connect {address}"),
    );
    let what = format!("connect localhost:{wrong}");
    refuses("p", &format!("connect localhost {wrong}"), &what);
    refuses("p", "connect partner.test 25", "resolve partner.test");
    refuses("p", "listen 127.0.0.1:0", "bind 127.0.0.1:0");
    refuses("p", "listen 0.0.0.0:0", "listen 0.0.0.0");
    refuses("p", "udp 127.0.0.1:0", "UDP");
    assert_eq!((server.count(""), other.count("")), (0, 0));

    let steps = format!("{connect}; send hello; std localhost:{port}; std {address}");
    let (told, _) = ask(&host, CLIENT, "p", &steps);
    assert_eq!(told, "plain hello\nplain PING\nplain PING");
    refuses(
        "p",
        &[connect.as_str(); 17].join(";"),
        "more than 16 sockets",
    );
    let steps = format!("{connect}; close;").repeat(40) + &connect + "; send last";
    assert_eq!(ask(&host, CLIENT, "p", &steps).0, "plain last");
}

#[test]
fn tls_on_a_socket_is_verified_by_the_host_or_the_worker() {
    let home = Dirs::new();
    let server = Server::start(&authority(home.path()));
    let stranger = Server::start(&authority(Dirs::new().path()));
    let (port, untrusted) = (server.port, stranger.port);
    let granted = [
        format!("localhost:{port}"),
        format!("127.0.0.1:{port}"),
        format!("localhost:{untrusted}"),
    ];
    deploy(&home, CLIENT, "mailer", &granted);
    deploy(&home, CLIENT, "guest", &granted);
    assign_certificate(
        &home,
        "processes = ['mailer']\nsocket-hosts = ['localhost']",
    );
    let host = start(&home, &TLS_FLAGS, &[("RUST_BACKTRACE", "1")]);
    let run = |name: &str, steps: &str| ask(&host, CLIENT, name, steps).0;

    let upgrade = format!("connect localhost {port}; send STARTTLS; start-tls; send hello");
    assert_eq!(run("mailer", &upgrade), "go ahead\nidentified hello");
    assert_eq!(run("guest", &upgrade), "go ahead\nanonymous hello");
    let (connect, long) = (format!("connect-tls localhost {port}"), "x".repeat(200_000));
    let steps = format!("{connect}; close;").repeat(20) + &format!("{connect}; send {long}");
    assert!(run("guest", &steps) == format!("anonymous {long}"));
    for server in [
        format!("127.0.0.1 {port}"),
        format!("localhost {untrusted}"),
    ] {
        let told = run("mailer", &format!("connect-tls {server}; send secret"));
        says(&told, "invalid peer certificate");
        assert_eq!(told.lines().count(), 1, "{told}");
    }
    assert_eq!(server.count("secret") + stranger.count("secret"), 0);

    let ca = home.path().join("ca.pem");
    let flags = [
        "--handler-ca-file",
        ca.to_str().unwrap(),
        "--cache",
        shared_cache(&home),
    ];
    let _worker = Worker::start(&host.url, "w", &flags);
    let on_worker = json!({"runs-on": ["worker"]});
    host.send_json("PATCH", "/v1/processes/mailer", &on_worker)
        .expect(200);
    assert_eq!(run("mailer", &upgrade), "go ahead\nanonymous hello");
}

#[test]
fn a_replay_and_a_test_open_no_socket_and_say_so() {
    let home = Dirs::new();
    let server = Server::start(&authority(home.path()));
    let granted = ["localhost", "127.0.0.1"].map(|host| format!("{host}:{}", server.port));
    deploy(&home, CLIENT, "p", &granted);
    let desk = Desk::start(home);
    desk.host.wait_for_plugin("p", "ready");
    fs::create_dir(desk.home.path().join("case")).unwrap();
    for (address, connections) in granted.iter().zip(1..) {
        let steps = format!("std {address}; fail");
        let letter = desk.fails("p", &steps);
        says(
            &desk.replay(&[&letter], "diverged"),
            "a replay cannot open sockets",
        );

        let input = json!({"messages": [{"text": steps}]});
        desk.write("case/input.json", input.to_string());
        let expected = json!({"messages": [{"outcome": "committed"}], "puts": []});
        desk.write("case/expected.json", expected.to_string());
        let report = desk.run(&["test", "plugins/p.wasm", "--case", "case"], 1);
        says(&report, "oncue test never opens a socket");
        assert_eq!(server.count("accepted"), connections);
    }
}
