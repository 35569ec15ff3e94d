use super::*;
use crate::message::Sequence;

fn ticket(group: Option<&str>, sequence: u64) -> Ticket {
    let sequence = Sequence(sequence);
    Ticket::new(
        "digest",
        group,
        MessageId {
            origin: 1,
            sequence,
        },
    )
}

/// The verdict after five minutes at a tenth; calls are given as handled and failed.
fn verdict(current: (u64, u64), next: (u64, u64), regressions: u64) -> Verdict {
    let calls = |(handled, failed)| Calls {
        handled,
        failed,
        ..Calls::default()
    };
    let tally = Tally {
        current: calls(current),
        next: calls(next),
        regressions,
        time: 300_000,
        ..Tally::default()
    };
    tally.verdict(&Policy {
        share: 10,
        ..Policy::default()
    })
}

#[test]
fn the_share_is_met_whatever_the_pattern_of_ids_and_groups() {
    let patterns: [fn(u64) -> Ticket; 3] = [
        |n| ticket(None, n),
        |n| ticket(None, n * 100),
        |n| ticket(Some(&format!("customer-{n}")), 0),
    ];
    for pattern in patterns {
        for (share, wanted) in [(0, 0..=0), (10, 900..=1100), (100, 10_000..=10_000)] {
            let is_next = |n: &u64| Tally::default().side(share, pattern(*n)) == Side::Next;
            let count = (0..10_000).filter(is_next).count();
            assert!(wanted.contains(&count), "{count} at {share} %");
        }
    }
}

#[test]
fn returned_groups_are_bounded_and_none_is_forgotten() {
    let mut tally = Tally::default();
    for number in 0..2 * MAX_RETURNED_GROUPS {
        let group = ticket(Some(&number.to_string()), 0);
        tally.return_group(group);
        assert_eq!(tally.side(100, group), Side::Current);
    }
    assert_eq!(tally.returned_groups.len(), MAX_RETURNED_GROUPS);
    assert_eq!(tally.side(100, ticket(None, 1)), Side::Next);
}

#[test]
fn bad_messages_and_a_flaky_service_cause_no_rollback() {
    assert_eq!(verdict((900, 0), (100, 30), 0), Verdict::Promote);
    assert!(matches!(
        verdict((900, 100), (100, 10), 9),
        Verdict::Wait(_)
    ));
    assert!(matches!(
        verdict((900, 100), (100, 15), 14),
        Verdict::Wait(_)
    ));
}

#[test]
fn a_worse_version_is_never_promoted_and_a_clearly_worse_one_is_taken_back() {
    assert!(matches!(verdict((9000, 0), (1000, 2), 2), Verdict::Wait(_)));
    assert!(matches!(verdict((100, 60), (100, 2), 2), Verdict::Wait(_)));
    assert!(matches!(verdict((0, 0), (0, 3), 3), Verdict::TakeBack(_)));
    assert!(matches!(
        verdict((900, 100), (70, 30), 20),
        Verdict::TakeBack(_)
    ));
}

#[test]
fn a_promotion_needs_messages_time_and_a_share() {
    let check = |handled, share, time, wanted: &str| {
        let mut tally = Tally::default();
        tally.next.handled = handled;
        let policy = Policy {
            share,
            time,
            ..Policy::default()
        };
        assert_eq!(tally.verdict(&policy), Verdict::Wait(wanted.to_owned()));
    };
    check(98, 10, Some(0), "2 more messages");
    check(100, 10, Some(1500), "2s more");
    check(
        100,
        10,
        None,
        "an operator to promote the new version (rollout.time is set to never, which \
         disables automatic promotion)",
    );
    check(
        100,
        0,
        Some(0),
        "an operator to set the process's rollout.share attribute above 0",
    );
}

#[test]
fn a_rollback_reports_the_other_calls_of_the_current_version() {
    for (handled, wanted) in [(0, "no other calls"), (5, "0 of 5 other calls")] {
        let Verdict::TakeBack(reason) = verdict((handled, 0), (0, 3), 3) else {
            panic!("no rollback");
        };
        assert!(reason.contains(wanted), "{reason}");
    }
}

#[test]
fn only_a_busy_automatic_rollout_without_messages_for_the_next_version_is_stalled() {
    let is_stalled = |current: u64, next: u64, share, time| {
        let earlier = Progress {
            current: 500,
            next: 5,
            time: 3000,
        };
        let now = Progress {
            current: 500 + current,
            next: 5 + next,
            time: 4000,
        };
        let policy = Policy {
            share,
            time,
            ..Policy::default()
        };
        now.is_stalled(earlier, &policy)
    };
    assert!(is_stalled(200, 0, 10, Some(1000)));
    assert!(!is_stalled(199, 0, 10, Some(1000)));
    assert!(!is_stalled(200, 1, 10, Some(1000)));
    assert!(!is_stalled(200, 0, 0, Some(1000)));
    assert!(!is_stalled(200, 0, 10, Some(1001)));
    assert!(!is_stalled(200, 0, 10, None));
}
