//! Tests of takes from a queue with a large backlog of expired messages.

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, Unit};
use oncue_store::{Select, Take};

use super::{Embedded, options};
use crate::rig::{NOW, Rig, next, settle};

/// Puts `thousands` times 1,000 messages that have already expired.
fn put_expired(rig: &Rig, queue: &QueueName, thousands: usize, correlation: Option<&str>) {
    for _ in 0..thousands {
        let puts = (0..1000).map(|_| {
            let draft = rig.draft(queue).expires(Timestamp(NOW.0 - 1));
            match correlation {
                Some(id) => draft.correlation(id).into_put(),
                None => draft.into_put(),
            }
        });
        let unit = Unit {
            puts: puts.collect(),
            ..Unit::default()
        };
        rig.commit(unit).unwrap();
    }
}

#[test]
fn a_fresh_message_is_found_behind_any_number_of_expired_ones() {
    let (mut rig, _home) = Embedded::rig(options());
    let q = rig.define("q");
    put_expired(&rig, &q, 101, None);
    let fresh = rig.put(&q);
    assert_eq!(rig.take_ids(&q, rig.owner(), 1), [fresh]);
    assert_eq!(rig.take_ids(&q, rig.owner(), 1), []);
}

#[test]
fn expired_messages_that_a_take_passed_over_are_still_swept_and_are_no_damage() {
    let (mut rig, _home) = Embedded::rig(options());
    let q = rig.define("q");
    put_expired(&rig, &q, 1, None);
    for _ in 0..2 {
        assert_eq!(rig.take_ids(&q, rig.owner(), 1), []);
        let owner = rig.owner();
        let due = rig.store().claim_due(owner, NOW, 500).unwrap();
        assert_eq!(due.len(), 500);
        let ids = due.iter().map(|due| due.message.header.id);
        let unit = Unit {
            owner: Some(owner),
            settles: ids.map(|id| settle(&q, id, Disposition::Remove)).collect(),
            ..Unit::default()
        };
        rig.commit(unit).unwrap();
    }
    assert_eq!(rig.store().damage(), None);
    assert!(rig.everything(&q).is_empty());
    rig.check();
}

#[test]
fn a_correlated_message_is_found_behind_any_number_of_expired_ones() {
    let (mut rig, _home) = Embedded::rig(options());
    let q = rig.define("q");
    put_expired(&rig, &q, 11, Some("order"));
    let fresh = rig.draft(&q).correlation("order").send();
    let take = Take {
        select: Select::Correlation("order".to_owned()),
        ..next(&q, rig.owner())
    };
    let taken = rig.store().take(&take).unwrap();
    assert_eq!(taken.first().map(|it| it.header.id), Some(fresh));
}
