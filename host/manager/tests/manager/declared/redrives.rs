//! Redrives of dead letters to a declared queue.

use oncue_core::amqp::{Properties, Publication};
use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, Edit, ExportedLetter, OriginalAction};
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::declared::DeleteIf;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;

use super::{TO_DEFAULT, dead_letters_to, declare, delete, discarded, loss};
use crate::rig::Rig;
use crate::values::{name, request, retry};

/// Makes dead letters that are meant for the existing queue `to`.
fn make_undeliverable(rig: &mut Rig, to: &str, bodies: &[&str]) {
    let ttl = ("x-message-ttl", Integer(100));
    declare(rig, "source", &[ttl, TO_DEFAULT, dead_letters_to(to)]);
    rig.define(to, &[("put", "disabled")]);
    let properties = Properties {
        priority: Some(9),
        delivery_mode: Some(2),
        ..Properties::default()
    };
    let publication = Publication::new("", "source", &properties.encode()).expect("well formed");
    for body in bodies {
        let urgent = options_of(publication.clone()).expect("valid properties");
        rig.put_with("source", body, urgent);
        rig.advance(100);
    }
    rig.define(to, &[("put", "enabled")]);
}

/// Redrives all dead letters, and returns how many moved and how many stayed.
fn redrive(rig: &mut Rig) -> (u64, u64) {
    let (handle, filter) = (rig.handle.clone(), DeadLetterFilter::default());
    let dead = name("oncue.dead-letter");
    let result = rig.ask(handle.dead_letters().redrive(&dead, &filter));
    result.map(|it| (it.done, it.stayed)).expect("a redrive")
}

#[test]
fn a_redrive_pushes_no_message_out_of_a_full_queue() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-max-length", Integer(2))]);
    make_undeliverable(&mut rig, "q", &["a", "b"]);
    rig.put("q", "c");
    assert_eq!(redrive(&mut rig), (1, 1));
    assert_eq!(rig.bodies("oncue.dead-letter"), ["b"]);
    assert_eq!((rig.depth("q"), discarded(&mut rig, "q")), (2, (0, 0)));
}

#[test]
fn only_a_redriven_message_raises_an_alarm_when_it_is_pushed_out() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-max-length", Integer(2))]);
    rig.put("q", "older");
    make_undeliverable(&mut rig, "q", &["a"]);
    assert_eq!(redrive(&mut rig), (1, 0));
    rig.put("q", "b");
    assert_eq!(loss(&mut rig), None);
    rig.put("q", "c");
    assert!(loss(&mut rig).expect("an alarm").contains("redriven"));
}

#[test]
fn a_dead_letter_that_is_redriven_to_a_retry_queue_moves_on() {
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(500)));
    declare(&mut rig, "work", &[]);
    declare(
        &mut rig,
        "wait",
        &[ttl, TO_DEFAULT, dead_letters_to("work")],
    );
    make_undeliverable(&mut rig, "wait", &["a"]);
    assert_eq!(redrive(&mut rig), (1, 0));
    assert_eq!(rig.depth("wait"), 1);
    rig.advance(500);
    assert_eq!(rig.bodies("work"), ["a"]);
}

#[test]
fn expired_and_doubtful_dead_letters_also_move_on_from_a_retry_queue() {
    use DeadLetterReason::{InDoubt, Rejected, Undeliverable};
    let (mut rig, ttl) = (Rig::new(), ("x-message-ttl", Integer(500)));
    declare(&mut rig, "work", &[]);
    let arguments = [ttl, TO_DEFAULT, dead_letters_to("work")];
    declare(&mut rig, "wait", &arguments);
    rig.put("work", "first");
    let id = rig.browse("work")[0].message.header.id;
    let cases = [
        ("a", Undeliverable, true),
        ("b", Rejected, true),
        ("c", InDoubt, false),
    ];
    let letters = cases.map(|(body, reason, expired)| {
        let record = DeadLetter::of_channel(reason, name("wait"), String::new(), Timestamp(0));
        ExportedLetter {
            id,
            body: body.into(),
            options: PutOptions::default(),
            put_time: None,
            expires: None,
            hop_count: 0,
            record: DeadLetter { expired, ..*record },
        }
    });
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let (api, all) = (handle.dead_letters(), VisibleQueues::default());
    let imported = rig.ask(api.import(&dead, letters.into(), "", None, &all));
    assert_eq!(imported.expect("an import").imported, 3);
    let filter = DeadLetterFilter {
        include_expired: true,
        ..DeadLetterFilter::default()
    };
    let redriven = rig.ask(api.redrive(&dead, &filter));
    assert_eq!(redriven.expect("a redrive").done, 3);
    assert_eq!(rig.depth("wait"), 3);
    rig.advance(500);
    assert_eq!((rig.depth("wait"), rig.depth("work")), (0, 4));
}

#[test]
fn a_redriven_message_gets_its_priority_on_the_scale_of_a_queue_that_it_never_reached() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-max-priority", Integer(255))]);
    make_undeliverable(&mut rig, "q", &["a"]);
    assert_eq!(redrive(&mut rig), (1, 0));
    assert_eq!(rig.browse("q")[0].message.header.priority, 4);
}

#[test]
fn a_redriven_message_with_a_new_id_raises_an_alarm_when_it_is_pushed_out() {
    let (mut rig, scale) = (Rig::new(), ("x-max-priority", Integer(255)));
    declare(&mut rig, "q", &[scale, ("x-max-length", Integer(1))]);
    make_undeliverable(&mut rig, "q", &["a"]);
    assert_eq!(redrive(&mut rig), (1, 0));
    let lowest = PutOptions {
        priority: Some(0),
        ..PutOptions::default()
    };
    rig.put_with("q", "b", lowest);
    assert!(loss(&mut rig).expect("an alarm").contains("redriven"));
}

#[test]
fn a_redrive_with_a_new_id_raises_no_alarm_when_the_backlog_expires() {
    let mut rig = Rig::new();
    rig.define("other", &[("trigger", "none")]);
    rig.put("other", "older");
    let header = rig.browse("other")[0].message.header.clone();
    let reason = DeadLetterReason::Undeliverable;
    let letter = ExportedLetter {
        id: header.id,
        body: "a".into(),
        options: PutOptions {
            priority: Some(9),
            ..PutOptions::default()
        },
        put_time: None,
        expires: Some(header.put_time.after(3_600_000)),
        hop_count: 0,
        record: *DeadLetter::of_channel(reason, name("q"), String::new(), Timestamp(0)),
    };
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let (api, all) = (handle.dead_letters(), VisibleQueues::default());
    let imported = rig.ask(api.import(&dead, vec![letter], "", None, &all));
    assert_eq!(imported.expect("an import").imported, 1);
    let old_id = rig.browse("oncue.dead-letter")[0].message.header.id;
    // The queue has another scale of priorities, so the redrive must replace the message.
    declare(&mut rig, "q", &[("x-max-priority", Integer(255))]);
    rig.define("q", &[("default-expiry", "20s")]);
    rig.put("q", "backlog");
    rig.advance(10_000);
    assert_eq!(redrive(&mut rig), (1, 0));
    rig.advance(15_000);
    assert_eq!(loss(&mut rig), None);
    assert_eq!(rig.bodies("q"), ["a"]);
    assert_ne!(rig.browse("q")[0].message.header.id, old_id);
}

/// Imports dead letters of queue `q`, and returns how many were new.
fn import_to(rig: &mut Rig, queue: &str, bodies: &[&'static str]) -> Result<u64, Code> {
    let reason = DeadLetterReason::Rejected;
    let letters = bodies.iter().map(|body| ExportedLetter {
        id: "1".repeat(24).parse().expect("an id"),
        body: (*body).into(),
        options: PutOptions::default(),
        put_time: None,
        expires: None,
        hop_count: 0,
        record: *DeadLetter::of_channel(reason, name("q"), String::new(), Timestamp(0)),
    });
    let (handle, queue, all) = (rig.handle.clone(), name(queue), VisibleQueues::default());
    let import = handle
        .dead_letters()
        .import(&queue, letters.collect(), "", None, &all);
    rig.ask(import).map(|it| it.imported).map_err(|it| it.code)
}

#[test]
fn an_import_pushes_no_message_out_of_a_full_queue() {
    let rig = &mut Rig::new();
    declare(rig, "q", &[("x-max-length", Integer(2))]);
    rig.put("q", "live");
    assert_eq!(import_to(rig, "q", &["a", "b"]), Err(Code::UnitTooLarge));
    assert_eq!(import_to(rig, "q", &["a"]), Ok(1));
    assert_eq!(import_to(rig, "q", &["a"]), Ok(0));
    assert_eq!(import_to(rig, "q", &["b"]), Err(Code::QueueFull));
    assert_eq!(rig.bodies("q"), ["live", "a"]);
}

#[test]
fn a_backout_queue_that_deletes_messages_gets_no_dead_letters() {
    for (argument, holder, imported) in [
        (
            "x-max-length",
            "oncue.dead-letter",
            Err(Code::InvalidParameter),
        ),
        (
            "x-expires",
            "oncue.dead-letter",
            Err(Code::InvalidParameter),
        ),
        (
            "x-message-ttl",
            "oncue.dead-letter",
            Err(Code::InvalidParameter),
        ),
        ("x-max-priority", "failed", Ok(1)),
    ] {
        let rig = &mut Rig::new();
        declare(rig, "failed", &[(argument, Integer(200))]);
        let attributes = [("backout-queue", "failed"), ("backout-threshold", "1")];
        rig.trigger_plugin("p", &[], &[("q", &attributes)]);
        rig.put("q", "a");
        let task = rig.task_of("q");
        rig.got(&task);
        rig.end(&task, retry());
        assert_eq!(rig.bodies(holder), ["a"], "{argument}");
        assert_eq!(import_to(rig, "failed", &["b"]), imported, "{argument}");
    }
}

#[test]
fn an_at_least_once_dead_letter_outlasts_a_full_or_missing_destination() {
    for (is_full, redriven_to) in [(true, "dead"), (false, "q")] {
        let rig = &mut Rig::new();
        let rejects = ("x-overflow", Text("reject-publish"));
        if is_full {
            declare(rig, "dead", &[("x-max-length", Integer(0)), rejects]);
        }
        let arguments = [
            ("x-queue-type", Text("quorum")),
            ("x-dead-letter-strategy", Text("at-least-once")),
            ("x-message-ttl", Integer(100)),
            rejects,
            TO_DEFAULT,
            dead_letters_to("dead"),
        ];
        declare(rig, "q", &arguments);
        rig.put("q", "a");
        rig.advance(100);
        assert_eq!((discarded(rig, "q"), loss(rig)), ((1, 0), None));
        let kept = rig.browse("oncue.dead-letter").remove(0).message;
        assert_eq!(kept.dead_letter.expect("a record").queue, name(redriven_to));
        if is_full {
            assert_eq!(delete(rig, "dead", DeleteIf::default()), Ok(0));
        }
        declare(rig, "dead", &[]);
        let filter = DeadLetterFilter {
            include_expired: !is_full,
            ..DeadLetterFilter::default()
        };
        let (handle, holder) = (rig.handle.clone(), name("oncue.dead-letter"));
        rig.ask(handle.dead_letters().redrive(&holder, &filter))
            .expect("a redrive");
        rig.advance(100);
        assert_eq!(rig.bodies("dead"), ["a"]);
    }
}

#[test]
fn at_least_once_keeps_nothing_that_drop_head_pushes_out() {
    let rig = &mut Rig::new();
    let arguments = [
        ("x-queue-type", Text("quorum")),
        ("x-dead-letter-strategy", Text("at-least-once")),
        ("x-max-length", Integer(1)),
        TO_DEFAULT,
        dead_letters_to("missing"),
    ];
    declare(rig, "q", &arguments);
    rig.put("q", "a");
    rig.put("q", "b");
    rig.advance(1000);
    assert_eq!(rig.bodies("q"), ["b"]);
    assert!(rig.browse("oncue.dead-letter").is_empty());
    assert!(loss(rig).is_some());
}

#[test]
fn a_resend_refuses_an_expiry_that_the_queue_would_shorten() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-message-ttl", Integer(60_000))]);
    rig.put("q", "m");
    let original = rig.browse("q").remove(0).message;
    for (expiry, code) in [(60_000, None), (60_001, Some(Code::InvalidMessage))] {
        let mut edit = Edit::default();
        edit.options.expiry = Some(expiry);
        let copy = rig.handle.messages().copy_of(&name("q"), &original, edit);
        assert_eq!(copy.err().map(|it| it.code), code);
    }
}

#[test]
fn a_put_that_must_never_expire_is_refused_by_a_queue_with_a_time_to_live() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-message-ttl", Integer(60_000))]);
    declare(&mut rig, "plain", &[]);
    for (queue, expiry, code) in [
        ("q", u64::MAX, Some(Code::InvalidMessage)),
        ("q", 90_000, None),
        ("plain", u64::MAX, None),
    ] {
        let options = PutOptions {
            expiry: Some(expiry),
            ..PutOptions::default()
        };
        let result = rig.put_all(vec![request(queue, "m", options)]);
        assert_eq!(result.err().map(|it| it.code), code);
    }
    assert_eq!(rig.bodies("q"), ["m"]);
}

/// Resends the first message of `from` with an idempotency key, and returns whether the resend was
/// a repeat.
fn resend_first(rig: &mut Rig, from: &str, action: OriginalAction) -> Result<bool, Code> {
    let (handle, queue) = (rig.handle.clone(), name(from));
    let original = rig.browse(from).remove(0).message;
    let mut edit = Edit::default();
    edit.options.idempotency_key = Some("key".to_owned());
    let copy = handle.messages().copy_of(&queue, &original, edit);
    let copy = copy.expect("a valid copy");
    let result = rig.ask(
        handle
            .messages()
            .resend(&queue, &original, copy, action, None),
    );
    result.map(|it| it.put.repeated).map_err(|error| error.code)
}

#[test]
fn a_resend_pushes_no_message_out_of_a_full_queue() {
    use OriginalAction::{Mark, Remove};
    for limit in ["x-max-length", "x-max-length-bytes"] {
        let (rig, dead) = (&mut Rig::new(), "oncue.dead-letter");
        declare(rig, "q", &[(limit, Integer(1))]);
        make_undeliverable(rig, "q", &["a", "b"]);
        assert_eq!(resend_first(rig, dead, Mark), Ok(false));
        assert_eq!(resend_first(rig, dead, Remove), Ok(true));
        assert_eq!(resend_first(rig, dead, Remove), Err(Code::QueueFull));
        assert_eq!(resend_first(rig, "q", Remove), Ok(false));
        rig.advance(100);
        assert_eq!(rig.bodies("q"), ["a"]);
        assert_eq!(rig.bodies(dead), ["b"]);
    }
}

#[test]
fn an_import_strands_no_message_on_a_retry_queue() {
    let (rig, ttl) = (&mut Rig::new(), ("x-message-ttl", Integer(500)));
    declare(rig, "q", &[ttl, TO_DEFAULT, dead_letters_to("work")]);
    assert_eq!(import_to(rig, "q", &["a"]), Err(Code::InvalidParameter));
}

#[test]
fn a_redrive_to_a_quorum_queue_makes_a_message_persistent() {
    let (rig, ttl) = (&mut Rig::new(), ("x-message-ttl", Integer(100)));
    declare(rig, "q", &[("x-queue-type", Text("quorum"))]);
    declare(rig, "source", &[ttl, TO_DEFAULT, dead_letters_to("q")]);
    rig.define("q", &[("put", "disabled")]);
    let properties = Properties {
        delivery_mode: Some(1),
        ..Properties::default()
    };
    let publication = Publication::new("", "source", &properties.encode()).expect("well formed");
    rig.put_with(
        "source",
        "a",
        options_of(publication).expect("valid properties"),
    );
    rig.advance(100);
    assert_eq!(redrive(rig), (1, 0));
    assert!(rig.browse("q")[0].message.header.persistent);
}

#[test]
fn a_release_starts_the_time_to_live_on_a_retry_queue() {
    let (rig, ttl) = (&mut Rig::new(), ("x-message-ttl", Integer(500)));
    declare(rig, "work", &[]);
    declare(rig, "wait", &[ttl, TO_DEFAULT, dead_letters_to("work")]);
    let delayed = PutOptions {
        delay: Some(60_000),
        expiry: Some(120_000),
        ..PutOptions::default()
    };
    rig.put_with("wait", "a", delayed);
    let (handle, id) = (rig.handle.clone(), rig.browse("wait")[0].message.header.id);
    rig.ask(handle.messages().release(&name("wait"), id))
        .expect("a release");
    assert_eq!(rig.depth("wait"), 1);
    rig.advance(500);
    assert_eq!(rig.bodies("work"), ["a"]);
}

#[test]
fn an_explicit_default_trigger_needs_no_handler() {
    let rig = &mut Rig::new();
    declare(rig, "q", &[]);
    for (trigger, warnings) in [("first", 0), ("every", 1)] {
        rig.define("q", &[("trigger", trigger)]);
        assert_eq!(rig.queue("q").warnings.len(), warnings, "{trigger}");
    }
}

#[test]
fn a_redrive_to_a_redeclared_queue_needs_the_right_to_put_where_the_keys_lead() {
    let (rig, ttl) = (&mut Rig::new(), ("x-message-ttl", Integer(100)));
    declare(rig, "q", &[]);
    let reason = DeadLetterReason::Rejected;
    let letter = ExportedLetter {
        id: "1".repeat(24).parse().expect("an id"),
        body: "a".into(),
        options: PutOptions {
            amqp: Some(Publication::routed("amq.fanout", "vault").expect("well formed")),
            ..PutOptions::default()
        },
        put_time: None,
        expires: None,
        hop_count: 0,
        record: *DeadLetter::of_channel(reason, name("q"), String::new(), Timestamp(0)),
    };
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let (api, all) = (handle.dead_letters(), VisibleQueues::default());
    let imported = rig.ask(api.import(&dead, vec![letter], "", None, &all));
    assert_eq!(imported.expect("an import").imported, 1);
    assert_eq!(delete(rig, "q", DeleteIf::default()), Ok(0));
    declare(rig, "q", &[ttl, TO_DEFAULT]);
    let filter = DeadLetterFilter {
        writable: VisibleQueues::by(|it| it.as_str() != "vault"),
        ..DeadLetterFilter::default()
    };
    let refused = rig.ask(api.redrive(&dead, &filter)).expect("a redrive");
    assert_eq!((refused.done, refused.stayed), (0, 1));
    assert_eq!(redrive(rig), (1, 0));
}

#[test]
fn a_resend_to_a_delay_queue_restarts_the_time_to_live() {
    let properties = Properties {
        expiration: Some(b"500"),
        ..Properties::default()
    };
    let publication = Publication::new("", "wait", &properties.encode()).expect("well formed");
    let direct = PutOptions {
        expiry: Some(500),
        ..PutOptions::default()
    };
    for options in [options_of(publication).expect("valid properties"), direct] {
        let rig = &mut Rig::new();
        declare(rig, "work", &[]);
        declare(rig, "wait", &[TO_DEFAULT, dead_letters_to("work")]);
        rig.put_with("wait", "a", options);
        rig.advance(400);
        assert_eq!(resend_first(rig, "wait", OriginalAction::Remove), Ok(false));
        rig.advance(400);
        assert_eq!(rig.depth("wait"), 1);
        rig.advance(100);
        assert_eq!(rig.bodies("work"), ["a"]);
    }
}
