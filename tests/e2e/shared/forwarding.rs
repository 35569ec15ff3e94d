//! A follower forwards requests to the owner, and holds them while the store has no owner.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::json;

use super::database::Database;
use super::hosts::{self, is_owner, join};
use crate::auth::{certificate, run, token};
use crate::host::{Dirs, Host};
use crate::wait::until;

/// With this the owner stays, however busy the machine is.
pub const LONG_LEASE: [&str; 2] = ["--store-lease", "10s"];

pub fn address(host: &Host) -> &str {
    host.url.trim_start_matches("http://")
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_answers_as_the_owner_does_with_large_bodies_streams_and_pages() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &LONG_LEASE);
    let events = b.agent.get(format!("{}/v1/events", b.url)).call().unwrap();
    let mut events = BufReader::new(events.into_body().into_reader()).lines();
    b.define("orders", json!({}));
    let large: Vec<u8> = (0..3_000_000_u32).map(|it| (it % 251) as u8).collect();
    let id = b.put_with("orders", &[("oncue-property-kind", "large")], &large);
    assert!(events.any(|line| line.unwrap().contains("orders")));
    let path = format!("/v1/queues/orders/messages/{id}");
    let head = |host: &Host| host.request("HEAD", &path, &[], &[]).unwrap().expect(200);
    assert_eq!(
        head(&b).header("content-length"),
        head(&a).header("content-length")
    );
    let got = b.post("/v1/queues/orders/get", b"").expect(200);
    assert!(got.body == large);
    assert_eq!(got.header("oncue-property-kind"), Some("large"));
    let refused = b.post("/v1/queues/nowhere/messages", &large).expect(404);
    assert_eq!(refused.json()["code"], "unknown-queue");
    assert_eq!(refused.header("oncue-outcome"), None);
    b.post("/v1/queues/orders/get?wait=61s", b"").expect(400);
    b.post("/v1/queues/orders/get?wait=10ms", b"").expect(204);

    assert!(String::from_utf8_lossy(&b.get("/queues").expect(200).body).contains("orders"));
    let from = |origin| {
        b.request("POST", "/v1/resume", &[("origin", origin)], b"")
            .unwrap()
    };
    assert!(from(&b.url).status < 300);
    from(&a.url).expect(403);
    for path in ["/v1/queues", "/v1/doctor"] {
        b.request("GET", path, &[("host", "other.test")], b"")
            .unwrap()
            .expect(403);
    }

    b.get("/livez").expect(200);
    b.get("/readyz").expect(503);
    b.get("/readyz?role=any").expect(200);
    a.get("/readyz?role=any").expect(200);
    b.get("/readyz?role=all").expect(400);
    b.post("/v1/handover", b"").expect(200);
    assert!(events.all(|line| line.is_ok()), "the stream ends in order");
}

/// Passes bytes on until `cuts` says that these are lost with their connection.
pub fn pipe(from: &TcpStream, to: &TcpStream, cuts: impl Fn(&[u8]) -> bool + Send + 'static) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if cuts(&buffer[..length]) || to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Stands before the owner, and loses one answer each time that the flag is set.
fn lossy_relay(listener: TcpListener, owner: &Host) -> Arc<AtomicBool> {
    let (owner, loses) = (address(owner).to_owned(), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&loses);
    thread::spawn(move || {
        while let (Ok((near, _)), Ok(far)) = (listener.accept(), TcpStream::connect(&owner)) {
            let loses = Arc::clone(&loses);
            pipe(&near, &far, |_| false);
            pipe(&far, &near, move |answer| {
                let is_of_a_route = String::from_utf8_lossy(answer).contains("oncue-request-id");
                is_of_a_route && loses.swap(false, Ordering::SeqCst)
            });
        }
    });
    flag
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn after_a_lost_answer_puts_and_reads_are_repeated_unnoticed_and_gets_are_not() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("http://{}", relay.local_addr().unwrap());
    let a = join(
        &homes[0],
        &url,
        "a",
        &[LONG_LEASE, ["--advertise", &advertised]].concat(),
    );
    hosts::owner([&a]);
    let loses = lossy_relay(relay, &a);
    let b = join(&homes[1], &url, "b", &[]);
    let lossy = |method, path: &str, headers: &[(&str, &str)], body: &[u8]| {
        loses.store(true, Ordering::SeqCst);
        let answer = b.request(method, path, headers, body).unwrap();
        assert!(!loses.load(Ordering::SeqCst), "an answer was lost");
        answer
    };
    let key = [("idempotency-key", "k")];
    a.define("plain", json!({}));
    a.define("forgets", json!({ "idempotency-window": "0s" }));
    for (queue, headers) in [
        ("plain", &[][..]),
        ("forgets", &[]),
        ("forgets", &key),
        ("forgets", &key),
    ] {
        let (path, before) = (format!("/v1/queues/{queue}/messages"), a.depth(queue));
        lossy("POST", &path, headers, b"one").expect(201);
        assert_eq!(a.depth(queue), before + 1, "{queue} {headers:?}");
    }
    let first = lossy("POST", "/v1/queues/plain/messages", &key, b"own").json();
    let again = a
        .request("POST", "/v1/queues/plain/messages", &key, b"own")
        .unwrap();
    assert_eq!(again.expect(200).json()["id"], first["id"]);
    let put = json!({ "queue": "plain", "body": "of a unit" });
    let (unit, as_json) = (
        json!({ "puts": [put, put] }),
        [("content-type", "application/json")],
    );
    lossy("POST", "/v1/units", &as_json, unit.to_string().as_bytes()).expect(201);
    assert_eq!(
        lossy("GET", "/v1/queues/plain", &[], b"").json()["depth"],
        4
    );

    let doubt = lossy("POST", "/v1/queues/plain/get", &[], b"").expect(503);
    assert_eq!(doubt.json()["code"], "commit-unknown");
    assert_eq!(doubt.header("retry-after"), None);
    assert_eq!(a.queue("plain")["counts"]["leased"], 1);

    a.define("brief", json!({ "idempotency-window": "1ms" }));
    let doubt = lossy("POST", "/v1/queues/brief/messages", &key, b"one");
    assert_eq!(doubt.json()["code"], "commit-unknown");
    assert_eq!(a.depth("brief"), 1);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_takes_over_from_an_owner_whose_read_hangs() {
    let (database, homes) = (Database::start(), [Dirs::new(), Dirs::new()]);
    let url = database.url();
    let flags = ["--store", &url, "--host-name", "a", "--store-lease", "5s"];
    let a = homes[0].start_with(&flags, &[("ONCUE_FAIL_POINT", "find.read.hang")]);
    hosts::owner([&a]);
    a.define("orders", json!({}));
    let id = a.put("orders", b"1");
    let b = join(&homes[1], &url, "b", &["--store-lease", "5s"]);
    hosts::wait_for_followers(&a, 1);
    let address = a.url.trim_start_matches("http://");
    let mut reader = TcpStream::connect(address).unwrap();
    let path = format!("/v1/queues/orders/messages/{id}");
    write!(reader, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    hosts::owner([&b]);
    assert_eq!(b.bodies("orders"), ["1"]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_retry_that_waited_at_a_frozen_follower_raises_an_alarm() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &LONG_LEASE);
    a.define("orders", json!({ "idempotency-window": "4s" }));
    let binding = json!({"binding": [{"exchange": "amq.fanout", "queue": "orders"}]});
    a.send_json("POST", "/v1/definitions", &binding).expect(200);
    let (path, key) = (
        "/v1/exchanges/amq.fanout/messages",
        [("idempotency-key", "k")],
    );
    let publish = || assert!(b.request("POST", path, &key, b"1").unwrap().status < 300);
    publish();
    b.freeze();
    thread::scope(|scope| {
        scope.spawn(publish);
        // A delayed message measures the length of the suspension.
        a.define_plain("timer");
        a.put_with("timer", &[("oncue-delay", "7s")], b"");
        until("the delay to end", || {
            a.browse("timer")[0]["state"] == "ready"
        });
        b.signal("CONT");
    });
    until("the alarm", || {
        let alarms = a.get("/v1/alarms").json();
        alarms.to_string().contains("keys-unchecked")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_put_waits_through_a_frozen_and_a_killed_owner_and_the_frozen_one_follows_again() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &["--store-lease", "3s"]);
    b.define("orders", json!({}));
    b.put("orders", b"1");
    a.freeze();
    b.put("orders", b"2");
    a.signal("CONT");
    a.put("orders", b"3");
    assert!(!is_owner(&a));
    b.kill();
    a.put("orders", b"4");
    assert_eq!(a.bodies("orders"), ["1", "2", "3", "4"]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn without_a_database_requests_are_refused_in_the_end_and_no_host_is_ready() {
    let database = Database::start();
    let (_homes, all) = hosts::start::<2>(&database.url(), &[]);
    all[1].define("orders", json!({}));
    database.crash();
    until("an unconfirmed owner", || !all.iter().any(is_owner));
    thread::scope(|scope| {
        for host in &all {
            scope.spawn(|| {
                let refused = host.post("/v1/queues/orders/messages", b"no").expect(503);
                assert_eq!(refused.json()["code"], "store-moved");
                assert_eq!(refused.header("retry-after"), Some("1"));
                until("a host that is not ready", || {
                    host.get("/readyz?role=any").status == 503
                });
                host.get("/livez").expect(200);
                host.get("/v1/doctor").expect(200);
            });
        }
    });
    database.restart();
    all[1].put("orders", b"yes");
    assert_eq!(all[0].bodies("orders"), ["yes"]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn after_a_lost_answer_a_lease_is_settled_again_and_never_wrongly_called_unknown() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("http://{}", relay.local_addr().unwrap());
    let flags = [LONG_LEASE, ["--advertise", &advertised]].concat();
    let a = join(&homes[0], &url, "a", &flags);
    hosts::owner([&a]);
    let loses = lossy_relay(relay, &a);
    let b = join(&homes[1], &url, "b", &[]);
    b.define("orders", json!({}));
    b.put("orders", b"one");
    let got = b.post("/v1/queues/orders/get", b"").expect(200);
    let lease = got.header("oncue-lease").unwrap();
    let lossy = |verb: &str| {
        loses.store(true, Ordering::SeqCst);
        b.post(&format!("/v1/leases/{lease}/{verb}"), b"")
    };
    lossy("extend").expect(200);
    assert_eq!(lossy("ack").json()["code"], "commit-unknown");
    assert_eq!(a.depth("orders"), 0);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_waiting_get_command_and_a_short_lease_outlast_a_killed_owner() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &["--store-lease", "5s"]);
    b.define("orders", json!({}));
    b.put("orders", b"1");
    let got = b.post("/v1/queues/orders/get", b"").expect(200);
    let lease = format!("/v1/leases/{}", got.header("oncue-lease").unwrap());
    thread::scope(|scope| {
        let get = scope.spawn(|| crate::host::oncue(&b, &["get", "orders", "--wait", "1m"]));
        until("the get", || b.queue("orders")["waiting-inputs"] == 1);
        b.post(&format!("{lease}/extend?lease=3s"), b"").expect(200);
        a.kill();
        b.post(&format!("{lease}/ack"), b"").expect(204);
        b.put("orders", b"2");
        let (code, out, err) = get.join().unwrap();
        assert_eq!((code, out.as_str()), (0, "2"), "{err}");
    });
}

/// Sends a request from another address of this machine.
fn send_from(source: &str, host: &Host, head: &str) -> TcpStream {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .unwrap();
    let mut stream = runtime.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(format!("{source}:0").parse().unwrap()).unwrap();
        let connected = socket.connect(address(host).parse().unwrap()).await;
        connected.unwrap().into_std().unwrap()
    });
    stream.set_nonblocking(false).unwrap();
    write!(
        stream,
        "{head}\r\nhost: localhost\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    stream
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn audit_and_limits_go_by_the_clients_address_which_only_a_host_can_vouch_for() {
    let database = Database::start();
    let flags = [LONG_LEASE, ["--connections-per-address", "4"]].concat();
    let (_homes, [a, b]) = hosts::start(&database.url(), &flags);
    let mac = "A".repeat(43);
    let head = format!("POST /v1/resume HTTP/1.1\r\noncue-forwarded: {mac}= 192.0.2.1:1 1 1 -");
    for (source, host) in [("127.0.0.2", &b), ("127.0.0.3", &a)] {
        send_from(source, host, &head)
            .read_to_end(&mut Vec::new())
            .unwrap();
        let audit = a.get("/v1/audit?action=host-resume").json().to_string();
        assert!(
            audit.contains(source) && !audit.contains("192.0.2.1"),
            "{audit}"
        );
    }
    a.define("orders", json!({}));
    let get = "POST /v1/queues/orders/get?wait=60s HTTP/1.1";
    let _gets: Vec<_> = (10..22)
        .map(|it| send_from(&format!("127.0.0.{it}"), &b, get))
        .collect();
    until("all gets at the owner", || {
        a.queue("orders")["waiting-inputs"] == 12
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_lets_nobody_in_whom_it_or_the_owner_would_refuse() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let admin = format!("Bearer {}", token(&homes[0], &["ops", "--role", "admin"]));
    let admin = [("authorization", admin.as_str())];
    let guarded = join(&homes[0], &url, "a", &["--store-lease", "5s"]);
    hosts::owner([&guarded]);
    let open = join(
        &homes[1],
        &url,
        "b",
        &["--store-lease", "5s", "--auth", "off"],
    );
    for path in ["/v1/queues", "/v1/doctor", "/v1/hosts", "/metrics"] {
        open.get(path).expect(401);
        open.request("GET", path, &admin, b"").unwrap().expect(200);
    }
    open.post("/v1/handover", b"").expect(401);
    let refused = open
        .request("POST", "/v1/handover", &admin, b"")
        .unwrap()
        .expect(409);
    assert!(refused.json().to_string().contains("auth setting"));
    guarded.stop();
    hosts::owner([&open]);
    // An owner that others cannot forward to hands over after a few leases.
    assert_eq!(open.stop(), 0);
    let flags = ["--store-lease", "10m", "--auth", "off"];
    let open = join(&homes[1], &url, "b", &flags);
    hosts::owner([&open]);
    let guarded = join(&homes[0], &url, "a", &[]);
    guarded.get("/v1/queues").expect(503);
    assert!(
        guarded
            .request("GET", "/v1/queues", &admin, b"")
            .unwrap()
            .expect(503)
            .json()
            .to_string()
            .contains("auth setting")
    );
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn hosts_speak_tls_with_each_other_and_check_the_certificate() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new(), Dirs::new()], database.url());
    let (cert, key, _) = certificate(homes[0].path(), "host");
    let (cert, key) = (cert.to_str().unwrap(), key.to_str().unwrap());
    let flags = [
        LONG_LEASE,
        ["--tls-cert", cert],
        ["--tls-key", key],
        ["--ca-file", cert],
    ]
    .concat();
    let ask = |host: &Host, command| {
        let (code, _, err) = run(
            &homes[0],
            &[command, "--url", &host.url, "--ca-file", cert],
            &[],
        );
        assert_eq!(code, 0, "{err}");
    };
    let a = join(&homes[0], &url, "a", &flags);
    ask(&a, "status");
    let b = join(&homes[1], &url, "b", &flags);
    ask(&b, "handover");
    ask(&a, "status");
    let distrustful = join(&homes[2], &url, "c", &flags[..6]);
    until("a warning", || {
        distrustful.log().contains("a CA in ca-file")
    });
}
