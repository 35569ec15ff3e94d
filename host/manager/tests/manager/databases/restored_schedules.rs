//! Scheduled runs that may already have happened before the store went back in time.

use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_manager::Clock;
use oncue_store::Store;
use oncue_store::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW};

use super::{Bank, DEAD};

const MINUTE: u64 = 60_000;

fn scheduled() -> Bank {
    let mut bank = Bank::serving(&[], &[]);
    bank.rig.define("in", &[("schedule", "* * * * *")]);
    bank
}

fn set_row(bank: &Bank, name: &str, value: Option<&'static str>) {
    let mut unit = Unit::default();
    unit.records.push(RecordChange {
        kind: RecordKind::Host,
        name: name.to_owned(),
        value: value.map(Into::into),
    });
    bank.store.commit(unit).wait().unwrap();
}

/// Starts the host again after `downtime` milliseconds.
fn restart(old: &Bank, downtime: u64) -> Bank {
    let memory = Arc::new(old.rig.memory.restarted(true));
    let (database, clock) = (old.database.clone(), Arc::clone(&old.rig.clock));
    clock.advance(downtime);
    let mut bank = Bank::over(super::config(&database), database, memory, clock);
    bank.rig.settle();
    bank
}

fn depths(bank: &mut Bank) -> (u64, u64) {
    bank.rig.advance(1_000);
    (bank.rig.depth("in"), bank.rig.depth(DEAD))
}

#[test]
fn a_schedule_of_an_earlier_release_is_guarded_only_after_a_restore() {
    for (marker, expected) in [(None, (1, 0)), (Some("9"), (0, 1))] {
        let old = scheduled();
        set_row(&old, "schedule-origin/in", None);
        set_row(&old, RESTORED_ROW, marker);
        let mut bank = restart(&restart(&old, 0), MINUTE);
        assert_eq!(depths(&mut bank), expected);
    }
}

#[test]
fn an_accepted_loss_puts_a_schedule_in_doubt_until_its_next_run() {
    let mut old = scheduled();
    old.rig.advance(MINUTE);
    assert_eq!(depths(&mut old), (1, 0));
    set_row(&old, LOSS_ACCEPTED_ROW, Some("true"));
    let mut bank = restart(&restart(&old, 0), MINUTE);
    assert_eq!(depths(&mut bank), (1, 1));
    assert_eq!(depths(&mut restart(&bank, MINUTE)), (2, 1));
}

#[test]
fn a_run_that_a_clock_correction_passes_after_a_restore_is_in_doubt() {
    let old = scheduled();
    set_row(&old, RESTORED_ROW, Some("9"));
    let mut bank = restart(&old, 0);
    let clock = &bank.rig.clock;
    clock.set(Timestamp(clock.now().0 + 10 * MINUTE));
    assert_eq!(depths(&mut bank), (0, 1));
}
