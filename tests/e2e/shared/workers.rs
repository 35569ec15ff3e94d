//! Workers of a shared store.

use super::database::Database;
use super::hosts::{start, wait_for_followers};
use super::plugins::STEADY;
use crate::workers::process::Worker;
use crate::workers::{drop_for_workers, handled, shared_cache};

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_worker_works_through_a_follower_and_goes_on_with_the_next_owner() {
    let database = Database::start();
    let flags = [&STEADY[..], &["--body-limit", "200", "--fuel", "1000 G"]].concat();
    let (homes, [a, b]) = start(&database.url(), &flags);
    drop_for_workers(&homes[0], "echo", &[]);
    a.define_plain("echo.out");
    a.wait_for_plugin("echo", "ready");
    wait_for_followers(&a, 1);
    let urls = format!("{},{}", b.url, a.url);
    let worker = Worker::start(&urls, "w", &["--cache", shared_cache(&homes[0])]);
    handled(&a, "echo", b"forwarded");
    assert!(!worker.log().contains("failed"));
    a.post("/v1/handover", b"").expect(200);
    handled(&b, "echo", b"handed over");
    wait_for_followers(&b, 1);
    assert_eq!(b.stop(), 0);
    handled(&a, "echo", b"by the other host");
    assert_eq!(a.depth("echo.out"), 3);
}
