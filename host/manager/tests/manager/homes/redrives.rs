//! A redrive of a message group whose queue is at another manager, or whose ids have changed.

use oncue_manager::api::{DeadLetterFilter, ExportedLetter, SkipReason};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;

use super::{A, B, Net, to};
use crate::channels::DEAD;
use crate::outages::reject;
use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::name;

/// Has the handler of `queue` reject two members of a group and a message without a group.
fn reject_three(rig: &mut Rig, queue: &str) {
    for (body, group) in [("1", Some("g")), ("2", Some("g")), ("single", None)] {
        let options = PutOptions {
            group: group.map(str::to_owned),
            ..PutOptions::default()
        };
        rig.put_with(queue, body, options);
        rig.run(|_| reject());
    }
}

/// Checks that the members of the group leave `holder` only when they are selected by id.
fn redrive_group_by_id(rig: &mut Rig, holder: &str) {
    let (handle, mut filter) = (rig.handle.clone(), DeadLetterFilter::default());
    let result = rig.ask(handle.dead_letters().redrive(&name(holder), &filter));
    let result = result.unwrap();
    let skips = Vec::from_iter(result.skips_by_reason());
    assert_eq!(
        (result.done, skips),
        (1, vec![(SkipReason::ReordersGroup, 2)])
    );
    filter.ids = Vec::from_iter(rig.browse(holder).iter().map(|it| it.message.header.id));
    let result = rig.ask(handle.dead_letters().redrive(&name(holder), &filter));
    assert_eq!(result.unwrap().done, 2);
}

#[test]
fn a_group_is_redriven_to_a_queue_that_has_moved_only_by_id() {
    let mut net = Net::new();
    for site in [A, B] {
        net.at[site].plugin("p", &[], &[("q", &[])]);
    }
    reject_three(&mut net.at[A], "q");
    net.order(A, to(B)).unwrap();
    net.finish();
    redrive_group_by_id(&mut net.at[A], DEAD);
    net.finish();
    assert_eq!(net.at[B].bodies("q"), ["single", "1", "2"]);
}

#[test]
fn a_redriven_message_that_expires_at_another_manager_raises_an_alarm() {
    for moves_first in [true, false] {
        let mut net = Net::new();
        for site in [A, B] {
            net.at[site].plugin("p", &[], &[("q", &[("default-expiry", "1h")])]);
        }
        net.at[A].put("q", "m");
        net.at[A].run(|_| reject());
        let (handle, filter) = (net.at[A].handle.clone(), DeadLetterFilter::default());
        net.at[A].define("q", &[("trigger", "none")]);
        net.at[B].define("q", &[("trigger", "none")]);
        for moves in [moves_first, !moves_first] {
            if moves {
                net.order(A, to(B)).unwrap();
            } else {
                let result = net.at[A].ask(handle.dead_letters().redrive(&name(DEAD), &filter));
                assert_eq!(result.unwrap().done, 1);
            }
            net.finish();
        }
        assert_eq!(net.at[B].bodies("q"), ["m"]);
        assert!(net.at[B].alarm("messages-dropped").is_none());
        net.at[B].advance(3_600_000);
        net.until(|net| net.at[B].alarm("messages-dropped").is_some());
    }
}

#[test]
fn a_group_is_redriven_from_a_remote_backout_queue_only_by_id() {
    let mut net = Net::new();
    net.at[B].plugin("p", &[], &[("in", &[("backout-queue", "q")])]);
    reject_three(&mut net.at[B], "in");
    net.until(|net| net.at[A].depth("q") == 3);
    redrive_group_by_id(&mut net.at[A], "q");
    net.finish();
    assert_eq!(net.at[B].bodies("in"), ["single", "1", "2"]);
}

#[test]
fn a_redrive_does_not_overtake_a_message_that_moved_away_and_back() {
    for redriven_first in [false, true] {
        let mut net = Net::new();
        for site in [A, B] {
            net.at[site].plugin("p", &[], &[("q", &[])]);
        }
        reject_three(&mut net.at[A], "q");
        for site in [A, B] {
            net.at[site].define("q", &[("trigger", "none")]);
        }
        let (handle, dead) = (net.at[A].handle.clone(), name(DEAD));
        let filter = DeadLetterFilter {
            max: 1,
            ..DeadLetterFilter::default()
        };
        if redriven_first {
            let result = net.at[A].ask(handle.dead_letters().redrive(&dead, &filter));
            assert_eq!(result.unwrap().done, 1);
        } else {
            let options = PutOptions {
                group: Some("g".to_owned()),
                ..PutOptions::default()
            };
            net.at[A].put_with("q", "3", options);
        }
        for (from, home) in [(A, B), (B, A)] {
            net.order(from, to(home)).unwrap();
            net.finish();
        }
        let result = net.at[A].ask(handle.dead_letters().redrive(&dead, &filter));
        let result = result.unwrap();
        let expected = match redriven_first {
            true => (0, vec![(SkipReason::UncertainOrder, 1)]),
            false => (1, Vec::new()),
        };
        let skips = Vec::from_iter(result.skips_by_reason());
        assert_eq!((result.done, skips), expected);
    }
}

/// Returns a manager whose three dead letters were exported, discarded and imported. Before the
/// import, a message of `group` is put to their queue, `delay` milliseconds after them.
fn imported_behind(group: &str, delay: u64) -> Rig {
    let mut rig = Rig::new();
    rig.plugin("p", &[], &[("q", &[])]);
    reject_three(&mut rig, "q");
    let options = |group: Option<String>| PutOptions {
        group,
        ..PutOptions::default()
    };
    let exported = rig.browse(DEAD).into_iter().zip(rig.bodies(DEAD));
    let letters = Vec::from_iter(exported.map(|(it, body)| ExportedLetter {
        id: it.message.header.id,
        body: body.into(),
        options: options(it.message.header.group.clone()),
        put_time: Some(it.message.header.put_time),
        expires: None,
        hop_count: 0,
        record: *it.message.dead_letter.unwrap(),
    }));
    rig.trigger("q", false);
    rig.advance(delay);
    rig.put_with("q", "3", options(Some(group.to_owned())));
    let (handle, dead, all) = (rig.handle.clone(), name(DEAD), VisibleQueues::default());
    let (api, filter) = (handle.dead_letters(), DeadLetterFilter::default());
    assert_eq!(rig.ask(api.discard(&dead, &filter)).unwrap().done, 3);
    let imported = rig.ask(api.import(&dead, letters, "", None, &all));
    assert_eq!(imported.unwrap().imported, 3);
    rig
}

#[test]
fn an_imported_group_is_redriven_behind_a_later_member_only_by_id() {
    for delay in [0, 10] {
        redrive_group_by_id(&mut imported_behind("g", delay), DEAD);
    }
}

#[test]
fn an_imported_group_without_a_later_member_is_redriven_even_in_parts() {
    let mut rig = imported_behind("other", 10);
    let (handle, dead) = (rig.handle.clone(), name(DEAD));
    let filter = DeadLetterFilter {
        max: 1,
        ..DeadLetterFilter::default()
    };
    for _ in 0..3 {
        let result = rig.ask(handle.dead_letters().redrive(&dead, &filter));
        assert_eq!(result.unwrap().done, 1);
    }
}

#[test]
fn an_imported_group_is_skipped_if_a_later_member_has_failed() {
    for (delay, max) in [(0, 1), (10, 1), (10, 10)] {
        let mut rig = imported_behind("g", delay);
        rig.trigger("q", true);
        rig.run(|_| reject());
        let (handle, dead) = (rig.handle.clone(), name(DEAD));
        let filter = DeadLetterFilter {
            max,
            ..DeadLetterFilter::default()
        };
        let result = rig.ask(handle.dead_letters().redrive(&dead, &filter));
        let skips = Vec::from_iter(result.unwrap().skips_by_reason());
        let count = if max == 1 { 1 } else { 3 };
        assert_eq!(skips, [(SkipReason::UncertainOrder, count)]);
    }
}

#[test]
fn a_leased_dead_letter_holds_back_its_group_on_every_page() {
    let mut rig = Rig::new();
    rig.plugin("p", &[], &[("q", &[])]);
    for _ in 0..260 {
        let options = PutOptions {
            group: Some("g".to_owned()),
            ..PutOptions::default()
        };
        rig.put_with("q", "m", options);
        rig.run(|_| reject());
    }
    let (handle, dead) = (rig.handle.clone(), name(DEAD));
    let leased = rig.ask(handle.leases().get(outside_get(DEAD))).unwrap();
    assert_eq!(leased.len(), 1);
    let filter = DeadLetterFilter {
        max: 260,
        ..DeadLetterFilter::default()
    };
    let result = rig.ask(handle.dead_letters().redrive(&dead, &filter));
    let result = result.unwrap();
    let skips = Vec::from_iter(result.skips_by_reason());
    assert_eq!((result.done, skips), (0, vec![(SkipReason::InFlight, 260)]));
}
