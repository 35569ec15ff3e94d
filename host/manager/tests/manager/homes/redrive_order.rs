//! A group that a channel could not deliver keeps its order through filters and discards.

use oncue_core::code::Code;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::port::PutOptions;

use super::{A, B, Net, keyed};
use crate::channels::DEAD;
use crate::values::name;

fn put(net: &mut Net, site: usize, body: &str) {
    let options = PutOptions {
        group: Some("g".into()),
        ..keyed(body)
    };
    net.at[site].put_with("r", body, options);
    net.finish();
}

/// Returns managers of which B has refused the message `1`, and has blocked `2` behind it.
fn with_blocked_group() -> Net {
    let mut net = Net::new();
    net.run(2);
    net.at[A].define("r", &[("home", "b")]);
    put(&mut net, A, "1");
    net.at[B].define("r", &[]);
    put(&mut net, A, "2");
    net.run(2);
    assert_eq!(net.at[B].depth(DEAD), 2);
    net
}

#[test]
fn a_filter_does_not_let_blocked_messages_overtake_their_blocker() {
    let mut net = with_blocked_group();
    let handle = net.at[B].handle.clone();
    for (detail, moved) in [("blocked", 0), ("", 2)] {
        let filter = DeadLetterFilter {
            detail: Some(detail.into()),
            ..DeadLetterFilter::default()
        };
        let result = net.at[B].ask(handle.dead_letters().redrive(&name(DEAD), &filter));
        assert_eq!(result.unwrap().done, moved);
    }
}

#[test]
fn a_duplicate_that_holds_its_group_is_not_discarded_alone() {
    for (is_retried, max, expected) in [
        (true, 1, Err(Code::MessageInUse)),
        (true, 2, Ok(2)),
        (false, 1, Ok(1)),
    ] {
        for age in [0, 3_600_000] {
            let mut net = with_blocked_group();
            if is_retried {
                put(&mut net, B, "1");
            }
            net.at[B].advance(age);
            let filter = DeadLetterFilter {
                max,
                ..DeadLetterFilter::default()
            };
            let handle = net.at[B].handle.clone();
            let result = net.at[B].ask(handle.dead_letters().discard(&name(DEAD), &filter));
            assert_eq!(result.map(|it| it.done).map_err(|it| it.code), expected);
        }
    }
}
