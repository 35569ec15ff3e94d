//! The store's encoded batches, and the keys and rows in them.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::time::Timestamp;
use oncue_store::embedded::fuzzing::{decode_batch, encode_batch, reseal_row, rewrite_row};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{MapTables, Slice, Space, Tables};
use oncue_store::{Browse, Store, StoreError};

use super::files::{Files, MemoryDisk};
use crate::harness::{Format, Fuzzer, coded};

/// Returns the options for a small store that is used for a single input.
pub(super) fn small_store() -> EmbeddedOptions {
    EmbeddedOptions {
        ballast_bytes: 0,
        layer_bytes: 64 << 10,
        ..EmbeddedOptions::default()
    }
}

/// Reads all messages and task records, and returns the number of messages.
pub(super) fn read_all(store: &dyn Store) -> Result<u64, StoreError> {
    let mut messages = 0;
    for (queue, _) in store.recovered().counts {
        let all = Browse {
            queue,
            cursor: None,
            max: 1000,
            now: Timestamp(0),
            ready_only: false,
        };
        for found in store.browse(&all)?.messages {
            let body = store.read_body(&found.message.body, 0, u64::MAX)?;
            assert_eq!(body.len() as u64, found.message.header.size);
            store.find(&all.queue, found.message.header.id)?;
            messages += 1;
        }
    }
    store.tasks(None, 100)?;
    // A browse leaves damaged messages out.
    store
        .damage()
        .map_or(Ok(messages), |what| Err(StoreError::Corrupt(what)))
}

/// Decodes a batch and returns its rows, with their checksums recomputed.
fn resealed(batch: &[u8]) -> Result<BTreeMap<(Space, Slice), Slice>, String> {
    let changes = decode_batch(batch).map_err(|error| error.to_string())?;
    assert!(encode_batch(&changes) == batch, "a batch has one form");
    let rows = changes.into_iter().filter_map(|((space, key), row)| {
        let mut row = row?.to_vec();
        reseal_row(space, &key, &mut row);
        Some(((space, key), row.into()))
    });
    Ok(rows.collect())
}

#[test]
fn a_row_that_is_read_can_be_written_and_read_again() {
    // Only the payload is mutated, so its length can change freely.
    Fuzzer::new("rows", Format::Binary, 5000).run(|payload| {
        let mut kinds = 0;
        for (kind, written) in rewrite_row(payload).into_iter().enumerate() {
            if let Ok(written) = written.map_err(coded) {
                assert_eq!(
                    rewrite_row(&written)[kind].as_ref(),
                    Ok(&written),
                    "kind {kind}"
                );
                kinds += 1;
            }
        }
        (kinds > 0)
            .then_some(())
            .ok_or_else(|| "no kind of row".to_owned())
    });
}

#[test]
fn a_store_of_any_batch_is_read_or_refused_with_a_code() {
    Fuzzer::new("batches", Format::Binary, 1000).run(|batch| {
        let tables = Arc::new(MapTables::default());
        for ((space, key), row) in resealed(batch)? {
            tables
                .ingest(space, &[(key, Some(row))])
                .expect("a map takes any row");
        }
        let options = EmbeddedOptions {
            stepped: true,
            ..small_store()
        };
        let store = EmbeddedStore::open_on(MemoryDisk::with(Files::new()), tables, options);
        read_all(&store.map_err(coded)?).map(drop).map_err(coded)
    });
}
