//! Resending a message that is not due yet.

use oncue_manager::api::Edit;
use oncue_manager::contract::port::PutOptions;

use crate::channels::{DEAD, Site};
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
