//! A sender that was restored or repaired: its channel stops, and possible duplicates are set aside
//! or reported.

use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::outcome::CallEnd;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{
    Disposition, OwnerId, RecordChange, RecordKind, Settle, StateWrite, Unit,
};
use oncue_manager::api::OriginalAction::Keep;
use oncue_manager::api::{Edit, ExportedLetter};
use oncue_manager::contract::channel::ResetChoice::{Resend, SetAside};
use oncue_manager::contract::home::MoveOrder;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;
use oncue_store::Store as _;
use oncue_store::backup::LOSS_ACCEPTED_ROW;
use oncue_store::doubt_rows::{CHANNEL_PROGRESS, INCOMING_CHANNELS};
use oncue_store::embedded::EmbeddedOptions;

use super::mismatches::{assert_stopped, restored};
use super::{DEAD, Site, URL, define, options, pair};
use crate::values::{name, plain};

/// Restarts `site` after a repair that has lost its record in `namespace` of the manager `peer`.
fn repaired_without(mut site: Site, namespace: &str, peer: &str) -> Site {
    let loss = StateWrite {
        namespace: namespace.to_owned(),
        key: peer.to_owned(),
        value: None,
    };
    let commit = site.store.commit(Unit {
        writes: vec![loss],
        ..Unit::default()
    });
    site.rig.drive(commit).expect("the record is deleted");
    site.restart_with(EmbeddedOptions {
        accept_loss: true,
        ..options()
    })
}

/// Returns whether the site would forward requests to "berlin".
fn forwards(site: &Site) -> bool {
    let berlin = oncue_core::names::ManagerName::new("berlin").unwrap();
    site.rig.handle.homes().channel_to(&berlin).is_ok()
}

#[test]
fn a_restored_sender_stops_and_a_reset_sets_aside_what_the_backup_held() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    let mut again = restored(&paris);
    assert!(forwards(&paris) && !forwards(&again));
    paris.send_to(&mut berlin);
    again.order("new", &mut berlin);
    assert_stopped(
        &mut again,
        "sender-restored",
        "number 1 on this queue manager, and number 2 on the receiver \"berlin\"",
    );
    again.start();
    again.send_to(&mut berlin);
    let mut again = again.restart();
    assert_stopped(&mut again, "sender-restored", "may arrive twice");
    assert!(!forwards(&again));
    assert_eq!(again.reset(SetAside), 2);
    assert!(forwards(&again));
    again.send_to(&mut berlin);
    assert!(again.rig.alarm("channel-stopped").is_none());
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
    assert_eq!(again.redrive(), 2);
    again.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "two", "new"]);
}

#[test]
fn a_reset_sets_aside_what_a_handler_has_put_since_the_restore() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let mut again = restored(&paris);
    let grants = [("grants.put", "orders@berlin")];
    again.rig.trigger_plugin("relay", &grants, &[("in", &[])]);
    again.rig.put("in", "payment");
    let task = again.rig.task_of("in");
    again.rig.got(&task);
    task.put(plain("orders@berlin", "repeated")).unwrap();
    again.rig.end(&task, CallEnd::Ok);
    again.send_to(&mut berlin);
    assert_eq!(again.reset(SetAside), 1);
    let record = again
        .rig
        .browse(DEAD)
        .remove(0)
        .message
        .dead_letter
        .unwrap();
    assert!(record.detail.contains("repeats earlier work"), "{record:?}");
    let has_loss = |site: &Site| {
        site.store
            .state("oncue/manager", "lost-marks")
            .unwrap()
            .is_some()
    };
    assert!(!has_loss(&berlin));
    again.order("new", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "new"]);
    assert!(has_loss(&berlin));
}

#[test]
fn a_restored_senders_reset_raises_an_alarm() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.stop();
    paris.reset(SetAside);
    paris.order("two", &mut berlin);
    assert!(!warns_of_duplicates(&mut paris, 1_000));

    paris.rig.put("orders@berlin", "old");
    let mut again = restored(&paris);
    again.send_to(&mut berlin);
    assert_eq!(again.reset(SetAside), 1);
    let mut again = again.restart();
    again.send_to(&mut berlin);
    assert!(warns_of_duplicates(&mut again, 1_000));
    assert!(warns_of_duplicates(&mut again, 6 * 24 * 3_600_000));
    assert!(!warns_of_duplicates(&mut again, 24 * 3_600_000));
    again.order("new", &mut berlin);
    assert!(!warns_of_duplicates(&mut again, 1_000));
    assert_eq!(again.redrive(), 1);
    again.send_to(&mut berlin);
    assert!(warns_of_duplicates(&mut again, 1_000));
}

#[test]
fn the_alarm_returns_when_a_restored_message_is_resent() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.define("in", &[]);
    paris.rig.put("in", "payment");
    let message = paris.rig.browse("in").remove(0).message;
    let mut again = restored(&paris);
    again.send_to(&mut berlin);
    again.reset(SetAside);
    again.stop();
    again.reset(Resend);
    again.order("new", &mut berlin);
    assert!(!warns_of_duplicates(&mut again, 1_000));

    let (handle, queue) = (again.rig.handle.clone(), name("in"));
    let copy = handle.messages().copy_of(&queue, &message, Edit::default());
    let resend = (handle.messages()).resend(&queue, &message, copy.unwrap(), Keep, None);
    again.rig.ask(resend).unwrap();
    assert!(warns_of_duplicates(&mut again, 1_000));
    let mut again = again.restart();
    assert!(warns_of_duplicates(&mut again, 1_000));
    again.stop();
    again.reset(Resend);
    assert!(!warns_of_duplicates(&mut again.restart(), 1_000));
}

#[test]
fn an_imported_dead_letter_still_counts_as_restored() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let mut again = restored(&paris);
    again.send_to(&mut berlin);
    again.reset(SetAside);
    again.stop();
    again.reset(Resend);
    again.rig.define("in", &[]);
    let flag = [("oncue-restored".to_owned(), "true".to_owned())];
    let (old, new) = (paris.store.next_id(), again.store.next_id());
    for (id, properties, is_raised) in [(new, &[][..], false), (old, &[], true), (new, &flag, true)]
    {
        let reason = DeadLetterReason::Rejected;
        let mut letter = ExportedLetter {
            id,
            body: "m".into(),
            options: PutOptions::default(),
            put_time: None,
            expires: None,
            hop_count: 0,
            record: *DeadLetter::of_channel(reason, name("in"), String::new(), Timestamp(0)),
        };
        letter.options.properties = properties.to_vec();
        let (handle, dead) = (again.rig.handle.clone(), name(DEAD));
        let (label, all) = (is_raised.to_string(), VisibleQueues::default());
        let import = (handle.dead_letters()).import(&dead, vec![letter], &label, None, &all);
        again.rig.ask(import).unwrap();
        assert_eq!(again.redrive(), 1);
        assert_eq!(warns_of_duplicates(&mut again, 1_000), is_raised);
        again.stop();
        again.reset(Resend);
    }
}

#[test]
fn a_channel_that_is_defined_soon_after_a_restore_raises_an_alarm() {
    for (wait, is_raised) in [(1_000, true), (7 * 24 * 3_600_000, false)] {
        let mut again = restored(&Site::new("paris"));
        again.rig.advance(wait);
        define(&mut again.rig, "berlin", &[URL]).unwrap();
        assert_eq!(warns_of_duplicates(&mut again, 1_000), is_raised);
    }
}

/// Lets `millis` pass, and returns whether the alarm `channel-duplicates` is raised.
fn warns_of_duplicates(site: &mut Site, millis: u64) -> bool {
    site.rig.advance(millis);
    site.rig.alarm("channel-duplicates").is_some()
}

#[test]
fn a_reset_sets_nothing_aside_while_a_possible_duplicate_is_leased() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.stop();
    paris.rig.put("orders@berlin", "two");
    let mut again = restored(&paris);
    again.start();
    again.send_to(&mut berlin);
    assert_stopped(&mut again, "sender-restored", "may arrive twice");
    let handle = again.rig.handle.clone();
    let get = crate::trigger_types::outside_get("to.berlin");
    let token = again.rig.ask(handle.leases().get(get)).unwrap()[0].token;
    let reset = handle.channels().reset(super::berlin(), SetAside);
    assert_eq!(again.rig.ask(reset).unwrap_err().code, Code::MessageInUse);
    let nack = handle.leases().nack(token, None, Some(0));
    again.rig.ask(nack).unwrap();
    // The message is in flight until the end of its retry delay has been committed.
    // Commits complete in order, so an empty one waits for that.
    let barrier = again.store.commit(Unit::default());
    again.rig.ask(barrier).unwrap();
    assert_eq!(again.reset(SetAside), 1);
}

#[test]
fn a_reset_sets_aside_a_parked_message() {
    let (mut paris, mut berlin) = pair();
    paris.stop();
    paris.rig.put("orders@berlin", "one");
    let mut again = restored(&paris);
    again.start();
    again.send_to(&mut berlin);
    let (owner, queue, store) = (OwnerId(u64::MAX), name("to.berlin"), again.store.clone());
    let id = again.rig.browse("to.berlin")[0].message.header.id;
    let message = store.take_any(owner, &queue, id).unwrap().unwrap();
    let park = Settle {
        queue,
        sequence: id.sequence,
        disposition: Disposition::Park(message.attempts),
    };
    let unit = Unit {
        owner: Some(owner),
        settles: vec![park],
        ..Unit::default()
    };
    again.rig.drive(store.commit(unit)).unwrap();
    assert_eq!(again.reset(SetAside), 1);
    assert_eq!(again.rig.bodies(DEAD), ["one"]);
}

#[test]
fn a_reset_sets_aside_the_restored_messages_of_a_forced_move() {
    let (mut paris, _) = pair();
    paris.stop();
    paris.rig.define("orders", &[("home", "paris")]);
    paris.rig.put("orders", "old");
    let mut again = restored(&paris);
    again.rig.define("to.berlin", &[("max-depth", "1")]);
    again.rig.put("orders@berlin", "new");
    let handle = again.rig.handle.clone();
    let order = MoveOrder {
        to: super::berlin(),
        leave_state: false,
        reuse_state: false,
        allow_reorder: false,
        force: true,
    };
    again
        .rig
        .ask(handle.homes().move_queue(name("orders"), order))
        .unwrap();
    let reset = handle.channels().reset(super::berlin(), SetAside);
    assert_eq!(again.rig.ask(reset).unwrap_err().code, Code::MessageInUse);
    again.rig.define("to.berlin", &[("max-depth", "10")]);
    for _ in 0..30 {
        again.rig.advance(1_000);
    }
    // This commit completes after the one that forwards the restored message.
    again.rig.put("orders@berlin", "newer");
    assert_eq!(again.reset(SetAside), 3);
    assert_eq!(again.rig.bodies(DEAD), ["new", "old", "newer"]);
}

#[test]
fn a_restored_sender_that_had_never_sent_forwards_nothing_until_a_reset() {
    let (paris, mut berlin) = pair();
    let mut again = restored(&paris).restart();
    assert!(!forwards(&again));
    again.order("test", &mut berlin);
    assert_stopped(&mut again, "sender-restored", "restored");
    assert!(!forwards(&again) && berlin.rig.bodies("orders").is_empty());
    again.reset(Resend);
    let mut again = again.restart();
    again.send_to(&mut berlin);
    assert!(forwards(&again));
    assert_eq!(berlin.rig.bodies("orders"), ["test"]);

    let mut alone = restored(&pair().0);
    alone.stop();
    alone.reset(Resend);
    assert!(forwards(&alone) && forwards(&paris.restart()));
}

#[test]
fn a_store_that_has_accepted_a_loss_stops_its_channel_unasked() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let mut paris = paris
        .restart_with(EmbeddedOptions {
            accept_loss: true,
            ..options()
        })
        .restart();
    paris.send_to(&mut berlin);
    assert_stopped(&mut paris, "sender-restored", "repaired");
}

#[test]
fn a_first_contact_stops_the_channel_after_a_repair_or_restore() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    berlin.receive(paris.cut());
    let mut paris = repaired_without(paris, CHANNEL_PROGRESS, "berlin");
    let mut berlin = repaired_without(berlin, INCOMING_CHANNELS, "paris");
    paris.order("three", &mut berlin);
    assert_stopped(&mut paris, "sender-restored", "may arrive twice");
    paris.start();
    paris.send_to(&mut berlin);
    assert_eq!(paris.reset(SetAside), 2);
    paris.order("three", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "three"]);

    // A message that was put after the repair can repeat earlier work.
    let mut paris = repaired_without(paris, CHANNEL_PROGRESS, "berlin");
    let mut berlin = repaired_without(berlin, INCOMING_CHANNELS, "paris");
    paris.order("four", &mut berlin);
    assert_stopped(&mut paris, "sender-restored", "may arrive twice");
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "three"]);

    // Both backups predate the first contact, and the first reset precedes the comparison.
    let (mut paris, berlin) = pair();
    paris.rig.put("orders@berlin", "one");
    let (mut paris, mut berlin) = (restored(&paris), restored(&berlin));
    paris.stop();
    paris.reset(Resend);
    paris.send_to(&mut berlin);
    assert_stopped(&mut paris, "sender-restored", "may arrive twice");
    paris.reset(Resend);
    let mut paris = paris.restart();
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
}

#[test]
fn a_first_contact_stops_the_channel_if_a_waiting_message_predates_an_accepted_loss() {
    let (mut paris, mut berlin) = pair();
    paris.rig.put("orders@berlin", "one");
    let loss = RecordChange {
        kind: RecordKind::Host,
        name: LOSS_ACCEPTED_ROW.to_owned(),
        value: Some("true".into()),
    };
    let commit = paris.store.commit(Unit {
        records: vec![loss],
        ..Unit::default()
    });
    paris.rig.drive(commit).expect("the loss is recorded");
    let mut paris = paris.restart();
    paris.send_to(&mut berlin);
    assert_stopped(&mut paris, "sender-restored", "may arrive twice");
    assert_eq!(paris.reset(SetAside), 1);
    paris.order("two", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["two"]);
}
