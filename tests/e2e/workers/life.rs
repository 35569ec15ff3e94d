//! Starting and stopping workers and hosts, including while they are busy.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use serde_json::json;

use super::process::Worker;
use super::{QUICK, drop_for_workers, handled, shared_cache, wait_for_text};
use crate::closed_port;
use crate::host::{Dirs, Host};
use crate::wait::until;
use crate::web::Web;

/// Puts a message whose handler waits until `web` releases it.
fn hold(host: &Host, web: &Web) -> String {
    let id = host.put("http-client", format!("{}/hold", web.origin()).as_bytes());
    until("the handler's request", || web.held() == 1);
    id
}

#[test]
fn calls_on_a_worker_keep_to_their_grants_and_are_finished_when_either_side_stops() {
    let (home, other) = (Dirs::new(), Web::start());
    let webs = [(); 3].map(|()| Web::start());
    let granted = json!(webs.each_ref().map(Web::origin)).to_string();
    drop_for_workers(
        &home,
        "http-client",
        &[("[\"http://127.0.0.1:8080\"]", &granted)],
    );
    let host = home.start_with(&QUICK, &[("ONCUE_WORKER_TIMEOUT", "5m")]);
    host.define_plain("http-client.out");
    host.wait_for_plugin("http-client", "ready");
    let start = |deadline| {
        Worker::start(
            &host.url,
            "w",
            &[
                "--cache",
                shared_cache(&home),
                "--shutdown-deadline",
                deadline,
            ],
        )
    };

    let worker = start("5m");
    let record = handled(
        &host,
        "http-client",
        format!("{}/hello", other.origin()).as_bytes(),
    );
    assert_eq!(
        record["cost"]["refused"][0]["what"],
        format!("request {}", other.origin())
    );
    assert_eq!(other.requests(), []);
    hold(&host, &webs[0]);
    worker.signal("TERM");
    wait_for_text(&host, "/v1/workers", "\"draining\"");
    webs[0].release();
    assert_eq!(worker.wait().0, 0);
    assert_eq!(host.depth("http-client.out"), 2);
    wait_for_text(&host, "/v1/workers", "\"left\"");

    // Past the deadline the message is handed back, long before the host would miss the worker.
    let worker = start("10ms");
    let id = hold(&host, &webs[1]);
    assert_eq!(worker.stop(), 0);
    until("the message to be back", || {
        host.message("http-client", &id)["state"] == "ready"
    });
    assert_eq!(host.message("http-client", &id)["backout-count"], 0);
    webs[1].release();

    let _worker = start("5m");
    hold(&host, &webs[2]);
    host.signal("TERM");
    until("the host to drain", || host.get("/readyz").status == 503);
    webs[2].release();
    let (code, log) = host.wait();
    assert!(code == 0 && log.contains("all tasks finished"), "{log}");
    assert_eq!(home.start_with(&QUICK, &[]).depth("http-client.out"), 4);
}

#[test]
fn a_worker_waits_for_its_host_and_tells_the_service_manager() {
    let home = Dirs::new();
    let host = home.start_with(
        &QUICK,
        &[("ONCUE_RATE_LIMIT", "1"), ("ONCUE_BODY_LIMIT", "16")],
    );
    host.freeze();
    let path = home.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let told = |wanted: &str| {
        let mut text = [0; 1024];
        while !text.starts_with(wanted.as_bytes()) {
            socket.recv(&mut text).expect(wanted);
        }
    };
    let urls = format!("{},{}", closed_port::url(), host.url);
    let worker = Worker::spawn(Worker::command(&urls, "w", &[]).env("NOTIFY_SOCKET", &path));
    told("STATUS=waiting");
    host.signal("CONT");
    told("READY=1");
    worker.signal("TERM");
    told("STOPPING=1");
    let (code, log) = worker.wait();
    assert!(code == 0 && !log.contains("rate-limit"), "{log}");
}

#[test]
fn a_worker_goes_on_exchanging_while_its_only_thread_computes() {
    let home = Dirs::new();
    drop_for_workers(&home, "spins", &[("20 M", "900 G"), ("\"5s\"", "\"1m\"")]);
    let host = home.start_with(&QUICK, &[("ONCUE_WORKER_TIMEOUT", "2s")]);
    host.wait_for_plugin("spins", "ready");
    let _worker = Worker::start(
        &host.url,
        "w",
        &["--cache", shared_cache(&home), "--threads", "1"],
    );
    host.put("spins", b"");
    let figure = |name: &str| {
        host.get("/v1/workers").json()["workers"][1][name]
            .as_u64()
            .unwrap()
    };
    until("the task", || figure("running") == 1);
    let before = figure("exchanges");
    until("more exchanges", || figure("exchanges") > before + 2);
    assert_eq!((figure("threads"), figure("running")), (1, 1));
}
