//! Clearing a long queue: all of it, cheaply, and with room for others.

use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, GetRequest};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::CommitError;
use oncue_store::memory::MemoryStore;

use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{name, on_disk, request};

const MANY: u64 = 1_200;

fn fill(rig: &mut Rig, count: u64, options: &PutOptions) {
    let puts = (0..count).map(|_| request("q", "old", options.clone()));
    let handle = rig.handle.clone();
    rig.drive(handle.put(puts.collect(), None)).unwrap();
}

fn clear(rig: &Rig) -> std::pin::Pin<Box<impl Future<Output = Result<u64, String>> + use<>>> {
    let handle = rig.handle.clone();
    Box::pin(async move {
        handle
            .messages()
            .clear(&name("q"))
            .await
            .map_err(|error| error.message)
    })
}

#[test]
fn a_clear_gives_way_to_others_and_keeps_what_they_put_meanwhile() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    fill(&mut rig, MANY, &PutOptions::default());
    let mut clearing = clear(&rig);
    assert_eq!(rig.poll(&mut clearing), None);
    rig.put("q", "new");
    assert!((2..MANY).contains(&rig.depth("q")));
    assert_eq!(rig.ask(clearing), Ok(MANY));
    assert_eq!(rig.bodies("q"), ["new"]);
}

#[test]
fn a_clear_that_is_cut_short_says_how_far_it_came() {
    let (mut rig, store) = Rig::faulty();
    rig.define("q", &[]);
    fill(&mut rig, MANY, &PutOptions::default());
    let mut clearing = clear(&rig);
    assert_eq!(rig.poll(&mut clearing), None);
    store.refuse_commit(CommitError::Full);
    let error = rig.drive(clearing).unwrap_err();
    let left = rig.depth("q");
    assert!(
        error.contains(&format!("after {} messages", MANY - left)),
        "{error}"
    );
    assert_eq!(rig.drive(clear(&rig)), Ok(left));
}

#[test]
fn a_clear_reads_two_rows_a_ready_message_and_misses_no_member_of_a_group() {
    let (_home, store) = on_disk();
    let clock = Arc::new(ManualClock::with_real_timers(Timestamp(1_000_000)));
    let unused = Arc::new(MemoryStore::new(1, 0));
    let mut rig = Rig::over(ManagerConfig::default(), store.clone(), unused, clock);
    rig.define("q", &[]);
    fill(&mut rig, MANY, &PutOptions::default());
    let before = store.rows_read();
    assert_eq!(rig.drive(clear(&rig)), Ok(MANY));
    assert!(store.rows_read() - before <= 2 * MANY + 50);

    // Behind a member that waits, the others become ready when it is removed.
    let member = PutOptions {
        group: Some("g".to_owned()),
        ..PutOptions::default()
    };
    fill(
        &mut rig,
        1,
        &PutOptions {
            delay: Some(60_000),
            ..member.clone()
        },
    );
    fill(&mut rig, 300, &member);
    assert_eq!(rig.drive(clear(&rig)), Ok(301));
    assert_eq!(rig.depth("q"), 0);
}

/// A host on which the first failure moves a message from one queue to the other. Its clock was
/// set, so that stored and shown times differ.
fn backing_out(from: &str, to: &str) -> Rig {
    let mut rig = Rig::new();
    rig.clock.set(Timestamp(9_000_000));
    rig.define(to, &[]);
    rig.define(from, &[("backout-threshold", "1"), ("backout-queue", to)]);
    rig
}

fn fail_next(rig: &mut Rig, queue: &str) {
    rig.advance(1);
    let handle = rig.handle.clone();
    let get = GetRequest {
        wait: 0,
        max: 1,
        ..outside_get(queue)
    };
    let leased = rig.ask(handle.leases().get(get)).unwrap();
    rig.ask(handle.leases().nack(leased[0].token, None, None))
        .unwrap();
}

#[test]
fn a_clear_keeps_a_message_that_fails_onto_its_queue_meanwhile() {
    let mut rig = backing_out("work", "q");
    rig.put("work", "seen");
    rig.put("work", "unseen");
    fail_next(&mut rig, "work");
    fill(&mut rig, MANY, &PutOptions::default());
    let mut clearing = clear(&rig);
    assert_eq!(rig.poll(&mut clearing), None);
    fail_next(&mut rig, "work");
    assert_eq!(rig.ask(clearing), Ok(MANY + 1));
    assert_eq!(rig.bodies("q"), ["unseen"]);
}

#[test]
fn a_discard_keeps_a_message_that_fails_meanwhile() {
    let mut rig = backing_out("work", "q");
    fill(&mut rig, MANY, &PutOptions::default());
    rig.put("work", "seen");
    rig.put("work", "unseen");
    fail_next(&mut rig, "work");
    let (handle, queue, all) = (rig.handle.clone(), name("q"), DeadLetterFilter::default());
    let mut discarding = Box::pin(handle.dead_letters().discard(&queue, &all));
    assert!(rig.poll(&mut discarding).is_none());
    fail_next(&mut rig, "work");
    assert_eq!(rig.ask(discarding).unwrap().done, 1);
    assert_eq!(rig.depth("q"), MANY + 1);
}

#[test]
fn dead_letters_stay_while_the_queue_they_came_from_is_cleared() {
    let mut rig = backing_out("q", "failed");
    rig.put("q", "wanted");
    fail_next(&mut rig, "q");
    fill(&mut rig, MANY, &PutOptions::default());
    let mut clearing = clear(&rig);
    assert_eq!(rig.poll(&mut clearing), None);
    let (handle, failed, all) = (
        rig.handle.clone(),
        name("failed"),
        DeadLetterFilter::default(),
    );
    assert_eq!(
        rig.ask(handle.dead_letters().redrive(&failed, &all))
            .unwrap()
            .stayed,
        1
    );
    assert_eq!(rig.ask(clearing), Ok(MANY));
    rig.ask(handle.dead_letters().redrive(&failed, &all))
        .unwrap();
    assert_eq!(rig.bodies("q"), ["wanted"]);
}
