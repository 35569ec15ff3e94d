//! Two ends that disagree: the channel stops and says why, and a reset deletes nothing.

use oncue_core::code::Code;
use oncue_manager::contract::channel::ResetChoice::{Resend, SetAside};
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::transfer::Transfer;
use oncue_store::backup::Reader;
use oncue_store::embedded::EmbeddedStore;

use super::{DEAD, Site, URL, define, options, pair};
use crate::values::name;

/// Another manager, from a backup that is taken now.
pub(super) fn restored(site: &Site) -> Site {
    let (handle, mut file) = (&site.rig.handle, Vec::new());
    let id = handle.backups().begin().unwrap().id;
    while let piece = handle.backups().read(&id, file.len() as u64).unwrap()
        && !piece.is_empty()
    {
        file.extend(piece);
    }
    let (home, mut reader) = (super::new_home(), Reader::open(&file[..]).unwrap());
    EmbeddedStore::restore(home.path(), &options(), &mut reader, |_| ()).unwrap();
    Site::open(handle.manager_name(), home, options())
}

#[track_caller]
pub(super) fn assert_stopped(site: &mut Site, cause: &str, says: &str) {
    assert_eq!(site.channel().cause.map(|it| it.as_str()), Some(cause));
    let alarm = site.rig.alarm("channel-stopped").unwrap();
    assert!(alarm.detail.contains(says), "{}", alarm.detail);
}

#[test]
fn a_copy_of_the_sender_that_uses_a_number_again_is_not_taken_for_a_repeat() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let (mut paris, mut copy) = paris.fork();
    copy.rig.put("orders@berlin", "other");
    let (question, answer) = copy.request().unwrap();
    answer.send(berlin.receive(question)).unwrap();
    paris.order("two", &mut berlin);
    copy.send_to(&mut berlin);
    assert_stopped(&mut copy, "sender-behind", "older copy");
    assert_eq!(copy.reset(Resend), 0);
    copy.send_to(&mut berlin);
    paris.order("three", &mut berlin);
    assert_stopped(&mut paris, "sender-behind", "running elsewhere");
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "other"]);
}

#[test]
fn a_receiver_that_went_back_stops_the_channel_with_the_batches_that_it_lacks() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let (mut berlin, mut copy) = berlin.fork();
    paris.order("two", &mut berlin);
    paris.order("three", &mut copy);
    assert_stopped(&mut paris, "gap", "may have lost batch 2.");
    paris.reset(Resend);
    paris.send_to(&mut copy);
    assert_eq!(copy.rig.bodies("orders"), ["one", "three"]);
}

#[test]
fn a_restored_receiver_stops_the_channel_and_a_batch_that_it_has_is_not_resent() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    berlin.receive(paris.cut());
    let mut berlin = restored(&berlin);
    paris.start();
    paris.send_to(&mut berlin);
    assert_stopped(&mut paris, "receiver-restored", "store was restored");
    assert_stopped(&mut paris, "receiver-restored", "any earlier batch");
    paris.reset(Resend);
    paris.order("three", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "three"]);
}

#[test]
fn a_message_that_a_restored_receiver_has_lost_needs_a_new_key_and_the_alarm_says_so() {
    let is_repeat = |site: &mut Site, key: &str| {
        let options = PutOptions {
            idempotency_key: Some(key.to_owned()),
            ..PutOptions::default()
        };
        let puts = vec![crate::values::request("orders@berlin", "lost", options)];
        let handle = site.rig.handle.clone();
        let answers = site.rig.ask(async move { handle.put(puts, None).await });
        answers.unwrap()[0].repeated
    };
    let (mut paris, mut berlin) = pair();
    let mut again = restored(&berlin);
    assert!(!is_repeat(&mut paris, "old"));
    paris.send_to(&mut berlin);
    paris.order("next", &mut again);
    assert_stopped(&mut paris, "receiver-restored", "new idempotency keys");
    paris.reset(Resend);
    assert!(is_repeat(&mut paris, "old"));
    assert!(!is_repeat(&mut paris, "new"));
    paris.send_to(&mut again);
    assert_eq!(again.rig.bodies("orders"), ["next", "lost"]);
}

#[test]
fn a_restored_receiver_does_not_hide_that_the_sender_is_behind() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    let (mut paris, mut copy) = paris.fork();
    paris.send_to(&mut berlin);
    let mut berlin = restored(&berlin);
    copy.send_to(&mut berlin);
    assert_stopped(&mut copy, "receiver-restored", "before this host started");
    assert_eq!(copy.reset(SetAside), 1);
    copy.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
}

#[test]
fn an_older_copy_of_the_sender_doubts_what_was_sent_after_the_receiver_went_back() {
    let (mut paris, berlin) = pair();
    let (mut berlin, mut older) = berlin.fork();
    paris.order("one", &mut berlin);
    paris.order("two", &mut berlin);
    paris.rig.put("orders@berlin", "three");
    let (mut paris, mut copy) = paris.fork();
    paris.send_to(&mut older);
    paris.reset(Resend);
    paris.send_to(&mut older);
    copy.send_to(&mut older);
    assert_stopped(&mut copy, "sender-behind", "before this host started");
    assert_eq!(copy.reset(SetAside), 1);
    copy.send_to(&mut older);
    assert_eq!(older.rig.bodies("orders"), ["three"]);
}

#[test]
fn a_comparison_that_the_host_held_back_is_made_when_it_resumes() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let mut paris = restored(&paris);
    paris.cut();
    let handle = paris.rig.handle.clone();
    paris.rig.ask(handle.pause_host(true)).unwrap();
    paris.rig.advance(1_000);
    assert!(paris.request().is_none());
    paris.rig.ask(handle.pause_host(false)).unwrap();
    assert!(paris.request().is_some());
}

#[test]
fn a_second_sender_of_a_name_is_stopped_by_its_identity_and_by_its_origin() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.identity = Some("first".to_owned());
    paris.order("one", &mut berlin);
    let mut twin = Site::new("paris");
    define(&mut twin.rig, "berlin", &[URL]).unwrap();
    berlin.rights.identity = Some("second".to_owned());
    twin.order("two", &mut berlin);
    assert_stopped(&mut twin, "name-taken", "oncue channel release paris");
    let handle = berlin.rig.handle.clone();
    berlin
        .rig
        .drive(handle.channels().release_sender(&"paris".parse().unwrap()))
        .unwrap();
    twin.start();
    twin.send_to(&mut berlin);
    assert_stopped(&mut twin, "other-sender", "the same name");
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
}

#[test]
fn the_wrong_manager_takes_nothing_and_a_corrected_url_starts_the_channel() {
    let ((mut paris, mut berlin), mut rome) = (pair(), Site::new("rome"));
    paris.order("one", &mut rome);
    assert_stopped(&mut paris, "wrong-manager", "\"rome\"");
    define(
        &mut paris.rig,
        "berlin",
        &[("url", "https://right.example")],
    )
    .unwrap();
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
    let pings = [&mut berlin, &mut rome].map(|peer| {
        let handle = paris.rig.handle.clone();
        let mut ping = Box::pin(handle.channels().ping(super::berlin()));
        assert!(paris.rig.poll(&mut ping).is_none());
        paris.send_to(peer);
        paris
            .rig
            .drive(ping)
            .map(|it| (it.last_batch, it.mismatch))
            .map_err(|it| it.code)
    });
    assert_eq!(pings, [Ok((1, None)), Err(Code::ChannelFailed)]);
}

#[test]
fn a_batch_in_doubt_is_set_aside_without_a_link_and_its_late_copy_still_fits() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    let (late, handle) = (paris.cut(), paris.rig.handle.clone());
    let refused = paris
        .rig
        .ask(handle.channels().reset(super::berlin(), SetAside));
    assert_eq!(refused.unwrap_err().code, Code::ChannelNotStopped);
    paris.rig.put("orders@berlin", "three");
    paris.stop();
    assert_eq!(paris.reset(SetAside), 1);
    berlin.receive(late);
    paris.send_to(&mut berlin);
    assert_eq!(paris.rig.bodies(DEAD), ["two"]);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "three"]);
}

#[test]
fn a_ping_of_a_paused_channel_advises_resuming_it_before_the_reset() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let (mut berlin, handle) = (restored(&berlin), paris.rig.handle.clone());
    let queue = || name("to.berlin");
    paris.rig.ask(handle.queues().pause(queue(), true)).unwrap();
    paris.order("two", &mut berlin);
    let mut ping = Box::pin(handle.channels().ping(super::berlin()));
    assert!(paris.rig.poll(&mut ping).is_none());
    paris.send_to(&mut berlin);
    let advice = paris.rig.drive(ping).unwrap().mismatch.unwrap();
    assert!(advice.contains("resume it first"), "{advice}");
    paris
        .rig
        .ask(handle.queues().pause(queue(), false))
        .unwrap();
    paris.send_to(&mut berlin);
    assert_stopped(&mut paris, "receiver-restored", "store was restored");
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
}

#[test]
fn one_identity_cannot_use_up_the_names_of_senders() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.identity = Some("greedy".to_owned());
    paris.rig.put("orders@berlin", "one");
    let (question, answer) = paris.request().unwrap();
    answer.send(berlin.receive(question)).unwrap();
    let (mut transfer, handle) = (
        decode::<Transfer>(&paris.cut()).unwrap(),
        berlin.rig.handle.clone(),
    );
    let refused = (0..200).find(|number| {
        transfer.from = format!("m{number}").parse().unwrap();
        berlin
            .rig
            .drive(
                handle
                    .channels()
                    .receive(berlin.rights.clone(), encode(&transfer).unwrap()),
            )
            .is_err()
    });
    assert_eq!(refused, Some(100));
}

#[test]
fn a_ping_that_finds_a_mismatch_stops_an_idle_channel_for_its_reset() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let (mut berlin, handle) = (restored(&berlin), paris.rig.handle.clone());
    let mut ping = Box::pin(handle.channels().ping(super::berlin()));
    assert!(paris.rig.poll(&mut ping).is_none());
    paris.send_to(&mut berlin);
    assert!(paris.rig.drive(ping).unwrap().mismatch.is_some());
    paris.send_to(&mut berlin);
    assert_stopped(&mut paris, "receiver-restored", "store was restored");
}
