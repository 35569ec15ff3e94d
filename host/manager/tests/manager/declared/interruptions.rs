//! Deletions and purges during a crash, or while the store is stalled or full.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::Integer;
use oncue_core::declared::Declaration;
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, SkipReason};
use oncue_manager::contract::consumer::{Ending, Outcome, Subscribe};
use oncue_manager::contract::declared::{Connection, DeleteIf};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::{ApiError, ManagerConfig, ManualClock};
use oncue_store::Store as _;
use oncue_store::faulty::Faulty;
use oncue_store::memory::MemoryStore;

use super::{TO_DEFAULT, create, dead_letters_to, declare, is_stored, new_queue};
use crate::rig::Rig;
use crate::subscriptions::{deliveries, open};
use crate::values::{name, plain};

#[test]
fn a_restart_finishes_a_deletion_that_a_transaction_relied_on() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "q", &[]);
    rig.put("q", "a");
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    let mut receiver = open(&mut rig);
    receiver.get(&queue, false).unwrap().unwrap();
    receiver.settle(1, false, Outcome::Ack).unwrap();
    store.stall();
    let mut deletion = Box::pin(handle.declared().delete(&queue, DeleteIf::default(), &by));
    assert!(rig.poll(&mut deletion).is_none());
    rig.settle();
    let mut commit = Box::pin(receiver.commit_routed(Vec::new(), None));
    rig.settle();
    assert!(rig.poll(&mut commit).is_none());
    assert!(store.resume_one());
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_second_purge_waits_for_the_first() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "q", &[]);
    rig.put("q", "a");
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    store.stall();
    let mut first = Box::pin(handle.declared().purge(&queue, &by));
    let mut second = Box::pin(handle.declared().purge(&queue, &by));
    assert!(rig.poll(&mut first).is_none());
    assert!(rig.poll(&mut second).is_none());
    store.resume();
    assert_eq!(rig.ask(first).unwrap(), 1);
    assert_eq!(rig.ask(second).unwrap(), 0);
}

/// Purges `q`, and advances the clock for as long as the purge waits.
fn purge(rig: &mut Rig) -> Result<u64, ApiError> {
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    let mut purge = Box::pin(handle.declared().purge(&queue, &by));
    loop {
        match rig.poll(&mut purge) {
            Some(result) => return result,
            None => rig.advance(1_000),
        }
    }
}

#[test]
fn a_purge_on_a_full_store_succeeds_only_once_a_restart_cannot_return_the_overflow() {
    let memory = Arc::new(MemoryStore::new(1, 1 << 30));
    let store = Arc::new(Faulty::new(memory.clone()));
    let clock = Arc::new(ManualClock::new(Timestamp(1_000_000)));
    let mut rig = Rig::over(ManagerConfig::default(), store.clone(), memory, clock);
    declare(&mut rig, "dead", &[]);
    let limit = ("x-max-length", Integer(1));
    declare(&mut rig, "q", &[TO_DEFAULT, dead_letters_to("dead"), limit]);
    rig.put("q", "overflow");
    let handle = rig.handle.clone();
    let mut put = Box::pin(handle.put(vec![plain("q", "ready")], None));
    rig.poll(&mut put).unwrap().unwrap();
    store.set_full(true);
    let error = purge(&mut rig).unwrap_err();
    assert_eq!((error.code, error.changed_messages), (Code::StoreFull, 1));
    store.set_full(false);
    assert_eq!(purge(&mut rig).unwrap(), 0);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(rig.depth("q"), 0);
    assert_eq!(rig.bodies("dead"), ["overflow"]);
}

#[test]
fn a_full_store_keeps_a_rejected_message_of_an_auto_delete_queue() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "dead", &[]);
    let arguments = [TO_DEFAULT, dead_letters_to("dead")];
    let declaration = Declaration::new(true, false, true, arguments).unwrap();
    create(
        &mut rig,
        new_queue("q", declaration, &Connection::default()),
    )
    .unwrap();
    put_keyed(&mut rig, "a", None);
    let mut receiver = open(&mut rig);
    receiver.subscribe(Subscribe::new(name("q"), 0)).unwrap();
    assert_eq!(deliveries(&mut rig, &mut receiver).len(), 1);
    store.set_full(true);
    receiver.settle(1, false, Outcome::Reject).unwrap();
    receiver.flush();
    receiver.close(Ending::Lost);
    // The rejection is committed by a spawned task, which `advance` does not run.
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    for _ in 0..10 {
        rig.advance(100);
    }
    assert!(!is_stored(&rig, "q"));
    assert_eq!(rig.bodies("oncue.dead-letter"), ["a"]);
    store.set_full(false);
    declare(&mut rig, "q", &[]);
    put_keyed(&mut rig, "a", None);
    assert_eq!(redrive(&mut rig, true), [SkipReason::Duplicate]);
}

#[test]
fn a_loss_on_a_full_store_is_still_reported_after_a_restart() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "q", &[TO_DEFAULT, dead_letters_to("missing")]);
    rig.put("q", "a");
    store.set_full(true);
    rig.advance(2_000);
    let mut receiver = open(&mut rig);
    receiver.get(&name("q"), false).unwrap().unwrap();
    receiver.settle(1, false, Outcome::Reject).unwrap();
    receiver.flush();
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    for _ in 0..5 {
        rig.advance(1_000);
    }
    assert!(rig.alarm("messages-dropped").is_some());
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    for _ in 0..5 {
        rig.advance(1_000);
    }
    assert!(rig.alarm("messages-dropped").is_some());
}

#[test]
fn a_resumed_deletion_saves_the_deliveries_that_may_have_been_rejected() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "q", &[TO_DEFAULT]);
    rig.put("q", "a");
    rig.put("q", "b");
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    let mut receiver = open(&mut rig);
    receiver.get(&queue, false).unwrap().unwrap();
    receiver.note_unread_outcomes();
    store.stall();
    let mut deletion = Box::pin(handle.declared().delete(&queue, DeleteIf::default(), &by));
    assert!(rig.poll(&mut deletion).is_none());
    rig.settle();
    assert!(store.resume_one());
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    assert!(!is_stored(&rig, "q"));
    assert_eq!(rig.bodies("oncue.dead-letter"), ["a"]);
}

#[test]
fn a_start_saves_a_non_durable_queue_only_if_it_has_a_dead_letter_exchange() {
    let (mut rig, _store) = Rig::faulty();
    for (queue, arguments) in [("saved", vec![TO_DEFAULT]), ("plain", vec![])] {
        let declaration = Declaration::new(false, false, false, arguments).unwrap();
        let new = new_queue(queue, declaration, &Connection::default());
        create(&mut rig, new).unwrap();
        rig.put(queue, queue);
    }
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    assert!(!is_stored(&rig, "saved") && !is_stored(&rig, "plain"));
    assert_eq!(rig.bodies("oncue.dead-letter"), ["saved"]);
}

#[test]
fn a_deletion_that_saves_every_message_reports_no_loss() {
    let (mut rig, _store) = Rig::faulty();
    let declaration = Declaration::new(true, false, true, [TO_DEFAULT]).unwrap();
    let queue = new_queue("q", declaration, &Connection::default());
    create(&mut rig, queue).unwrap();
    rig.put("q", "a");
    let mut receiver = open(&mut rig);
    receiver.subscribe(Subscribe::new(name("q"), 0)).unwrap();
    assert_eq!(deliveries(&mut rig, &mut receiver).len(), 1);
    receiver.note_unread_outcomes();
    receiver.close(Ending::Lost);
    for _ in 0..5 {
        rig.advance(1_000);
    }
    assert_eq!(rig.bodies("oncue.dead-letter"), ["a"]);
    assert!(rig.alarm("messages-dropped").is_none());
}

/// Creates the exclusive queue `q` with a dead-letter exchange, and returns its connection.
fn exclusive_with_exchange(rig: &mut Rig) -> Connection {
    let declaration = Declaration::new(false, true, false, [TO_DEFAULT]).unwrap();
    let owner = Connection::default();
    create(rig, new_queue("q", declaration, &owner)).unwrap();
    owner
}

#[test]
fn a_stop_saves_the_message_of_an_exclusive_queue_with_its_delay() {
    let (mut rig, store) = Rig::faulty();
    let owner = exclusive_with_exchange(&mut rig);
    let options = PutOptions {
        delay: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "later", options);
    let now = rig.handle.now();
    rig.handle.stop_was_asked();
    drop(rig.handle.declared().close(&owner));
    rig.advance(100);
    let saved = store
        .earliest(&name("oncue.dead-letter"), 1, 1 << 20)
        .unwrap();
    let record = saved[0].message.dead_letter.as_ref().unwrap();
    assert_eq!(record.due_after(now), Some(now.after(60_000)));
}

#[test]
fn saving_a_whole_queue_leaves_a_full_store_room_for_removals() {
    let (mut rig, store) = Rig::faulty();
    let owner = exclusive_with_exchange(&mut rig);
    for _ in 0..600 {
        rig.put("q", "m");
    }
    rig.handle.stop_was_asked();
    store.set_full(true);
    drop(rig.handle.declared().close(&owner));
    for (is_full, saved) in [(true, 500), (false, 600)] {
        store.set_full(is_full);
        (0..3).for_each(|_| rig.advance(1_000));
        assert_eq!(rig.depth("oncue.dead-letter"), saved);
    }
}

/// Puts `key` to `q`, as both body and idempotency key.
fn put_keyed(rig: &mut Rig, key: &str, group: Option<&str>) {
    let options = PutOptions {
        idempotency_key: Some(key.to_owned()),
        group: group.map(str::to_owned),
        ..PutOptions::default()
    };
    rig.put_with("q", key, options);
}

/// Redrives all dead letters, and returns the reasons for which some stayed.
fn redrive(rig: &mut Rig, include_unchecked: bool) -> Vec<SkipReason> {
    let filter = DeadLetterFilter {
        include_unchecked,
        ..DeadLetterFilter::default()
    };
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let done = rig.ask(handle.dead_letters().redrive(&dead, &filter));
    done.unwrap().skips_by_reason().into_keys().collect()
}

/// Returns a host whose start has deleted `q`, and saved its keyed messages 1, 2 and 3.
fn with_saved_keys(group: Option<&str>) -> Rig {
    let (mut rig, _store) = Rig::faulty();
    exclusive_with_exchange(&mut rig);
    for key in ["1", "2", "3"] {
        put_keyed(&mut rig, key, group);
    }
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    rig
}

#[test]
fn a_redrive_skips_a_saved_message_whose_put_was_repeated() {
    let mut rig = with_saved_keys(None);
    declare(&mut rig, "q", &[]);
    put_keyed(&mut rig, "2", None);
    assert_eq!(redrive(&mut rig, true), [SkipReason::Duplicate]);
    put_keyed(&mut rig, "3", None);
    assert_eq!(rig.bodies("q"), ["1", "3", "2"]);
}

#[test]
fn a_redrive_does_not_overtake_the_repeated_put_of_a_group() {
    let mut rig = with_saved_keys(Some("g"));
    declare(&mut rig, "q", &[]);
    put_keyed(&mut rig, "2", Some("g"));
    let reasons = [SkipReason::AwaitsResentCopy, SkipReason::Duplicate];
    assert_eq!(redrive(&mut rig, true), reasons);
    assert_eq!(rig.bodies("q"), ["1", "2"]);
}

#[test]
fn a_saved_rejection_is_no_duplicate_of_itself() {
    let (mut rig, store) = Rig::faulty();
    declare(&mut rig, "dead", &[]);
    let declaration = Declaration::new(true, false, true, [TO_DEFAULT, dead_letters_to("dead")]);
    let queue = new_queue("q", declaration.unwrap(), &Connection::default());
    create(&mut rig, queue).unwrap();
    put_keyed(&mut rig, "a", None);
    let mut receiver = open(&mut rig);
    receiver.get(&name("q"), false).unwrap().unwrap();
    store.set_full(true);
    receiver.settle(1, false, Outcome::Reject).unwrap();
    receiver.flush();
    receiver.close(Ending::Lost);
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    store.set_full(false);
    assert_eq!(redrive(&mut rig, false), [SkipReason::KeyUnchecked]);
    assert_eq!(redrive(&mut rig, true), []);
    assert_eq!(rig.bodies("q"), ["a"]);
}

#[test]
fn a_redrive_does_not_overtake_a_repeated_put_that_has_failed() {
    let mut rig = with_saved_keys(Some("g"));
    rig.define("q", &[("trigger", "none")]);
    put_keyed(&mut rig, "2", Some("g"));
    let mut receiver = open(&mut rig);
    receiver.get(&name("q"), false).unwrap().unwrap();
    receiver.settle(1, false, Outcome::Reject).unwrap();
    receiver.flush();
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert!(redrive(&mut rig, true).contains(&SkipReason::UncertainOrder));
    assert_eq!(rig.bodies("q"), ["1"]);
}
