//! Workers that are too old for AMQP properties.

use oncue_core::code::Code;

use super::{ON_WORKERS, Worker, explains, offer, served};
use crate::amqp_messages::published;
use crate::values::request;

#[test]
fn amqp_waits_for_an_older_worker_and_then_gives_it_no_tasks() {
    let mut rig = served(ON_WORKERS, &[]);
    let mut old = offer("old");
    old.attributes_revision = 1;
    let mut worker = Worker::seat(&mut rig, old).unwrap();
    worker.load(&mut rig);
    let publish = || vec![request("q", "m", published(None))];
    assert_eq!(rig.put_all(publish()).unwrap_err().code, Code::NotSupported);

    worker.change(&mut rig, |it| it.offer.attributes_revision = 2);
    rig.define("a~40b", &[]);
    worker.change(&mut rig, |it| it.offer.attributes_revision = 1);
    rig.put_all(publish()).unwrap();
    assert_eq!(worker.tasks(), 0);
    explains(&mut rig, "needs a newer version of oncue");

    worker.change(&mut rig, |it| it.offer.attributes_revision = 2);
    worker.load(&mut rig);
    assert_eq!(worker.tasks(), 1);
}
