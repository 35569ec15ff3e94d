//! A request takes only a reply that descends from it.

use std::pin::Pin;
use std::sync::Arc;

use oncue_core::outcome::CallEnd;
use oncue_manager::contract::link::encode;
use oncue_manager::contract::port::{Got, PortError, PutOptions};
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::task::Delivered;
use oncue_manager::contract::transfer::Transfer;
use oncue_manager::tasks::TaskSession;

use crate::channels::{DEAD, Site, define};
use crate::rig::Rig;
use crate::values::{name, request, text};

const REPLIES: &str = "oncue.replies";
const WEEK: u64 = 7 * 24 * 3_600_000;

fn correlated(id: &str) -> PutOptions {
    PutOptions {
        correlation_id: Some(id.to_owned()),
        ..PutOptions::default()
    }
}

/// Options that ask for a reply as if for the request `id`.
fn imitating(id: &str, correlation: &str, reply_to: &str) -> PutOptions {
    PutOptions {
        reply_to: Some(name(reply_to)),
        properties: vec![("oncue-request".to_owned(), id.to_owned())],
        ..correlated(correlation)
    }
}

fn add_handlers(rig: &mut Rig) {
    for queue in ["ask", "ask2", "relay"] {
        rig.trigger_plugin(queue, &[("grants.put", "*")], &[(queue, &[])]);
    }
    rig.trigger_plugin("echo", &[], &[("echo", &[])]);
    rig.define("quotes", &[]);
}

fn with_handlers() -> Rig {
    let mut rig = Rig::new();
    add_handlers(&mut rig);
    rig
}

/// Runs a task of the queue for one message.
fn handle(rig: &mut Rig, queue: &str, act: impl FnOnce(&TaskSession, &Delivered)) {
    let task = rig.task_of(queue);
    let Got::Message(message) = rig.get(&task) else {
        panic!("{queue} has a message");
    };
    act(&task, &message);
    rig.end(&task, CallEnd::Ok);
}

fn echo(rig: &mut Rig) {
    handle(rig, "echo", |task, message| {
        let options = PutOptions {
            expiry: Some(10 * WEEK),
            ..PutOptions::default()
        };
        let body = text(task, message).into();
        task.put_output(message, body, options).unwrap();
    });
}

/// A handler that waits for the reply to its request.
struct Asker {
    task: Arc<TaskSession>,
    reply: Pin<Box<dyn Future<Output = Result<Arc<Delivered>, PortError>>>>,
}

impl Asker {
    fn new(rig: &mut Rig, queue: &str, target: &str, options: PutOptions) -> Self {
        rig.put(queue, "m");
        let task = rig.task_of(queue);
        rig.got(&task);
        let (asking, question) = (Arc::clone(&task), request(target, queue, options));
        let reply = Box::pin(async move { asking.request(question, 60_000).await });
        let mut asker = Self { task, reply };
        assert!(asker.waits(rig));
        asker
    }

    /// Returns whether it still waits after it has seen all that has arrived.
    fn waits(&mut self, rig: &mut Rig) -> bool {
        (0..3).all(|_| {
            rig.settle();
            rig.poll(&mut self.reply).is_none()
        })
    }

    fn reply(&mut self, rig: &mut Rig) -> String {
        // Ends the pause between two searches.
        rig.advance(100);
        let reply = rig.ask(&mut self.reply).unwrap();
        assert_eq!(reply.message.header.properties, []);
        text(&self.task, &reply)
    }
}

fn first_id(rig: &Rig, queue: &str) -> String {
    rig.browse(queue)[0].message.header.id.to_string()
}

#[test]
fn a_reply_that_a_client_has_asked_for_answers_no_request_and_expires() {
    let mut rig = with_handlers();
    let mut asker = Asker::new(&mut rig, "ask", "quotes", PutOptions::default());
    let id = first_id(&rig, "quotes");
    for _ in 0..3 {
        rig.put_with("echo", "forged", imitating(&id, &id, REPLIES));
        echo(&mut rig);
    }
    assert!(asker.waits(&mut rig));
    assert_eq!(rig.queue(REPLIES).depth, 3, "the client can get them");
    rig.put_with(REPLIES, "by a grant", correlated(&id));
    assert_eq!(asker.reply(&mut rig), "by a grant");
    rig.end(&asker.task, CallEnd::Ok);
    rig.advance(WEEK - 60_000);
    assert_eq!(rig.depth(REPLIES), 3);
    rig.advance(60_000);
    assert_eq!(rig.depth(REPLIES), 0);
}

#[test]
fn a_handler_cannot_pass_its_put_off_as_a_request() {
    let mut rig = with_handlers();
    let mut asker = Asker::new(&mut rig, "ask", "quotes", PutOptions::default());
    let id = first_id(&rig, "quotes");
    rig.put("relay", "m");
    handle(&mut rig, "relay", |task, _| {
        let forged = request("echo", "forged", imitating(&id, &id, REPLIES));
        task.put(forged).unwrap();
    });
    echo(&mut rig);
    assert!(asker.waits(&mut rig));
    assert_eq!(rig.depth(REPLIES), 1);
}

#[test]
fn two_requests_with_one_correlation_id_do_not_take_each_others_reply() {
    let mut rig = with_handlers();
    let mut first = Asker::new(&mut rig, "ask", "quotes", correlated("order-7"));
    let mut second = Asker::new(&mut rig, "ask2", "echo", correlated("order-7"));
    echo(&mut rig);
    assert!(first.waits(&mut rig));
    assert_eq!(second.reply(&mut rig), "ask2");
}

#[test]
fn a_reply_from_before_a_restore_does_not_answer_a_new_request() {
    let mut rig = with_handlers();
    rig.put_restored(REPLIES, "approved", correlated("order-21"), true);
    let mut asker = Asker::new(&mut rig, "ask", "quotes", correlated("order-21"));
    rig.put_with(REPLIES, "declined", correlated("order-21"));
    assert_eq!(asker.reply(&mut rig), "declined");
}

#[test]
fn a_reply_that_is_older_than_a_request_does_not_answer_it() {
    let mut rig = with_handlers();
    let mut first = Asker::new(&mut rig, "ask", "quotes", correlated("order-21"));
    for _ in 0..2 {
        rig.put_with(REPLIES, "charged", correlated("order-21"));
    }
    assert_eq!(first.reply(&mut rig), "charged");
    rig.end(&first.task, CallEnd::Ok);
    assert_eq!(rig.depth(REPLIES), 1, "the duplicate stays");

    let mut second = Asker::new(&mut rig, "ask2", "quotes", correlated("order-21"));
    rig.put_with(REPLIES, "refunded", correlated("order-21"));
    assert_eq!(second.reply(&mut rig), "refunded");
    rig.end(&second.task, crate::values::trapped());

    // The retry starts after the reply was put, but its request is the first attempt's.
    rig.advance(60_000);
    let task = rig.task_of("ask2");
    rig.got(&task);
    let again = request("quotes", "ask2", correlated("order-21"));
    let reply = rig.drive(task.request(again, 60_000)).unwrap();
    assert_eq!(text(&task, &reply), "refunded");
    assert_eq!(rig.depth("quotes"), 2);
}

#[test]
fn a_reply_descends_through_a_forward_and_a_channel_and_a_forged_one_does_not() {
    let (mut paris, mut berlin) = (Site::new("paris"), Site::new("berlin"));
    for (site, peer) in [(&mut paris, "berlin"), (&mut berlin, "paris")] {
        define(&mut site.rig, peer, &[("url", "https://peer.example")]).unwrap();
        add_handlers(&mut site.rig);
    }
    let mut asker = Asker::new(&mut paris.rig, "ask", "relay@berlin", PutOptions::default());
    while paris.rig.depth("to.berlin") == 0 {
        assert!(paris.rig.poll(&mut asker.reply).is_none());
    }
    let id = first_id(&paris.rig, "to.berlin");
    let forged = imitating(&id, &id, "oncue.replies@paris");
    berlin.rig.put_with("echo", "forged", forged);
    echo(&mut berlin.rig);
    berlin.send_to(&mut paris);
    assert!(asker.waits(&mut paris.rig));
    assert!(
        paris.rig.browse(REPLIES)[0]
            .message
            .header
            .expires
            .is_some()
    );

    paris.send_to(&mut berlin);
    handle(&mut berlin.rig, "relay", |task, message| {
        task.forward(message, &name("echo")).unwrap();
    });
    echo(&mut berlin.rig);
    berlin.send_to(&mut paris);
    assert_eq!(asker.reply(&mut paris.rig), "ask");
}

#[test]
fn the_reply_to_a_forwarded_request_carries_the_id_that_its_sender_knows() {
    let mut rig = with_handlers();
    let options = PutOptions {
        reply_to: Some(name("quotes")),
        ..PutOptions::default()
    };
    rig.put_with("relay", "ask", options);
    let id = first_id(&rig, "relay");
    handle(&mut rig, "relay", |task, message| {
        task.forward(message, &name("echo")).unwrap();
    });
    let copy = rig.browse("echo").remove(0).message.header;
    assert_eq!(copy.correlation_id, Some(id));
}

/// Carries a site's batches, in which every message gets these properties.
fn send_altered(from: &mut Site, to: &mut Site, properties: &[(String, String)]) {
    while let Some((bytes, answer)) = from.request() {
        let mut transfer = Transfer::from_wire(&bytes).expect("a transfer");
        for message in transfer.batch.iter_mut().flat_map(|it| &mut it.messages) {
            message.properties = properties.to_vec();
        }
        let response = to.receive(encode(&transfer).expect("plain data"));
        answer.send(response).expect("the channel waits");
    }
}

#[test]
fn a_channel_sender_cannot_forge_a_reply_to_a_third_manager() {
    let mut sites = ["paris", "berlin", "rome"].map(Site::new);
    for (site, peer) in sites.iter_mut().zip(["berlin", "paris", "berlin"]) {
        define(&mut site.rig, peer, &[("url", "https://peer.example")]).expect("a channel");
        add_handlers(&mut site.rig);
    }
    let [mut paris, mut berlin, mut rome] = sites;
    berlin.rights.queues = VisibleQueues::by(|queue| queue.as_str() == "echo");
    let mut asker = Asker::new(&mut paris.rig, "ask", "echo@berlin", PutOptions::default());
    while paris.rig.depth("to.berlin") == 0 {
        assert!(paris.rig.poll(&mut asker.reply).is_none());
    }
    let id = first_id(&paris.rig, "to.berlin");
    let forged = imitating(&id, &id, "oncue.replies@paris");
    for properties in [forged.properties.clone(), Vec::new()] {
        rome.rig.put_with("echo@berlin", "forged", forged.clone());
        send_altered(&mut rome, &mut berlin, &properties);
        echo(&mut berlin.rig);
        berlin.send_to(&mut paris);
    }
    paris.rig.advance(100);
    assert!(asker.waits(&mut paris.rig));
    assert_eq!(paris.rig.depth(REPLIES), 2);

    paris.send_to(&mut berlin);
    echo(&mut berlin.rig);
    berlin.send_to(&mut paris);
    assert_eq!(asker.reply(&mut paris.rig), "ask");
}

#[test]
fn replies_that_no_handler_awaits_leave_room_for_one_that_is_awaited() {
    let mut rig = with_handlers();
    rig.define(REPLIES, &[("max-depth", "4")]);
    for is_accepted in [true, true, true, false] {
        rig.put_with("echo", "m", imitating("1", "1", REPLIES));
        handle(&mut rig, "echo", |task, message| {
            let reply = task.put_output(message, "stray".into(), PutOptions::default());
            assert_eq!(reply.is_ok(), is_accepted);
        });
    }
    let mut asker = Asker::new(&mut rig, "ask", "echo", PutOptions::default());
    echo(&mut rig);
    assert_eq!(asker.reply(&mut rig), "ask");
}

#[test]
fn a_channel_cannot_fill_the_reply_queue_with_replies_that_no_handler_awaits() {
    let (mut paris, mut berlin) = crate::channels::pair();
    berlin.rig.define(REPLIES, &[("max-depth", "4")]);
    for _ in 0..4 {
        let options = PutOptions::default();
        paris.rig.put_with("oncue.replies@berlin", "stray", options);
    }
    let mark = [("oncue-request".to_owned(), "none".to_owned())];
    send_altered(&mut paris, &mut berlin, &mark);
    assert_eq!([REPLIES, DEAD].map(|it| berlin.rig.depth(it)), [3, 1]);
}
