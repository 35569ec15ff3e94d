//! The archive of good plugin versions: components stored by digest, and one record per plugin that
//! lists its versions. It is used for rollbacks, and after a restart if the current file is bad.
//!
//! Every component from the plugins directory is copied here first, so that the bytes that are
//! compiled are the bytes that were hashed. If the disk is full, a limited amount is held in memory
//! so that plugins can still serve.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oncue_core::names::{PluginName, QueueName};
use oncue_core::rollout::Tally;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::bounds::{MAX_COMPONENT_BYTES, MAX_HELD_BYTES, MAX_RECORD_BYTES, MAX_RECORDS};
use super::digest::Digest;
use super::signatures::{PluginKeys, beside};
use super::storage::{make_private, remove, replace, sweep};

/// The name of the directory that holds archived plugin versions, within the host's data directory.
pub(crate) const FOLDER: &str = "plugins-kept";

/// An archived plugin version. Only versions that loaded and passed their smoke test are archived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchivedVersion {
    pub(crate) component: Digest,
    /// The component's file name when the version was archived.
    pub(crate) file: String,
    /// The text of the version's manifest file, or `None` if it had none.
    #[serde(default)]
    pub(crate) manifest: Option<String>,
    /// The text of the manifest embedded in the component, if any.
    #[serde(default)]
    pub(crate) embedded: Option<String>,
    /// Whether a rollback withdrew this version. It runs again only if it is deployed again, and
    /// stays in the archive so that its failures can be replayed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) rolled_back: bool,
    /// Whether the operator manually reverted to this version by naming its file in the manifest.
    ///
    /// If so, `oncue plugin rollback` is refused, because it would return to the version that the
    /// operator abandoned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reinstated: bool,
}

/// A version pin, which keeps a plugin's previous version running although a new version is in the
/// plugins directory.
///
/// After a rollback, only the pinned version runs. During a gradual rollout, both versions run and
/// share the messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pin {
    /// The digest of the older component, which keeps running after a rollback or during a gradual
    /// rollout.
    pub(crate) component: Digest,
    /// The digest of the new version in the plugins directory. The previous version stays pinned
    /// only while the plugin's file has this digest.
    pub(crate) instead_of: Digest,
    /// The progress of the gradual rollout that created this pin, or `None` if a rollback created
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rollout: Option<Box<RolloutState>>,
}

impl Pin {
    /// Returns whether a gradual rollout of the new plugin version is still in progress.
    pub(crate) fn is_open_rollout(&self) -> bool {
        let rollout = self.rollout.as_ref();
        rollout.is_some_and(|rollout| rollout.taken_back.is_none())
    }
}

/// The stored progress of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RolloutState {
    pub(crate) tally: Tally,
    /// The reason why the host aborted the rollout, if it did.
    pub(crate) taken_back: Option<String>,
}

/// The stored version history of one plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The versions that loaded and passed their smoke test, newest first.
    pub(crate) versions: Vec<ArchivedVersion>,
    /// The previous version that must keep running, if any. It runs alone after a rollback, and
    /// alongside the new version during a gradual rollout.
    #[serde(default)]
    pub(crate) pin: Option<Pin>,
    /// The name of the component file that the plugin last had, if it differs from the newest
    /// version's, as during a rollout. It distinguishes a deleted file from one yet to arrive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_file: Option<String>,
    /// Whether the plugin's component file was deleted. Cleared when a version next loads.
    ///
    /// While this is set, a new file counts as a fresh installation. The entries in `versions` are
    /// not used as a fallback or for a gradual rollout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) removed: bool,
    /// Whether the plugin was uninstalled by deleting all of its files. Cleared when a version next
    /// loads.
    ///
    /// If this is set, deploying a different version discards an unfinished rollout. Otherwise the
    /// rollout continues with that version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) uninstalled: bool,
    /// Whether the plugin may have had a manifest file when it was uninstalled. Its queues and
    /// bindings outlive it, so a reinstall without that file must not change them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) had_manifest_file: bool,
    /// Maps each of the plugin's input queues to its output queue. Empty if the plugin has no
    /// output queue.
    ///
    /// The host uses this to reject a plugin that is redeployed without its manifest, because the
    /// plugin's output would be discarded. An entry therefore outlives the plugin, until another
    /// plugin takes over the input queue.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) outputs: BTreeMap<QueueName, QueueName>,
    /// Maps each of the plugin's input queues to the component file that its manifest last
    /// named. A file with the plugin's own name is not recorded.
    ///
    /// Without the manifest, that file would take over the queues as a new plugin with empty state.
    /// An entry outlives the plugin in the same way as those of `outputs`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) named_files: BTreeMap<QueueName, String>,
    /// The component that an uninstalled plugin last ran, if a manifest file with other settings
    /// overrode its embedded manifest. Cleared when a version next loads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) overridden: Option<Digest>,
    /// The queues that the plugin was the last to serve. An entry outlives the plugin in the same
    /// way as those of `outputs`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) served: BTreeSet<QueueName>,
    /// The components that had been replaced or rolled back when the plugin was last uninstalled.
    /// They must not take over the queues in `served` under another name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retired: Vec<Digest>,
}

/// The on-disk archive of good plugin versions.
#[derive(Debug)]
pub(crate) struct VersionArchive {
    folder: PathBuf,
    /// The components that are held in memory because they could not be written to disk.
    held: BTreeMap<Digest, Arc<[u8]>>,
    /// Whether the last write failed. Only the first of consecutive failures is logged.
    failing: bool,
    /// Whether any plugin's version history could not be read. If so, archived component files are
    /// never deleted, because it is unknown which are still needed.
    lacks_records: bool,
}

impl VersionArchive {
    /// Opens the folder, which need not exist.
    pub(crate) fn open(folder: PathBuf) -> Self {
        sweep(&folder);
        sweep(&folder.join("records"));
        Self {
            folder,
            held: BTreeMap::new(),
            failing: false,
            lacks_records: false,
        }
    }

    fn component(&self, digest: &Digest) -> PathBuf {
        self.folder.join(format!("{digest}.wasm"))
    }

    fn record(&self, plugin: &PluginName) -> PathBuf {
        self.folder.join("records").join(format!("{plugin}.json"))
    }

    /// Adds a component to the archive and returns its digest.
    ///
    /// # Errors
    /// Returns a message for the operator if the component fits neither on disk nor in memory.
    pub(crate) fn keep(&mut self, bytes: Vec<u8>) -> Result<Digest, String> {
        let digest = Digest::of(&bytes);
        let path = self.component(&digest);
        if fs::metadata(&path).is_ok_and(|known| known.len() == bytes.len() as u64)
            || self.held.contains_key(&digest)
        {
            return Ok(digest);
        }
        let written = make_private(&self.folder).and_then(|()| replace(&path, &bytes, true));
        match written {
            Ok(()) => self.failing = false,
            Err(error) => {
                let folder = self.folder.display();
                if !std::mem::replace(&mut self.failing, true) {
                    warn!(
                        "the archive of plugin versions \"{folder}\" cannot be written ({error}); \
                         until it is writable, new versions are archived only in memory, and a \
                         restart loses those copies"
                    );
                }
                let held: usize = self.held.values().map(|bytes| bytes.len()).sum();
                if held + bytes.len() > MAX_HELD_BYTES {
                    return Err(format!(
                        "cannot be stored in \"{folder}\" ({error}); free some disk space"
                    ));
                }
                self.held.insert(digest.clone(), bytes.into());
            }
        }
        Ok(digest)
    }

    /// Stores the signature of an archived component.
    ///
    /// # Errors
    /// Returns a message for the operator if the signature cannot be written.
    pub(crate) fn keep_signature(&self, digest: &Digest, signature: &str) -> Result<(), String> {
        if self.held.contains_key(digest) {
            // The signature was verified on arrival, and a copy in memory does not survive a
            // restart.
            return Ok(());
        }
        let path = beside(&self.component(digest));
        replace(&path, signature.as_bytes(), true).map_err(|error| {
            let folder = self.folder.display();
            format!(
                "has a signature that cannot be stored in \"{folder}\" ({error}); free some disk \
                space"
            )
        })
    }

    /// Returns the location of an archived component's bytes.
    pub(crate) fn source(&self, digest: &Digest) -> Source {
        match self.held.get(digest) {
            Some(bytes) => Source::Memory(Arc::clone(bytes)),
            None => Source::File(self.component(digest)),
        }
    }

    /// Writes a plugin's version history and syncs it to disk.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(crate) fn write_record(&self, plugin: &PluginName, record: &Record) -> io::Result<()> {
        let bytes = serde_json::to_vec_pretty(record).map_err(io::Error::other)?;
        replace(&self.record(plugin), &bytes, true)
    }

    /// Deletes a plugin's version history. The component files listed in that history are deleted
    /// by the next call to [`collect`](Self::collect).
    pub(crate) fn remove_record(&self, plugin: &PluginName) -> io::Result<()> {
        remove(&self.record(plugin))
    }

    /// Reads the version histories of all plugins. An unreadable history is skipped with a warning,
    /// and its plugin is treated as new.
    pub(crate) fn read_records(&mut self) -> BTreeMap<PluginName, Record> {
        let mut records = BTreeMap::new();
        let folder = self.folder.join("records");
        let entries = fs::read_dir(&folder).and_then(|all| all.take(MAX_RECORDS).collect());
        let entries: Vec<_> = entries.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                self.skip(&folder, &error);
            }
            Vec::new()
        });
        for entry in entries {
            let name = entry.file_name();
            let Some(name) = name.to_str().and_then(|name| name.strip_suffix(".json")) else {
                continue;
            };
            let Ok(plugin) = PluginName::new(name) else {
                continue;
            };
            match read_record(&entry.path()) {
                Ok(record) => {
                    records.insert(plugin, record);
                }
                Err(error) => self.skip(&entry.path(), &error),
            }
        }
        records
    }

    /// Logs that a plugin's version history file is unreadable.
    ///
    /// If the cause is an I/O error rather than corruption, this also disables the cleanup of
    /// archived components. The error may be temporary, and without the history the host cannot
    /// tell which components are still needed.
    fn skip(&mut self, path: &Path, error: &io::Error) {
        warn!(
            "\"{}\" cannot be read and is ignored ({error})",
            path.display()
        );
        self.lacks_records |= error.raw_os_error().is_some();
    }

    /// Deletes every archived component that is not in `wanted`.
    pub(crate) fn collect(&mut self, wanted: &BTreeSet<Digest>) {
        self.held.retain(|digest, _| wanted.contains(digest));
        if self.lacks_records {
            return;
        }
        let Ok(entries) = fs::read_dir(&self.folder) else {
            return;
        };
        for entry in entries.flatten() {
            let name = entry.file_name();
            let stem = name.to_str().and_then(|name| name.strip_suffix(".wasm"));
            let Some(digest) = stem.and_then(Digest::parse) else {
                continue;
            };
            if !wanted.contains(&digest)
                && let Err(error) =
                    remove(&entry.path()).and_then(|()| remove(&beside(&entry.path())))
            {
                warn!("\"{}\" cannot be removed ({error})", entry.path().display());
            }
        }
    }

    /// Returns an archived component's size on disk in bytes, or 0 if it is not on disk.
    pub(crate) fn size(&self, digest: &Digest) -> u64 {
        fs::metadata(self.component(digest)).map_or(0, |metadata| metadata.len())
    }
}

fn read_record(path: &Path) -> io::Result<Record> {
    if fs::metadata(path)?.len() > MAX_RECORD_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    serde_json::from_slice(&fs::read(path)?).map_err(io::Error::other)
}

/// Where the host's saved copy of a WebAssembly component is stored: on disk or in memory.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// The component is in this file.
    File(PathBuf),
    /// The component is held in memory because it could not be written to disk.
    Memory(Arc<[u8]>),
}

impl Source {
    /// Returns whether the signature saved next to the component is valid for one of `keys`.
    ///
    /// Always returns `true` for [`Self::Memory`]. An in-memory copy has no saved signature, but
    /// was verified when it was first read.
    pub(crate) fn is_signed(&self, bytes: &[u8], keys: &PluginKeys) -> bool {
        let Self::File(path) = self else {
            return true;
        };
        let signature = fs::read_to_string(beside(path)).unwrap_or_default();
        keys.have_signed(bytes, &signature)
    }

    /// Reads the component and verifies it against `digest`.
    ///
    /// # Errors
    /// Fails if the file is missing or damaged. A damaged file is deleted, so that it is copied
    /// from the plugins directory again.
    pub(crate) fn read(&self, digest: &Digest) -> io::Result<Arc<[u8]>> {
        let path = match self {
            Self::Memory(bytes) => return Ok(Arc::clone(bytes)),
            Self::File(path) => path,
        };
        if fs::metadata(path)?.len() > MAX_COMPONENT_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let bytes = fs::read(path)?;
        if Digest::of(&bytes) != *digest {
            remove(path)?;
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file is damaged",
            ));
        }
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> PluginName {
        PluginName::new("orders").expect("a name")
    }

    #[test]
    fn components_are_kept_by_content_and_collected() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut kept = VersionArchive::open(folder.path().join("kept"));
        let one = kept.keep(b"one".to_vec()).expect("kept");
        let two = kept.keep(b"two".to_vec()).expect("kept");
        assert_eq!(kept.keep(b"one".to_vec()), Ok(one.clone()));
        assert_eq!(
            kept.source(&one).read(&one).expect("it reads").as_ref(),
            b"one"
        );
        kept.collect(&BTreeSet::from([two.clone()]));
        assert!(kept.source(&one).read(&one).is_err());
        assert_eq!(
            kept.source(&two).read(&two).expect("it reads").as_ref(),
            b"two"
        );
        assert_eq!(kept.size(&two), 3);
    }

    #[test]
    fn a_damaged_copy_is_not_used_and_makes_room() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut kept = VersionArchive::open(folder.path().to_path_buf());
        let digest = kept.keep(b"whole".to_vec()).expect("kept");
        fs::write(kept.component(&digest), b"whale").expect("damaged");
        assert!(kept.source(&digest).read(&digest).is_err());
        kept.keep(b"whole".to_vec()).expect("kept anew");
        assert!(kept.source(&digest).read(&digest).is_ok());
    }

    #[test]
    fn a_full_disk_holds_components_in_memory() {
        let folder = tempfile::tempdir().expect("a folder");
        // A file where the folder should be: nothing can be written below it.
        fs::write(folder.path().join("kept"), "").expect("a file");
        let mut kept = VersionArchive::open(folder.path().join("kept"));
        let digest = kept.keep(b"bytes".to_vec()).expect("held");
        assert_eq!(
            kept.source(&digest)
                .read(&digest)
                .expect("it reads")
                .as_ref(),
            b"bytes"
        );
        assert!(kept.write_record(&name(), &Record::default()).is_err());
        kept.collect(&BTreeSet::new());
        assert!(kept.held.is_empty());
    }

    #[test]
    fn no_version_is_deleted_while_a_record_cannot_be_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut kept = VersionArchive::open(folder.path().to_path_buf());
        let pinned = kept.keep(b"pinned".to_vec()).expect("kept");
        fs::create_dir_all(kept.record(&name())).expect("a folder in the file's place");
        assert!(kept.read_records().is_empty());
        kept.collect(&BTreeSet::new());
        assert!(kept.source(&pinned).read(&pinned).is_ok());
    }

    #[test]
    fn records_survive_and_damaged_ones_are_passed_over() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut kept = VersionArchive::open(folder.path().to_path_buf());
        let version = ArchivedVersion {
            component: Digest::of(b"one"),
            file: "orders.wasm".to_owned(),
            manifest: Some("[process]\n".to_owned()),
            embedded: None,
            rolled_back: false,
            reinstated: false,
        };
        let pin = Pin {
            component: Digest::of(b"one"),
            instead_of: Digest::of(b"two"),
            rollout: Some(Box::default()),
        };
        let queue = |name: &str| QueueName::new(name).expect("a name");
        let record = Record {
            versions: vec![version],
            pin: Some(pin),
            last_file: Some("orders-2.wasm".to_owned()),
            removed: true,
            uninstalled: true,
            had_manifest_file: true,
            outputs: BTreeMap::from([(queue("orders"), queue("out"))]),
            named_files: BTreeMap::from([(queue("orders"), "orders-2.wasm".to_owned())]),
            overridden: Some(Digest::of(b"one")),
            served: BTreeSet::from([queue("orders")]),
            retired: vec![Digest::of(b"two")],
        };
        kept.write_record(&name(), &record).expect("written");
        fs::write(folder.path().join("records/bad.json"), "{").expect("a file");
        assert_eq!(kept.read_records(), BTreeMap::from([(name(), record)]));
        kept.remove_record(&name()).expect("removed");
        kept.remove_record(&name()).expect("gone is fine");
        assert!(kept.read_records().is_empty());
    }
}
