//! Synchronises one host's plugin files with the database in rounds. Each round compares all files,
//! so a failed round is simply repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::IgnoredFile;
use tracing::{info, warn};

use super::conflict::{Found, Seen, judge, winners};
use super::listing::{FileStore, Listing, MAX_FILES, NewListing, plugin_file};
use super::local::Local;
use super::{POLL, SharedPlugins, State, View, lost, versions};
use crate::plugin::bounds::{MAX_COMPONENT_BYTES, MAX_IGNORED, RESCAN};
use crate::plugin::digest::Digest;
use crate::plugin::storage::replace;

const SEEN: &str = "seen.json";

/// The error kind that means that a plugin file changed concurrently during a synchronisation. The
/// error is not logged, because the next synchronisation will see the change and try again.
const LOST_RACE: io::ErrorKind = io::ErrorKind::Interrupted;

pub(super) struct Synchronizer {
    shared: Arc<SharedPlugins>,
    store: Box<dyn FileStore>,
    local: Local,
    kept: PathBuf,
    listing: Listing,
    revision: String,
    /// The database revision up to which this host has downloaded all plugin files. `None` forces a
    /// new check for files to download.
    fetched: Option<String>,
    /// A digest that identifies the set of shared plugin files as of the last download.
    ///
    /// It changes only when those files change. By contrast, the revision in `fetched` also changes
    /// on a failover or when the archive of plugin versions changes.
    version: Digest,
    /// The local and shared digests of each plugin file at the last synchronisation, by file name.
    /// Both are `None` for a removed file.
    seen: BTreeMap<String, Seen>,
    /// The number of this host's current term as the store's owner, or `None` if it is not the
    /// owner.
    ///
    /// A change of number triggers a reload of the archived plugin versions from the database.
    term: Option<u64>,
    /// The digests of the plugin files that could not be downloaded, because they are missing or
    /// damaged in the database. The download is retried when the database's list of files changes.
    lost: BTreeSet<Digest>,
    /// The downloaded files that could not be written to the plugins directory, each with its error
    /// message. The map is cleared periodically, so that the writes are retried.
    unwritten: BTreeMap<String, String>,
    /// The error from the last scan, if the plugins directory could not be read.
    scan_error: Option<String>,
}

impl Synchronizer {
    pub(super) fn new(
        shared: Arc<SharedPlugins>,
        local: Local,
        data: &Path,
        store: Box<dyn FileStore>,
    ) -> Self {
        // Without this file the host counts as new, and so reverts no shared file.
        let seen = fs::read(shared.contents.folder.join(SEEN)).unwrap_or_default();
        Self {
            shared,
            store,
            local,
            kept: data.join(crate::plugin::archive::FOLDER),
            listing: Listing::default(),
            revision: String::new(),
            fetched: None,
            version: Digest::of(&[]),
            seen: serde_json::from_slice(&seen).unwrap_or_default(),
            term: None,
            lost: BTreeSet::new(),
            unwritten: BTreeMap::new(),
            scan_error: None,
        }
    }

    pub(super) fn run(mut self) {
        let shared = self.shared.clone();
        let (mut logged, mut retried) = (BTreeSet::new(), Instant::now());
        let mut loaded_term = None;
        let mut state = shared.state.lock();
        while !state.is_stopped {
            let (asked, term) = (state.asked, state.catalog.as_ref().map(|_| state.terms));
            let is_touched = std::mem::take(&mut state.is_touched);
            drop(state);
            if retried.elapsed() >= RESCAN {
                self.retry();
                retried = Instant::now();
            }
            let done = self.round(term, is_touched);
            let error = done
                .as_ref()
                .err()
                .filter(|error| error.kind() != LOST_RACE);
            let problems = self.problems(error);
            problems
                .difference(&logged)
                .for_each(|text| warn!("{text}"));
            self.store.report(problems.first().cloned());
            if done.is_ok() {
                loaded_term = term;
            }
            // An owner keeps the plugins that it has loaded, so a later failure does not stop it.
            let failure = error.filter(|_| term.is_none() || term != loaded_term);
            self.store.report_failure(failure.map(ToString::to_string));
            let digests: Vec<_> = self.lost.iter().map(Digest::as_str).collect();
            self.store.report_lost(&digests);
            logged = problems;
            state = shared.state.lock();
            match done {
                Ok(()) => state.answered = asked,
                Err(_) => state.is_touched = true,
            }
            shared.changed.notify_all();
            let rests = |state: &mut State| state.asked == asked && !state.is_stopped;
            let pause = if error.is_some() { POLL * 5 } else { POLL };
            shared.changed.wait_while_for(&mut state, rests, pause);
        }
    }

    /// Uploads the files that the database has lost. The new revision makes hosts download them.
    pub(super) fn upload_lost(&mut self) -> io::Result<()> {
        let (store, contents) = (&mut *self.store, &self.shared.contents);
        let uploaded = lost::upload(store, &self.listing, &self.lost, contents, &mut self.local)?;
        if uploaded.is_empty() {
            return Ok(());
        }
        self.write(self.listing.clone(), &uploaded, false)
    }

    fn retry(&mut self) {
        if let Err(error) = self.upload_lost() {
            tracing::debug!(%error, "could not upload lost plugin files; retrying shortly");
        }
        self.local.retry();
        self.unwritten.clear();
        self.fetched = None;
        if self.term.is_some()
            && let Err(error) = self.store.prune()
        {
            tracing::debug!(%error, "could not delete unused plugin files from the database; they \
                only take up space");
        }
    }

    fn problems(&self, error: Option<&io::Error>) -> BTreeSet<String> {
        let directory = self.local.directory.display();
        let files = self.local.faults.iter().chain(&self.unwritten);
        files
            .map(|(name, why)| format!("\"{directory}/{name}\" {why}"))
            .chain(self.scan_error.iter().map(|why| {
                format!("\"{directory}\" cannot be read ({why}); the loaded plugins are unchanged")
            }))
            .chain(self.lost.iter().map(lost::warning))
            .chain(error.map(|error| {
                format!(
                    "plugin files cannot be synchronised with other hosts at the moment, so this \
                     host's plugins may be out of date: {error}"
                )
            }))
            .collect()
    }

    /// Synchronises this host's plugin files with the shared database once.
    ///
    /// - `term` is `None` on a standby host. On the active host, it is a number that increases each
    ///   time this host takes over.
    /// - `is_touched` is `true` if the archive of plugin versions may have changes to upload.
    pub(super) fn round(&mut self, term: Option<u64>, is_touched: bool) -> io::Result<()> {
        let expected = self.seen.iter().filter(|(_, seen)| seen.local.is_some());
        let looked = self.local.scan(expected.map(|(name, _)| name));
        self.scan_error = looked.err().map(|error| error.to_string());
        if let Some((revision, bytes)) = self.store.read(&self.revision)? {
            self.listing = Listing::parse(&bytes)?;
            self.revision = revision;
            self.lost.clear();
        }
        if term != self.term {
            (self.term, self.fetched) = (None, None);
            if term.is_some() {
                // Changing the revision makes any write still in flight from the previous owner
                // fail.
                self.write(self.listing.clone(), &BTreeSet::new(), true)?;
            }
        } else if term.is_some() && is_touched {
            self.send_versions()?;
        }
        self.send_files()?;
        let is_new_state = self.fetched.as_ref() != Some(&self.revision);
        if is_new_state {
            self.version = Digest::of(&serde_json::to_vec(&self.listing.files)?);
            self.fetch()?;
        }
        self.term = term;
        self.shared.show(self.view());
        if is_new_state {
            // A file that a restored store does not list yet may have no other copy.
            let is_unlisted = |name: &String| !self.listing.files.contains_key(name);
            let unlisted = self.seen.iter().filter(|&(name, _)| is_unlisted(name));
            let mut wanted = self.listing.needs();
            wanted.extend(unlisted.filter_map(|(_, seen)| seen.shared.as_ref()));
            self.shared.contents.keep_only(&wanted);
        }
        self.write_back();
        let is_complete = self.is_complete();
        self.store.synchronized(self.version.as_str(), is_complete)
    }

    /// Returns whether the synchronisation covered all local plugin files, with none skipped for
    /// being partly written or unreadable.
    fn is_complete(&self) -> bool {
        // An unreadable file of a plugin that was never shared does not matter, because the
        // database cannot have a newer version of it.
        let held = self.local.held();
        let is_held =
            |name: &String| plugin_file(name).is_some_and(|(stem, _)| held.contains(stem));
        let mut known = self.listing.files.keys().chain(self.seen.keys());
        self.scan_error.is_none() && self.local.writing().is_empty() && !known.any(is_held)
    }

    pub(super) fn view(&self) -> View {
        let writing = self
            .local
            .writing()
            .into_iter()
            .filter(|_| self.scan_error.is_none());
        let ignored = self.local.faults.iter().map(|(file, why)| IgnoredFile {
            file: file.clone(),
            reason: format!("it {why}"),
        });
        View {
            files: self.listing.present(),
            with_removals: self.listing.with_removals(),
            kept: self.listing.kept.clone().unwrap_or_default(),
            writing: writing.flat_map(|stem| PluginName::new(&stem)).collect(),
            ignored: ignored.take(MAX_IGNORED).collect(),
            scan_error: self.scan_error.clone(),
        }
    }

    fn write(
        &mut self,
        listing: Listing,
        uploaded: &BTreeSet<Digest>,
        as_owner: bool,
    ) -> io::Result<()> {
        let written = self.store.write(&NewListing {
            bytes: &super::checksum::encode(&listing)?,
            needs: listing.needs().into_iter().map(Digest::as_str).collect(),
            replaces: &self.revision,
            uploaded: uploaded.iter().map(Digest::as_str).collect(),
            as_owner,
        })?;
        self.revision = written.ok_or(LOST_RACE)?;
        self.listing = listing;
        self.lost.clear();
        Ok(())
    }

    /// Returns the names of the plugin files to synchronise with the database. If one file of a
    /// plugin is partly written or unreadable, all of that plugin's files are left out.
    fn names(&self) -> BTreeSet<String> {
        let held = self.local.held();
        let is_free = |name: &&String| {
            self.scan_error.is_none()
                && plugin_file(name).is_some_and(|(stem, _)| !held.contains(stem))
        };
        let known = self.listing.files.keys().chain(self.seen.keys());
        let here = self.local.files.keys().chain(self.local.found.keys());
        known.chain(here).filter(is_free).cloned().collect()
    }

    /// Returns the shared file changes that a database restore has lost and that this host must
    /// write again, by file name.
    fn overridden(&self) -> BTreeMap<String, Seen> {
        // A host cannot apply other hosts' changes to a read-only plugins directory, so its own
        // copy of a file can be stale. If the restored database lacks the file, the host must write
        // the last shared version and not its stale copy. Plugins whose local files have changed
        // since the last synchronisation are left out.
        let stem = |name: &str| plugin_file(name).map(|(stem, _)| stem.to_owned());
        let is_unchanged = |name: &String| {
            let before = self.seen.get(name).and_then(|seen| seen.local.as_ref());
            self.local.files.get(name) == before
        };
        let is_redeployed = |name: &str| {
            let mut all = self.seen.keys().chain(self.local.files.keys());
            all.any(|other| !is_unchanged(other) && stem(other) == stem(name))
        };
        let mut files = BTreeMap::new();
        for (name, seen) in &self.seen {
            let contents = &self.shared.contents;
            if seen.local != seen.shared
                && !self.listing.files.contains_key(name)
                && seen.shared.as_ref().is_none_or(|it| contents.has(it))
                && !is_redeployed(name)
            {
                files.insert(name.clone(), seen.clone());
            }
        }
        files
    }

    /// Returns the list of shared plugin files with this host's changes applied, and the names of
    /// the changed files.
    fn changes(&mut self) -> (Listing, Vec<String>) {
        let (mut listing, mut changed) = (self.listing.clone(), Vec::new());
        let (mut verdicts, overridden) = (Vec::new(), self.overridden());
        for name in self.names() {
            if let Some(seen) = overridden.get(&name)
                && listing.files.len() < MAX_FILES
            {
                // List the local file as an earlier version, so that other hosts see it as stale.
                listing.set(&name, seen.local.clone());
                listing.set(&name, seen.shared.clone());
                changed.push(name);
                continue;
            }
            let (local, entry) = (self.local.files.get(&name), self.listing.files.get(&name));
            let seen = self.seen.get(&name).cloned().unwrap_or_default();
            let found = self.local.found.get(&name).copied();
            let verdict = judge(local, entry, &seen, found.unwrap_or(Found::Running));
            verdicts.push((name, verdict));
        }
        for name in winners(&verdicts) {
            if listing.set(&name, self.local.files.get(&name).cloned()) {
                changed.push(name);
            } else {
                let why = format!(
                    "exceeds the limit of {MAX_FILES} plugin files in a shared store; remove \
                    unused plugins"
                );
                self.local.faults.insert(name, why);
            }
        }
        // A restored store does not list removed files. Without these entries, a host that was down
        // during a removal would deploy its old file again.
        for (name, _) in verdicts {
            if self.seen.get(&name) == Some(&Seen::default())
                && !listing.files.contains_key(&name)
                && listing.files.len() < MAX_FILES
                && listing.set(&name, None)
            {
                changed.push(name);
            }
        }
        (listing, changed)
    }

    fn send_files(&mut self) -> io::Result<()> {
        let mut uploaded = BTreeSet::new();
        loop {
            let faults = self.local.faults.len();
            let (listing, changed) = self.changes();
            if self.local.faults.len() > faults {
                continue;
            }
            if changed.is_empty() {
                return Ok(());
            }
            for name in &changed {
                if let Some(digest) = listing.content(name)
                    && uploaded.insert(digest.clone())
                {
                    let bytes = match self.local.files.get(name) == Some(digest) {
                        true => self.local.read(name).ok_or(LOST_RACE)?,
                        false => self.shared.contents.read(digest)?.to_vec(),
                    };
                    self.store.upload(digest.as_str(), &bytes)?;
                }
            }
            // Refresh the revision first, so that a large file is not uploaded again just because
            // the owner updated a rollout's counts.
            if let Some((revision, bytes)) = self.store.read(&self.revision)? {
                (self.listing, self.revision) = (Listing::parse(&bytes)?, revision);
                continue;
            }
            self.write(listing, &uploaded, false)?;
            for file in changed {
                match self.listing.content(&file) {
                    Some(digest) => info!(
                        file,
                        version = digest.short(),
                        "plugin file shared with all hosts"
                    ),
                    None => info!(file, "plugin file removed for all hosts"),
                }
            }
            return Ok(());
        }
    }

    fn send_versions(&mut self) -> io::Result<()> {
        let (mut kept, mut uploaded) = (BTreeMap::new(), BTreeSet::new());
        let stored = self.listing.needs();
        for (path, mut digest) in versions::list(&self.kept)? {
            if !stored.contains(&digest) {
                let Some(bytes) = versions::if_there(fs::read(self.kept.join(&path)))? else {
                    continue;
                };
                // A record may have changed since it was listed, and a component may be damaged.
                digest = Digest::of(&bytes);
                if path.ends_with(".wasm") && !path.starts_with(digest.as_str()) {
                    continue;
                }
                self.store.upload(digest.as_str(), &bytes)?;
                uploaded.insert(digest.clone());
            }
            kept.insert(path, digest);
        }
        if kept == self.listing.kept.clone().unwrap_or_default() {
            return Ok(());
        }
        let (files, kept) = (self.listing.files.clone(), Some(kept));
        self.write(Listing { files, kept }, &uploaded, true)
    }

    fn fetch(&mut self) -> io::Result<()> {
        let contents = &self.shared.contents;
        for digest in self.listing.needs() {
            if contents.has(digest) || self.lost.contains(digest) {
                continue;
            }
            let bytes = self.store.download(digest.as_str(), MAX_COMPONENT_BYTES)?;
            if Digest::of(&bytes) == *digest {
                contents.add(digest, &bytes)?;
            } else if self.store.read(&self.revision)?.is_some() {
                return Err(LOST_RACE.into());
            } else {
                self.lost.insert(digest.clone());
            }
        }
        if let (None, Some(kept)) = (self.term, &self.listing.kept) {
            versions::lay_out(&self.kept, kept, contents).map_err(|error| {
                io::Error::other(format!(
                    "\"{}\" cannot be written ({error})",
                    self.kept.display()
                ))
            })?;
        }
        self.fetched = Some(self.revision.clone());
        Ok(())
    }

    /// Copies changes from the shared database to the local plugins directory, skipping files that
    /// cannot be written. Then saves the digests of both copies of each file, so that the next
    /// synchronisation can tell which copy changed.
    fn write_back(&mut self) {
        let mut is_changed = false;
        for name in self.names() {
            let shared = self.listing.content(&name).cloned();
            let is_lost = shared.as_ref().is_some_and(|it| self.lost.contains(it));
            let is_outdated = self.local.files.get(&name) != shared.as_ref();
            if is_outdated && !is_lost && !self.unwritten.contains_key(&name) {
                match self.overwrite_local(&name) {
                    Ok(true) => {}
                    Ok(false) => continue,
                    Err(error) => {
                        let why = format!(
                            "cannot be updated ({error}); this host uses the shared store's copy \
                             of the file instead of the local copy"
                        );
                        self.unwritten.insert(name.clone(), why);
                    }
                }
            }
            self.local.found.remove(&name);
            let local = self.local.files.get(&name).cloned();
            let seen = Seen { local, shared };
            if seen != Seen::default() || self.listing.files.contains_key(&name) {
                is_changed |= self.seen.get(&name) != Some(&seen);
                self.seen.insert(name, seen);
            } else {
                is_changed |= self.seen.remove(&name).is_some();
            }
        }
        if is_changed && let Err(error) = self.save_seen() {
            warn!(
                "\"{SEEN}\" cannot be written ({error}); free some disk space. After a restart, \
                 the host needs this file to tell which plugin files it has already synchronised"
            );
        }
    }

    fn save_seen(&self) -> io::Result<()> {
        let path = self.shared.contents.folder.join(SEEN);
        replace(&path, &serde_json::to_vec(&self.seen)?, true)
    }

    /// Replaces a local file with the shared version. Returns false if the local file has just
    /// changed.
    fn overwrite_local(&mut self, name: &str) -> io::Result<bool> {
        let entry = self.listing.files.get(name).cloned().unwrap_or_default();
        let local = self.local.files.get(name).cloned();
        let seen = self.seen.get(name).cloned().unwrap_or_default();
        let was_changed = local != seen.local;
        // Replacing a link would cut this host off from whatever deploys through it.
        if !self.local.is_writable || self.local.directory.join(name).is_symlink() {
            if was_changed || (local.is_some() && seen.shared != entry.content) {
                warn!(
                    "the local file is ignored: \"{name}\" differs from the copy in the shared \
                     store. To change the file on all hosts, replace or remove it while this host \
                     is running"
                );
            }
            return Ok(true);
        }
        let unsent = local.filter(|local| was_changed || !entry.had(local));
        let aside = unsent.map(|local| format!("{name}.conflict-{}", local.short()));
        let shared = entry.content.as_ref();
        let bytes = shared
            .map(|digest| self.shared.contents.read(digest))
            .transpose()?;
        let is_done = self
            .local
            .put(name, shared.zip(bytes.as_deref()), aside.as_deref())?;
        match aside {
            Some(aside) if is_done => warn!(
                "\"{name}\" conflicts with the copy in the shared store. This host now uses the \
                 shared copy. The local file was saved as \"{aside}\". To use the local file on \
                 all hosts, rename it back"
            ),
            None if is_done && was_changed => warn!(
                "plugin file \"{name}\" was restored from the shared store, because its removal on \
                 this host had not reached the other hosts. To remove the file from all hosts, \
                 remove it again while this host is running"
            ),
            _ => {}
        }
        Ok(is_done)
    }
}
