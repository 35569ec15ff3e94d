//! Restores plugin files that the listing names but that are missing or damaged in the database.
//!
//! A host notices such a file only when it has to download it, and then reports the digest. Hosts
//! do not check the stored files otherwise.

use std::collections::BTreeSet;
use std::io;

use super::contents::Contents;
use super::listing::{FileStore, Listing};
use super::local::Local;
use crate::plugin::digest::Digest;

pub(super) fn warning(digest: &Digest) -> String {
    format!(
        "this host cannot download the plugin file with the SHA-256 digest {digest}, because it is \
         missing or damaged in the database. A running host that has the file will upload it \
         again. If no host has it and it belongs to a plugin's current version, copy it into the \
         plugins directory. Do not copy an earlier version there, because that would deploy it"
    )
}

/// Uploads this host's copies of the listed files that a host could not download, and returns their
/// digests. `lost_here` holds the files that this host could not download.
pub(super) fn upload(
    store: &mut dyn FileStore,
    listing: &Listing,
    lost_here: &BTreeSet<Digest>,
    contents: &Contents,
    local: &mut Local,
) -> io::Result<BTreeSet<Digest>> {
    let reported = store.lost_elsewhere();
    let mut lost = lost_here.clone();
    lost.extend(reported.iter().filter_map(|text| Digest::parse(text)));
    let (needed, mut uploaded) = (listing.needs(), BTreeSet::new());
    for digest in lost.iter().filter(|digest| needed.contains(*digest)) {
        let downloaded = contents.read(digest).ok();
        if let Some(bytes) = downloaded.or_else(|| read_local(local, digest).map(Into::into)) {
            store.upload(digest.as_str(), &bytes)?;
            uploaded.insert(digest.clone());
        }
    }
    Ok(uploaded)
}

/// Reads the file in the plugins directory that has the given digest, if there is one.
fn read_local(local: &mut Local, digest: &Digest) -> Option<Vec<u8>> {
    let (name, _) = local.files.iter().find(|(_, it)| *it == digest)?;
    let name = name.clone();
    let bytes = local.read(&name)?;
    (Digest::of(&bytes) == *digest).then_some(bytes)
}
