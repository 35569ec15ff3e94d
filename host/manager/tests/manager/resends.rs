//! Resending a message that is not due yet, or that has just been resent.

use oncue_manager::api::{Edit, OriginalAction};
use oncue_manager::contract::port::PutOptions;

use crate::channels::{DEAD, Site, pair};
use crate::values::name;

fn delayed(delay: Option<u64>) -> PutOptions {
    PutOptions {
        delay,
        ..PutOptions::default()
    }
}

/// Returns whether the only message of `queue` can be resent without a delay. With one, it must be.
fn is_resendable(site: &mut Site, queue: &str) -> bool {
    let original = site.rig.browse(queue).remove(0).message;
    let copy = |delay| {
        let edit = Edit {
            to: Some(name("pay")),
            options: delayed(delay),
            ..Edit::default()
        };
        let messages = site.rig.handle.messages();
        messages.copy_of(&name(queue), &original, edit)
    };
    copy(Some(0)).expect("a chosen delay is accepted");
    copy(None).is_ok()
}

#[test]
fn a_resend_of_a_delayed_message_must_choose_a_delay() {
    for delay in [None, Some(60_000)] {
        let (mut paris, mut berlin) = crate::channels::pair();
        paris.rig.define("pay", &[]);
        paris.rig.put_with("pay", "local", delayed(delay));
        assert_eq!(is_resendable(&mut paris, "pay"), delay.is_none());
        paris.rig.put_with("absent@berlin", "far", delayed(delay));
        assert_eq!(is_resendable(&mut paris, "to.berlin"), delay.is_none());
        paris.send_to(&mut berlin);
        assert_eq!(is_resendable(&mut berlin, DEAD), delay.is_none());
    }
}

#[test]
fn the_second_of_two_simultaneous_resends_reports_the_first() {
    let (mut paris, mut berlin) = pair();
    paris.rig.put("missing@berlin", "m");
    paris.send_to(&mut berlin);
    let (handle, dead) = (berlin.rig.handle.clone(), name(DEAD));
    let original = berlin.rig.browse(DEAD).remove(0).message;
    for is_second in [false, true] {
        let edit = Edit {
            to: Some(name("orders")),
            ..Edit::default()
        };
        let (messages, mark) = (handle.messages(), OriginalAction::Mark);
        let copy = messages.copy_of(&dead, &original, edit).unwrap();
        let resend = messages.resend(&dead, &original, copy, mark, None);
        assert_eq!(berlin.rig.ask(resend).unwrap().is_additional, is_second);
    }
}
