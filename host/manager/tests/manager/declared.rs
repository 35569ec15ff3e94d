//! Queues that clients declare: their lifetime, their limits and their dead letters.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::{self, Integer, Text};
use oncue_core::declared::Declaration;
use oncue_core::exchange::{Binding, Creator, Destination, ExchangeName};
use oncue_core::outcome::{CallEnd, Failure};
use oncue_core::unit_of_work::Unit;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::declared::{Connection, DeleteIf, NewQueue, Quota};
use oncue_manager::contract::port::{GetOptions, PortError, PutOptions};
use oncue_manager::contract::routing::{Publish, RoutingChange};
use oncue_manager::{ApiError, ManagerConfig};

use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{name, request};

type Arguments<'a> = &'a [(&'a str, ArgumentValue<'a>)];

const TO_DEFAULT: (&str, ArgumentValue<'_>) = ("x-dead-letter-exchange", Text(""));

fn dead_letters_to(queue: &str) -> (&str, ArgumentValue<'_>) {
    ("x-dead-letter-routing-key", Text(queue))
}

fn durable(arguments: Arguments<'_>) -> Declaration {
    Declaration::new(true, false, false, arguments.iter().copied()).unwrap()
}

fn exclusive() -> Declaration {
    Declaration::new(true, true, false, []).unwrap()
}

fn new_queue(queue: &str, declaration: Declaration, connection: &Connection) -> NewQueue {
    NewQueue {
        name: name(queue),
        declaration,
        token: "app".to_owned(),
        connection: connection.clone(),
        quota: Quota {
            total: 100,
            share: std::convert::identity,
        },
    }
}

fn create(rig: &mut Rig, queue: NewQueue) -> Result<bool, ApiError> {
    let handle = rig.handle.clone();
    rig.ask(async move { handle.declared().create(queue).await })
}

pub(crate) fn declare(rig: &mut Rig, queue: &str, arguments: Arguments<'_>) {
    let queue = new_queue(queue, durable(arguments), &Connection::default());
    assert!(create(rig, queue).unwrap());
}

fn delete(rig: &mut Rig, queue: &str, only_if: DeleteIf) -> Result<u64, Code> {
    let (handle, queue, by) = (rig.handle.clone(), name(queue), Connection::default());
    let deleted = rig.ask(async move { handle.declared().delete(&queue, only_if, &by).await });
    deleted.map_err(|error| error.code)
}

fn is_stored(rig: &Rig, queue: &str) -> bool {
    let flows = rig.handle.queues().flows();
    flows.iter().any(|flow| flow.queue.as_str() == queue)
}

/// Returns the numbers of a queue's dead-lettered and dropped messages.
fn discarded(rig: &mut Rig, queue: &str) -> (u64, u64) {
    let view = rig.queue(queue).declaration.unwrap();
    (view.dead_lettered, view.dropped)
}

fn restarted(rig: Rig) -> Rig {
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    rig
}

#[test]
fn the_fix_for_a_queue_near_its_declared_length_names_that_limit() {
    let (mut rig, overflow) = (Rig::new(), ("x-overflow", Text("reject-publish")));
    declare(&mut rig, "q", &[("x-max-length", Integer(1)), overflow]);
    rig.put("q", "a");
    rig.advance(2_000);
    let cure = rig.alarm("depth-high").unwrap().cure;
    assert!(cure.contains("higher x-max-length"), "{cure}");
}

#[test]
fn only_a_durable_queue_outlives_the_host_and_it_keeps_its_declaration() {
    let (mut rig, connection) = (Rig::new(), Connection::default());
    let arguments = [("x-max-length", Integer(2))];
    declare(&mut rig, "kept", &arguments);
    for (queue, declaration) in [("own", exclusive()), ("transient", Declaration::default())] {
        create(&mut rig, new_queue(queue, declaration, &connection)).unwrap();
        rig.put(queue, "persistent");
    }
    rig.put("kept", "a");
    let mut rig = restarted(rig);
    assert!(!is_stored(&rig, "own") && !is_stored(&rig, "transient"));
    let redeclare = |arguments| {
        let declared = rig.handle.declared();
        let found = declared.redeclare(&name("kept"), &durable(arguments), &connection);
        found.map(|it| it.unwrap().messages).map_err(|it| it.code)
    };
    assert_eq!(redeclare(&arguments), Ok(1));
    assert_eq!(redeclare(&[]), Err(Code::InequivalentDeclaration));
    rig.put("kept", "b");
    rig.put("kept", "c");
    assert_eq!(rig.bodies("kept"), ["b", "c"]);
}

#[test]
fn an_exclusive_queue_is_locked_and_ends_with_its_connection() {
    let (mut rig, owner, other) = (Rig::new(), Connection::default(), Connection::default());
    create(&mut rig, new_queue("own", exclusive(), &owner)).unwrap();
    rig.put("own", "a");
    let access = |by| rig.handle.declared().check_access(&name("own"), by);
    assert!(access(&owner).is_ok());
    assert_eq!(access(&other).unwrap_err().code, Code::QueueLocked);
    rig.handle.declared().close(&owner);
    // The name is free at once, although the old queue has not been emptied yet.
    assert!(create(&mut rig, new_queue("own", exclusive(), &other)).unwrap());
    assert_eq!(rig.depth("own"), 0);
    // A declaration that completes after its connection has closed leaves nothing behind.
    create(&mut rig, new_queue("late", exclusive(), &owner)).unwrap();
    assert!(!is_stored(&rig, "late"));
}

#[test]
fn a_deletion_removes_messages_in_any_state_and_the_declaration() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(5_000))]);
    let delayed = PutOptions {
        delay: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "later", delayed);
    let if_empty = DeleteIf {
        empty: true,
        ..DeleteIf::default()
    };
    assert_eq!(delete(&mut rig, "q", if_empty), Err(Code::QueueNotEmpty));
    let puts = (0..1_200).map(|_| request("q", "x", PutOptions::default()));
    rig.put_all(puts.collect()).unwrap();
    assert_eq!(delete(&mut rig, "q", DeleteIf::default()), Ok(1_200));
    assert_eq!(delete(&mut rig, "q", DeleteIf::default()), Ok(0));
    rig.define("q", &[]);
    let mut rig = restarted(rig);
    rig.advance(10_000);
    assert!(rig.queue("q").declaration.is_none());
}

#[test]
fn a_queue_expires_when_it_has_not_been_used() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    rig.advance(900);
    let declared = rig.handle.declared();
    declared
        .inspect(&name("q"), &Connection::default())
        .unwrap();
    rig.advance(999);
    rig.put("q", "a put is no use");
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
}

fn get_from(queue: &str) -> GetOptions {
    GetOptions {
        queue: Some(name(queue)),
        ..GetOptions::default()
    }
}

#[test]
fn a_get_by_a_handler_or_over_http_renews_a_queue() {
    let mut rig = Rig::new();
    rig.trigger_plugin("p", &[("grants.get", "q")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    rig.advance(900);
    rig.drive(task.get(get_from("q"))).unwrap();
    rig.advance(900);
    assert!(is_stored(&rig, "q"));
    let (handle, mut get) = (rig.handle.clone(), outside_get("q"));
    get.wait = 0;
    assert!(rig.ask(handle.leases().get(get)).unwrap().is_empty());
    rig.advance(999);
    assert!(is_stored(&rig, "q"));
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_handler_cannot_get_from_an_exclusive_queue() {
    let (mut rig, owner) = (Rig::new(), Connection::default());
    create(&mut rig, new_queue("own", exclusive(), &owner)).unwrap();
    rig.put("own", "a");
    rig.trigger_plugin("p", &[("grants.get", "own")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    let error = rig.drive(task.get(get_from("own"))).unwrap_err();
    assert!(error.to_string().contains("[queue-locked]"), "{error}");
    assert_eq!(rig.bodies("own"), ["a"]);
}

#[test]
fn a_queue_expires_only_after_its_expired_messages_have_been_dead_lettered() {
    let mut rig = Rig::new();
    declare(&mut rig, "dead", &[]);
    let ttl = ("x-message-ttl", Integer(1_000));
    let expires = ("x-expires", Integer(2_000));
    let arguments = [ttl, expires, TO_DEFAULT, dead_letters_to("dead")];
    declare(&mut rig, "q", &arguments);
    // These are more messages than one turn can expire.
    let puts = (0..1_200).map(|_| request("q", "x", PutOptions::default()));
    rig.put_all(puts.collect()).unwrap();
    rig.advance(3_000);
    for _ in 0..10 {
        rig.advance(10);
    }
    assert_eq!(rig.depth("dead"), 1_200);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_queue_expires_a_whole_period_after_its_gets_are_enabled_again() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    rig.define("q", &[("get", "disabled")]);
    rig.advance(1_000);
    rig.advance(900);
    rig.define("q", &[("get", "enabled")]);
    rig.advance(999);
    assert!(is_stored(&rig, "q"));
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_queue_expires_a_whole_period_after_a_pause_ends() {
    for is_host in [false, true] {
        let mut rig = Rig::new();
        declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
        for is_paused in [true, false] {
            let handle = rig.handle.clone();
            match is_host {
                true => rig.ask(handle.pause_host(is_paused)),
                false => rig.ask(handle.queues().pause(name("q"), is_paused)),
            }
            .expect("accepted");
            if is_paused {
                rig.advance(1_000);
            }
            rig.advance(999);
            assert!(is_stored(&rig, "q"));
        }
        rig.advance(1);
        assert!(!is_stored(&rig, "q"));
    }
}

#[test]
fn a_queue_does_not_expire_while_the_host_is_suspended_or_stopping() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    declare(&mut rig, "longer", &[("x-expires", Integer(2_000))]);
    // The scheduler does not run during this minute, as after SIGSTOP.
    rig.advance(60_000);
    rig.advance(999);
    assert!(is_stored(&rig, "q"));
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
    rig.handle.stop_was_asked();
    rig.advance(2_000);
    assert!(is_stored(&rig, "longer"));
}

#[test]
fn a_token_declares_no_more_than_its_share() {
    let mut rig = Rig::new();
    let attempt = |rig: &mut Rig, queue: &str, token: &str| {
        let mut queue = new_queue(queue, durable(&[]), &Connection::default());
        queue.token = token.to_owned();
        queue.quota = Quota {
            total: 3,
            share: |free| free / 2,
        };
        create(rig, queue).map_err(|error| error.code)
    };
    assert_eq!(attempt(&mut rig, "a", "one"), Ok(true));
    assert_eq!(attempt(&mut rig, "b", "one"), Err(Code::TooManyDefinitions));
    assert_eq!(attempt(&mut rig, "a", "one"), Ok(false));
    assert_eq!(attempt(&mut rig, "c", "two"), Ok(true));
    delete(&mut rig, "a", DeleteIf::default()).unwrap();
    assert_eq!(attempt(&mut rig, "b", "one"), Ok(true));
}

#[test]
fn the_oldest_messages_beyond_the_limit_become_dead_letters_in_order() {
    let mut rig = Rig::new();
    rig.define("dead", &[]);
    let limit = ("x-max-length-bytes", Integer(5));
    declare(&mut rig, "q", &[limit, TO_DEFAULT, dead_letters_to("dead")]);
    let puts = ["a", "b", "cccc", "dd", "eee"].map(|it| request("q", it, PutOptions::default()));
    rig.put_all(puts.to_vec()).unwrap();
    assert_eq!(rig.bodies("q"), ["dd", "eee"]);
    assert_eq!(rig.bodies("dead"), ["a", "b", "cccc"]);
    assert_eq!(discarded(&mut rig, "q"), (3, 0));
    let letter = rig.browse("dead").remove(0).message.header.amqp.unwrap();
    assert_eq!(letter.header("x-first-death-reason"), Some("maxlen".into()));
}

#[test]
fn a_copied_property_does_not_hide_why_a_message_became_a_dead_letter() {
    let mut rig = Rig::new();
    rig.define("dead", &[]);
    let limit = ("x-max-length", Integer(1));
    declare(&mut rig, "q", &[limit, TO_DEFAULT, dead_letters_to("dead")]);
    let reason = |text: &str| ("x-last-death-reason".to_owned(), text.to_owned());
    let copied = PutOptions {
        properties: vec![reason("expired")],
        ..PutOptions::default()
    };
    let puts = ["a", "b"].map(|it| request("q", it, copied.clone()));
    rig.put_all(puts.to_vec()).unwrap();
    assert_eq!(rig.bodies("q"), ["b"]);
    let letter = rig.browse("dead").remove(0).message.header;
    let shown = oncue_core::amqp::text_properties(&letter);
    assert!(shown.contains(&reason("maxlen")), "{shown:?}");
    assert!(!shown.contains(&reason("expired")), "{shown:?}");
}

#[test]
fn a_rejecting_queue_counts_the_earlier_puts_of_a_batch() {
    let mut rig = Rig::new();
    let overflow = ("x-overflow", Text("reject-publish"));
    declare(
        &mut rig,
        "q",
        &[("x-max-length-bytes", Integer(4)), overflow],
    );
    let put = |rig: &mut Rig, bodies: &[&str]| {
        let puts = bodies
            .iter()
            .map(|it| request("q", it, PutOptions::default()));
        rig.put_all(puts.collect()).map(drop).map_err(|it| it.code)
    };
    assert_eq!(put(&mut rig, &["aaa", "bb"]), Err(Code::QueueFull));
    assert_eq!(put(&mut rig, &["aaa", "b"]), Ok(()));
    assert_eq!(put(&mut rig, &["c"]), Err(Code::QueueFull));
    assert_eq!(rig.bodies("q"), ["aaa", "b"]);
}

#[test]
fn full_queues_that_dead_letter_to_each_other_share_one_fan_out_limit() {
    let (mut rig, exchange) = (Rig::new(), ExchangeName::new("amq.fanout").unwrap());
    let arguments = [
        ("x-max-length-bytes", Integer(1)),
        ("x-overflow", Text("reject-publish-dlx")),
        ("x-dead-letter-exchange", Text("amq.fanout")),
    ];
    let queues = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for queue in queues {
        declare(&mut rig, queue, &arguments);
        let binding = Binding::new(exchange.clone(), Destination::Queue(name(queue)), "");
        let (handle, bind) = (rig.handle.clone(), RoutingChange::Bind(binding));
        let bound = rig.ask(async move { handle.exchanges().change(bind, Creator::Host).await });
        assert!(bound.unwrap());
    }
    let publish = Publish {
        exchange,
        key: String::new(),
        body: vec![0_u8; 512 << 10].into(),
        options: PutOptions::default(),
    };
    let handle = rig.handle.clone();
    let published = rig.ask(handle.exchanges().commit_publishing(
        Unit::default(),
        vec![publish],
        None,
    ));
    assert_eq!(published.unwrap_err().code, Code::QueueFull);
    // The limit allows 512 copies of this size. Without it, the queues would make 2,072.
    let dropped: u64 = queues.iter().map(|it| discarded(&mut rig, it).1).sum();
    assert!((9..=8 + 512).contains(&dropped), "{dropped}");
}

fn bind_to_fanout(rig: &mut Rig, queue: &str) {
    let exchange = ExchangeName::new("amq.fanout").unwrap();
    let binding = Binding::new(exchange, Destination::Queue(name(queue)), "");
    let (handle, bind) = (rig.handle.clone(), RoutingChange::Bind(binding));
    let bound = rig.ask(async move { handle.exchanges().change(bind, Creator::Host).await });
    assert!(bound.unwrap());
}

#[test]
fn dead_lettering_splits_a_message_only_so_far() {
    let mut rig = Rig::new();
    let arguments = [
        ("x-message-ttl", Integer(100)),
        ("x-dead-letter-exchange", Text("amq.fanout")),
    ];
    let queues = ["a", "b", "c", "d", "e", "f", "g"];
    for queue in queues {
        declare(&mut rig, queue, &arguments);
        bind_to_fanout(&mut rig, queue);
    }
    rig.put("a", "x");
    for _ in queues {
        rig.advance(100);
    }
    // The message splits into 6 and then 30 branches. Without the limit there are 1,957 discards.
    let counts = queues.map(|it| discarded(&mut rig, it));
    assert_eq!(counts.iter().map(|it| it.0).sum::<u64>(), 1 + 6);
    assert_eq!(counts.iter().map(|it| it.1).sum::<u64>(), 30);
    assert!(loss(&mut rig).is_some_and(|it| it.contains("too many copies")));
}

/// Returns the description of the alarm `messages-dropped`, after the next periodic check.
fn loss(rig: &mut Rig) -> Option<String> {
    rig.advance(2_000);
    rig.alarm("messages-dropped").map(|it| it.detail)
}

#[test]
fn only_a_drop_that_no_client_asked_for_raises_an_alarm() {
    let (mut rig, limit) = (Rig::new(), ("x-max-length", Integer(0)));
    declare(&mut rig, "asked", &[limit]);
    rig.put("asked", "x");
    assert_eq!(loss(&mut rig), None);
    for (exchange, cause) in [("missing", "does not exist"), ("amq.direct", "no queue")] {
        let arguments = [limit, ("x-dead-letter-exchange", Text(exchange))];
        declare(&mut rig, "q", &arguments);
        rig.put("q", "x");
        assert_eq!(delete(&mut rig, "q", DeleteIf::default()), Ok(0));
        assert!(loss(&mut rig).is_some_and(|it| it.contains(cause)));
    }
    rig.advance(3_600_000);
    assert_eq!(loss(&mut rig), None);
}

#[test]
fn a_dead_letter_that_one_of_several_queues_refuses_raises_an_alarm() {
    let (mut rig, overflow) = (Rig::new(), ("x-overflow", Text("reject-publish")));
    let exchange = ("x-dead-letter-exchange", Text("amq.fanout"));
    declare(&mut rig, "q", &[("x-max-length", Integer(0)), exchange]);
    declare(&mut rig, "retry", &[("x-max-length", Integer(1)), overflow]);
    declare(&mut rig, "audit", &[]);
    bind_to_fanout(&mut rig, "retry");
    bind_to_fanout(&mut rig, "audit");
    rig.put("q", "a");
    assert_eq!(loss(&mut rig), None);
    rig.put("q", "b");
    assert!(loss(&mut rig).is_some_and(|it| it.contains("\"retry\" dropped")));
    assert_eq!(rig.bodies("audit"), ["a", "b"]);
    assert_eq!(discarded(&mut rig, "retry"), (0, 1));
}

#[test]
fn a_dead_letter_that_its_queue_refuses_is_kept_as_undeliverable() {
    let cases = [
        (("put", "disabled"), 0),
        (("max-message-length", "1"), 0),
        (("max-depth", "1"), 1),
    ];
    for (attribute, taken) in cases {
        let mut rig = Rig::new();
        rig.define("dead", &[attribute]);
        let limit = ("x-max-length", Integer(0));
        declare(&mut rig, "q", &[limit, TO_DEFAULT, dead_letters_to("dead")]);
        let puts = ["aa", "bb", "cc"].map(|it| request("q", it, PutOptions::default()));
        rig.put_all(puts.to_vec()).unwrap();
        assert_eq!(rig.bodies("dead").len(), taken);
        assert_eq!(rig.bodies("oncue.dead-letter").len(), 3 - taken);
    }
}

#[test]
fn a_tokens_private_queues_share_a_limit_that_stops_no_exchange() {
    let (mut rig, connection) = (Rig::new(), Connection::default());
    for queue in ["amq.gen-a", "amq.gen-b"] {
        create(&mut rig, new_queue(queue, exclusive(), &connection)).unwrap();
    }
    // Every message is charged for the largest properties on its queue.
    let large = PutOptions {
        properties: vec![("p".to_owned(), "x".repeat(32 << 10))],
        ..PutOptions::default()
    };
    rig.put_with("amq.gen-a", "x", large);
    let puts = |queue: &str, count: usize| {
        Vec::from_iter((0..count).map(|_| request(queue, "x", PutOptions::default())))
    };
    rig.put_all(puts("amq.gen-a", 1_024)).unwrap();
    rig.put_all(puts("amq.gen-a", 1_024)).unwrap();
    let refused = rig.put_all(puts("amq.gen-b", 1));
    assert_eq!(refused.unwrap_err().code, Code::QueueFull);
    rig.define("other", &[]);
    bind_to_fanout(&mut rig, "other");
    bind_to_fanout(&mut rig, "amq.gen-b");
    let publish = Publish {
        exchange: ExchangeName::new("amq.fanout").unwrap(),
        key: String::new(),
        body: vec![0_u8].into(),
        options: PutOptions::default(),
    };
    let handle = rig.handle.clone();
    let published = rig.ask(handle.exchanges().commit_publishing(
        Unit::default(),
        vec![publish],
        None,
    ));
    assert!(published.is_ok());
    assert_eq!(rig.depth("other"), 1);
    assert_eq!(discarded(&mut rig, "amq.gen-b"), (0, 1));
    assert!(loss(&mut rig).is_some_and(|it| it.contains("private queues")));
    let handle = rig.handle.clone();
    let purge = async {
        handle
            .declared()
            .purge(&name("amq.gen-a"), &connection)
            .await
    };
    assert_eq!(rig.ask(purge).unwrap(), 2_049);
    rig.put("amq.gen-b", "x");
}

#[test]
fn a_handlers_put_follows_the_declaration() {
    let mut rig = Rig::new();
    let arguments = [
        ("x-queue-type", Text("quorum")),
        ("x-message-ttl", Integer(5_000)),
        ("x-max-length-bytes", Integer(4)),
        ("x-overflow", Text("reject-publish")),
    ];
    declare(&mut rig, "q", &arguments);
    rig.trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    rig.got(&task);
    let put = |body: &str| {
        let options = PutOptions {
            expiry: Some(60_000),
            persistent: Some(false),
            ..PutOptions::default()
        };
        task.put(request("q", body, options))
    };
    assert!(matches!(put("aaaaa"), Err(PortError::TooLarge(_))));
    put("aaa").unwrap();
    assert!(matches!(put("bb"), Err(PortError::Full(_))));
    rig.end(&task, CallEnd::Ok);
    assert!(rig.browse("q")[0].message.header.persistent);
    rig.advance(5_000);
    assert_eq!(discarded(&mut rig, "q"), (0, 1));
}

#[test]
fn the_queues_time_to_live_does_not_end_before_a_message_is_due() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-message-ttl", Integer(100))]);
    let delayed = PutOptions {
        delay: Some(500),
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "x", delayed);
    rig.advance(500);
    assert_eq!(rig.depth("q"), 1);
    rig.advance(100);
    assert_eq!(rig.depth("q"), 0);
}

#[test]
fn a_dead_letter_for_an_unreachable_queue_is_kept() {
    let mut rig = Rig::new();
    rig.define("far", &[("home", "berlin")]);
    let ttl = ("x-message-ttl", Integer(100));
    declare(&mut rig, "a", &[ttl, TO_DEFAULT, dead_letters_to("far")]);
    rig.put("a", "x");
    rig.advance(100);
    assert_eq!(discarded(&mut rig, "a"), (1, 0));
    let kept = rig.browse("oncue.dead-letter").remove(0).message;
    assert_eq!(kept.dead_letter.unwrap().queue, name("far"));
}

/// Makes dead letters that are meant for the existing queue `to`.
fn make_undeliverable(rig: &mut Rig, to: &str, bodies: &[&str]) {
    let ttl = ("x-message-ttl", Integer(100));
    declare(rig, "source", &[ttl, TO_DEFAULT, dead_letters_to(to)]);
    rig.define(to, &[("put", "disabled")]);
    for body in bodies {
        rig.put("source", body);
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
fn a_client_cannot_delete_a_queue_away_from_its_home() {
    let mut rig = Rig::new();
    rig.define("far", &[("home", "berlin")]);
    let deleted = delete(&mut rig, "far", DeleteIf::default());
    assert_eq!(deleted, Err(Code::HomeElsewhere));
}

#[test]
fn expiry_continues_after_large_messages_have_filled_the_discard_backlog() {
    let (mut rig, body) = (Rig::new(), "x".repeat(512 << 10));
    declare(&mut rig, "q", &[("x-message-ttl", Integer(100))]);
    for _ in 0..33 {
        rig.put("q", &body);
    }
    rig.advance(100);
    rig.advance(100);
    assert_eq!(discarded(&mut rig, "q"), (0, 33));
}

#[test]
fn an_expired_message_moves_on_until_it_would_cycle() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", Integer(100));
    declare(&mut rig, "a", &[ttl, TO_DEFAULT, dead_letters_to("b")]);
    declare(&mut rig, "b", &[ttl, TO_DEFAULT, dead_letters_to("a")]);
    let longer = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("a", "x", longer);
    rig.advance(100);
    assert_eq!((rig.depth("a"), rig.depth("b")), (0, 1));
    rig.advance(100);
    assert_eq!((rig.depth("a"), rig.depth("b")), (0, 0));
    assert_eq!(discarded(&mut rig, "a"), (1, 0));
    assert_eq!(discarded(&mut rig, "b"), (0, 1));
}

#[test]
fn explain_says_that_no_consumer_is_attached() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig.put("q", "a");
    let explained = rig.explain("q");
    assert!(explained.sentence.contains("no consumer is attached"));
    let mut values = explained.conditions.iter().map(|it| &it.value);
    assert!(values.all(|it| !it.contains("set its process")));
}

#[test]
fn a_plugin_serves_a_declared_queue_and_its_absence_raises_no_alarm() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig.put("q", "a");
    rig.advance(120_000);
    rig.advance(120_000);
    assert!(rig.queue("q").alarms.is_empty());
    let handle = rig.handle.clone();
    let totals = rig.ask(async move { handle.metrics().totals().await });
    assert_eq!(totals.unwrap().state.held.get("no-process"), None);
    rig.plugin("p", &[], &[("q", &[])]);
    assert_eq!(rig.run_all(), ["a"]);
    assert!(rig.queue("q").declaration.is_some());
}

#[test]
fn a_message_that_a_plugin_fails_goes_to_the_dead_letter_exchange_if_that_takes_it() {
    let own = "oncue.dead-letter";
    for (key, holder) in [("dead", "dead"), ("missing", own), ("q", own)] {
        let mut rig = Rig::new();
        rig.define("dead", &[]);
        declare(&mut rig, "q", &[TO_DEFAULT, dead_letters_to(key)]);
        rig.plugin("p", &[], &[("q", &[("backout-threshold", "1")])]);
        rig.put("q", "a");
        rig.run(|_| {
            CallEnd::Failed(Failure::Retry {
                reason: "broken".to_owned(),
                after: None,
            })
        });
        assert_eq!(rig.bodies(holder), ["a"]);
        assert_eq!(rig.depth("q") + rig.depth("dead") + rig.depth(own), 1);
        assert_eq!(discarded(&mut rig, "q"), (u64::from(holder != own), 0));
    }
}
