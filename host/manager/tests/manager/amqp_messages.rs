//! A message keeps its exchange, routing key and AMQP properties wherever it goes.

use oncue_core::amqp::{
    FieldTable, FieldValue, Properties, Publication, TableRef, correlation_bytes,
};
use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header};
use oncue_core::outcome::CallEnd;
use oncue_core::time::Timestamp;
use oncue_manager::ApiError;
use oncue_manager::api::{Edit, ExportedLetter};
use oncue_manager::contract::amqp::{for_export, options_of, restore};
use oncue_manager::contract::port::{Got, PortError, PutOptions};
use oncue_manager::contract::put::MAX_PROPERTIES;
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::task::Delivered;
use oncue_manager::tasks::TaskSession;
use oncue_store::{CommitError, Store};

use crate::rig::Rig;
use crate::values::name;

/// A 16-bit integer, an array and a string.
const HEADERS: &[u8] = b"\x01ns\0\x05\x01aA\0\0\0\x01V\x06regionS\0\0\0\x02eu";

/// Returns the options of a publish with typed headers and a binary correlation id.
pub(crate) fn published(reply_to: Option<&str>) -> PutOptions {
    options(&Properties {
        headers: Some(TableRef::new(HEADERS).unwrap()),
        delivery_mode: Some(2),
        correlation_id: Some(b"\xff\x01"),
        reply_to: reply_to.map(str::as_bytes),
        user_id: Some(b"shop"),
        ..Properties::default()
    })
    .unwrap()
}

fn options(properties: &Properties<'_>) -> Result<PutOptions, ApiError> {
    options_of(Publication::new("shop", "order.new", &properties.encode()).unwrap())
}

fn with_headers(headers: &[(&str, FieldValue)]) -> Result<PutOptions, ApiError> {
    let table = FieldTable::from_iter(headers.iter().cloned()).encode();
    options(&Properties {
        headers: Some(TableRef::new(&table).unwrap()),
        ..Properties::default()
    })
}

pub(crate) fn only_header(rig: &Rig, queue: &str) -> Header {
    let mut found = rig.browse(queue);
    assert_eq!(found.len(), 1, "{queue}");
    found.remove(0).message.header
}

/// Runs the task of the queue `rpc` for one message.
fn handle<T>(rig: &mut Rig, act: impl FnOnce(&TaskSession, &Delivered) -> T) -> T {
    let task = rig.task_of("rpc");
    let Got::Message(message) = rig.get(&task) else {
        panic!("the queue has a message");
    };
    let result = act(&task, &message);
    rig.end(&task, CallEnd::Ok);
    result
}

fn call(rig: &mut Rig, reply_to: &str) -> Result<(), PortError> {
    rig.put_with("rpc", "question", published(Some(reply_to)));
    handle(rig, |task, message| {
        let reply = task.put_output(message, "answer".into(), PutOptions::default());
        reply.map(drop)
    })
}

#[test]
fn properties_and_special_headers_become_options() {
    let found = options(&Properties {
        priority: Some(200),
        expiration: Some(b"0"),
        reply_to: Some(b"a@b"),
        correlation_id: Some(b""),
        ..Properties::default()
    })
    .unwrap();
    assert_eq!(
        (found.priority, found.expiry, found.persistent),
        (Some(9), Some(0), None)
    );
    assert_eq!(
        (found.reply_to, found.correlation_id),
        (Some(name("a~40b")), None)
    );
    let found = with_headers(&[
        ("oncue-group", "g".into()),
        ("oncue-delay", FieldValue::Int(50)),
        ("oncue-idempotency-key", "k".into()),
    ])
    .unwrap();
    assert_eq!((found.group.as_deref(), found.delay), (Some("g"), Some(50)));
    assert_eq!(found.idempotency_key.as_deref(), Some("k"));

    let refusal = with_headers(&[("oncue-delay", "soon".into())]).unwrap_err();
    assert_eq!(refusal.code, Code::InvalidMessage);
    for text in ["", "-1", "1.5", "315360000001"] {
        let properties = Properties {
            expiration: Some(text.as_bytes()),
            ..Properties::default()
        };
        assert_eq!(options(&properties).unwrap_err().code, Code::InvalidMessage);
    }
}

#[test]
fn a_correlation_id_keeps_its_bytes_or_is_refused() {
    let stored = |id: &[u8]| {
        let properties = Properties {
            correlation_id: Some(id),
            ..Properties::default()
        };
        options(&properties).map(|it| it.correlation_id.unwrap())
    };
    let escaped = stored(b"amqp-hex:ff").unwrap();
    let ids: [&[u8]; 4] = [
        &[0xfe; 123],
        &[b'a'; 255],
        b"amqp-hex:ff",
        escaped.as_bytes(),
    ];
    for id in ids {
        assert_eq!(&*correlation_bytes(&stored(id).unwrap()), id);
    }
    assert_eq!(stored(b"amqp-hex:plain").unwrap(), "amqp-hex:plain");
    assert_eq!(stored(&[0xfe; 124]).unwrap_err().code, Code::InvalidMessage);
}

#[test]
fn a_consumer_that_publishes_its_delivery_again_does_not_repeat_the_idempotency_key() {
    let sent = with_headers(&[("a", "b".into()), ("oncue-idempotency-key", "k".into())]);
    let delivered = sent.unwrap().amqp.unwrap().for_consumer();
    assert_eq!(delivered.header("a"), Some("b".into()));
    assert_eq!(options_of(delivered).unwrap().idempotency_key, None);
}

#[test]
fn only_a_store_that_uses_amqp_gets_the_row_that_older_versions_refuse() {
    let is_marked_after = |act: &dyn Fn(&mut Rig)| {
        let mut rig = Rig::new();
        rig.define("q", &[]);
        act(&mut rig);
        let records = rig.memory.restarted(true).recovered().records;
        records.iter().any(|(_, name, _)| name == "oncue/amqp")
    };
    assert!(!is_marked_after(&|rig| drop(rig.put("q", "m"))));
    assert!(is_marked_after(&|rig| drop(rig.put_with(
        "q",
        "m",
        published(None)
    ))));
    assert!(is_marked_after(&|rig| rig.define("a~40b", &[])));
}

#[test]
fn the_row_that_older_versions_refuse_is_stored_even_if_its_own_commit_fails() {
    let acts: [fn(&mut Rig); 2] = [
        |rig| drop(rig.put_with("q", "m", published(None))),
        |rig| rig.define("a~40b", &[]),
    ];
    for act in acts {
        let (mut rig, store) = Rig::faulty();
        rig.define("q", &[("trigger", "none")]);
        store.refuse_commit(CommitError::Full);
        act(&mut rig);
        let records = rig.memory.restarted(true).recovered().records;
        assert!(records.iter().any(|(_, name, _)| name == "oncue/amqp"));
    }
}

#[test]
fn a_handler_needs_no_grant_to_answer_on_a_server_named_queue() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[], &[("rpc", &[])]);
    for queue in ["amq.gen-1", "amq.rabbitmq.reply-to.1"] {
        rig.define(queue, &[]);
        call(&mut rig, queue).unwrap();
        let reply = Publication::of(&only_header(&rig, queue), &name(queue));
        assert_eq!(reply.properties().correlation_id, Some(&b"\xff\x01"[..]));
    }
    rig.define("payments", &[]);
    assert!(matches!(
        call(&mut rig, "payments"),
        Err(PortError::NotGranted(_))
    ));

    rig.put_with("rpc", "question", published(Some("amq.gen-2")));
    let other = handle(&mut rig, |task, message| {
        task.forward(message, &name("amq.gen-1"))
    });
    assert!(matches!(other, Err(PortError::NotGranted(_))));
}

#[test]
fn a_reply_to_a_caller_that_has_gone_is_dropped_and_recorded() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[], &[("rpc", &[])]);
    call(&mut rig, "amq.gen-gone").unwrap();
    assert_eq!(rig.depth("rpc"), 0);
    let refused = rig.records().remove(0).cost.refused;
    assert!(refused[0].what.contains("no longer exists"), "{refused:?}");
}

#[test]
fn a_forwarded_copy_keeps_everything_but_the_user_id() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[("grants.put", "next")], &[("rpc", &[])]);
    rig.define("next", &[]);
    rig.put_with("rpc", "m", published(None));
    handle(&mut rig, |task, message| {
        task.forward(message, &name("next"))
    })
    .unwrap();
    let (sent, copy) = (
        published(None).amqp.unwrap(),
        only_header(&rig, "next").amqp.unwrap(),
    );
    let wanted = Properties {
        user_id: None,
        ..sent.properties()
    };
    assert_eq!(
        (copy.routing_key(), copy.properties()),
        ("order.new", wanted)
    );
}

#[test]
fn a_forwarded_copy_that_inherits_no_expiry_counts_the_default_from_the_commit() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", ArgumentValue::Integer(60_000));
    crate::declared::declare(&mut rig, "rpc", &[ttl]);
    rig.trigger_plugin("p", &[("grants.put", "next")], &[("in", &[])]);
    rig.define("rpc", &[("process", "p"), ("trigger", "first")]);
    rig.define("next", &[("default-expiry", "1s")]);
    rig.put_with("rpc", "m", PutOptions::default());
    let task = rig.task_of("rpc");
    let Got::Message(input) = rig.get(&task) else {
        panic!("a message is there");
    };
    task.forward(&input, &name("next")).expect("a forward");
    rig.advance(2_000);
    rig.end(&task, CallEnd::Ok);
    assert_eq!(rig.bodies("next"), ["m"]);
}

#[test]
fn a_forwarded_copy_inherits_its_own_expiry_but_not_the_ttl_of_its_queue() {
    let amqp = |expiration: Option<&str>| {
        let properties = Properties {
            expiration: expiration.map(str::as_bytes),
            ..Properties::default()
        };
        options(&properties).expect("valid properties")
    };
    let property = |number: usize| (format!("p{number}"), String::new());
    let long = PutOptions {
        expiry: Some(90_000),
        properties: (0..MAX_PROPERTIES).map(property).collect(),
        ..PutOptions::default()
    };
    let of_another_message = format!("{} 90000", "1".repeat(24));
    let copied = PutOptions {
        properties: vec![("oncue-own-expiry".to_owned(), of_another_message)],
        ..PutOptions::default()
    };
    let cases = [
        (amqp(None), None),
        (amqp(Some("1000")), Some(1_000)),
        (amqp(Some("90000")), Some(90_000)),
        (long, Some(90_000)),
        (copied, None),
    ];
    for (sent, wanted) in cases {
        let mut rig = Rig::new();
        let ttl = ("x-message-ttl", ArgumentValue::Integer(60_000));
        crate::declared::declare(&mut rig, "rpc", &[ttl]);
        rig.trigger_plugin("p", &[("grants.put", "next")], &[("in", &[])]);
        rig.define("rpc", &[("process", "p"), ("trigger", "first")]);
        rig.define("next", &[]);
        rig.put_with("rpc", "m", sent);
        let forwarded = handle(&mut rig, |task, message| {
            task.forward(message, &name("next"))
        });
        forwarded.expect("the put is granted");
        let copy = only_header(&rig, "next");
        assert_eq!(copy.expires.map(|at| at.since(copy.put_time)), wanted);
        assert!(copy.properties.iter().all(|it| it.0 != "oncue-own-expiry"));
    }
}

#[test]
fn clients_can_neither_see_nor_set_the_record_of_an_own_expiry() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", ArgumentValue::Integer(60_000));
    crate::declared::declare(&mut rig, "limited", &[ttl]);
    let long = PutOptions {
        expiry: Some(90_000),
        ..PutOptions::default()
    };
    rig.put_with("limited", "m", long);
    let header = only_header(&rig, "limited");
    assert_eq!(header.properties.len(), 1);
    assert!(header.text_properties().is_empty());
    assert!(header.clone().into_text_form().properties.is_empty());

    rig.define("plain", &[]);
    let forged = PutOptions {
        properties: header.properties,
        ..PutOptions::default()
    };
    rig.put_with("plain", "m", forged);
    assert!(only_header(&rig, "plain").properties.is_empty());
}

#[test]
fn a_forwarded_copy_gets_its_priority_on_the_scale_of_its_new_queue() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[("grants.put", "next")], &[("rpc", &[])]);
    let scale = ("x-max-priority", ArgumentValue::Integer(255));
    crate::declared::declare(&mut rig, "next", &[scale]);
    let low = Properties {
        priority: Some(10),
        ..Properties::default()
    };
    rig.put_with("rpc", "m", options(&low).unwrap());
    handle(&mut rig, |task, message| {
        task.forward(message, &name("next"))
    })
    .unwrap();
    assert_eq!(only_header(&rig, "next").priority, 5);
}

#[test]
fn a_resent_copy_gets_its_priority_on_the_scale_of_its_new_queue() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    let scale = ("x-max-priority", ArgumentValue::Integer(255));
    crate::declared::declare(&mut rig, "next", &[scale]);
    let low = Properties {
        priority: Some(10),
        ..Properties::default()
    };
    rig.put_with("q", "m", options(&low).expect("valid properties"));
    let edit = Edit {
        to: Some(name("next")),
        ..Edit::default()
    };
    let original = rig.browse("q").remove(0).message;
    let copy = rig.handle.messages().copy_of(&name("q"), &original, edit);
    rig.put_with("next", "m", copy.expect("a copy").options);
    assert_eq!(only_header(&rig, "next").priority, 5);
}

#[test]
fn amqp_consumers_see_the_edits_of_a_resend() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    rig.put_with("q", "m", published(None));
    let mut edit = Edit {
        unset: vec!["region".to_owned()],
        ..Edit::default()
    };
    edit.options.content_type = Some("text/plain".to_owned());
    edit.options.properties = vec![("fixed".to_owned(), "yes".to_owned())];
    let original = rig.browse("q").remove(0).message;
    let copy = rig.handle.messages().copy_of(&name("q"), &original, edit);
    let copy = copy.unwrap().options.amqp.unwrap();
    let properties = copy.properties();
    assert_eq!(properties.content_type, Some(&b"text/plain"[..]));
    assert_eq!(
        properties.headers.unwrap().as_bytes(),
        b"\x01ns\0\x05\x01aA\0\0\0\x01V\x05fixedS\0\0\0\x03yes"
    );
}

#[test]
fn an_import_does_not_store_the_text_of_amqp_headers_again() {
    let exported = published(None).amqp.unwrap();
    let mut options = PutOptions {
        properties: exported.text_properties(),
        ..PutOptions::default()
    };
    restore(&mut options, &exported);
    // The user id is no longer authenticated, so it is only text, which the put drops.
    assert_eq!(
        options.properties,
        [("amqp-user-id".to_owned(), "shop".to_owned())]
    );
    assert_eq!(
        options
            .amqp
            .unwrap()
            .properties()
            .headers
            .unwrap()
            .as_bytes(),
        HEADERS
    );
}

#[test]
fn an_imported_message_gets_its_priority_on_the_scale_of_its_source_queue() {
    let mut rig = Rig::new();
    let scale = ("x-max-priority", ArgumentValue::Integer(255));
    crate::declared::declare(&mut rig, "q", &[scale]);
    let low = Properties {
        priority: Some(10),
        ..Properties::default()
    };
    let reason = DeadLetterReason::Undeliverable;
    let letter = ExportedLetter {
        id: "1".repeat(24).parse().expect("an id"),
        body: "m".into(),
        options: options(&low).expect("valid properties"),
        put_time: None,
        expires: None,
        hop_count: 0,
        record: *DeadLetter::of_channel(reason, name("q"), String::new(), Timestamp(0)),
    };
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let (letters, browsable) = (handle.dead_letters(), VisibleQueues::default());
    let import = letters.import(&dead, vec![letter], "", None, &browsable);
    rig.ask(import).expect("an import");
    assert_eq!(only_header(&rig, "oncue.dead-letter").priority, 5);
}

/// Returns the priority and publication of a message's resent and forwarded copies, which must
/// agree. They go from a plain declared queue to the queue `next`.
fn copy_to_next(rig: &mut Rig, sent: Publication) -> (u8, Publication) {
    crate::declared::declare(rig, "rpc", &[]);
    rig.trigger_plugin("p", &[("grants.put", "next")], &[("in", &[])]);
    rig.define("rpc", &[("process", "p"), ("trigger", "first")]);
    let stored = PutOptions {
        priority: Some(0),
        ..options_of(sent).unwrap()
    };
    rig.put_with("rpc", "m", stored);
    let edit = Edit {
        to: Some(name("next")),
        ..Edit::default()
    };
    let original = rig.browse("rpc").remove(0).message;
    let resent = rig.handle.messages().copy_of(&name("rpc"), &original, edit);
    let resent = resent.unwrap().options;
    handle(rig, |task, message| task.forward(message, &name("next"))).unwrap();
    let copy = only_header(rig, "next");
    assert_eq!(
        (resent.priority, &resent.amqp),
        (Some(copy.priority), &copy.amqp)
    );
    (copy.priority, copy.amqp.unwrap())
}

#[test]
fn a_copy_on_a_defined_queue_gets_the_priority_that_was_published() {
    for (priority, wanted) in [(5, 5), (200, 9)] {
        let rig = &mut Rig::new();
        rig.define("next", &[]);
        let properties = Properties {
            priority: Some(priority),
            ..Properties::default()
        };
        let sent = Publication::new("", "rpc", &properties.encode()).unwrap();
        assert_eq!(copy_to_next(rig, sent).0, wanted);
    }
}

#[test]
fn a_copy_from_the_default_exchange_is_addressed_to_its_new_queue() {
    for (exchange, dead_letters, key) in [("", "x", "next"), ("", "", "rpc"), ("shop", "x", "rpc")]
    {
        let rig = &mut Rig::new();
        let argument = ("x-dead-letter-exchange", ArgumentValue::Text(dead_letters));
        crate::declared::declare(rig, "next", &[argument]);
        let more_keys = ("CC", Some(FieldValue::Array(vec!["audit".into()])));
        let sent = Publication::routed(exchange, "rpc").unwrap();
        let (_, copy) = copy_to_next(rig, sent.with_headers(&[more_keys]));
        assert_eq!((copy.exchange(), copy.routing_key()), (exchange, key));
        assert_eq!(copy.header("CC").is_some(), key == "rpc");
    }
}

#[test]
fn a_copy_of_a_rerouted_dead_letter_does_not_regain_its_cc_keys() {
    for is_rerouted in [true, false] {
        let rig = &mut Rig::new();
        rig.define("next", &[]);
        let empty = || FieldValue::Array(Vec::new());
        let sent = Publication::routed("shop", "rpc").unwrap().with_headers(&[
            ("CC", Some(FieldValue::Array(vec!["audit".into()]))),
            ("BCC", is_rerouted.then(empty)),
            ("x-death", Some(empty())),
        ]);
        let (_, copy) = copy_to_next(rig, sent);
        assert_eq!(copy.header("CC").is_none(), is_rerouted);
    }
}

#[test]
fn a_consumer_that_publishes_its_delivery_again_does_not_repeat_the_delay() {
    let sent = with_headers(&[("oncue-delay", FieldValue::Int(50))]);
    let delivered = sent.unwrap().amqp.unwrap().for_consumer();
    assert_eq!(options_of(delivered).unwrap().delay, None);
}

#[test]
fn an_imported_dead_letter_does_not_regain_replaced_cc_keys() {
    for hidden in [Vec::new(), vec![FieldValue::from("secret")]] {
        let is_rerouted = hidden.is_empty();
        let stored = Publication::routed("shop", "rpc").unwrap().with_headers(&[
            ("CC", Some(FieldValue::Array(vec!["audit".into()]))),
            ("BCC", Some(FieldValue::Array(hidden))),
            ("x-death", Some(FieldValue::Array(Vec::new()))),
        ]);
        let text = for_export(&stored).to_text();
        assert!(!text.contains("secret"), "{text}");
        let mut options = PutOptions::default();
        restore(&mut options, &Publication::from_text(&text).unwrap());
        assert_eq!(options.amqp.unwrap().header("CC").is_none(), is_rerouted);
    }
}

#[test]
fn a_resend_cannot_edit_the_routing_key() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    rig.put_with("q", "m", published(None));
    let original = rig.browse("q").remove(0).message;
    let (mut set, mut unset) = (Edit::default(), Edit::default());
    let key = "amqp-routing-key".to_owned();
    set.options.properties.push((key.clone(), "zz".to_owned()));
    unset.unset.push(key);
    for edit in [set, unset] {
        let copy = rig.handle.messages().copy_of(&name("q"), &original, edit);
        assert_eq!(copy.err().map(|it| it.code), Some(Code::InvalidMessage));
    }
}

#[test]
fn amqp_consumers_see_the_new_group_of_a_resend() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    let grouped = with_headers(&[("oncue-group", FieldValue::from("old"))]);
    rig.put_with("q", "m", grouped.unwrap());
    let mut edit = Edit::default();
    edit.options.group = Some("new".to_owned());
    edit.options.group_sequence = Some(7);
    let original = rig.browse("q").remove(0).message;
    let copy = rig.handle.messages().copy_of(&name("q"), &original, edit);
    let seen = options_of(copy.unwrap().options.amqp.unwrap()).unwrap();
    assert_eq!(
        (seen.group.as_deref(), seen.group_sequence),
        (Some("new"), Some(7))
    );
}

#[test]
fn a_direct_put_returns_from_the_retry_queue_that_it_was_forwarded_to() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[("grants.put", "retry")], &[("rpc", &[])]);
    let arguments = [
        ("x-message-ttl", ArgumentValue::Integer(100)),
        ("x-dead-letter-exchange", ArgumentValue::Text("")),
    ];
    crate::declared::declare(&mut rig, "retry", &arguments);
    rig.put("rpc", "m");
    handle(&mut rig, |task, message| {
        task.forward(message, &name("retry"))
    })
    .unwrap();
    rig.advance(100);
    assert_eq!((rig.depth("retry"), rig.depth("rpc")), (0, 1));
}

#[test]
fn a_fifo_queue_stores_the_priority_for_its_backout_queue() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[("grants.put", "next")], &[("rpc", &[])]);
    crate::declared::declare(&mut rig, "next", &[]);
    let urgent = Properties {
        priority: Some(8),
        ..Properties::default()
    };
    rig.put_with("rpc", "m", options(&urgent).unwrap());
    handle(&mut rig, |task, message| {
        task.forward(message, &name("next"))
    })
    .unwrap();
    assert_eq!(only_header(&rig, "next").priority, 8);
}

#[test]
fn a_copy_keeps_its_bcc_keys_hidden() {
    let keys = Some(FieldValue::Array(vec!["secret".into()]));
    let sent = Publication::routed("shop", "rpc").unwrap();
    let rig = &mut Rig::new();
    rig.define("next", &[]);
    let (_, copy) = copy_to_next(rig, sent.with_headers(&[("BCC", keys)]));
    assert_eq!(copy.all_routing_keys(), ["rpc", "secret"]);
    assert_eq!(for_export(&copy).header("BCC"), None);
    assert_eq!(copy.for_consumer().header("BCC"), None);
}

#[test]
fn a_length_limit_of_zero_refuses_a_handlers_message() {
    let rig = &mut Rig::new();
    let limit = ("x-max-length", ArgumentValue::Integer(0));
    let rejects = ("x-overflow", ArgumentValue::Text("reject-publish"));
    crate::declared::declare(rig, "next", &[limit, rejects]);
    rig.trigger_plugin("p", &[("grants.put", "next")], &[("rpc", &[])]);
    rig.put_with("rpc", "m", PutOptions::default());
    let result = handle(rig, |task, message| task.forward(message, &name("next")));
    assert!(matches!(result, Err(PortError::Full(_))));
    assert!(rig.browse("next").is_empty());
}
