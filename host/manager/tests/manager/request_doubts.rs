//! The alarm `request-in-doubt` after a deferral, an expiry or a repair.

use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_manager::contract::port::PutOptions;
use oncue_store::Store as _;

use crate::requests::{asks, serve, slots, two};
use crate::rig::Rig;

#[test]
fn a_deferral_after_a_request_raises_an_alarm() {
    for is_answered in [true, false] {
        let mut rig = two(slots(2));
        rig.put("ask", "one");
        let asker = rig.next_task();
        rig.got(&asker);
        let mut asking = asks(&asker, 1_000);
        assert!(rig.poll(&mut asking).is_none());
        rig.settle();
        match is_answered {
            true => serve(&mut rig),
            false => rig.advance(1_000),
        }
        assert_eq!(rig.ask(asking).is_ok(), is_answered);
        rig.end(&asker, CallEnd::Failed(Failure::Defer(60_000)));
        rig.advance(2_000);
        assert!(rig.alarm("request-in-doubt").is_some());
    }
}

#[test]
fn an_expiry_raises_an_alarm_only_after_a_request() {
    use oncue_core::declared::ArgumentValue::Text;

    for (has_asked, has_exchange) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut rig = Rig::with(slots(2));
        if has_exchange {
            let arguments = [
                ("x-dead-letter-exchange", Text("")),
                ("x-dead-letter-routing-key", Text("wait")),
            ];
            rig.define("wait", &[]);
            crate::declared::declare(&mut rig, "ask", &arguments);
        }
        rig.trigger_plugin("ask", &[("grants.put", "serve")], &[("ask", &[])]);
        rig.trigger_plugin("serve", &[], &[("serve", &[])]);
        let options = PutOptions {
            expiry: Some(5_000),
            ..PutOptions::default()
        };
        rig.put_with("ask", "one", options);
        let asker = rig.next_task();
        rig.got(&asker);
        if has_asked {
            let mut asking = asks(&asker, 1_000);
            assert!(rig.poll(&mut asking).is_none());
            rig.settle();
            serve(&mut rig);
            rig.ask(asking).unwrap();
        }
        let (reason, after) = ("the ledger is down".to_owned(), Some(60_000));
        rig.end(&asker, CallEnd::Failed(Failure::Retry { reason, after }));
        (0..4).for_each(|_| rig.advance(2_000));
        assert_eq!(rig.depth("ask"), 0);
        assert_eq!(rig.alarm("request-in-doubt").is_some(), has_asked);
    }
}

#[test]
fn a_first_request_is_in_doubt_if_its_message_predates_a_repair() {
    for is_old in [true, false] {
        let mut rig = two(slots(2));
        let forged = PutOptions {
            properties: vec![("oncue-restored".to_owned(), "true".to_owned())],
            ..PutOptions::default()
        };
        rig.put_restored("ask", "one", forged, is_old);
        let asker = rig.task_of("ask");
        rig.got(&asker);
        assert!(rig.poll(&mut asks(&asker, 1_000)).is_none());
        rig.advance(2_000);
        let alarm = rig.alarm("request-in-doubt");
        assert_eq!(alarm.is_some(), is_old);
    }
}

#[test]
fn a_report_after_a_loss_raises_the_alarm_again_if_no_checkpoint_has_it() {
    let rig = two(slots(2));
    let report = StateWrite {
        namespace: "oncue/manager".to_owned(),
        key: "lost-marks/ask".to_owned(),
        value: Some(rig.manager.now().0.to_string().into()),
    };
    let unit = Unit {
        writes: vec![report],
        ..Unit::default()
    };
    rig.memory.commit(unit).wait().unwrap();
    let mut rig = rig.reopen(slots(2), Vec::new());
    rig.advance(2_000);
    assert!(rig.alarm("request-in-doubt").is_some());
}
