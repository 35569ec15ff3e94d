//! `oncue serve --paused` on a shared store.

use super::database::Database;
use super::hosts::{self, join};
use crate::host::{Dirs, Host};
use crate::wait::until;

fn is_paused(host: &Host) -> bool {
    host.get("/v1/status").expect(200).json()["paused"] == true
}

fn hand_over(from: &Host, to: &Host) {
    hosts::wait_for_followers(from, 1);
    from.post("/v1/handover", b"").expect(200);
    hosts::owner([to]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_paused_flag_applies_only_when_the_host_first_becomes_the_owner() {
    let database = Database::start();
    let url = database.url();
    let (_homes, [a]) = hosts::start(&url, &["--store-lease", "60s"]);
    let home = Dirs::new();
    let b = join(&home, &url, "b", &["--store-lease", "60s", "--paused"]);
    assert!(!is_paused(&a));
    until("the warning", || {
        b.log().contains("--paused has not taken effect")
    });

    hand_over(&a, &b);
    assert!(is_paused(&b));
    b.post("/v1/resume", &[]).expect(200);

    hand_over(&b, &a);
    hand_over(&a, &b);
    assert!(!is_paused(&b));
}
