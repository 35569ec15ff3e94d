//! In-memory tables without files or threads, for the simulator.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Pairs, Rows, Size, Slice, Space, Tables};

#[derive(Clone, Debug, Default)]
struct Keyspace {
    rows: BTreeMap<Slice, Slice>,
    version: u64,
}

/// An implementation of [`Tables`] with an ordered map for each keyspace. It can outlive a store,
/// which lets tests simulate restarts.
#[derive(Debug, Default)]
pub struct MapTables(Mutex<[Keyspace; Space::ALL.len()]>);

impl Clone for MapTables {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }
}

impl Rows for MapTables {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>> {
        Ok(self.0.lock()[space as usize].rows.get(key).cloned())
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs {
        let spaces = self.0.lock();
        let rows = spaces[space as usize]
            .rows
            .range::<[u8], _>((Included(start), Excluded(end)));
        let rows: Vec<_> = rows
            .map(|(key, row)| Ok((key.clone(), Ok(row.clone()))))
            .collect();
        Box::new(rows.into_iter())
    }
}

impl Tables for MapTables {
    fn ingest(&self, space: Space, rows: &[(Slice, Option<Slice>)]) -> io::Result<()> {
        let keyspace = &mut self.0.lock()[space as usize];
        for (key, row) in rows {
            match row {
                Some(row) => keyspace.rows.insert(key.clone(), row.clone()),
                None => keyspace.rows.remove(key),
            };
        }
        keyspace.version += 1;
        Ok(())
    }

    fn clear(&self, space: Space) -> io::Result<()> {
        let keyspace = &mut self.0.lock()[space as usize];
        keyspace.rows.clear();
        keyspace.version += 1;
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn Rows> {
        Arc::new(self.clone())
    }

    fn version(&self, space: Space) -> u64 {
        self.0.lock()[space as usize].version
    }

    fn size(&self, space: Space) -> Size {
        let rows = &self.0.lock()[space as usize].rows;
        let total = rows
            .iter()
            .map(|(key, row)| (key.len() + row.len()) as u64)
            .sum();
        Size {
            total,
            without_blobs: total,
        }
    }
}
