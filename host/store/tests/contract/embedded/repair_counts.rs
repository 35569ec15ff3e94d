//! Tests that a repair does not take a matching queue depth as proof that nothing is lost.

use std::fs;

use super::files::{fold, messages, try_open};
use super::{At, Embedded, copy, new_home, options};
use crate::rig::{END, Rig, remove};

#[test]
fn a_reappeared_message_does_not_hide_the_key_of_a_lost_one() {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    let removed = rig.put(&q);
    rig.store().close();
    fold(&home);
    let earlier = ["tables/body", "tables/ready"].map(|tree| (home.join(tree), new_home()));
    for (tree, saved) in &earlier {
        copy(tree, saved.path());
    }

    let rig = Rig::new(At(home.to_path_buf(), options()));
    rig.take_and(&q, remove());
    let lost = rig.draft(&q).key("late", None, END).send();
    rig.store().close();
    fold(&home);
    for (tree, saved) in &earlier {
        fs::remove_dir_all(tree).unwrap();
        copy(saved.path(), tree);
    }

    let store = try_open(&home, true).unwrap();
    assert_eq!(messages(&store), [removed]);
    let read = |file: &str| fs::read_to_string(home.join("damaged-1").join(file)).unwrap();
    let entry = format!("doubtful-key id={lost} queue=q key=\"late\"\n");
    assert_eq!(read("lost.txt"), entry);
    assert!(read("report.txt").contains("more messages may be lost"));
}
