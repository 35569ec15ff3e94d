//! What becomes of a client's queues and messages when its connection ends without its request.

use oncue_amqp::codec::Method;
use oncue_amqp::codec::methods::BasicConsume;
use oncue_store::Store as _;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{LsmTables, Rows as _, Space, Tables as _};

use super::client::{Client, Kind};
use super::frames::{Field, Properties};
use super::raw::Hello;
use super::start;
use crate::auth::{run, token};
use crate::host::Dirs;
use crate::wait::until;

const MANUAL: [bool; 2] = [false, false];

fn declare_quorum(client: &mut Client, queue: &str, delivery_limit: Field) {
    let arguments = [
        ("x-queue-type", "quorum".into()),
        ("x-delivery-limit", delivery_limit),
    ];
    client
        .declare_with(queue, Kind::Durable, &arguments)
        .unwrap();
}

/// Makes the client hold two messages that an orderly close would delete.
fn hold_messages(client: &mut Client) {
    declare_quorum(client, "limited", Field::Int(0));
    client.declare("auto", Kind::DurableAutoDelete).unwrap();
    for queue in ["limited", "auto"] {
        client.put(queue, "held");
        client.consume(queue, "", MANUAL).unwrap();
        assert_eq!(client.delivery().body, "held");
    }
}

fn assert_messages_are_back(client: &mut Client) {
    for queue in ["limited", "auto"] {
        assert_eq!(client.drain(queue), ["held"]);
    }
}

#[test]
fn a_revoked_token_gets_no_further_message_and_deletes_none() {
    let dirs = Dirs::new();
    let tokens = ["old", "new"].map(|name| token(&dirs, &[name, "--role", "admin"]));
    let (_host, address) = start(&dirs, &[]);
    let [mut old, mut new] = tokens.map(|it| Client::login(&address, "", &it).unwrap());
    hold_messages(&mut old);
    old.declare("late", Kind::Durable).unwrap();
    old.consume("late", "", MANUAL).unwrap();
    let generated = old.declare("", Kind::AutoDelete).unwrap().name;
    old.consume(&generated, "", MANUAL).unwrap();
    let data = dirs.data().display().to_string();
    let (code, _, error) = run(&dirs, &["token", "revoke", "old", "--data-dir", &data], &[]);
    assert_eq!(code, 0, "{error}");
    new.put("late", "secret");
    assert_eq!(new.ready("late"), 1);
    assert_eq!(old.event().unwrap_err().code, 320);
    assert_messages_are_back(&mut new);
    until("the server-named queue is deleted", || {
        let declared = new.declare(&generated, Kind::Passive);
        declared.is_err_and(|refusal| refusal.code == 404)
    });
}

/// Deletes the last part of the only body that is stored in parts.
fn damage_large_body(dirs: &Dirs) {
    let home = dirs.data().join("store");
    let options = EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        ..EmbeddedOptions::default()
    };
    let store = EmbeddedStore::open(&home, options).unwrap();
    store.flush_all().unwrap();
    store.close();
    let tables = LsmTables::open(&home.join("tables"), 0).unwrap();
    let keys = tables
        .scan(Space::Body, &[], &[0xff])
        .map(|row| row.unwrap().0);
    let key = keys.max_by_key(|key| key.len()).unwrap();
    tables.ingest(Space::Body, &[(key, None)]).unwrap();
}

#[test]
fn a_damaged_large_body_is_skipped_and_costs_no_other_message() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    declare_quorum(&mut client, "q", Field::Int(0));
    for body in ["x".repeat(1_500_000).as_str(), "behind"] {
        client.publish("", "q", &Properties::default(), body);
    }
    client.close();
    assert_eq!(host.stop(), 0);
    damage_large_body(&dirs);

    let (host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    hold_messages(&mut client);
    client.qos(1, false);
    client.consume("q", "", MANUAL).unwrap();
    assert_eq!(client.delivery().body, "behind");
    assert_eq!(client.get("q", false).unwrap_err().code, 541);
    assert_eq!(host.depth("q"), 2);
    let mut client = Client::connect(&address);
    assert_messages_are_back(&mut client);
    assert_eq!(client.purge("q"), Ok(2));
}

#[test]
fn a_lost_connection_does_not_pass_its_messages_to_its_other_channels() {
    let dirs = Dirs::new();
    let (_host, address) = start(&dirs, &[]);
    let mut client = Client::connect(&address);
    client.declare("q", Kind::Durable).unwrap();
    client.put("q", "job");
    assert_eq!(client.ready("q"), 1);
    let consume = |no_ack| BasicConsume {
        queue: "q".into(),
        no_ack,
        ..BasicConsume::default()
    };
    // The order in which the channels end varies.
    for _ in 0..20 {
        let mut lost = Hello::guest().send_to(&address).unwrap();
        lost.call(1, consume(false)).unwrap();
        assert!(matches!(lost.method(), Ok(Method::BasicDeliver(_))));
        assert_eq!(lost.body(), b"job");
        for channel in 2..=8 {
            lost.call(channel, Method::ChannelOpen).unwrap();
            lost.call(channel, consume(true)).unwrap();
        }
        drop(lost);
        until("the message's return", || {
            let queue = client.declare("q", Kind::Passive).unwrap();
            (queue.consumers, queue.messages) == (0, 1)
        });
    }
}
