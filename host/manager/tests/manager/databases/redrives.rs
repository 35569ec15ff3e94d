//! Redrives of committed puts that became dead letters.

use oncue_core::outcome::CallEnd;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::port::PutOptions;
use oncue_store::MessageState;
use pollster::block_on;

use super::{Bank, DEAD, GRANTS, query};
use crate::values::{name, request};

fn keyed(key: &str, delay: Option<u64>, group: Option<&str>) -> PutOptions {
    PutOptions {
        idempotency_key: Some(key.to_owned()),
        delay,
        group: group.map(str::to_owned),
        ..PutOptions::default()
    }
}

/// Returns a bank with one dead letter per put, because `out` was missing at the commit.
fn undelivered(puts: &[PutOptions]) -> Bank {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a"]);
    let (task, handle) = (bank.rig.next_task(), bank.rig.handle.clone());
    bank.rig.got(&task);
    block_on(query(&task, "insert a")).unwrap().unwrap();
    for options in puts {
        task.put(request("out", "a", options.clone())).unwrap();
    }
    (bank.rig.ask(handle.queues().delete(name("out"), false))).unwrap();
    bank.rig.end(&task, CallEnd::Ok);
    assert_eq!(bank.rig.browse(DEAD).len(), puts.len());
    bank.rig.define("out", &[]);
    bank
}

/// Returns how many dead letters were redriven, and how many stayed.
fn redrive(bank: &mut Bank) -> (u64, u64) {
    let (handle, dead) = (bank.rig.handle.clone(), name(DEAD));
    let all = DeadLetterFilter {
        include_unchecked: true,
        ..DeadLetterFilter::default()
    };
    let result = (bank.rig.ask(handle.dead_letters().redrive(&dead, &all))).unwrap();
    (result.done, result.stayed)
}

#[test]
fn a_redrive_restores_the_delay_and_records_the_key() {
    for delay in [None, Some(5_000)] {
        let mut bank = undelivered(&[keyed("k", delay, None)]);
        assert_eq!(redrive(&mut bank), (1, 0));
        let is_ready = bank.rig.browse("out")[0].state == MessageState::Ready;
        assert_eq!(is_ready, delay.is_none());
        bank.rig.put_with("out", "a", keyed("k", delay, None));
        assert_eq!(bank.rig.depth("out"), 1);
    }
}

#[test]
fn a_redrive_leaves_a_duplicate_but_delivers_a_different_message() {
    for (body, expected) in [("a", (0, 1)), ("b", (1, 0))] {
        let mut bank = undelivered(&[keyed("k", None, None)]);
        bank.rig.put_with("out", body, keyed("k", None, None));
        assert_eq!(redrive(&mut bank), expected);
    }
}

#[test]
fn a_group_stays_until_its_delayed_dead_letter_is_due() {
    let group = Some("g");
    let mut bank = undelivered(&[keyed("1", Some(5_000), group), keyed("2", None, group)]);
    assert_eq!(redrive(&mut bank), (0, 2));
    bank.rig.advance(6_000);
    assert_eq!(redrive(&mut bank), (2, 0));
}
