//! The readers that prevent a deletion with `if-unused`, and the counts that a deletion reports.

use oncue_core::code::Code;
use oncue_manager::contract::declared::{Connection, DeleteIf, Deleted};
use oncue_manager::contract::port::PutOptions;

use super::{declare, delete};
use crate::rig::Rig;
use crate::subscriptions::open;
use crate::trigger_types::outside_get;
use crate::values::name;

const IF_UNUSED: DeleteIf = DeleteIf {
    unused: true,
    empty: false,
};

fn put_delayed(rig: &mut Rig) {
    let delayed = PutOptions {
        delay: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "later", delayed);
}

#[test]
fn a_plugin_counts_as_a_consumer() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig.trigger_plugin("p", &[], &[("q", &[])]);
    put_delayed(&mut rig);
    let declared = rig.handle.declared();
    let summary = declared.inspect(&name("q"), &Connection::default());
    assert_eq!(summary.unwrap().consumers, 1);
    assert_eq!(delete(&mut rig, "q", IF_UNUSED), Err(Code::QueueInUse));
    assert_eq!(rig.depth("q"), 1);
}

#[test]
fn an_http_reader_prevents_a_deletion_with_if_unused() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    let handle = rig.handle.clone();
    let mut get = Box::pin(handle.leases().get(outside_get("q")));
    assert!(rig.poll(&mut get).is_none());
    assert_eq!(delete(&mut rig, "q", IF_UNUSED), Err(Code::QueueInUse));
    rig.put("q", "a");
    assert_eq!(rig.ask(get).unwrap().len(), 1);
    assert_eq!(delete(&mut rig, "q", IF_UNUSED), Err(Code::QueueInUse));
    rig.advance(31_000);
    assert!(delete(&mut rig, "q", IF_UNUSED).is_ok());
}

#[test]
fn a_deletion_counts_every_message_that_it_destroys() {
    for is_declared in [true, false] {
        let mut rig = Rig::new();
        if is_declared {
            declare(&mut rig, "q", &[]);
        } else {
            rig.define("q", &[("trigger", "none")]);
        }
        rig.put("q", "unacknowledged");
        rig.put("q", "ready");
        put_delayed(&mut rig);
        let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
        let mut receiver = open(&mut rig);
        receiver.get(&queue, false).unwrap().unwrap();
        rig.settle();
        let deleted = rig.ask(handle.declared().delete(&queue, DeleteIf::default(), &by));
        let (ready, destroyed) = (1, 3);
        assert_eq!(deleted.unwrap(), Deleted { ready, destroyed });
    }
}
