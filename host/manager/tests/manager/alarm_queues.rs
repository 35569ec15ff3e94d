//! Alarms as messages.

use oncue_core::alarm::outbox::{MAX_WAITING, Notice, Outbox, PERIOD};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_manager::ManagerConfig;
use oncue_store::{CommitError, Store as _};
use serde_json::Value;

use crate::circuits::outage;
use crate::logged::logged;
use crate::rig::Rig;
use crate::values::{Pairs, retry};

pub(crate) const RECEIVES: Pairs<'_> = &[("receives-alarms", "on"), ("trigger", "none")];
const RAISED: &str = "raised depth-high q";
const CLEARED: &str = "cleared depth-high q";

fn watched(mut rig: Rig) -> Rig {
    rig.define("mail", RECEIVES);
    rig.define("q", &[("trigger", "none")]);
    rig.put("q", "m");
    rig
}

fn raise_and_clear(rig: &mut Rig) {
    rig.define("q", &[("max-depth", "1")]);
    rig.define("q", &[("max-depth", "100")]);
}

/// State, alarm and subject of each message, in the order of their puts.
pub(crate) fn told(rig: &Rig) -> Vec<String> {
    let mut messages: Vec<_> = rig
        .browse("mail")
        .into_iter()
        .zip(rig.bodies("mail"))
        .collect();
    messages.sort_by_key(|(browsed, _)| browsed.message.header.id.sequence);
    let line = |(_, body): &(_, String)| {
        let body: Value = serde_json::from_str(body).unwrap();
        let fields = ["state", "alarm", "queue", "target"].iter();
        fields
            .filter_map(|field| body[field].as_str())
            .collect::<Vec<_>>()
            .join(" ")
    };
    messages.iter().map(line).collect()
}

#[test]
fn raising_and_clearing_each_put_one_message_of_one_group() {
    let mut rig = watched(Rig::new());
    raise_and_clear(&mut rig);
    rig.advance(5_000);
    assert_eq!(told(&rig), [RAISED, CLEARED]);
    for browsed in rig.browse("mail") {
        let header = browsed.message.header;
        assert_eq!(header.group.as_deref(), Some("depth-high/q"));
        assert_eq!(header.put_by.as_deref(), Some("oncue.alarm"));
    }
}

#[test]
fn alarms_wait_for_room_and_a_receivers_own_are_not_sent() {
    let mut rig = watched(Rig::new());
    rig.define("mail", &[("max-depth", "1")]);
    raise_and_clear(&mut rig);
    assert_eq!(
        rig.alarm("depth-high").unwrap().queue.unwrap().as_str(),
        "mail"
    );
    assert_eq!(told(&rig), [RAISED]);
    rig.define("mail", &[("max-depth", "100")]);
    assert_eq!(told(&rig), [RAISED, CLEARED]);
}

#[test]
fn stopping_logs_how_many_alarm_messages_are_dropped() {
    // Of eight messages, six are allowed, one is superseded, and the last is postponed.
    for (put, rounds, dropped) in [("enabled", 1, 0), ("disabled", 1, 2), ("enabled", 4, 1)] {
        let lines = logged("undelivered alarm messages", || {
            let mut rig = watched(Rig::new());
            rig.define("mail", &[("put", put)]);
            for _ in 0..rounds {
                raise_and_clear(&mut rig);
            }
            rig.advance(5_000);
        });
        assert_eq!(lines.len(), usize::from(dropped > 0), "{lines:?}");
        let count = format!("count={dropped}");
        assert!(lines.iter().all(|it| it.contains(&count)), "{lines:?}");
    }
}

#[test]
fn a_receiver_gets_the_alarms_of_another_receiver() {
    let mut rig = watched(Rig::new());
    rig.define("q", RECEIVES);
    raise_and_clear(&mut rig);
    rig.advance(5_000);
    assert_eq!(told(&rig), [RAISED, CLEARED]);
    assert_eq!(rig.bodies("q"), ["m"]);
}

#[test]
fn alarms_whose_commit_is_refused_are_put_later() {
    let (rig, store) = Rig::faulty();
    let mut rig = watched(rig);
    rig.define("q", &[("service-interval", "2s")]);
    let handle = rig.handle.clone();
    rig.advance(1_000);
    // The first is for the checkpoint.
    store.refuse_commit(CommitError::Full);
    store.refuse_commit(CommitError::Full);
    rig.advance(2_000);
    assert_eq!(
        (
            rig.ask(handle.alarms().list()).unwrap().active,
            told(&rig).len()
        ),
        (1, 0)
    );
    rig.advance(1_000);
    assert_eq!(told(&rig), ["raised service-interval q"]);
}

#[test]
fn a_failing_alarm_handler_does_not_feed_itself() {
    let mut rig = watched(Rig::new());
    rig.plugin("mail", &[], &[("mail", &[("backout-threshold", "1")])]);
    rig.define("mail", &[("trigger", "first")]);
    rig.define("q", &[("max-depth", "1")]);
    for _ in 0..2 {
        rig.run(|_| retry());
        rig.advance(1_000);
    }
    assert_eq!((rig.depth("mail"), rig.depth("oncue.dead-letter")), (0, 2));
}

#[test]
fn a_flapping_alarm_is_damped_and_its_last_state_arrives() {
    let mut rig = watched(Rig::new());
    (0..10).for_each(|_| raise_and_clear(&mut rig));
    rig.define("q", &[("max-depth", "1")]);
    assert_eq!(told(&rig), [RAISED, CLEARED, RAISED, CLEARED, RAISED]);
    rig.advance(PERIOD);
    assert_eq!(told(&rig)[5..], [RAISED]);
    let properties = rig
        .browse("mail")
        .into_iter()
        .flat_map(|it| it.message.header.properties);
    assert!(properties.eq([("oncue-alarms-omitted".to_owned(), "15".to_owned())]));
}

#[test]
fn a_new_receiver_hears_what_stands_and_a_restart_clears_what_is_over() {
    let mut rig = outage(&[], 5);
    rig.define("mail", RECEIVES);
    rig.advance(60_000);
    // Without its row the circuit is closed after the restart, so the alarm is over.
    let without_circuit = rig.memory.commit(Unit {
        records: vec![RecordChange {
            kind: RecordKind::Host,
            name: "circuit/bank".to_owned(),
            value: None,
        }],
        ..Unit::default()
    });
    rig.drive(without_circuit).unwrap();
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.define("q", &[("trigger", "none")]);
    rig.advance(60_000);
    let mut told = told(&rig);
    told.retain(|line| line.ends_with("bank"));
    assert_eq!(
        told,
        ["raised circuit-open bank", "cleared circuit-open bank"]
    );
}

#[test]
fn a_full_outbox_leaves_out_the_oldest_and_counts_them() {
    let mut outbox = Outbox::default();
    for number in 0..MAX_WAITING + 2 {
        outbox.push(
            Notice {
                key: number.to_string(),
                is_cleared: false,
                body: "".into(),
            },
            Timestamp(1),
        );
    }
    let kept = outbox.take(usize::MAX, Timestamp(1));
    assert_eq!(
        (kept.len(), &*kept[0].key, outbox.omitted),
        (MAX_WAITING, "2", 2)
    );
}
