//! Tracks which versions of the shared tokens and plugin files this host has. A backup records the
//! versions that the owner is using, and a restored store compares them with those that a host has
//! saved in its data directory (see [`super::restore`]).

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oncue_access::tokens::shared::TokenSet;
use oncue_core::time::Timestamp;
use oncue_postgres::Files;
use oncue_store::backup::{FileVersion, FileVersions};
use oncue_store::cluster::Member;
use parking_lot::Mutex;

use super::restore::{self, Admission};

/// The name of the file in the data directory that records which versions of the shared tokens and
/// plugin files this host has.
pub(crate) const VERSIONS_FILE: &str = "shared-files.json";

const DRAFT: &str = "shared-files.new";

/// Returns which revisions of the shared access token list and plugin files are in the data
/// directory `data`, or `None` if that is unknown.
#[must_use]
pub fn saved_file_versions(data: &Path) -> Option<FileVersions> {
    serde_json::from_slice(&fs::read(data.join(VERSIONS_FILE)).ok()?).ok()
}

/// Records that a host which used a shared store now runs on the local store `origin`. The shared
/// store is outdated from then on, so the host must not return to it by accident.
pub(crate) fn note_local_store(data: &Path, origin: u32) {
    if saved_file_versions(data).is_some_and(|it| it.origin != origin) {
        save(
            data,
            &FileVersions {
                origin,
                ..FileVersions::default()
            },
        );
    }
}

pub(in crate::shared) struct VersionTracker {
    data: PathBuf,
    member: Arc<Member>,
    state: Mutex<State>,
}

struct State {
    /// The revisions of the shared access token list and plugin files that this host is using.
    in_effect: FileVersions,
    /// The versions of the access token and plugin files that were last written to this host's
    /// disk. After a failed write, they are older than the versions in memory.
    on_disk: FileVersions,
    /// Whether this host still has to upload its access tokens and plugins to a store that was
    /// restored from a backup.
    ///
    /// [`VERSIONS_FILE`] stays unchanged until the upload ends. After a crash, the host needs that
    /// file to pass the startup version check again.
    is_seeding: bool,
}

impl VersionTracker {
    pub(in crate::shared) fn new(
        data: &Path,
        member: &Arc<Member>,
        admission: Admission,
    ) -> Arc<Self> {
        let unknown = FileVersions {
            origin: admission.origin,
            ..FileVersions::default()
        };
        let saved = saved_file_versions(data).filter(|saved| saved.origin == admission.origin);
        Arc::new(Self {
            data: data.to_owned(),
            member: Arc::clone(member),
            state: Mutex::new(State {
                on_disk: saved.unwrap_or_else(|| unknown.clone()),
                in_effect: unknown,
                is_seeding: admission.seeds_store,
            }),
        })
    }

    /// Records that the host now uses `revision` of the access tokens, whose contents are `set`.
    /// `is_on_disk` says whether the local tokens file has this revision too.
    pub(super) fn note_tokens(&self, revision: &str, set: &TokenSet, is_on_disk: bool) {
        let seen = self.member.database_now().unwrap_or_default();
        self.update(is_on_disk, |versions| {
            let is_new = advance(&mut versions.tokens, revision, seen);
            if is_new {
                versions.revoked.clone_from(set.revoked());
            }
            is_new
        });
    }

    /// Records that this host now uses `version` of the shared plugin files.
    ///
    /// `seen` is when that version was observed in the database. `is_on_disk` is `false` if some
    /// local files could not be updated to match.
    pub(super) fn note_plugins(&self, version: &str, seen: Timestamp, is_on_disk: bool) {
        self.update(is_on_disk, |it| advance(&mut it.plugins, version, seen));
    }

    /// Marks the restore from a backup as complete, so that all hosts may join the store. Call this
    /// after uploading this host's access tokens and plugins.
    ///
    /// Does nothing if this host was not responsible for the upload.
    pub(super) fn finish_seeding(&self, files: &mut Files) -> io::Result<()> {
        let is_seeding = self.state.lock().is_seeding;
        if is_seeding {
            restore::admit_all(files)?;
            let mut state = self.state.lock();
            state.is_seeding = false;
            save(&self.data, &state.on_disk);
        }
        Ok(())
    }

    /// Applies `change` to the recorded versions of the token and plugin files, and publishes the
    /// result to the other hosts.
    ///
    /// Set `is_on_disk` if the new files have also been written to the local disk. `change` must
    /// return whether it modified its argument.
    fn update(&self, is_on_disk: bool, change: impl Fn(&mut FileVersions) -> bool) {
        let mut state = self.state.lock();
        if change(&mut state.in_effect) {
            self.member.set_file_versions(state.in_effect.clone());
        }
        if is_on_disk && change(&mut state.on_disk) && !state.is_seeding {
            save(&self.data, &state.on_disk);
        }
    }
}

/// Writes the version ids of this host's token and plugin files to the data directory `data`. Logs
/// a warning if the write fails.
pub(super) fn save(data: &Path, versions: &FileVersions) {
    let write = || -> io::Result<()> {
        let (path, draft) = (data.join(VERSIONS_FILE), data.join(DRAFT));
        let mut file = fs::File::create(&draft)?;
        file.write_all(&serde_json::to_vec(versions)?)?;
        file.sync_data()?;
        fs::rename(draft, path)
    };
    if let Err(error) = write() {
        tracing::warn!(
            "\"{VERSIONS_FILE}\" cannot be written ({error}). The file records which versions of \
             the tokens and plugins this host has. If the store is later restored from a backup, \
             it may reject them as outdated. Check this host's disk"
        );
    }
}

/// Sets `version` to `id`, observed in the database at the time `seen`. Returns `false` and changes
/// nothing if `version` already has that id.
fn advance(version: &mut FileVersion, id: &str, seen: Timestamp) -> bool {
    let is_new = version.id != id;
    if is_new {
        let id = id.to_owned();
        *version = FileVersion { id, seen };
    }
    is_new
}
