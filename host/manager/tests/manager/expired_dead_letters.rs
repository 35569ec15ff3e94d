//! Dead letters that reach their expiry.

use oncue_core::outcome::{CallEnd, Failure};
use oncue_manager::ManagerConfig;
use oncue_manager::api::{DeadLetterFilter, DeadLettersDone};
use oncue_manager::contract::port::PutOptions;

use crate::rig::Rig;
use crate::values::name;

const DEAD: &str = "oncue.dead-letter";

/// Puts a message to "q" that lives five seconds, has it rejected, and returns its id.
fn reject(rig: &mut Rig) -> String {
    let options = PutOptions {
        expiry: Some(5_000),
        ..PutOptions::default()
    };
    let id = rig.put_with("q", "parcel", options);
    rig.run(|_| CallEnd::Failed(Failure::Reject("no".to_owned())));
    id
}

fn redrive(rig: &mut Rig, holder: &str, include_expired: bool) -> DeadLettersDone {
    let filter = DeadLetterFilter {
        include_expired,
        ..DeadLetterFilter::default()
    };
    let handle = rig.handle.clone();
    rig.ask(handle.dead_letters().redrive(&name(holder), &filter))
        .unwrap()
}

#[test]
fn an_expired_dead_letter_stays_and_is_redriven_only_when_asked() {
    for holder in [DEAD, "q.failed"] {
        let mut rig = Rig::new();
        rig.define("q.failed", &[("trigger", "none")]);
        rig.plugin("q", &[], &[("q", &[("backout-queue", holder)])]);
        let id = reject(&mut rig);
        rig.advance(6_000);
        let kept = rig.browse(holder).remove(0).message;
        assert_eq!(kept.header.id.to_string(), id);
        assert!(kept.dead_letter.unwrap().expired);
        let skipped = redrive(&mut rig, holder, false);
        assert_eq!((skipped.done, skipped.expired), (0, 1));
        assert_eq!(redrive(&mut rig, holder, true).done, 1);
        rig.advance(6_000);
        assert_eq!(rig.run_all(), ["parcel"]);
    }
}

#[test]
fn the_handler_of_a_backout_queue_does_not_get_an_expired_dead_letter() {
    let mut rig = Rig::new();
    rig.plugin("second", &[], &[("second", &[("trigger-control", "off")])]);
    rig.plugin("q", &[], &[("q", &[("backout-queue", "second")])]);
    reject(&mut rig);
    rig.advance(6_000);
    rig.trigger("second", true);
    assert_eq!(rig.run_all(), [""; 0]);
    let record = rig.browse(DEAD).remove(0).message.dead_letter.unwrap();
    assert_eq!((record.queue, record.expired), (name("q"), true));
}

#[test]
fn a_setting_deletes_expired_dead_letters() {
    let mut rig = Rig::with(ManagerConfig {
        keeps_expired_dead_letters: false,
        ..ManagerConfig::default()
    });
    rig.plugin("q", &[], &[("q", &[])]);
    reject(&mut rig);
    assert_eq!(rig.depth(DEAD), 1);
    rig.advance(6_000);
    assert_eq!(rig.depth(DEAD), 0);
}
