//! Clearing a long queue: all of it, cheaply, and with room for others.

use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::CommitError;
use oncue_store::memory::MemoryStore;

use crate::rig::Rig;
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
