//! Resending a message that is not due yet.

use oncue_manager::api::Edit;
use oncue_manager::contract::port::PutOptions;

use crate::rig::Rig;
use crate::values::name;

#[test]
fn a_correction_of_a_delayed_message_must_choose_a_delay() {
    let delayed = |delay| PutOptions {
        delay,
        ..PutOptions::default()
    };
    for (first, body, second, is_accepted) in [
        (Some(60_000), Some("pay 120"), None, false),
        (Some(60_000), Some("pay 120"), Some(0), true),
        (Some(60_000), None, None, true),
        (None, Some("pay 120"), None, true),
    ] {
        let mut rig = Rig::new();
        rig.define("pay", &[]);
        rig.put_with("pay", "pay 100", delayed(first));
        let original = rig.browse("pay").remove(0).message;
        let edit = Edit {
            body: body.map(Into::into),
            options: delayed(second),
            ..Edit::default()
        };
        let copy = rig.handle.messages().copy_of(&name("pay"), &original, edit);
        assert_eq!(copy.is_ok(), is_accepted, "{first:?} {body:?} {second:?}");
    }
}
