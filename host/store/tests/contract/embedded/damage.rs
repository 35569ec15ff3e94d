//! Tests with corrupted rows.

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{KeepTasks, OwnerId, TaskRow, Unit};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::Space;
use oncue_store::{Browse, Select, Store, StoreError, Take};

use super::files::tamper;
use super::{Embedded, StoreDir, open, options};
use crate::rig::{Rig, ids, next, queue, remove, settle};

/// A closed store that has one queue.
struct Closed {
    path: StoreDir,
    q: QueueName,
}

fn closed(options: EmbeddedOptions, fill: impl FnOnce(&mut Rig, &QueueName)) -> Closed {
    let (mut rig, path) = Embedded::rig(options);
    let q = rig.define("q");
    fill(&mut rig, &q);
    rig.store().close();
    Closed { path, q }
}

fn accepting() -> EmbeddedOptions {
    EmbeddedOptions {
        accept_loss: true,
        ..options()
    }
}

fn take(
    store: &EmbeddedStore,
    q: &QueueName,
) -> Result<Vec<oncue_core::message::Message>, StoreError> {
    store.take(&Take {
        max: 100,
        ..next(q, OwnerId(1))
    })
}

#[test]
fn a_flipped_byte_in_a_body_is_an_error_about_that_message_alone() {
    let mut put = Vec::new();
    let home = closed(options(), |rig, q| {
        put.extend((0..3).map(|n| rig.draft(q).body(format!("body {n}")).send()));
    });
    tamper(&home.path, Space::Body, |row| {
        let at = row.windows(6).position(|bytes| bytes == b"body 1")?;
        let mut row = row.to_vec();
        row[at] ^= 0x20;
        Some(Some(row))
    });
    let store = open(&home.path);
    assert_eq!(store.has_message(put[0].sequence), Ok(true));
    assert_eq!(store.has_message(store.next_id().sequence), Ok(false));
    assert_ne!(store.has_message(put[1].sequence), Ok(false));
    // Exactly one page counts the damaged message, wherever the pages end.
    for (max, wanted) in [(1, vec![0, 1]), (2, vec![1])] {
        let mut browse = Browse {
            queue: home.q.clone(),
            cursor: None,
            max,
            now: Timestamp(0),
            ready_only: false,
        };
        for damaged in wanted {
            let page = store.browse(&browse).expect("a page");
            assert_eq!((page.messages.len(), page.damaged), (max, damaged));
            browse.cursor = page.next;
        }
        assert_eq!(browse.cursor, None);
    }
    assert!(matches!(take(&store, &home.q), Err(StoreError::Corrupt(_))));
    assert!(matches!(
        store.find(&home.q, put[1]),
        Err(StoreError::Corrupt(_))
    ));
    // The damage was reported once, and does not block the other messages.
    assert_eq!(ids(&take(&store, &home.q).unwrap()), [put[0], put[2]]);
    assert_eq!(store.recovered().counts[0].1.depth(), 3);
    assert_eq!(store.damaged_messages(&home.q), 1);
}

#[test]
fn damage_is_reported_across_restarts_until_a_repair() {
    let home = closed(options(), |rig, q| {
        rig.put(q);
    });
    tamper(&home.path, Space::Body, |_| Some(None));
    let store = open(&home.path);
    assert!(store.earliest(&home.q, 1, 0).is_err());
    store.close();
    drop(store);
    let verdict = EmbeddedStore::verify(&home.path, &options()).unwrap();
    assert!(!verdict.faults.is_empty());
    assert!(open(&home.path).damage().is_some());
    let repaired = EmbeddedStore::open(&home.path, accepting()).unwrap();
    assert_eq!(repaired.damage(), None);
    drop(repaired);
    assert_eq!(open(&home.path).damage(), None);
}

#[test]
fn verifying_an_intact_store_ends_the_report_of_damage() {
    let home = closed(options(), |_, _| {});
    std::fs::write(home.path.join("corrupt"), "").unwrap();
    assert!(open(&home.path).damage().is_some());
    EmbeddedStore::verify(&home.path, &options()).unwrap();
    assert_eq!(open(&home.path).damage(), None);
}

#[test]
fn a_message_without_its_body_is_reported_by_listings() {
    let home = closed(options(), |rig, q| {
        rig.put(q);
    });
    tamper(&home.path, Space::Body, |_| Some(None));
    let store = open(&home.path);
    let page = store.browse(&Browse {
        queue: home.q.clone(),
        cursor: None,
        max: 1,
        now: Timestamp(0),
        ready_only: false,
    });
    assert_eq!(page.expect("a page").damaged, 1);
    assert_eq!(store.damaged_messages(&home.q), 1);
    let earliest = store.earliest(&home.q, 1, 0);
    assert!(matches!(earliest, Err(StoreError::Corrupt(_))));
}

#[test]
fn a_damaged_task_record_does_not_fail_the_unit_that_would_delete_it() {
    let task = |id, value: &'static str| {
        let value = value.into();
        Some(TaskRow { id, value })
    };
    let home = closed(options(), |rig, q| {
        rig.put(q);
        let unit = Unit {
            task: task(1, "old record"),
            ..Unit::default()
        };
        rig.commit(unit).unwrap();
    });
    tamper(&home.path, Space::Tasks, |row| {
        let mut row = row.to_vec();
        *row.last_mut()? ^= 0x20;
        Some(Some(row))
    });
    let store = open(&home.path);
    let id = take(&store, &home.q).unwrap()[0].header.id;
    let unit = Unit {
        owner: Some(OwnerId(1)),
        settles: vec![settle(&home.q, id, remove())],
        task: task(2, "new record"),
        keep_tasks: Some(KeepTasks { bytes: 1, from: 0 }),
        ..Unit::default()
    };
    store.commit(unit).wait().unwrap();
    assert!(store.damage().is_some());
    drop(store);
    let store = open(&home.path);
    assert_eq!(store.recovered().counts[0].1.depth(), 0);
    assert_eq!(store.tasks(None, 1).unwrap()[0].0, 2);
}

#[test]
fn an_accepted_loss_leaves_counts_and_order_that_are_true() {
    let mut put = Vec::new();
    let home = closed(options(), |rig, q| {
        for n in 0..30_u8 {
            let draft = rig
                .draft(q)
                .priority(n % 3)
                .correlation("c")
                .expires(crate::rig::END);
            let draft = if n % 2 == 0 {
                draft.group(&format!("g{}", n % 4))
            } else {
                draft
            };
            put.push(draft.send());
        }
        let later = crate::rig::later(oncue_core::unit_of_work::Wait::Retry, crate::rig::NOW);
        rig.take_and(q, later);
        rig.take_and(q, crate::rig::lease(5, crate::rig::END));
        rig.take_and(
            q,
            oncue_core::unit_of_work::Disposition::Park(Default::default()),
        );
        rig.take_and(q, remove());
    });
    let counts_before = open(&home.path).recovered().counts;
    // Make one keyspace lose a row that the others still refer to.
    tamper(&home.path, Space::Group, |_| Some(None));
    let store = EmbeddedStore::open(&home.path, accepting()).unwrap();
    assert_eq!(store.recovered().counts, counts_before);
    drop(store);
    let store = open(&home.path);
    assert_eq!(store.recovered().counts, counts_before);
    let mut all = Vec::new();
    let mut owner = 1;
    loop {
        owner += 1;
        let taken = store
            .take(&Take {
                max: 100,
                ..next(&home.q, OwnerId(owner))
            })
            .unwrap();
        if taken.is_empty() {
            break;
        }
        let settles = taken
            .iter()
            .map(|m| crate::rig::settle(&home.q, m.header.id, remove()))
            .collect();
        all.extend(ids(&taken));
        let unit = oncue_core::unit_of_work::Unit {
            owner: Some(OwnerId(owner)),
            settles,
            ..Default::default()
        };
        store.commit(unit).wait().unwrap();
    }
    let due = store.claim_due(OwnerId(1), crate::rig::END, 100).unwrap();
    assert!(due.iter().all(|due| !all.contains(&due.message.header.id)));
    assert_eq!(all.len() + due.len(), 29);
    assert!(queue("q") == home.q && put.len() == 30);
}

#[test]
fn a_delayed_message_without_its_body_is_reported_when_it_is_due() {
    let due = Timestamp(u64::MAX / 2);
    let home = closed(options(), |rig, q| {
        rig.draft(q).due(due).send();
    });
    tamper(&home.path, Space::Body, |_| Some(None));
    let store = open(&home.path);
    let claimed = store.claim_due(OwnerId(1), due, 1);
    assert!(matches!(claimed, Err(StoreError::Corrupt(_))));
    assert_eq!(store.damaged_messages(&home.q), 1);
    assert_eq!(store.next_due(), None);
}

#[test]
fn a_get_by_correlation_id_records_a_damaged_message_and_then_skips_it() {
    for is_missing in [false, true] {
        let mut put = Vec::new();
        let home = closed(options(), |rig, q| {
            for body in ["body 0", "body 1"] {
                put.push(rig.draft(q).body(body).correlation("order").send());
            }
        });
        tamper(&home.path, Space::Body, |row| {
            let at = row.windows(6).position(|bytes| bytes == b"body 0")?;
            let mut row = row.to_vec();
            row[at] ^= 0x20;
            Some((!is_missing).then_some(row))
        });
        let store = open(&home.path);
        let get = Take {
            select: Select::Correlation("order".to_owned()),
            ..next(&home.q, OwnerId(1))
        };
        assert!(matches!(store.take(&get), Err(StoreError::Corrupt(_))));
        assert_eq!(store.damaged_messages(&home.q), 1);
        assert_eq!(ids(&store.take(&get).unwrap()), [put[1]]);
    }
}

#[test]
fn a_get_by_id_records_a_damaged_message_against_its_own_queue_only() {
    for is_missing in [false, true] {
        let (mut put, other) = (Vec::new(), queue("other"));
        let home = closed(options(), |rig, q| {
            rig.define("other");
            put.push(rig.draft(q).body("body 0").send());
        });
        tamper(&home.path, Space::Body, |row| {
            let at = row.windows(6).position(|bytes| bytes == b"body 0")?;
            let mut row = row.to_vec();
            row[at] ^= 0x20;
            Some((!is_missing).then_some(row))
        });
        let store = open(&home.path);
        let get = |from: &QueueName| {
            store.take(&Take {
                select: Select::Id(put[0]),
                ..next(from, OwnerId(1))
            })
        };
        assert_eq!(get(&other).is_ok(), is_missing);
        assert_eq!(store.damaged_messages(&other), 0);
        assert!(matches!(get(&home.q), Err(StoreError::Corrupt(_))));
        assert_eq!(store.damaged_messages(&home.q), 1);
    }
}
