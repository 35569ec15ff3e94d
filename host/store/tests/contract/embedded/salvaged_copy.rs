//! Tests of the warnings about a damaged copy of a shared store.

use std::fs;
use std::path::Path;

use oncue_core::unit_of_work::Unit;
use oncue_store::Store as _;
use oncue_store::embedded::SalvagedCopy;

use super::backup::{begin, finish, restore};
use super::files::{contents, fold};
use super::{At, Embedded, copy, new_home, options};
use crate::rig::{Rig, queue, record, remove};

/// Salvages the tables of the closed store in `home`, and returns the warnings. Like a copy of a
/// shared store, the salvaged directory has no log.
fn salvage(home: &Path) -> String {
    let replica = new_home();
    let tables = replica.path().join("tables");
    copy(&home.join("tables"), &tables);
    let salvaged = SalvagedCopy::open(replica.path(), &options()).unwrap();
    salvaged.warnings().join("\n")
}

#[test]
fn a_damaged_copy_names_its_missing_messages_and_reports_no_missing_log() {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    let unit = Unit {
        puts: vec![rig.draft(&q).body(vec![b'x'; 20_000]).into_put()],
        ..Unit::default()
    };
    let id = rig.commit(unit).unwrap().puts[0].id;
    rig.put(&q);
    rig.store().close();
    fold(&home);
    let (blob, _) = contents(&home.join("tables/body/blobs"))
        .pop_first()
        .unwrap();
    fs::remove_file(blob).unwrap();

    let warnings = salvage(&home);
    let entry = format!("-message id={id} queue=q");
    assert!(warnings.contains(&entry), "{warnings}");
    assert!(!warnings.contains("*.wal"), "{warnings}");
}

#[test]
fn a_damaged_copy_names_a_limited_number_of_reappeared_messages() {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    let ids: Vec<_> = (0..102).map(|_| rig.put(&q)).collect();
    rig.store().close();
    fold(&home);
    let (earlier, tree) = (new_home(), home.join("tables/body"));
    copy(&tree, earlier.path());

    let rig = Rig::new(At(home.to_path_buf(), options()));
    for _ in &ids {
        rig.take_and(&q, remove());
    }
    rig.store().close();
    fold(&home);
    fs::remove_dir_all(&tree).unwrap();
    copy(earlier.path(), &tree);

    let warnings = salvage(&home);
    let entry = format!("reappeared-message id={} queue=q", ids[0]);
    assert!(warnings.contains(&entry), "{warnings}");
    assert_eq!(warnings.matches("reappeared-message id=").count(), 100);
    assert!(warnings.contains("and 2 more"), "{warnings}");
}

#[test]
fn messages_of_a_queue_without_a_definition_are_backed_up_and_restored() {
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    let ids = [rig.put(&q), rig.put(&q)];
    rig.store().close();
    fold(&home);
    for (table, _) in contents(&home.join("tables/meta/tables")) {
        fs::remove_file(table).unwrap();
    }
    let replica = new_home();
    copy(&home.join("tables"), &replica.path().join("tables"));

    let mut salvaged = SalvagedCopy::open(replica.path(), &options()).unwrap();
    salvaged
        .replace_lost_definitions(|name| record(name, Some("placeholder")))
        .unwrap();
    let warnings = salvaged.warnings().join("\n");
    assert!(warnings.contains("recovered-0 messages=2"), "{warnings}");

    let restored = restore(&finish(&mut begin(salvaged.store()), Vec::new()));
    let found = restored.everything(&queue("recovered-0"));
    let found: Vec<_> = found.iter().map(|it| it.message.header.id).collect();
    assert_eq!(found, ids);
}

#[test]
fn a_queue_whose_name_is_lost_does_not_take_the_name_of_another_queue() {
    let (mut rig, home) = Embedded::rig(options());
    let existing = rig.define("recovered-1");
    rig.put(&existing);
    rig.store().close();
    fold(&home);
    let (earlier, tree) = (new_home(), home.join("tables/meta"));
    copy(&tree, earlier.path());

    let mut rig = Rig::new(At(home.to_path_buf(), options()));
    let lost = rig.define("lost");
    rig.put(&lost);
    rig.put(&lost);
    rig.store().close();
    fold(&home);
    fs::remove_dir_all(&tree).unwrap();
    copy(earlier.path(), &tree);
    let replica = new_home();
    copy(&home.join("tables"), &replica.path().join("tables"));

    let salvaged = SalvagedCopy::open(replica.path(), &options()).unwrap();
    let counts = salvaged.store().recovered().counts;
    let found: Vec<_> = counts
        .iter()
        .map(|(name, counts)| (name.as_str(), counts.depth()))
        .collect();
    assert_eq!(found, [("recovered-1", 1), ("recovered-1-2", 2)]);
}
