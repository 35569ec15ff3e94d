//! What a task makes the host hold: the limit of a unit, the grant, and the host's reserve.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::port::PortError;
use oncue_manager::tasks::TaskSession;

use crate::rig::Rig;
use crate::values::plain;

static FOUR_MIB: [u8; 4 << 20] = [0; 4 << 20];

/// Writes 4 MiB under each of so many keys.
fn write(task: &TaskSession, keys: usize) -> Result<(), PortError> {
    let value = || Bytes::from_static(&FOUR_MIB);
    (0..keys).try_for_each(|key| task.state_set("", &key.to_string(), value()))
}

/// A task with a grant of 16 MiB that has got its message.
fn task(rig: &mut Rig, name: &str) -> Arc<TaskSession> {
    rig.trigger_plugin(name, &[("memory", "16 MiB")], &[(name, &[])]);
    rig.put(name, "one");
    let task = rig.task_of(name);
    rig.got(&task);
    task
}

#[test]
fn the_state_of_a_unit_has_a_limit_in_bytes_and_a_key_written_again_counts_once() {
    let mut rig = Rig::new();
    let task = task(&mut rig, "a");
    write(&task, 63).unwrap();
    write(&task, 63).unwrap();
    assert!(matches!(write(&task, 64), Err(PortError::OutputLimit(_))));
}

#[test]
fn beyond_their_grants_all_tasks_share_one_reserve() {
    let mut rig = Rig::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| task(&mut rig, name));
    write(&a, 60).unwrap();
    assert!(matches!(write(&b, 60), Err(PortError::Cancelled(_))));
    write(&c, 4).expect("what fits the grant needs no reserve");
    let grown = c.sandbox_holds(16 << 20);
    assert!(
        matches!(grown, Err(PortError::Cancelled(_))),
        "the guest's memory counts"
    );
    rig.end(&a, CallEnd::HostFailed("undone".to_owned()));
    write(&b, 60).expect("the reserve is back");
}

#[test]
fn a_batch_commits_early_so_that_no_message_fails_for_those_before_it() {
    let mut rig = Rig::new();
    rig.plugin("batch", &[("batch", "70")], &[("in", &[])]);
    let bodies: Vec<String> = (0..70).map(|number| number.to_string()).collect();
    rig.put_all(bodies.iter().map(|body| plain("in", body)).collect())
        .unwrap();
    let task = rig.next_task();
    let called = rig.run_session(&task, |task, body| {
        task.state_set("", body, Bytes::from_static(&FOUR_MIB))
            .unwrap();
        CallEnd::Ok
    });
    assert_eq!(called, bodies);
    assert_eq!(rig.depth("in"), 0);
}
