//! A put is not confirmed as the repeat of a message that a disturbed move may have lost.

use oncue_core::home::{MovePhase, PART_MESSAGES};
use oncue_core::unit_of_work::{RecordChange, Unit};
use oncue_manager::ApiError;
use oncue_manager::contract::channel::ResetChoice;
use oncue_manager::contract::home::MoveOrder;
use oncue_store::Store as _;

use super::{A, B, Net, cancel, keyed, refused, to};
use crate::values::{name, request};

fn put(net: &mut Net, site: usize, key: usize) -> Result<Vec<String>, ApiError> {
    net.at[site].put_all(vec![request("q", "m", keyed(&key.to_string()))])
}

/// Returns managers of which A has moved the first batch of keyed messages to B.
pub(super) fn half_moved() -> Net {
    move_half(Net::new())
}

fn move_half(mut net: Net) -> Net {
    let puts = (0..=PART_MESSAGES).map(|n| request("q", "m", keyed(&n.to_string())));
    net.at[A].put_all(puts.collect()).unwrap();
    net.order(A, to(B)).unwrap();
    net.until(|net| net.at[A].depth("q") == 1);
    net
}

#[test]
fn a_queue_that_is_forced_back_doubts_the_keys_of_the_messages_that_left() {
    for is_finished in [false, true] {
        let mut net = half_moved();
        if is_finished {
            net.finish();
        }
        let back = MoveOrder {
            force: true,
            ..to(A)
        };
        net.order(A, back).unwrap();
        refused(put(&mut net, A, 0), "may have lost");
        assert_eq!(put(&mut net, A, PART_MESSAGES).is_ok(), !is_finished);
    }
}

#[test]
fn the_old_home_doubts_the_keys_that_left_once_the_new_home_has_lost_its_store() {
    let mut net = half_moved();
    net.at[B] = Net::new().at.remove(B);
    net.until(|net| net.home(A).sentence.contains("were sent"));
    refused(put(&mut net, A, 0), "may have lost");
}

#[test]
fn a_ping_that_reports_a_loss_doubts_the_keys_although_the_move_is_stopped() {
    let mut net = move_half(super::outages::connected());
    let handle = net.at[A].handle.clone();
    net.at[A].ask(handle.channels().stop(to(B).to)).unwrap();
    net.run(5);
    net.at[B] = Net::new().at.remove(B);
    net.run(5);
    put(&mut net, A, 0).expect("no loss is known yet");
    let ping = net.wait(async move { handle.channels().ping(to(B).to).await });
    assert!(ping.unwrap().mismatch.is_some());
    refused(put(&mut net, A, 0), "may have lost");
}

#[test]
fn a_cancel_doubts_the_keys_of_the_messages_that_left() {
    let mut net = half_moved();
    net.order(A, cancel(A)).unwrap();
    net.finish();
    refused(put(&mut net, A, 0), "may have lost");
}

#[test]
fn a_queue_that_moves_back_doubts_only_the_keys_that_the_other_manager_has_lost() {
    for is_deleted in [false, true] {
        let mut net = half_moved();
        net.finish();
        if is_deleted {
            let handle = net.at[B].handle.clone();
            let deleted = net.at[B].ask(handle.queues().delete(name("q"), true));
            deleted.unwrap();
            net.at[B].define("q", &[("home", "b")]);
        }
        net.order(B, to(A)).unwrap();
        net.finish();
        assert_eq!(put(&mut net, A, 0).is_err(), is_deleted);
    }
}

#[test]
fn the_key_of_a_non_persistent_message_stays_non_persistent_after_a_move() {
    let mut net = Net::new();
    net.define("q", &[("default-persistence", "non-persistent")]);
    put(&mut net, A, 0).unwrap();
    net.order(A, to(B)).unwrap();
    net.finish();
    assert!(!net.at[B].memory.keys(&name("q"), "", 1).unwrap()[0].is_durable);
    put(&mut net, B, 0).expect("an identical retry");
    let mut persistent = keyed("0");
    persistent.persistent = Some(true);
    let retry = net.at[B].put_all(vec![request("q", "m", persistent)]);
    refused(retry, "persistence");
    assert_eq!(net.at[B].depth("q"), 1);
}

/// Returns managers in the middle of a move, whose new home B has just been repaired.
fn repaired() -> Net {
    repair(half_moved(), B)
}

fn repair(mut net: Net, site: usize) -> Net {
    // This store cannot be repaired, so the test changes the id that the move has recorded for it.
    edit_move_record(&mut net, site, |row| {
        assert_eq!(row["origin"], site + 1);
        row["origin"] = 99.into();
    });
    net
}

/// Restarts `site` with a changed record of its move.
pub(super) fn edit_move_record(
    net: &mut Net,
    site: usize,
    edit: impl FnOnce(&mut serde_json::Value),
) {
    net.crash(site);
    let records = net.at[site].memory.recovered().records;
    let (kind, name, row) = records.into_iter().find(|it| it.1 == "move/q").unwrap();
    let mut row = serde_json::from_slice(&row).unwrap();
    edit(&mut row);
    let value = Some(serde_json::to_vec(&row).unwrap().into());
    let unit = Unit {
        records: vec![RecordChange { kind, name, value }],
        ..Unit::default()
    };
    net.at[site].memory.commit(unit).wait().unwrap();
    net.crash(site);
}

#[test]
fn a_new_home_that_was_repaired_during_the_move_doubts_the_keys() {
    let mut net = repaired();
    net.finish();
    refused(put(&mut net, B, 0), "may have lost");
}

#[test]
fn a_new_home_that_was_repaired_during_the_move_refuses_a_cancel() {
    let mut net = repaired();
    net.order(A, cancel(A)).unwrap();
    net.run(40);
    assert!(net.home(A).sentence.contains("may be lost"));
}

#[test]
fn a_repaired_new_home_does_not_confirm_a_part_that_the_source_still_has() {
    let mut net = Net::new();
    put(&mut net, A, 0).unwrap();
    net.order(A, to(B)).unwrap();
    net.until(|net| net.at[B].depth("q") == 1);
    net.crash(A);
    let mut net = repair(net, B);
    net.run(20);
    assert!(net.home(A).sentence.contains("keeps its copies"));
    assert_eq!(net.at[A].depth("q"), 1);
}

#[test]
fn a_definition_does_not_bring_a_queue_back_while_the_keys_of_its_moved_messages_last() {
    let mut net = Net::new();
    put(&mut net, A, 0).unwrap();
    net.order(A, to(B)).unwrap();
    net.finish();
    let handle = net.at[A].handle.clone();
    net.at[A].ask(handle.channels().delete(to(B).to)).unwrap();
    refused(net.at[A].try_define("q", &[("home", "a")]), "--force");
    net.at[A].advance(3_600_000);
    net.at[A].define("q", &[("home", "a")]);
}

#[test]
fn a_move_does_not_resume_at_another_store_even_if_the_channel_is_paused() {
    let mut net = half_moved();
    net.at[A].define("to.b", &[("trigger", "none")]);
    let progress = oncue_store::doubt_rows::CHANNEL_PROGRESS;
    super::write_state(&net.at[A], progress, "b", r#"{"forwarded-to": 99}"#);
    net.crash(A);
    net.run(10);
    assert!(net.at[A].alarm("channel-stopped").is_some());
    assert_eq!(net.at[A].depth("q"), 1);
}

#[test]
fn a_new_home_that_restarted_during_the_move_doubts_only_non_persistent_keys() {
    for persistence in ["persistent", "non-persistent"] {
        let mut net = Net::new();
        net.define("q", &[("default-persistence", persistence)]);
        let mut net = move_half(net);
        net.crash(B);
        net.finish();
        assert_eq!(put(&mut net, B, 0).is_ok(), persistence == "persistent");
    }
}

#[test]
fn a_new_home_that_goes_back_to_any_state_of_the_move_stores_no_repeat_twice() {
    for steps in 0..20 {
        let mut net = Net::new();
        put(&mut net, A, 0).unwrap();
        net.order(A, to(B)).unwrap();
        let mut copy = net.at[B].memory.copied(2);
        for step in 0.. {
            if net.phase(A) == Some(MovePhase::Opening) {
                break;
            }
            if step <= steps {
                copy = net.at[B].memory.copied(2);
            }
            net.step();
        }
        net.start_over(B, copy);
        net.run(10);
        if net.phase(B).is_none() && net.home(B).is_here {
            put(&mut net, B, 0).unwrap();
            assert_eq!(net.at[B].depth("q"), 1, "{steps}");
        } else {
            assert!(net.home(A).sentence.contains("--force"), "{steps}");
        }
    }
}

#[test]
fn a_new_home_that_is_restored_between_two_pages_of_keys_gets_them_all() {
    let mut net = Net::new();
    net.define("q", &[("max-depth", "10000")]);
    let puts = (0..5_001).map(|n| request("q", "m", keyed(&n.to_string())));
    net.at[A].put_all(puts.collect()).unwrap();
    net.order(A, to(B)).unwrap();
    let mut backup = None;
    while net.at[B].memory.keys(&name("q"), "", 1).unwrap().is_empty() {
        backup = Some(net.at[B].memory.copied(99));
        net.step();
    }
    // No request fails, so only the destination can make the source notice the restore.
    net.start_over(B, backup.unwrap());
    net.until(|net| net.at[A].alarm("channel-stopped").is_some());
    let handle = net.at[A].handle.clone();
    let reset = handle.channels().reset(to(B).to, ResetChoice::Resend);
    net.wait(reset).unwrap();
    net.finish();
    refused(put(&mut net, B, 0), "may have lost");
}

#[test]
fn a_restored_new_home_does_not_open_for_a_source_that_only_retries() {
    for (origin, has_keys, opens) in [(2, true, true), (99, true, false), (2, false, false)] {
        let mut net = half_moved();
        let mut before = None;
        while !net.home(B).is_here {
            let store = &net.at[B].memory;
            if has_keys || store.keys(&name("q"), "", 1).unwrap().is_empty() {
                before = Some(store.copied(origin));
            }
            net.step();
        }
        let (_, open) = net.heard.iter().rfind(|it| it.0 == B).unwrap().clone();
        net.start_over(B, before.unwrap());
        for _ in 0..3 {
            net.deliver(B, open.clone()).unwrap();
        }
        assert_eq!(net.home(B).is_here, opens);
    }
}

/// A destination of an earlier release does not ask for the keys after a restore.
#[test]
fn a_move_that_was_halted_in_its_last_step_sends_the_keys_again() {
    let mut net = Net::new();
    net.at[A].put_with("q", "m", keyed("the-key"));
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Opening));
    for is_paused in [true, false] {
        net.heard.clear();
        let handle = net.at[A].handle.clone();
        let paused = net.at[A].ask(handle.queues().pause(name("q"), is_paused));
        paused.unwrap();
        net.run(5);
        assert_eq!(net.home(B).is_here, !is_paused);
    }
    let mut requests = net.heard.iter().map(|it| String::from_utf8_lossy(&it.1));
    assert!(requests.any(|it| it.contains("the-key")));
}
