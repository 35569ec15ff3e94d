//! Tests that tables whose rows were all deleted are dropped without a rewrite and without
//! affecting reads.

use std::collections::BTreeMap;
use std::ops::Range;

use oncue_store::tables::{LsmTables, Rows, Slice, Space, Tables};

use super::new_home;

/// A value size that is large enough to be stored in a blob file, in bytes.
const LARGE: usize = 17_000;

/// Writes one table that holds values of the given length, or tombstones if `length` is `None`.
fn write(tables: &LsmTables, keys: Range<u8>, length: Option<usize>) {
    let row = |key| {
        (
            Slice::from(vec![key]),
            length.map(|it| vec![key; it].into()),
        )
    };
    tables
        .ingest(Space::Body, &Vec::from_iter(keys.map(row)))
        .unwrap();
}

fn lengths(rows: &dyn Rows) -> BTreeMap<u8, usize> {
    let pairs = rows.scan(Space::Body, &[0], &[255]).map(Result::unwrap);
    pairs
        .map(|(key, row)| (key[0], row.unwrap().len()))
        .collect()
}

#[test]
fn dropping_tables_loses_no_row_and_brings_none_back() {
    let mut drops = 0;
    for seed in 0..6 {
        let (home, mut random) = (new_home(), fastrand::Rng::with_seed(seed));
        let tables = LsmTables::open(home.path(), 0).unwrap();
        let mut wanted = BTreeMap::new();
        for _ in 0..40 {
            let (snapshot, before) = (tables.snapshot(), wanted.clone());
            let first = random.u8(..12);
            let keys = first..first + random.u8(1..6);
            let length = [None, None, None, Some(10), Some(LARGE)][random.usize(..5)];
            write(&tables, keys.clone(), length);
            wanted.retain(|key, _| !keys.contains(key));
            wanted.extend(keys.filter_map(|key| Some((key, length?))));
            let version = tables.version(Space::Body);
            tables.drop_removed(Space::Body).unwrap();
            drops += tables.version(Space::Body) - version;
            if random.bool() {
                tables.compact().unwrap();
            }
            assert_eq!(lengths(&tables), wanted, "seed {seed}");
            assert_eq!(lengths(&*snapshot), before, "seed {seed}");
        }
        drop(tables);
        assert_eq!(lengths(&LsmTables::open(home.path(), 0).unwrap()), wanted);
    }
    assert!(drops > 10, "{drops}");
}

#[test]
fn a_blob_file_of_a_later_opening_is_not_taken_for_a_dropped_one() {
    let home = new_home();
    let tables = LsmTables::open(home.path(), 0).unwrap();
    write(&tables, 1..2, Some(LARGE));
    write(&tables, 1..2, None);
    tables.drop_removed(Space::Body).unwrap();
    drop(tables);
    let tables = LsmTables::open(home.path(), 0).unwrap();
    write(&tables, 2..3, Some(LARGE));
    tables.reclaim(Space::Body).unwrap();
    assert_eq!(lengths(&tables), [(2, LARGE)].into());
}
