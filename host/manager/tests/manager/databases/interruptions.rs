//! The warning about a database failure that interrupts a unit of work.

use oncue_manager::contract::database::simulated::CommitFault;
use pollster::block_on;

use super::{Bank, query};
use crate::logged::logged;

const WARNING: &str = "a database failure interrupted";

/// A part of the simulated database's full error that its summary omits.
const DETAIL: &str = "simulated.invalid";

#[test]
fn a_failed_begin_is_logged_with_the_full_error() {
    let lines = logged(WARNING, || {
        let mut bank = Bank::serving(&[], &[]);
        bank.put(&["a"]);
        bank.database.set_down(true);
        bank.run();
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].contains(DETAIL), "{lines:?}");
}

#[test]
fn lost_commits_are_logged_at_most_once_a_minute() {
    for (pause, expected) in [(0, 1), (60, 2)] {
        let lines = logged(WARNING, || {
            let mut bank = Bank::serving(&[], &[("backoff.max", "1s")]);
            for payment in ["a", "b"] {
                bank.database.fail_commit(CommitFault::RequestLost);
                bank.put(&[payment]);
                bank.pass(10 + pause);
            }
            bank.assert_booked(&["a", "b"]);
        });
        assert_eq!(lines.len(), expected, "{lines:?}");
        assert!(lines[0].contains(DETAIL), "{lines:?}");
    }
}

#[test]
fn a_secret_in_the_logged_error_is_masked() {
    let lines = logged(WARNING, || {
        let mut bank = Bank::serving(&[], &[]);
        bank.put(&["a"]);
        let task = bank.rig.next_task();
        task.hide(vec![("key".to_owned(), DETAIL.to_owned())]);
        block_on(query(&task, "disconnect")).unwrap_err();
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].contains("[secret key]"), "{lines:?}");
    assert!(!lines[0].contains(DETAIL), "{lines:?}");
}
