//! Request and reply inside a handler: put at once, the first answer met by a retry, the slot lent
//! meanwhile.

use std::sync::Arc;

use oncue_core::admission::Resources;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::time::Millis;
use oncue_manager::ManagerConfig;
use oncue_manager::api::{Edit, OriginalAction::Remove};
use oncue_manager::contract::port::{GetOptions, Got, PortError, PutOptions};
use oncue_manager::contract::task::{Delivered, TaskCost};
use oncue_manager::tasks::TaskSession;
use oncue_store::Store as _;

use crate::rig::Rig;
use crate::steps::room_for;
use crate::values::{name, plain, request, text, trapped};

type Answer = Result<Arc<Delivered>, PortError>;

/// An asking queue `ask` and an answering queue `serve`, both in trigger style.
pub(crate) fn two(config: ManagerConfig) -> Rig {
    let mut rig = Rig::with(config);
    rig.trigger_plugin("ask", &[("grants.put", "serve")], &[("ask", &[])]);
    rig.trigger_plugin("serve", &[], &[("serve", &[])]);
    rig
}

pub(crate) fn slots(slots: u32) -> ManagerConfig {
    ManagerConfig {
        capacity: Resources {
            slots,
            ..room_for(10).capacity
        },
        ..ManagerConfig::default()
    }
}

pub(crate) fn asks(
    task: &Arc<TaskSession>,
    wait: Millis,
) -> std::pin::Pin<Box<impl Future<Output = Answer>>> {
    let task = Arc::clone(task);
    Box::pin(async move { task.request(plain("serve", "question"), wait).await })
}

/// The answering handler: one message, one answer to where it is wanted.
pub(crate) fn serve(rig: &mut Rig) {
    let task = rig.task_of("serve");
    let Got::Message(question) = rig.get(&task) else {
        panic!("a question is there");
    };
    let header = &question.message.header;
    let correlation = header.correlation_id.clone();
    let options = PutOptions {
        correlation_id: correlation.or_else(|| Some(header.id.to_string())),
        ..PutOptions::default()
    };
    let to = header.reply_to.clone().expect("an answer is wanted");
    // No grant: the manager's own reply queue is open while the question is in flight.
    task.put(request(to.as_str(), "answer", options)).unwrap();
    rig.end(&task, CallEnd::Ok);
}

fn running(rig: &mut Rig) -> u64 {
    let handle = rig.handle.clone();
    rig.ask(async move { handle.ledger().await })
        .unwrap()
        .reserved
        .slots
}

#[test]
fn a_request_is_answered_while_its_task_waits_without_a_slot() {
    let mut rig = two(slots(1));
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    assert!(rig.poll(&mut asking).is_none());
    rig.settle();
    // The only slot is lent to the answering task.
    assert_eq!((rig.waiting(), running(&mut rig)), (1, 1));
    serve(&mut rig);
    assert_eq!(running(&mut rig), 0);
    assert!(
        rig.poll(&mut asking).is_none(),
        "it wants its slot back first"
    );
    rig.settle();
    let answer = rig.poll(&mut asking).expect("answered").unwrap();
    assert_eq!(text(&asker, &answer), "answer");
    assert_eq!(running(&mut rig), 1);
    drop(asking);
    rig.end(&asker, CallEnd::Ok);
    for queue in ["ask", "serve", "oncue.replies"] {
        assert_eq!(rig.depth(queue), 0, "{queue}");
    }
    rig.assert_ledger_empty();
}

#[test]
fn a_task_whose_answer_is_there_gets_the_next_free_slot_before_any_start() {
    let mut rig = two(slots(1));
    rig.plugin("other", &[], &[("other", &[])]);
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    assert!(rig.poll(&mut asking).is_none());
    rig.settle();
    rig.put("other", "x");
    assert_eq!(rig.reason("other"), Some("no-task-slot"));
    let server = rig.task_of("serve");
    let Got::Message(question) = rig.get(&server) else {
        panic!("a question is there");
    };
    let options = PutOptions {
        correlation_id: Some(question.message.header.id.to_string()),
        ..PutOptions::default()
    };
    server
        .put(request("oncue.replies", "answer", options))
        .unwrap();
    rig.drive(server.commit()).unwrap();
    assert!(
        rig.poll(&mut asking).is_none(),
        "the answering task still has the slot"
    );
    rig.settle();
    assert!(rig.poll(&mut asking).is_none());
    rig.end(&server, CallEnd::Ok);
    assert_eq!(rig.waiting(), 0, "the freed slot is the asker's");
    assert!(rig.poll(&mut asking).is_some());
    drop(asking);
    rig.end(&asker, CallEnd::Ok);
    assert_eq!(rig.run_all(), ["x"]);
    rig.assert_ledger_empty();
}

#[test]
fn a_retried_handler_meets_its_first_request_and_its_first_answer() {
    let mut rig = two(ManagerConfig::default());
    rig.put("ask", "one");
    for attempt in 1..=2 {
        let asker = rig.next_task();
        rig.got(&asker);
        let mut asking = asks(&asker, 60_000);
        if attempt == 1 {
            assert!(rig.poll(&mut asking).is_none());
            rig.settle();
            serve(&mut rig);
            assert!(rig.poll(&mut asking).is_none());
            rig.settle();
        }
        let answer = rig.poll(&mut asking).expect("answered").unwrap();
        assert_eq!(text(&asker, &answer), "answer");
        drop(asking);
        // A reply in the unit blames nobody else: the input is charged.
        rig.end(&asker, if attempt == 1 { trapped() } else { CallEnd::Ok });
        if attempt == 1 {
            assert_eq!(rig.attempts("ask"), (1, 0));
            assert_eq!(rig.attempts("oncue.replies"), (0, 0));
            rig.advance(2_000);
        }
    }
    assert_eq!(
        (
            rig.depth("ask"),
            rig.depth("serve"),
            rig.depth("oncue.replies")
        ),
        (0, 0, 0)
    );
    let asked = rig
        .records()
        .iter()
        .filter(|r| r.queue == name("serve"))
        .count();
    assert_eq!(asked, 1, "asked once");
}

#[test]
fn two_requests_of_one_message_are_two_and_each_meets_its_own_answer_again() {
    let mut rig = two(ManagerConfig::default());
    rig.put("ask", "one");
    let mut met = Vec::new();
    for attempt in 1..=2 {
        let asker = rig.next_task();
        rig.got(&asker);
        for _ in 0..2 {
            let mut asking = asks(&asker, 60_000);
            if attempt == 1 {
                assert!(rig.poll(&mut asking).is_none());
                rig.settle();
                serve(&mut rig);
                assert!(rig.poll(&mut asking).is_none());
                rig.settle();
            }
            let answer = rig.poll(&mut asking).expect("answered").unwrap();
            met.push(answer.message.header.id);
        }
        rig.end(&asker, if attempt == 1 { trapped() } else { CallEnd::Ok });
        rig.advance(2_000);
    }
    assert_ne!(met[0], met[1]);
    assert_eq!(met[..2], met[2..]);
}

#[test]
fn a_request_about_another_input_does_not_get_the_first_inputs_reply() {
    let mut rig = Rig::new();
    for queue in ["serve", "side"] {
        rig.define(queue, &[("trigger", "none")]);
    }
    let grants = &[("grants.put", "serve"), ("grants.get", "side")];
    rig.trigger_plugin("ask", grants, &[("ask", &[])]);
    rig.put("ask", "a");
    rig.put("ask", "b");
    rig.put("side", "shared");
    let inputs = rig.browse("ask");
    // Every attempt gets the same message last. The third attempt is a retry of the second.
    for (input, question) in [(0, "about a"), (1, "about b"), (1, "about b again")] {
        let task = rig.next_task();
        let own = GetOptions {
            id: Some(inputs[input].message.header.id),
            ..GetOptions::default()
        };
        let side = GetOptions {
            queue: Some(name("side")),
            ..GetOptions::default()
        };
        for options in [own, side] {
            assert!(matches!(rig.drive(task.get(options)), Ok(Got::Message(_))));
        }
        let mut asking = Box::pin(task.request(plain("serve", question), 60_000));
        assert!(rig.poll(&mut asking).is_none());
        drop(asking);
        rig.end(&task, CallEnd::HostFailed("stopped".to_owned()));
        rig.advance(60_000);
    }
    assert_eq!(rig.bodies("serve"), ["about a", "about b"]);
}

/// Returns a manager with one message on `ask`, and no handler for `serve`.
fn unanswered() -> Rig {
    let mut rig = Rig::new();
    rig.define("serve", &[("trigger", "none")]);
    rig.trigger_plugin("ask", &[("grants.put", "serve")], &[("ask", &[])]);
    rig.put("ask", "one");
    rig
}

/// Makes one request in an attempt that the host stops. Returns the reason if it was refused.
fn stopped_attempt(rig: &mut Rig) -> Option<String> {
    let task = rig.next_task();
    rig.got(&task);
    let answer = rig.ask(asks(&task, 1));
    rig.end(&task, CallEnd::HostFailed("stopped".to_owned()));
    match answer {
        Err(PortError::NoReply(_)) => None,
        Err(PortError::Cut(reason)) => Some(reason),
        other => panic!("unexpected result {other:?}"),
    }
}

#[test]
fn a_retry_after_the_requests_key_has_expired_is_refused() {
    const EIGHT_DAYS: Millis = 8 * 24 * 3_600_000;
    let wait = |rig: &mut Rig| {
        rig.define("ask", &[("trigger-control", "off")]);
        rig.advance(EIGHT_DAYS);
        rig.define("ask", &[("trigger-control", "on")]);
        rig.settle();
    };
    let marks = |rig: &Rig| {
        let keys = rig.memory.state_keys("oncue/requests", None, 2);
        keys.expect("the store is readable").len()
    };
    let mut rig = unanswered();
    assert_eq!(stopped_attempt(&mut rig), None);
    wait(&mut rig);
    let reason = stopped_attempt(&mut rig).expect("a refusal");
    assert!(reason.ends_with("[request-expired]"), "{reason}");
    assert_eq!((rig.depth("serve"), marks(&rig)), (1, 1));

    rig.advance(600_000);
    let task = rig.next_task();
    rig.got(&task);
    assert!(rig.ask(asks(&task, 1)).is_err());
    rig.end(&task, CallEnd::Ok);
    assert_eq!(marks(&rig), 0, "the mark is removed with its message");

    // The first attempt at an old message may send its request.
    rig.define("ask", &[("trigger-control", "off")]);
    rig.put("ask", "two");
    wait(&mut rig);
    assert_eq!(stopped_attempt(&mut rig), None);
    assert_eq!(rig.depth("serve"), 2);

    assert_eq!(marks(&rig), 1);
    rig.define("ask", &[("trigger-control", "off")]);
    let (handle, id) = (rig.handle.clone(), rig.browse("ask")[0].message.header.id);
    let queue = name("ask");
    let removed = rig.ask(async move { handle.messages().remove(&queue, id).await });
    removed.expect("the message is removed");
    assert_eq!(marks(&rig), 0, "an operator's removal deletes the mark too");
}

#[test]
fn a_mark_that_outlives_its_message_is_deleted_later() {
    let marks = |rig: &Rig| {
        let keys = rig.memory.state_keys("oncue/requests", None, 2);
        keys.expect("the store is readable").len()
    };
    let mut rig = unanswered();
    assert_eq!(stopped_attempt(&mut rig), None);
    rig.advance(60_000);
    // This retry sends no request, so its commit leaves the mark behind.
    let task = rig.next_task();
    rig.got(&task);
    rig.end(&task, CallEnd::Ok);
    assert_eq!((rig.depth("ask"), marks(&rig)), (0, 1));
    rig.advance(600_000);
    assert_eq!(marks(&rig), 0);
}

#[test]
fn in_a_batch_a_request_belongs_to_the_message_of_its_call() {
    let mut rig = Rig::new();
    rig.define("serve", &[("trigger", "none")]);
    let process = &[("grants.put", "serve"), ("batch", "3")];
    rig.plugin("ask", process, &[("ask", &[])]);
    rig.put_all(["1", "2", "3"].map(|body| plain("ask", body)).into())
        .unwrap();
    for _ in 0..2 {
        let task = rig.next_task();
        rig.run_session(&task, |task, body| {
            let mut asking = asks(task, 60_000);
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            assert!(asking.as_mut().poll(&mut context).is_pending());
            // The first one traps, the second one ends the task: each time the batches are others.
            if body == "2" {
                CallEnd::HostFailed("no".to_owned())
            } else {
                trapped()
            }
        });
        rig.advance(2_000);
    }
    assert_eq!(rig.depth("serve"), 2, "each of two messages asked once");
}

#[test]
fn no_reply_in_time_is_told_to_the_handler_which_has_its_slot_back() {
    let mut rig = two(slots(1));
    rig.define("serve", &[("trigger-control", "off")]);
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let answer = rig.ask(asks(&asker, 1));
    let said = answer.unwrap_err().to_string();
    assert!(said.ends_with("[no-reply]"), "{said}");
    assert_eq!(running(&mut rig), 1);
    rig.end(&asker, CallEnd::Ok);
    assert_eq!((rig.depth("serve"), rig.depth("ask")), (1, 0));
    rig.assert_ledger_empty();
}

#[test]
fn a_requester_gives_way_uncharged_when_the_target_is_held_at_52_and_is_tried_again() {
    // Room for one task of 64 MiB: a lent slot is not enough.
    let mut rig = two(room_for(1));
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    assert!(rig.poll(&mut asking).is_none());
    rig.settle();
    assert_eq!(rig.reason("serve"), Some("insufficient-memory"));
    let ended = rig.poll(&mut asking).expect("ended").unwrap_err();
    assert!(matches!(ended, PortError::Cancelled(_)), "{ended}");
    drop(asking);
    rig.end(&asker, CallEnd::HostFailed(ended.to_string()));
    assert_eq!(rig.attempts("ask"), (0, 0));
    let mut records = rig.records().into_iter();
    let record = records.find(|record| record.queue == name("ask")).unwrap();
    assert_eq!(record.outcome, Some(Outcome::Cancelled));
    serve(&mut rig);
    rig.advance(100);
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    let answer = rig.poll(&mut asking).expect("its first answer").unwrap();
    assert_eq!(text(&asker, &answer), "answer");
    drop(asking);
    rig.end(&asker, CallEnd::Ok);
    assert_eq!(
        (
            rig.depth("ask"),
            rig.depth("serve"),
            rig.depth("oncue.replies")
        ),
        (0, 0, 0)
    );
    rig.assert_ledger_empty();
}

#[test]
fn a_request_ends_when_the_host_stops_and_its_target_has_not_started() {
    let mut rig = two(ManagerConfig::default());
    rig.define("serve", &[("trigger-control", "off")]);
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    assert!(rig.poll(&mut asking).is_none());
    rig.settle();
    assert!(rig.poll(&mut asking).is_none());
    rig.manager.drain();
    rig.settle();
    let ended = rig.poll(&mut asking).expect("ended").unwrap_err();
    assert!(matches!(ended, PortError::Cancelled(_)), "{ended}");
    drop(asking);
    rig.end(&asker, CallEnd::HostFailed(ended.to_string()));
    assert_eq!(rig.attempts("ask"), (0, 0));
    rig.assert_ledger_empty();
}

#[test]
fn a_request_that_is_cut_off_leaves_no_slot_behind() {
    let mut rig = two(slots(2));
    rig.define("serve", &[("trigger-control", "off")]);
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    assert!(rig.poll(&mut asking).is_none());
    rig.settle();
    assert_eq!(running(&mut rig), 0);
    // The deadline ends the call; the task itself may go on and holds its slot again.
    drop(asking);
    rig.settle();
    assert_eq!(running(&mut rig), 1);
    asker.finish(TaskCost::default());
    rig.settle();
    rig.assert_ledger_empty();
}

#[test]
fn a_request_is_refused_like_a_put() {
    let mut rig = two(ManagerConfig::default());
    rig.define(
        "serve",
        &[
            ("max-depth", "1"),
            ("trigger-control", "off"),
            ("max-message-length", "8"),
        ],
    );
    rig.put("ask", "one");
    rig.put("serve", "x");
    let asker = rig.next_task();
    rig.got(&asker);
    let refused = |rig: &mut Rig, queue: &str, body: &str| {
        let task = Arc::clone(&asker);
        let put = plain(queue, body);
        rig.ask(async move { task.request(put, 1).await })
            .unwrap_err()
    };
    assert!(matches!(
        refused(&mut rig, "serve", "q"),
        PortError::Full(_)
    ));
    assert!(matches!(
        refused(&mut rig, "serve", "far too long"),
        PortError::TooLarge(_)
    ));
    assert!(matches!(
        refused(&mut rig, "ask", "q"),
        PortError::NotGranted(_)
    ));
    rig.end(&asker, CallEnd::Ok);
}

#[test]
fn a_resent_copy_cannot_replace_a_handlers_request() {
    let mut rig = two(slots(2));
    rig.put("ask", "one");
    let asker = rig.next_task();
    rig.got(&asker);
    let mut asking = asks(&asker, 60_000);
    assert!(rig.poll(&mut asking).is_none());
    let (handle, sent) = (rig.handle.clone(), rig.browse("serve").remove(0).message);
    let (messages, queue) = (handle.messages(), name("serve"));
    let copy = messages.copy_of(&queue, &sent, Edit::default()).unwrap();
    let id = sent.header.id.to_string();
    assert_eq!(copy.options.correlation_id, Some(id));
    let resent = rig.ask(messages.resend(&queue, &sent, copy, Remove, None));
    assert_eq!(resent.unwrap_err().code.as_str(), "message-in-use");
}
