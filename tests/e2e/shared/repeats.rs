//! A forwarded put is retried after the conditions have changed.

use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::json;

use super::database::Database;
use super::forwarding::{address, pipe};
use super::hosts::{join, owner};
use crate::auth::{ask, token};
use crate::host::{Dirs, Host};
use crate::wait::until;

/// Stands before the owner. A route's answer that finds the gate locked is lost once it opens.
fn gated_relay(listener: TcpListener, owner: &Host) -> Arc<Gate> {
    let (owner, gate) = (address(owner).to_owned(), Arc::new(Gate::default()));
    let shared = Arc::clone(&gate);
    thread::spawn(move || {
        while let (Ok((near, _)), Ok(far)) = (listener.accept(), TcpStream::connect(&owner)) {
            let gate = Arc::clone(&shared);
            pipe(&near, &far, |_| false);
            pipe(&far, &near, move |answer| {
                let is_lost = String::from_utf8_lossy(answer).contains("oncue-request-id")
                    && gate.is_armed.swap(false, Ordering::SeqCst);
                if is_lost {
                    drop(gate.lock.lock());
                }
                is_lost
            });
        }
    });
    gate
}

#[derive(Default)]
struct Gate {
    is_armed: AtomicBool,
    lock: Mutex<()>,
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_stored_put_is_neither_doubled_nor_refused_after_a_change_of_window_or_tokens() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("http://{}", relay.local_addr().unwrap());
    let flags = ["--store-lease", "5s", "--advertise", &advertised];
    let a = join(&homes[0], &url, "a", &flags);
    owner([&a]);
    let gate = gated_relay(relay, &a);
    let b = join(&homes[1], &url, "b", &flags[..2]);
    let put_around = |key: &str, change: &mut dyn FnMut()| {
        let headers = [("idempotency-key", key)];
        thread::scope(|scope| {
            let closed = gate.lock.lock().unwrap();
            gate.is_armed.store(true, Ordering::SeqCst);
            let put = scope.spawn(|| {
                let answer = b.request("POST", "/v1/queues/q/messages", &headers, b"one");
                answer.unwrap().json()
            });
            until("the answer", || !gate.is_armed.load(Ordering::SeqCst));
            change();
            drop(closed);
            put.join().unwrap()
        })
    };
    let window = |time: &str| a.define("q", json!({ "idempotency-window": time }));
    window("0s");
    assert!(put_around("1", &mut || window("10m"))["id"].is_string());
    assert_eq!(
        put_around("2", &mut || window("0s"))["code"],
        "commit-unknown"
    );
    let mut admin = String::new();
    let answer = put_around("3", &mut || {
        admin = token(&homes[0], &["ops", "--role", "admin"]);
        until("the token to hold", || a.get("/v1/queues").status == 401);
    });
    assert_eq!(answer["code"], "commit-unknown");
    assert_eq!(ask(&a, &admin, "GET", "/v1/queues/q").json()["depth"], 3);
}
