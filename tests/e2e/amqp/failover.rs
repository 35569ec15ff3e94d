//! AMQP on the hosts of a shared store: a follower relays, and a change of owner closes with 320.

use oncue_amqp::codec::Method;
use oncue_amqp::codec::methods::{BasicConsume, BasicGet, ConfirmSelect, QueueDeclare};

use super::raw::{Hello, Raw};
use super::{LISTEN, address_of};
use crate::host::{Dirs, Host};
use crate::shared::database::Database;
use crate::shared::hosts::{self, join};
use crate::wait::until;

fn connect(host: &Host) -> Raw {
    Hello::guest().send_to(&address_of(host)).unwrap()
}

fn publish_confirmed(client: &mut Raw, body: &[u8]) {
    let selected = client.call(1, ConfirmSelect::default());
    assert_eq!(selected, Ok(Method::ConfirmSelectOk));
    client.publish("orders", body);
    assert!(matches!(client.method(), Ok(Method::BasicAck(_))));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_relays_connections_and_they_close_with_320_when_the_owner_changes() {
    let database = Database::start();
    let flags = [&LISTEN[..], &["--max-connections", "8"]].concat();
    let (_homes, [a, b]) = hosts::start(&database.url(), &flags);
    hosts::wait_for_followers(&a, 1);
    let large: Vec<u8> = (0..300_000_u32).map(|it| (it % 251) as u8).collect();
    let (mut direct, mut relayed) = (connect(&a), connect(&b));
    relayed.declare("orders");
    publish_confirmed(&mut relayed, &large);
    assert_eq!(direct.declare("orders"), 1);
    assert_eq!(Hello::with_password("no").refusal(&address_of(&b)).0, 403);
    // Relayed connections do not count against the owner's limit on HTTP connections.
    drop([(); 12].map(|()| connect(&b)));

    b.post("/v1/handover", b"").expect(200);
    assert_eq!((direct.close_code(), relayed.close_code()), (320, 320));

    let mut relayed = connect(&a);
    publish_confirmed(&mut relayed, b"second");
    b.freeze();
    assert_eq!(relayed.close_code(), 320);
    let mut survivor = connect(&a);
    assert_eq!(survivor.declare("orders"), 2);
    let get = BasicGet {
        queue: "orders".into(),
        no_ack: true,
    };
    assert!(matches!(survivor.call(1, get), Ok(Method::BasicGetOk(_))));
    assert!(survivor.body() == large);
    b.kill();

    let home = Dirs::new();
    check_lost_follower(&a, join(&home, &database.url(), "c", &LISTEN));
}

/// Checks that an auto-delete queue is deleted when its client is lost, but not with a follower.
fn check_lost_follower(owner: &Host, follower: Host) {
    let declaration = |queue: &str, passive| QueueDeclare {
        queue: queue.into(),
        passive,
        durable: true,
        auto_delete: true,
        ..QueueDeclare::default()
    };
    let attach = |queue: &str, heartbeat: u16| {
        let mut hello = Hello::guest();
        hello.tune.heartbeat = heartbeat;
        let mut client = hello.send_to(&address_of(&follower)).expect("a connection");
        assert!(client.call(1, declaration(queue, false)).is_ok());
        let consume = BasicConsume {
            queue: queue.into(),
            ..BasicConsume::default()
        };
        assert!(client.call(1, consume).is_ok());
        client
    };
    let (_staying, leaving) = (attach("kept", 0), attach("deleted", 0));
    let consumers = |queue: &str| match connect(owner).call(1, declaration(queue, true)) {
        Ok(Method::QueueDeclareOk(declared)) => Some(declared.consumer_count),
        _ => None,
    };
    drop(leaving);
    until("the deletion", || consumers("deleted").is_none());
    let _silent = attach("silent", 1);
    until("the silent client's end", || consumers("silent").is_none());
    let (_unheard, mut watcher) = (attach("unheard", 2), connect(owner));
    follower.freeze();
    until("the timeout", || {
        let found = watcher.call(1, declaration("unheard", true));
        !matches!(found, Ok(Method::QueueDeclareOk(it)) if it.consumer_count == 1)
    });
    assert_eq!(consumers("unheard"), Some(0));
    follower.kill();
    until("the consumer's end", || consumers("kept") != Some(1));
    assert_eq!(consumers("kept"), Some(0));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_explains_that_the_owner_has_no_amqp_listener() {
    let database = Database::start();
    let (_homes, [_owner]) = hosts::start(&database.url(), &[]);
    let home = Dirs::new();
    let follower = join(&home, &database.url(), "b", &LISTEN);
    let (code, text) = Hello::guest().refusal(&address_of(&follower));
    assert!(code == 320 && text.contains("amqp-listen"), "{text}");
}
