//! Creates a store from a backup. This module does the two things that units of work cannot: it
//! advances the sequence numbers, and it adds idempotency keys without messages.

use std::io::BufRead;
use std::path::Path;

use oncue_core::message::MessageId;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};

use crate::backup::{Key, RESTORED_ROW, Reader, RestoreError, Target, UNCHECKED_REPAIR_ROW, load};
use crate::embedded::engine::Change;
use crate::embedded::format::codec::{DedupRow, encode, seal};
use crate::embedded::format::layout::{self, SEQUENCE_BITS, Space};
use crate::embedded::open::copies::LATER_OPENINGS_MAX;
use crate::embedded::open::recovery::opening_row;
use crate::embedded::{EmbeddedOptions, EmbeddedStore, OpenError, closed};
use crate::{Store as _, StoreError};

impl EmbeddedStore {
    /// Creates a store in an empty directory, fills it from a backup, and closes it. The store gets
    /// a new id. Messages that are put later are ordered after the restored ones.
    ///
    /// # Errors
    /// If the restore fails or the process is killed, the directory holds only part of the backup.
    /// The caller must prevent it from being used.
    pub fn restore<R: BufRead>(
        path: &Path,
        options: &EmbeddedOptions,
        reader: &mut Reader<R>,
        progress: impl FnMut(&Reader<R>),
    ) -> Result<(), RestoreError> {
        Self::restore_into(|| Self::open_threaded(path, options), reader, progress)
    }

    /// Tests whether a backup can be restored. This works like [`Self::restore`] and fails in the
    /// same cases, but truncates the message bodies to save disk space. The resulting store is only
    /// for inspection, and must then be deleted.
    pub fn restore_without_bodies<R: BufRead>(
        path: &Path,
        options: &EmbeddedOptions,
        reader: &mut Reader<R>,
        progress: impl FnMut(&Reader<R>),
    ) -> Result<(), RestoreError> {
        let open = || Self::open_threaded(path, options);
        Self::fill_new(open, reader, progress, false)
    }

    fn open_threaded(path: &Path, options: &EmbeddedOptions) -> Result<Self, OpenError> {
        let options = EmbeddedOptions {
            stepped: false,
            ..options.clone()
        };
        Self::open(path, options)
    }

    /// Restores a backup into a new store, which `open` opens.
    ///
    /// The store is closed and reopened during the restore, so `open` is called twice. It must open
    /// the same store each time.
    #[doc(hidden)]
    pub fn restore_into<R: BufRead>(
        open: impl Fn() -> Result<Self, OpenError>,
        reader: &mut Reader<R>,
        progress: impl FnMut(&Reader<R>),
    ) -> Result<(), RestoreError> {
        Self::fill_new(open, reader, progress, true)
    }

    fn fill_new<R: BufRead>(
        open: impl Fn() -> Result<Self, OpenError>,
        reader: &mut Reader<R>,
        progress: impl FnMut(&Reader<R>),
        keeps_bodies: bool,
    ) -> Result<(), RestoreError> {
        let open = || open().map_err(RestoreError::store);
        open()?.close_above(reader.summary().contents.next_id)?;
        let store = open()?;
        let target = Target {
            store: &store,
            add_keys: &|keys| store.add_keys(keys),
            step: &|| while store.step_committer() {},
            keeps_bodies,
        };
        load(reader, &target, progress)?;
        let origin = reader.summary().contents.next_id.origin;
        let mark = |name: &str, value: String| RecordChange {
            kind: RecordKind::Host,
            name: name.to_owned(),
            value: Some(value.into()),
        };
        let mut records = vec![mark(RESTORED_ROW, origin.to_string())];
        if reader.summary().salvaged {
            // A host's copy ends at an arbitrary commit, which the operator did not choose.
            records.push(mark(UNCHECKED_REPAIR_ROW, "true".to_owned()));
        }
        let marked = store.commit(Unit {
            records,
            ..Unit::default()
        });
        (target.step)();
        marked.wait().map_err(RestoreError::store)?;
        store.close();
        Ok(())
    }

    /// Advances the restored store's sequence numbers far beyond `id`, then closes the store. `id`
    /// is the next message id at the time of the backup.
    ///
    /// The original store may have put more messages since the backup, and their sequence numbers
    /// must not be reused.
    fn close_above(self, id: MessageId) -> Result<(), RestoreError> {
        // The startup count forms the high bits of each sequence number, so raising the count is
        // enough.
        if self.next_id().origin == id.origin {
            return Err(RestoreError::store(
                "the restored store was by chance given the same random id as the original, so \
                 message ids could collide. Run the restore again",
            ));
        }
        let opening = u32::try_from(id.sequence.0 >> SEQUENCE_BITS).map_err(RestoreError::store)?;
        self.write_rows(vec![opening_row(opening + LATER_OPENINGS_MAX)])?;
        self.close();
        Ok(())
    }

    fn add_keys(&self, keys: Vec<Key>) -> Result<(), RestoreError> {
        let mut rows = Vec::new();
        for Key {
            queue,
            key,
            id,
            digest,
            until,
        } in keys
        {
            let number = self.shared.index.lock().number(&queue);
            let number =
                number.ok_or_else(|| RestoreError::store(StoreError::UnknownQueue(queue)))?;
            let key = layout::dedup(number, &key);
            let row = encode(Space::Dedup, &key, &DedupRow { id, digest, until });
            rows.push(((Space::Dedup, key.as_slice().into()), Some(row)));
            let end = layout::dedup_until(until.0, &key);
            let row = seal(Space::Dedup, &end, &[]);
            rows.push(((Space::Dedup, end.as_slice().into()), Some(row)));
        }
        self.write_rows(rows)
    }

    fn write_rows(&self, rows: Vec<Change>) -> Result<(), RestoreError> {
        let engine = self.shared.engine.read();
        let engine = engine
            .as_ref()
            .ok_or_else(|| RestoreError::store(closed()))?;
        engine.write(rows).map_err(RestoreError::store)
    }
}
