//! Tests in which a process dies, or its disk fails, at a fail point. The child process is this
//! test binary, started for a single test. It prints the result of each commit to its standard
//! output.

#![cfg(feature = "fail-points")]

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use oncue_core::message::{MessageId, Sequence};
use oncue_core::unit_of_work::{OwnerId, Unit};
use oncue_store::embedded::EmbeddedOptions;
use oncue_store::{CommitError, StopReason, Store, Take};

use super::{At, new_home, open, options};
use crate::rig::{Rig, ids, next, queue, remove, settle};

/// The environment variable that passes the store's path to [`the_other_process`], which does
/// nothing without it.
const HOME: &str = "ONCUE_CONTRACT_CRASH_HOME";

/// The number of puts that the child process commits, one at a time. After every third put it
/// removes a message.
const PUTS: u64 = 30;

/// The commit results that the child process reported.
#[derive(Debug, Default)]
struct Ledger {
    put: Vec<MessageId>,
    removed: Vec<MessageId>,
    /// The puts whose outcome is unknown.
    doubtful: Vec<MessageId>,
    refused: Vec<String>,
    stopped: String,
    ended: bool,
}

/// Runs the child process with a fail point enabled, until it dies or finishes.
fn run(home: &Path, fail_point: &str) -> Ledger {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "embedded::crash::the_other_process",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(HOME, home)
        .env("ONCUE_FAIL_POINT", fail_point)
        .env("RUST_BACKTRACE", "0")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut ledger = Ledger::default();
    for line in text.lines() {
        let Some((word, rest)) = line.split_once(' ') else {
            continue;
        };
        match word {
            "PUT" => ledger.put.push(rest.parse().unwrap()),
            "REMOVED" => ledger.removed.push(rest.parse().unwrap()),
            "DOUBTFUL" => ledger.doubtful.push(rest.parse().unwrap()),
            "REFUSED" => ledger.refused.push(rest.to_owned()),
            "STOPPED" => rest.clone_into(&mut ledger.stopped),
            "ENDED" => ledger.ended = true,
            _ => {}
        }
    }
    assert!(
        !ledger.put.is_empty(),
        "the other process did nothing: {output:?}"
    );
    ledger
}

/// Acts as the child process of the crash tests. It does nothing when run on its own.
#[test]
#[expect(clippy::print_stdout, reason = "the ledger")]
fn the_other_process() {
    let Some(home) = std::env::var_os(HOME) else {
        return;
    };
    let rig = Rig::new(At(
        home.into(),
        EmbeddedOptions {
            layer_bytes: 1200,
            ..options()
        },
    ));
    let q = queue("q");
    let say = |word: &str, what: &dyn std::fmt::Display| println!("\n{word} {what}");
    for n in 0..PUTS {
        let put = rig.draft(&q).into_put();
        let id = put.header.id;
        match rig.commit(Unit {
            puts: vec![put],
            ..Unit::default()
        }) {
            Ok(_) => say("PUT", &id),
            Err(error @ CommitError::Unknown(_)) => {
                say("DOUBTFUL", &id);
                say("REFUSED", &error);
            }
            Err(error) => say("REFUSED", &error),
        }
        if n % 3 == 2 {
            let owner = rig.owner();
            for id in rig.take_ids(&q, owner, 1) {
                match rig.settle(owner, &q, id, remove()) {
                    Ok(_) => say("REMOVED", &id),
                    Err(error) => say("REFUSED", &error),
                }
            }
        }
        if let Some(why) = rig.store().status().stopped {
            say("STOPPED", &format!("{why:?}"));
        }
        // Wait, or a fast process would exit before the disk guard has checked the disk again.
        let timeout = Instant::now() + Duration::from_secs(30);
        while rig.store().status().stopped == Some(StopReason::Full) && Instant::now() < timeout {
            std::thread::yield_now();
        }
    }
    say("ENDED", &"well");
}

/// Creates a store directory with one queue.
fn home() -> tempfile::TempDir {
    let home = new_home();
    let store = open(home.path());
    let records = vec![crate::rig::record(&queue("q"), Some("definition"))];
    store
        .commit(Unit {
            records,
            ..Unit::default()
        })
        .wait()
        .unwrap();
    store.close();
    home
}

/// Returns the ids of all messages in the store, in order.
fn everything(home: &Path) -> Vec<MessageId> {
    let store = open(home);
    let taken = store
        .take(&Take {
            max: 1000,
            ..next(&queue("q"), OwnerId(1))
        })
        .unwrap();
    ids(&taken)
}

/// Asserts that every acknowledged put is present and every acknowledged removal is not, allowing
/// for one removal that was in progress.
fn audit(home: &Path, ledger: &Ledger) {
    let there = everything(home);
    for id in &ledger.removed {
        assert!(!there.contains(id), "{id} was removed and is back");
    }
    let expected = expected(ledger);
    let lost: Vec<_> = expected.iter().filter(|id| !there.contains(id)).collect();
    assert!(
        lost.is_empty() || lost == [&expected[0]],
        "{lost:?} were acknowledged and are gone: {ledger:?}"
    );
}

/// Returns the ids of the messages that were put and not removed.
fn expected(ledger: &Ledger) -> Vec<MessageId> {
    ledger
        .put
        .iter()
        .filter(|id| !ledger.removed.contains(id))
        .copied()
        .collect()
}

#[test]
fn death_before_and_after_the_sync_loses_nothing_that_was_answered() {
    for point in ["commit.before-sync.abort", "commit.after-sync.abort"] {
        // The fail point is first passed when the store opens, and next by the first put.
        for count in [3, 7, 20] {
            let home = home();
            let ledger = run(home.path(), &format!("{point}:{count}"));
            assert!(!ledger.ended, "{point}:{count} did not act");
            audit(home.path(), &ledger);
        }
    }
}

#[test]
fn death_with_a_message_in_flight_gives_it_back() {
    let home = home();
    let ledger = run(home.path(), "take.after-hold.abort:3");
    assert!(!ledger.ended);
    let there = everything(home.path());
    assert_eq!(there, expected(&ledger));
    assert!(open_unclean(home.path()));
}

fn open_unclean(home: &Path) -> bool {
    open(home).recovered().unclean
}

#[test]
fn a_write_into_a_full_disk_refuses_that_put_and_the_store_goes_on_in_the_same_process() {
    let home = home();
    let ledger = run(home.path(), "commit.write.enospc:5");
    assert!(ledger.ended, "{ledger:?}");
    assert_eq!(ledger.doubtful, []);
    let full = ledger
        .refused
        .iter()
        .filter(|text| text.contains("[store-full]"))
        .count();
    assert!(full >= 1 && full == ledger.refused.len(), "{ledger:?}");
    assert!(ledger.put.len() > 5, "the store did not go on: {ledger:?}");
    assert_eq!(everything(home.path()), expected(&ledger));
}

#[test]
fn death_at_any_step_of_a_fold_loses_nothing_and_brings_nothing_back() {
    for point in ["fold.keyspace.abort", "log.cut.abort", "log.roll.abort"] {
        for count in 2..8 {
            let home = home();
            let ledger = run(home.path(), &format!("{point}:{count}"));
            assert!(!ledger.ended, "{point}:{count} did not act");
            audit(home.path(), &ledger);
        }
    }
}

#[test]
fn a_failed_sync_stops_writing_says_so_and_a_restart_reads_back_what_is_there() {
    let home = home();
    let ledger = run(home.path(), "commit.sync.fail:6");
    assert!(ledger.ended);
    assert_eq!(ledger.stopped, format!("{:?}", StopReason::SyncFailed));
    assert!(ledger.refused[0].contains("[commit-unknown]"), "{ledger:?}");
    assert!(
        ledger.refused[1..]
            .iter()
            .all(|text| text.contains("[store-stopped]")),
        "{ledger:?}"
    );
    audit(home.path(), &ledger);
    // The store accepts writes again.
    let store = open(home.path());
    let taken = store.take(&next(&queue("q"), OwnerId(1))).unwrap();
    let settles = vec![settle(&queue("q"), taken[0].header.id, remove())];
    let unit = Unit {
        owner: Some(OwnerId(1)),
        settles,
        ..Unit::default()
    };
    store.commit(unit).wait().unwrap();
}

#[test]
fn sequences_do_not_repeat_after_a_death() {
    let home = home();
    let mut last = Sequence(0);
    for _ in 0..3 {
        let ledger = run(home.path(), "commit.after-sync.abort:9");
        assert!(ledger.put[0].sequence > last);
        last = ledger.put.last().unwrap().sequence;
    }
}
