//! Fixed messages and units of work that the measured code paths share.

use bytes::Bytes;
use oncue_core::message::{Header, Message};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, OwnerId, Put, RecordChange, RecordKind, Settle, Unit};
use oncue_store::embedded::EmbeddedStore;
use oncue_store::memory::MemoryStore;
use oncue_store::{Select, Store, Take};

/// The fixed time at which all measured operations run.
pub(crate) const NOW: Timestamp = Timestamp(1_000_000);

/// The length of a message body, in bytes.
pub(crate) const LENGTH: usize = 1024;

/// A store that does its work on the caller's thread.
pub(crate) trait Driven: Store {
    /// Writes any pending commits.
    fn step(&self) {}

    fn commit_now(&self, unit: Unit) {
        let commit = self.commit(unit);
        self.step();
        commit.wait().expect("the unit commits");
    }
}

impl Driven for MemoryStore {}

impl Driven for EmbeddedStore {
    fn step(&self) {
        self.step_committer();
    }
}

pub(crate) fn name(queue: &str) -> QueueName {
    QueueName::new(queue).expect("a queue's name")
}

pub(crate) fn body() -> Bytes {
    Bytes::from(vec![b'x'; LENGTH])
}

/// Defines a queue directly in the store, without a manager.
pub(crate) fn define(store: &impl Driven, queue: &QueueName) {
    let record = RecordChange {
        kind: RecordKind::Queue,
        name: queue.as_str().to_owned(),
        value: Some(Bytes::new()),
    };
    let unit = Unit {
        records: vec![record],
        ..Unit::default()
    };
    store.commit_now(unit);
}

/// Builds a put of `body` to `queue` with default options.
pub(crate) fn put(store: &impl Driven, queue: &QueueName, body: &Bytes, persistent: bool) -> Put {
    Put {
        queue: queue.clone(),
        header: Header {
            id: store.next_id(),
            correlation_id: None,
            reply_to: None,
            group: None,
            group_sequence: None,
            priority: 4,
            persistent,
            content_type: Some("text/plain".to_owned()),
            properties: Vec::new(),
            put_time: NOW,
            expires: None,
            hop_count: 0,
            put_by: None,
            amqp: None,
            size: body.len() as u64,
        },
        body: body.clone(),
        due: None,
        dead_letter: None,
        key: None,
        max_depth: Some(1_000_000),
    }
}

/// Commits a unit of work that contains only `puts`.
pub(crate) fn commit_puts(store: &impl Driven, puts: Vec<Put>) {
    let unit = Unit {
        puts,
        ..Unit::default()
    };
    store.commit_now(unit);
}

pub(crate) fn take(store: &impl Driven, owner: u64, queue: &QueueName, max: usize) -> Vec<Message> {
    let take = Take {
        queue: queue.clone(),
        owner: OwnerId(owner),
        select: Select::Next,
        max,
        fifo: false,
        skip_suspects: false,
        now: NOW,
    };
    store.take(&take).expect("the take is answered")
}

/// Builds a handler's typical unit of work, which removes `messages` from `queue` and adds `puts`.
pub(crate) fn handled(owner: u64, queue: &QueueName, messages: &[Message], puts: Vec<Put>) -> Unit {
    let settle = |message: &Message| Settle {
        queue: queue.clone(),
        sequence: message.header.id.sequence,
        disposition: Disposition::Remove,
    };
    Unit {
        owner: Some(OwnerId(owner)),
        settles: messages.iter().map(settle).collect(),
        puts,
        ..Unit::default()
    }
}

/// Runs a message's whole life cycle: put, get, forwarding to another queue, and removal from
/// there.
pub(crate) fn whole_message(
    store: &impl Driven,
    owner: u64,
    [from, to]: [&QueueName; 2],
    body: &Bytes,
    persistent: bool,
) {
    commit_puts(store, vec![put(store, from, body, persistent)]);
    let got = take(store, owner, from, 1);
    let answer = put(store, to, body, persistent);
    let unit = handled(owner, from, &got, vec![answer]);
    store.commit_now(unit);
    let got = take(store, owner, to, 1);
    let unit = handled(owner, to, &got, Vec::new());
    store.commit_now(unit);
    assert_eq!(got.len(), 1, "the message came through");
}
