//! Tests of a repair that loses a message whose idempotency key or copy was committed separately.

use std::fs;

use oncue_core::message::{Attempts, DeadLetter, DeadLetterReason};
use oncue_core::unit_of_work::{Adopted, Disposition, Unit};

use super::files::{fold, try_open};
use super::repair::{first_file, flip, has_key, read};
use super::{Embedded, options};
use crate::rig::{END, NOW};

#[test]
fn a_moved_key_is_doubtful_if_the_log_has_lost_a_commit() {
    let (mut rig, home) = Embedded::rig(options());
    let (q, other) = (rig.define("q"), rig.define("other"));
    rig.draft(&other).key("moved", None, END).send();
    let mut used = rig.store().keys(&other, "", 1).unwrap().remove(0);
    used.id.origin ^= 1;
    let log = home.join("0000000000000001.wal");
    let end = || fs::read(&log).unwrap().iter().rposition(|it| *it != 0);
    let start = end().unwrap();
    rig.put(&q);
    let damaged = start.midpoint(end().unwrap());
    let entry = format!("doubtful-key id={} queue=q key=\"moved\"\n", used.id);
    let adopted = Adopted {
        pasts: Vec::new(),
        keys: vec![(q, used)],
    };
    let unit = Unit {
        adopted: Some(Box::new(adopted)),
        ..Unit::default()
    };
    rig.commit(unit).unwrap();
    rig.store().close();
    flip(&log, damaged);
    assert!(has_key(&try_open(&home, true).unwrap(), "moved"));
    assert!(read(&home, "lost.txt").contains(&entry));
}

#[test]
fn a_damaged_dead_letter_that_was_resent_is_doubtful_and_keeps_its_key() {
    for is_resent in [true, false] {
        let (mut rig, home) = Embedded::rig(options());
        let (q, dead) = (rig.define("q"), rig.define("dead"));
        let draft = rig.draft(&q).key("k", None, END);
        draft.body(vec![b'x'; 20_000]).send();
        let reason = DeadLetterReason::Undeliverable;
        let mut record = DeadLetter::of_channel(reason, q.clone(), String::new(), NOW);
        record.resent = is_resent;
        let backout = Disposition::Move {
            to: dead,
            record: Some(record),
            attempts: Attempts::default(),
        };
        rig.take_and(&q, backout);
        rig.store().close();
        fold(&home);
        flip(&first_file(&home, "body/blobs"), 300);
        assert_eq!(has_key(&try_open(&home, true).unwrap(), "k"), is_resent);
        let list = read(&home, "lost.txt");
        assert_eq!(list.starts_with("doubtful-"), is_resent, "{list}");
    }
}
