//! Another process truncates the active log file of an open store.

use std::fs::File;

use oncue_core::unit_of_work::Unit;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::{StopReason, Store as _};

use super::{log_files, new_home, options};
use crate::rig::{queue, record};

#[test]
fn a_truncated_log_file_stops_the_store_even_if_it_has_grown_again() {
    for (size, grows) in [(0, false), (0, true), (40, false), (40, true)] {
        let home = new_home();
        let stepped = EmbeddedOptions {
            stepped: true,
            ..options()
        };
        let store = EmbeddedStore::open(home.path(), stepped).unwrap();
        let define = |name: &str| {
            let commit = store.commit(Unit {
                records: vec![record(&queue(name), Some("{}"))],
                ..Unit::default()
            });
            store.step_committer();
            commit.wait().unwrap();
        };
        define("before");
        store.step_disk_guard();
        assert_eq!(store.status().stopped, None);
        let path = log_files(home.path()).pop().unwrap();
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(size).unwrap();
        if grows {
            define("after");
        }
        store.step_disk_guard();
        assert_eq!(store.status().stopped, Some(StopReason::Missing));
    }
}
