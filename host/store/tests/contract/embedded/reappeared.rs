//! Tests that a repair lists the removed messages that it returns to their queues.

use std::fs;

use super::files::{fold, messages, try_open};
use super::{At, Embedded, copy, new_home, options};
use crate::rig::{Rig, remove};

#[test]
fn a_repair_lists_only_the_messages_that_have_no_index_entry() {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    let (removed, queued) = (rig.put(&q), rig.put(&q));
    rig.store().close();
    fold(&home);
    let (earlier, tree) = (new_home(), home.join("tables/body"));
    copy(&tree, earlier.path());

    let rig = Rig::new(At(home.to_path_buf(), options()));
    rig.take_and(&q, remove());
    rig.store().close();
    fold(&home);
    fs::remove_dir_all(&tree).unwrap();
    copy(earlier.path(), &tree);

    let refusal = try_open(&home, false).err().unwrap().to_string();
    assert!(refusal.contains("may have lost acknowledged"), "{refusal}");
    let store = try_open(&home, true).unwrap();
    assert_eq!(messages(&store), [removed, queued]);
    let read = |file: &str| fs::read_to_string(home.join("damaged-1").join(file)).unwrap();
    let entry = format!("reappeared-message id={removed} queue=q\n");
    assert_eq!(read("reappeared.txt"), entry);
    assert!(read("report.txt").contains(": 1, listed in reappeared.txt"));
}
