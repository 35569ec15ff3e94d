//! A shared store at both ends of a channel.

use serde_json::json;

use super::copies::{damage_blobs, large_body};
use super::database::Database;
use super::hosts::{join, owner, wait_for_followers};
use crate::host::{Dirs, Host};
use crate::wait::until;

fn connect(from: &Host, to: &str, urls: &[&str]) {
    let attributes = json!({ "url": urls, "retry-delay": "50ms" });
    from.send_json("PUT", &format!("/v1/channels/{to}"), &attributes)
        .expect(201);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn large_batches_pass_a_follower_and_the_next_owner_keeps_name_and_numbers() {
    let database = Database::start();
    let homes = [(); 3].map(|()| Dirs::new());
    let flags = [
        "--body-limit",
        "2KiB",
        "--store-lease",
        "20s",
        "--name",
        "berlin",
    ];
    let first = join(&homes[0], &database.url(), "a", &flags);
    owner([&first]);
    let unnamed = join(&homes[1], &database.url(), "b", &flags[..4]);
    let paris = homes[2].start_with(&["--name", "paris"], &[]);
    first.define_plain("orders");
    paris.define_plain("replies");
    connect(&paris, "berlin", &[&unnamed.url]);
    connect(&unnamed, "paris", &[&paris.url]);
    let exchange = |count| {
        paris.put("orders@berlin", &vec![7; 64 << 10]);
        unnamed.put("replies@paris", b"done");
        unnamed.wait_for_depth("orders", count);
        paris.wait_for_depth("replies", count);
    };
    exchange(1);
    wait_for_followers(&first, 1);
    assert_eq!(first.stop(), 0);
    owner([&unnamed]);
    exchange(2);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_copy_with_a_damaged_unconfirmed_batch_is_rebuilt() {
    let database = Database::start();
    let [home, other] = [(); 2].map(|()| Dirs::new());
    let flags = ["--store-lease", "20s", "--name", "paris"];
    let paris = join(&home, &database.url(), "a", &flags);
    owner([&paris]);
    let berlin = other.start_with(&["--name", "berlin"], &[]);
    berlin.define_plain("orders");
    connect(&paris, "berlin", &[&berlin.url]);
    paris.put("orders@berlin", b"first");
    paris.wait_for_depth("to.berlin", 0);
    berlin.freeze();
    paris.put("orders@berlin", &large_body());
    until("a batch in doubt", || {
        paris.get("/v1/channels/berlin").json()["in-doubt"].is_object()
    });
    assert_eq!(paris.stop(), 0);
    damage_blobs(&home);

    let paris = join(&home, &database.url(), "a", &flags);
    owner([&paris]);
    berlin.signal("CONT");
    paris.wait_for_depth("to.berlin", 0);
    assert_eq!(berlin.depth("orders"), 2);
    let log = paris.log();
    assert!(log.contains("giving up the store"), "{log}");
    assert!(!log.contains("restore a backup"), "{log}");
    until("the alarm about the failover", || {
        let alarms = paris.get("/v1/alarms").json().to_string();
        alarms.contains("unplanned-takeover") && alarms.contains("[owner-failed]")
    });
}
