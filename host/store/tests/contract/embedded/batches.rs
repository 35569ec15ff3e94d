//! Tests of units of work that wait together for a write to the log.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::message::Attempts;
use oncue_core::unit_of_work::{Disposition, OwnerId, Unit};
use oncue_store::Store;
use oncue_store::embedded::EmbeddedStore;

use super::{new_home, open};
use crate::moves::dead_letter;
use crate::rig::{Harness, NOW, Rig, settle};

/// A harness for a store that the test has already opened.
struct Opened(Arc<EmbeddedStore>);

impl Harness for Opened {
    fn open(&self) -> Arc<dyn Store> {
        self.0.clone()
    }
}

#[test]
fn bodies_that_become_persistent_count_towards_the_size_of_a_batch() {
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let (q, failed) = (rig.define("q"), rig.define("failed"));
    // One such body fills a batch.
    let body = Bytes::from(vec![7; 16 << 20]);
    let backouts = [(); 2].map(|()| {
        let id = rig.draft(&q).volatile().body(body.clone()).send();
        let (owner, _) = rig.take_one(&q);
        let moved = Disposition::Move {
            to: failed.clone(),
            record: Some(dead_letter("q")),
            attempts: Attempts::default(),
        };
        Unit {
            owner: Some(owner),
            settles: vec![settle(&q, id, moved)],
            made_persistent: vec![id.sequence],
            ..Unit::default()
        }
    });
    let syncs = store.status().syncs;
    store.pause_commits(true);
    let commits = backouts.map(|unit| store.commit(unit));
    store.pause_commits(false);
    for commit in commits {
        commit.wait().expect("a backout is not refused");
    }
    assert_eq!(store.status().syncs - syncs, 2);
}

#[test]
fn a_key_does_not_expire_while_a_retry_waits_for_the_disk() {
    let home = new_home();
    let store = Arc::new(open(home.path()));
    let mut rig = Rig::new(Opened(store.clone()));
    let q = rig.define("q");
    let attempt = |time| (rig.draft(&q).put_at(time)).key("k", None, time.after(10_000));
    store.pause_commits(true);
    let commits = [NOW, NOW.after(3_000), NOW.after(6_000)].map(|time| {
        store.commit(Unit {
            puts: vec![attempt(time).into_put()],
            ..Unit::default()
        })
    });
    rig.claim(OwnerId(1), NOW.after(60_000));
    store.pause_commits(false);
    let repeated = commits.map(|commit| commit.wait().expect("committed").puts[0].repeated);
    assert_eq!(repeated, [false, true, true]);
    rig.claim(OwnerId(1), NOW.after(60_000));
    assert_eq!(store.key(&q, "k", NOW), Ok(None));
}
