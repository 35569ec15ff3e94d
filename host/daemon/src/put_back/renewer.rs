//! Replaces the marker file while the host runs, so that an outdated copy has an outdated marker.
//!
//! Otherwise, a copy of a running host's directory would contain the current marker. Restoring that
//! copy with `rsync` or `cp` would skip the marker or overwrite it in place, which leaves no trace.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use super::{FILE, Origin, origin, write};
use crate::home::WITNESS;

/// How often the thread checks whether the store has changed.
const INTERVAL: Duration = Duration::from_secs(5);

/// A thread that replaces the marker after the store has changed, and once more at shutdown.
pub(crate) struct Renewer {
    stop: SyncSender<()>,
    thread: JoinHandle<()>,
}

impl Renewer {
    /// Starts the thread for the data directory `data`. Call [`super::record`] first.
    pub(crate) fn start(data: &Path) -> io::Result<Self> {
        let (stop, stopped) = mpsc::sync_channel(0);
        let mut marker = Marker::new(data);
        let builder = thread::Builder::new().name("oncue-marker".to_owned());
        let thread = builder.spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                marker.renew_if_store_changed();
            }
            marker.renew();
        })?;
        Ok(Self { stop, thread })
    }

    /// Replaces the marker for the last time, and waits for the thread to end.
    pub(crate) fn finish(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

struct Marker {
    data: PathBuf,
    /// The contents of the store's high-water file at the previous check.
    high_water: Option<Vec<u8>>,
}

impl Marker {
    fn new(data: &Path) -> Self {
        Self {
            data: data.to_owned(),
            high_water: fs::read(data.join(WITNESS)).ok(),
        }
    }

    fn renew_if_store_changed(&mut self) {
        let high_water = fs::read(self.data.join(WITNESS)).ok();
        if high_water != self.high_water {
            self.high_water = high_water;
            self.renew();
        }
    }

    fn renew(&self) {
        // If a copy was put back under the running host, the next start needs the copy's marker.
        if !origin(&self.data).is_ok_and(|it| it == Origin::Original) {
            return;
        }
        // The previous marker stays valid, and the store reports a full or failing disk.
        if let Err(error) = write(&self.data) {
            tracing::debug!(%error, "could not replace \"{}\"", self.data.join(FILE).display());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;
    use crate::put_back::{NEW_FILE, detect, place, record, warning};

    /// Returns a directory with a marker, or `None` if the file system has no creation times.
    fn recorded() -> Option<tempfile::TempDir> {
        let folder = tempfile::tempdir().expect("created");
        record(folder.path());
        folder.path().join(FILE).exists().then_some(folder)
    }

    fn inode(data: &Path) -> u64 {
        fs::metadata(data.join(FILE)).expect("exists").ino()
    }

    #[test]
    fn the_marker_is_replaced_only_after_the_store_has_changed() {
        let Some(folder) = recorded() else { return };
        let data = folder.path();
        let (mut marker, first) = (Marker::new(data), inode(data));
        marker.renew_if_store_changed();
        assert_eq!(inode(data), first);

        fs::write(data.join(NEW_FILE), "left by a crash").expect("written");
        fs::write(data.join(WITNESS), "1").expect("written");
        marker.renew_if_store_changed();
        let second = inode(data);
        assert_ne!(second, first);
        assert!(!detect(data));

        marker.renew_if_store_changed();
        assert_eq!(inode(data), second);
    }

    #[test]
    fn a_failed_renewal_leaves_a_valid_marker() {
        let Some(folder) = recorded() else { return };
        let data = folder.path();
        let first = inode(data);
        fs::create_dir(data.join(NEW_FILE)).expect("created");
        Marker::new(data).renew();
        assert_eq!(inode(data), first);
        assert!(!detect(data));
        assert_eq!(warning(data), None);
    }

    #[test]
    fn a_renewal_keeps_the_marker_of_a_copy() {
        let Some(folder) = recorded() else { return };
        let data = folder.path();
        let here = place(data).expect("described");
        fs::write(data.join(FILE), format!("1\n{here}")).expect("written");
        Marker::new(data).renew();
        assert!(detect(data));
    }
}
