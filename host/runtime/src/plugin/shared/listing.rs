//! What the database holds: contents by digest, and one listing that gives them names. The listing
//! is replaced whole, so files that are dropped together arrive together.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::{Deserialize, Serialize};

use crate::plugin::digest::Digest;
use crate::plugin::scan::classify;
use crate::plugin::signatures::{MAX_SIGNATURE, SUFFIX};

/// Most files of a shared store; removed ones are remembered while there is room.
pub(super) const MAX_FILES: usize = 3_000;

/// Earlier contents of a file that are recognised as stale.
const MAX_EARLIER: usize = 32;

/// The database. Each call blocks, and fails within a bound.
pub trait FileStore: Send {
    /// The listing's revision and bytes, unless it is `known`. It begins empty.
    fn read(&mut self, known: &str) -> io::Result<Option<(String, Vec<u8>)>>;

    /// Answers the new revision; `None` when a condition does not hold.
    fn write(&mut self, new: &NewListing<'_>) -> io::Result<Option<String>>;

    fn upload(&mut self, digest: &str, bytes: &[u8]) -> io::Result<()>;

    /// What there is of a content, up to about `max` bytes.
    fn download(&mut self, digest: &str, max: u64) -> io::Result<Vec<u8>>;

    /// Deletes some contents that the listing does not need and nobody has just uploaded.
    fn prune(&mut self) -> io::Result<()>;

    /// Tells the other hosts what this one cannot do, or that all is well.
    fn report(&mut self, trouble: Option<String>);
}

/// A listing, and the conditions on which it is written.
#[derive(Debug)]
pub struct NewListing<'a> {
    pub bytes: &'a [u8],
    /// All contents that it names.
    pub needs: Vec<&'a str>,
    /// The revision that must be the present one.
    pub replaces: &'a str,
    /// The contents that were uploaded for it, and must still be there.
    pub uploaded: Vec<&'a str>,
    /// This host must own the store.
    pub as_owner: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) files: BTreeMap<String, Entry>,
    /// The owner's folder of kept versions, by path; `None` until an owner has kept one.
    pub(super) kept: Option<BTreeMap<String, Digest>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    /// `None`: it was removed.
    pub(super) content: Option<Digest>,
    /// Short digests, newest first.
    earlier: Vec<String>,
}

impl Entry {
    pub(super) fn had(&self, digest: &Digest) -> bool {
        self.earlier.iter().any(|short| short == digest.short())
    }
}

impl Listing {
    /// Leaves out names that no host writes: they become paths here.
    pub(super) fn parse(bytes: &[u8]) -> io::Result<Self> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut listing: Self = serde_json::from_slice(bytes).map_err(|error| {
            io::Error::other(format!(
                "the list of plugins in the database is damaged ({error}); empty its body in \
                 table \"documents\", and the hosts send their files again"
            ))
        })?;
        listing.files.retain(|name, _| plugin_file(name).is_some());
        if let Some(kept) = &mut listing.kept {
            kept.retain(|path, _| super::versions::is_kept_path(path));
        }
        Ok(listing)
    }

    pub(super) fn content(&self, name: &str) -> Option<&Digest> {
        self.files.get(name)?.content.as_ref()
    }

    pub(super) fn present(&self) -> BTreeMap<String, Digest> {
        let all = self.files.iter();
        all.filter_map(|(name, entry)| Some((name.clone(), entry.content.clone()?)))
            .collect()
    }

    pub(super) fn needs(&self) -> BTreeSet<&Digest> {
        let files = self.files.values().flat_map(|entry| &entry.content);
        files
            .chain(self.kept.iter().flat_map(BTreeMap::values))
            .collect()
    }

    /// False when there is no room for another name.
    pub(super) fn set(&mut self, name: &str, content: Option<Digest>) -> bool {
        if self.files.len() >= MAX_FILES && !self.files.contains_key(name) {
            let removed = self.files.iter().find(|(_, entry)| entry.content.is_none());
            let Some(removed) = removed.map(|(name, _)| name.clone()) else {
                return false;
            };
            self.files.remove(&removed);
        }
        let entry = self.files.entry(name.to_owned()).or_default();
        if let Some(before) = std::mem::replace(&mut entry.content, content) {
            entry.earlier.retain(|short| short != before.short());
            entry.earlier.insert(0, before.short().to_owned());
            entry.earlier.truncate(MAX_EARLIER);
        }
        true
    }
}

/// The plugin of a component, manifest or signature, and the most bytes that the file may have.
pub(super) fn plugin_file(name: &str) -> Option<(&str, u64)> {
    if name.contains(['/', '\0']) {
        return None;
    }
    match name.strip_suffix(SUFFIX) {
        Some(signed) => classify(signed).map(|(stem, _)| (stem, MAX_SIGNATURE)),
        None => classify(name).map(|(stem, kind)| (stem, kind.max_bytes())),
    }
}
