//! A redrive applies a dead letter's idempotency key, wherever its queue is stored.

use oncue_core::outcome::CallEnd;
use oncue_manager::api::{DeadLetterFilter, DeadLettersDone, SkipReason};
use oncue_manager::contract::port::PutOptions;

use super::{A, B, Net, keyed, to};
use crate::channels::DEAD;
use crate::values::{name, request};

/// Returns managers of which B has a dead letter for `q@a`, with the body `m` and the key `k`.
fn with_dead_letter() -> Net {
    let mut net = Net::new();
    net.define("q", &[("home", "a"), ("hop-limit", "1")]);
    let rig = &mut net.at[B];
    rig.plugin("p", &[("grants.put", "*")], &[("in", &[])]);
    rig.put("in", "first");
    let task = rig.next_task();
    rig.run_session(&task, |task, body| {
        let put = match body == "first" {
            true => request("in", "second", PutOptions::default()),
            false => request("q", "m", keyed("k")),
        };
        task.put(put).unwrap();
        CallEnd::Ok
    });
    assert_eq!(rig.depth(DEAD), 1);
    // The former home would not relay a message that is still past the limit.
    net.define("q", &[("home", "a"), ("hop-limit", "8")]);
    net
}

fn redrive(net: &mut Net, include_unchecked: bool) -> DeadLettersDone {
    let all = DeadLetterFilter {
        include_unchecked,
        ..DeadLetterFilter::default()
    };
    let handle = net.at[B].handle.clone();
    net.at[B]
        .ask(handle.dead_letters().redrive(&name(DEAD), &all))
        .unwrap()
}

#[test]
fn a_redrive_applies_the_key_after_the_queue_has_moved_here() {
    let mut net = with_dead_letter();
    net.at[A].put_with("q", "m", keyed("k"));
    net.order(A, to(B)).unwrap();
    net.finish();
    assert_eq!(redrive(&mut net, false).done, 0);
    assert_eq!(redrive(&mut net, true).done, 1);
    net.finish();
    assert_eq!(net.at[B].depth("q"), 1);
    assert_eq!(net.at[A].depth(DEAD) + net.at[B].depth(DEAD), 0);
}

#[test]
fn a_redrive_skips_a_duplicate_of_a_put_to_queue_at_manager() {
    let mut net = with_dead_letter();
    net.at[B].put_with("q@a", "m", keyed("k"));
    let skips = redrive(&mut net, false).skips_by_reason();
    let reasons = Vec::from_iter(skips.keys().map(|it| it.as_str()));
    assert_eq!(reasons, ["duplicate"]);
}

#[test]
fn a_put_to_queue_at_manager_is_a_duplicate_of_a_redriven_message() {
    let mut net = with_dead_letter();
    assert_eq!(redrive(&mut net, false).done, 0);
    assert_eq!(redrive(&mut net, true).done, 1);
    net.at[B].put_with("q@a", "m", keyed("k"));
    net.finish();
    assert_eq!(net.at[A].depth("q"), 1);
}

/// Returns managers of which B has refused a put with `options`, because it lacked the queue `r`.
fn with_refused_put(options: PutOptions) -> Net {
    let mut net = Net::new();
    net.run(2);
    net.at[A].define("r", &[("home", "b")]);
    net.at[A].put_with("r", "m", options);
    net.finish();
    net.run(2);
    net.at[B].define("r", &[]);
    net
}

#[test]
fn a_redrive_needs_consent_if_the_queue_may_have_forgotten_a_key() {
    for cause in ["age", "restart", "window", "deletion"] {
        let mut net = with_refused_put(keyed("k"));
        match cause {
            "age" => net.at[B].advance(301_000),
            "restart" => net.crash(B),
            "window" => {
                net.at[B].define("r", &[("idempotency-window", "1h")]);
            }
            _ => {
                let handle = net.at[B].handle.clone();
                net.at[B]
                    .ask(handle.queues().delete(name("r"), false))
                    .unwrap();
                net.at[B].define("r", &[]);
            }
        }
        let skips = redrive(&mut net, false).skips_by_reason();
        assert_eq!(skips, [(SkipReason::KeyUnchecked, 1)].into(), "{cause}");
        assert_eq!(redrive(&mut net, true).done, 1);
    }
}

#[test]
fn a_prompt_redrive_stores_the_key_of_a_non_persistent_message() {
    let options = PutOptions {
        persistent: Some(false),
        ..keyed("k")
    };
    let mut net = with_refused_put(options.clone());
    assert_eq!(redrive(&mut net, false).done, 1);
    net.at[B].put_with("r", "m", options);
    assert_eq!(net.at[B].depth("r"), 1);
}

#[test]
fn a_non_persistent_put_over_a_channel_does_not_hide_a_persistent_one() {
    let mut net = Net::new();
    net.define("r", &[("home", "b")]);
    for is_persistent in [false, true] {
        let options = PutOptions {
            persistent: Some(is_persistent),
            ..keyed("k")
        };
        let sender = if is_persistent { super::C } else { A };
        net.at[sender].put_with("r", "m", options);
        net.finish();
    }
    assert_eq!((net.at[B].depth("r"), net.at[B].depth(DEAD)), (1, 1));
    let skips = redrive(&mut net, false).skips_by_reason();
    assert_eq!(skips, [(SkipReason::KeyUnchecked, 1)].into());
}
