//! Tests of exporting a queue from one store and importing it into another.

use oncue_core::message::Attempts;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Adopted, Disposition, Past, Unit, Wait};
use oncue_store::MessageState;

use crate::rig::{END, Rig, later, lease, requeue};

pub fn the_earliest_come_by_arrival_whatever_their_state(rig: &mut Rig) {
    let (q, mut ids) = (rig.define("q"), Vec::new());
    let draft = || rig.draft(&q).body("1234");
    for fate in [
        Disposition::Park(Attempts::default()),
        lease(1, END),
        requeue(),
    ] {
        draft().send();
        ids.push(rig.take_and(&q, fate));
    }
    ids.extend([
        draft().group("g").due(END).send(),
        draft().group("g").priority(9).send(),
        draft().volatile().priority(3).send(),
        draft().priority(7).send(),
        draft().send(),
    ]);
    rig.take_one(&q);
    for (max, bytes, count) in [(99, 99, 8), (5, 99, 5), (99, 9, 2), (99, 0, 1)] {
        let found = rig.store().earliest(&q, max, bytes).unwrap();
        let found: Vec<_> = found.iter().map(|it| it.message.header.id).collect();
        assert_eq!(found, ids[..count]);
    }
}

pub fn the_backlog_is_found_behind_many_delayed_messages(rig: &mut Rig) {
    let q = rig.define("q");
    let draft = |time| rig.draft(&q).put_at(Timestamp(time));
    let oldest = || rig.store().oldest_in_backlog(&q).unwrap().map(|it| it.0);
    // The embedded store needs more than one step to pass this many.
    let puts = (0..2_100).map(|_| draft(1).due(END).into_put()).collect();
    let unit = Unit {
        puts,
        ..Unit::default()
    };
    rig.commit(unit).unwrap();
    draft(1).volatile().due(END).send();
    draft(1).group("g").due(END).send();
    draft(1).send();
    rig.take_and(&q, later(Wait::Defer, END));
    draft(1).send();
    rig.take_one(&q);
    assert_eq!(oldest(), None);
    draft(9).send();
    rig.take_and(&q, later(Wait::Retry, END));
    assert_eq!(oldest(), Some(9));
    draft(8).priority(1).send();
    rig.take_and(&q, lease(1, END));
    assert_eq!(oldest(), Some(8));
    draft(7).priority(2).send();
    rig.take_and(&q, Disposition::Park(Attempts::default()));
    assert_eq!(oldest(), Some(7));
    draft(6).priority(3).group("g").send();
    assert_eq!(oldest(), Some(6));
    draft(5).priority(0).volatile().send();
    assert_eq!(oldest(), Some(5));
}

pub fn adopted_messages_keep_their_attempts_and_waits(rig: &mut Rig) {
    let q = rig.define("q");
    let attempts = Attempts {
        backout_count: 2,
        ..Attempts::default()
    };
    for (waits, is_parked, state) in [
        (None, false, MessageState::Ready),
        (
            Some((Wait::Retry, END)),
            false,
            MessageState::Waiting(Wait::Retry, END),
        ),
        (None, true, MessageState::Parked),
    ] {
        for draft in [
            rig.draft(&q),
            rig.draft(&q).group("g"),
            rig.draft(&q).volatile(),
        ] {
            let pasts = vec![Past {
                attempts,
                waits,
                is_parked,
            }];
            let unit = Unit {
                puts: vec![draft.into_put()],
                adopted: Some(Box::new(Adopted {
                    pasts,
                    keys: Vec::new(),
                })),
                ..Unit::default()
            };
            let id = rig.commit(unit).unwrap().puts[0].id;
            let found = rig.store().find(&q, id).unwrap().unwrap();
            assert_eq!((found.state, found.message.attempts), (state, attempts));
        }
    }
    let taken = rig.take(&q, rig.owner(), 9);
    assert_eq!(
        taken.iter().map(|it| it.attempts).collect::<Vec<_>>(),
        [attempts; 3]
    );
}

pub fn keys_are_listed_in_pages_and_adopted(rig: &mut Rig) {
    let (q, other) = (rig.define("q"), rig.define("other"));
    rig.draft(&other).key("d", None, END).send();
    let c = rig.draft(&q).key("c", Some(1), END).send();
    let b = rig.draft(&q).key("b", None, END).volatile().send();
    let a = rig.draft(&q).key("a", None, END).send();
    let page = |after| rig.store().keys(&q, after, 2).unwrap().into_iter();
    assert!(page("").map(|used| used.id).eq([a, b]));
    assert!(page("b").map(|used| used.id).eq([c]));
    assert_eq!(page("c").len(), 0);
    assert!(page("").map(|used| used.is_durable).eq([true, false]));
    let keys = page("a").map(|used| (other.clone(), used)).collect();
    let adopted = Some(Box::new(Adopted {
        keys,
        pasts: Vec::new(),
    }));
    rig.commit(Unit {
        adopted,
        ..Unit::default()
    })
    .unwrap();
    let adopted = rig.store().keys(&other, "", 2).unwrap();
    assert!(adopted.iter().map(|it| it.is_durable).eq([false, true]));
    let again = rig.draft(&other).key("c", Some(1), END).try_send().unwrap();
    assert_eq!((again.id, again.repeated), (c, true));
}
