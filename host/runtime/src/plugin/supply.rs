//! The owner's side of a worker's plugins: files as they were dropped, never compiled code.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use oncue_manager::contract::task::ComponentVersion;

use super::digest::Digest;
use super::{kept, signatures};

/// Reads the files of versions that serve.
#[derive(Debug)]
pub struct PluginFiles {
    plugins: PathBuf,
    kept: PathBuf,
}

impl PluginFiles {
    /// Those of a host with these directories.
    #[must_use]
    pub fn new(plugins: &Path, data: &Path) -> Self {
        Self {
            plugins: plugins.to_owned(),
            kept: data.join(kept::FOLDER),
        }
    }

    fn paths(&self, version: &ComponentVersion) -> [PathBuf; 2] {
        [
            self.kept.join(format!("{}.wasm", version.digest)),
            self.plugins.join(format!("{}.wasm", version.plugin)),
        ]
    }

    /// Up to `max_bytes` of a version's file. Whoever gathers the pieces checks the digest.
    ///
    /// # Errors
    /// No copy can be read.
    pub fn read(
        &self,
        version: &ComponentVersion,
        offset: u64,
        max_bytes: u64,
    ) -> io::Result<Vec<u8>> {
        let [kept, dropped] = self.paths(version);
        let mut file = match File::open(kept) {
            // On a full disk a version serves without a kept copy.
            Err(_)
                if dropped.is_file() && Digest::of_file(&dropped)?.as_str() == version.digest =>
            {
                File::open(dropped)?
            }
            opened => opened?,
        };
        file.seek(SeekFrom::Start(offset.min(file.metadata()?.len())))?;
        let mut piece = Vec::new();
        file.take(max_bytes).read_to_end(&mut piece)?;
        Ok(piece)
    }

    /// Signatures that may be the version's. A host without keys keeps none, so the one beside the
    /// plugin's file is among them.
    #[must_use]
    pub fn signatures(&self, version: &ComponentVersion) -> Vec<String> {
        let read = |path: PathBuf| signatures::read(&signatures::beside(&path));
        self.paths(version).into_iter().flat_map(read).collect()
    }
}
