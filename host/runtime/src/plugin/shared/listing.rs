//! The plugin data in a shared database: file contents by digest, and one listing that maps names
//! to digests. The listing is replaced atomically, so files that are deployed together arrive
//! together.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::{Deserialize, Serialize};

use crate::plugin::digest::Digest;
use crate::plugin::scan::classify;
use crate::plugin::signatures::{MAX_SIGNATURE, SUFFIX};

/// The maximum number of entries in the shared database's list of plugin files. Tombstones for
/// removed files count too, but are dropped to make room for new files.
pub(super) const MAX_FILES: usize = 3_000;

/// The number of previous digests that the database keeps for each plugin file. A host uses them to
/// recognise that its local copy is out of date.
const MAX_EARLIER: usize = 32;

/// The database through which hosts share their plugin files. All methods block, but return after a
/// timeout if the database does not respond.
pub trait FileStore: Send {
    /// Reads the list of shared plugin files and its revision. Returns `None` if the revision still
    /// equals `known`. A new database has an empty list.
    fn read(&mut self, known: &str) -> io::Result<Option<(String, Vec<u8>)>>;

    /// Replaces the list of shared plugin files and returns its new revision, or `None` if a
    /// precondition in `new` fails.
    fn write(&mut self, new: &NewListing<'_>) -> io::Result<Option<String>>;

    fn upload(&mut self, digest: &str, bytes: &[u8]) -> io::Result<()>;

    /// Downloads the stored bytes for a digest, up to about `max` bytes. They may be incomplete.
    fn download(&mut self, digest: &str, max: u64) -> io::Result<Vec<u8>>;

    /// Deletes a batch of stored files that no longer appear in the list of shared plugin files.
    /// Recently uploaded files are kept.
    fn prune(&mut self) -> io::Result<()>;

    /// Records that this host has finished synchronising its plugin files with the database.
    ///
    /// - `version` is a digest that identifies the set of plugin files in the database.
    /// - `is_complete` is `false` if some local files were skipped, for example because they were
    ///   still being written.
    fn synchronized(&mut self, version: &str, is_complete: bool) -> io::Result<()>;

    /// Publishes this host's synchronisation problem to the other hosts. `None` clears it.
    fn report(&mut self, trouble: Option<String>);

    /// Publishes the synchronisation error that keeps this host from loading plugins as the owner.
    /// `None` clears it.
    fn report_failure(&mut self, error: Option<String>);

    /// Publishes the digests of the files that this host lacks and cannot download, so that other
    /// hosts upload them again.
    fn report_lost(&mut self, digests: &[&str]);

    /// Returns the digests that other running hosts have passed to [`Self::report_lost`].
    fn lost_elsewhere(&mut self) -> Vec<String>;
}

/// A request to replace the database's list of plugin files, for [`FileStore::write`]. The write
/// succeeds only if the preconditions in this request hold.
#[derive(Debug)]
pub struct NewListing<'a> {
    pub bytes: &'a [u8],
    /// The digests of all files in the new list, which the database must keep.
    pub needs: Vec<&'a str>,
    /// The revision of the plugin file list that is being replaced. [`FileStore::write`] changes
    /// nothing if the database has a different revision.
    pub replaces: &'a str,
    /// The digests of the plugin files that the caller has just uploaded. [`FileStore::write`]
    /// changes nothing if any of them is no longer in the database.
    pub uploaded: Vec<&'a str>,
    /// If `true`, [`FileStore::write`] succeeds only if this host currently owns the shared store.
    pub as_owner: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) files: BTreeMap<String, Entry>,
    /// The digest of each file in the active host's archive of plugin versions, by path. `None` if
    /// no archive has been uploaded yet.
    pub(super) kept: Option<BTreeMap<String, Digest>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The digest of the file's current contents, or `None` if the file was removed.
    pub(super) content: Option<Digest>,
    /// The abbreviated digests of the file's earlier contents, newest first.
    earlier: Vec<String>,
}

impl Entry {
    pub(super) fn had(&self, digest: &Digest) -> bool {
        self.earlier.iter().any(|short| short == digest.short())
    }
}

impl Listing {
    /// Parses the list of shared plugin files. Invalid file names are dropped, because names are
    /// used as local paths.
    pub(super) fn parse(bytes: &[u8]) -> io::Result<Self> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut listing: Self = super::checksum::decode(bytes).map_err(|error| {
            io::Error::other(format!(
                "the list of plugins in the database is damaged ({error}). To rebuild the list, \
                 run \"UPDATE documents SET revision = DEFAULT, body = '' WHERE name = 'plugins'\" \
                 in the store's schema. The hosts then upload their plugin files again. If no host \
                 is running, first start the one that ran most recently, because another host \
                 could bring back an old plugin"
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

    /// Returns the names of the plugins for which this listing marks at least one file as removed.
    pub(super) fn with_removals(&self) -> BTreeSet<String> {
        let removed = self.files.iter().filter(|(_, it)| it.content.is_none());
        let files = removed.filter_map(|(name, _)| plugin_file(name));
        files.map(|(stem, _)| stem.to_owned()).collect()
    }

    pub(super) fn needs(&self) -> BTreeSet<&Digest> {
        let files = self.files.values().flat_map(|entry| &entry.content);
        files
            .chain(self.kept.iter().flat_map(BTreeMap::values))
            .collect()
    }

    /// Sets a file's digest, or marks it as removed. Returns false if the list of shared plugin
    /// files is full.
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

/// Parses the file name of a component, manifest or signature. Returns the name of the plugin that
/// the file belongs to, and the file's maximum size in bytes. Returns `None` for any other file
/// name.
pub(super) fn plugin_file(name: &str) -> Option<(&str, u64)> {
    if name.contains(['/', '\0']) {
        return None;
    }
    match name.strip_suffix(SUFFIX) {
        Some(signed) => classify(signed).map(|(stem, _)| (stem, MAX_SIGNATURE)),
        None => classify(name).map(|(stem, kind)| (stem, kind.max_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_name_is_detected() {
        let mut listing = Listing::default();
        listing.files.insert("a.toml".to_owned(), Entry::default());
        let text = String::from_utf8(crate::plugin::checksum::encode(&listing).expect("JSON"))
            .expect("UTF-8");
        assert!(Listing::parse(text.as_bytes()).is_ok());
        assert!(Listing::parse(text.replace("a.toml", "c.toml").as_bytes()).is_err());
    }
}
