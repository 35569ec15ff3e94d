//! An operator's copies and removals of messages whose transaction may have committed.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::unit_of_work::Unit;
use oncue_manager::api::{DeadLetterFilter, Edit, OriginalAction};
use oncue_store::Store as _;
use oncue_store::memory::MemoryStore;

use super::doubts::crashed;
use super::{Bank, DEAD, LEDGER};
use crate::values::{name, stored_put};

/// Returns a restored bank with one ordinary dead letter from before the restore.
fn restored() -> Bank {
    let mut original = Bank::new();
    original.rig.put("out", "a");
    let header = original.rig.browse("out")[0].message.header.clone();
    let memory = Arc::new(MemoryStore::new(2, 1 << 30));
    while memory.next_id().sequence <= header.id.sequence {}
    let (database, clock) = (original.database.clone(), Arc::clone(&original.rig.clock));
    let mut bank = Bank::over(super::config(&database), database, memory, clock);
    bank.define(LEDGER);
    bank.rig.define("in", &[]);
    let reason = DeadLetterReason::Rejected;
    let record = DeadLetter::of_channel(reason, name("in"), String::new(), header.put_time);
    let mut put = stored_put(DEAD, header, "a");
    put.dead_letter = Some(record);
    let unit = Unit {
        puts: vec![put],
        ..Unit::default()
    };
    bank.store.commit(unit).wait().unwrap();
    bank.rig.advance(1_000);
    bank
}

#[test]
fn a_restored_dead_letter_is_resent_or_discarded_only_after_acceptance() {
    let mut bank = restored();
    let (handle, dead) = (bank.rig.handle.clone(), name(DEAD));
    let letter = bank.rig.browse(DEAD).remove(0).message;
    let (all, fix) = (DeadLetterFilter::default(), "accept-restore=00000002");
    let copy = handle.messages().copy_of(&dead, &letter, Edit::default());
    assert!(copy.is_err_and(|error| error.message.contains(fix)));
    let discarded = bank.rig.ask(handle.dead_letters().discard(&dead, &all));
    assert!(discarded.is_err_and(|error| error.message.contains(fix)));

    bank.define(&[("accept-restore", "00000002")]);
    let copy = handle.messages().copy_of(&dead, &letter, Edit::default());
    assert!(copy.is_ok());
    let discarded = bank.rig.ask(handle.dead_letters().discard(&dead, &all));
    assert_eq!(discarded.unwrap().done, 1);
}

#[test]
fn a_message_in_doubt_is_not_resent_but_its_neighbour_is() {
    let mut bank = crashed();
    let (handle, queue) = (bank.rig.handle.clone(), name("in"));
    let doubtful = bank.rig.browse("in").remove(0).message;
    let copy = (handle.messages()).copy_of(&queue, &doubtful, Edit::default());
    assert!(copy.is_err_and(|error| error.message.contains("may have committed")));

    bank.rig.put("out", "b");
    let other = bank.rig.browse("out").remove(0).message;
    let copy = (handle.messages()).copy_of(&name("out"), &other, Edit::default());
    assert!(copy.is_ok());
}

#[test]
fn acceptance_does_not_allow_a_resend_that_would_bypass_the_inbox() {
    let refused = Err(Code::MessageInUse);
    for (served, to, expected) in [
        ("in", "in", refused),
        ("in", "retry", refused),
        ("other", "other", refused),
        ("other", "in", Ok(())),
    ] {
        let mut bank = restored();
        bank.rig.define("retry", &[]);
        bank.rig.plugin("teller", super::GRANTS, &[(served, &[])]);
        bank.define(&[("accept-restore", "00000002")]);
        let (handle, dead) = (bank.rig.handle.clone(), name(DEAD));
        let letter = bank.rig.browse(DEAD).remove(0).message;
        let edit = Edit {
            to: Some(name(to)),
            ..Edit::default()
        };
        let (messages, remove) = (handle.messages(), OriginalAction::Remove);
        let copy = messages.copy_of(&dead, &letter, edit).unwrap();
        let resent = (bank.rig).ask(messages.resend(&dead, &letter, copy, remove, None));
        assert_eq!(resent.map(drop).map_err(|it| it.code), expected, "{to}");
        assert_eq!(bank.rig.depth(DEAD), u64::from(expected.is_err()));
    }
}
