//! Watches the plugins directory for changes. Notifications are only hints: a missed one causes a
//! delay, and a false one causes a needless scan. A directory that cannot be watched is polled more
//! often.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use notify::event::{AccessKind, AccessMode};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use tracing::{info, warn};

/// A callback for possible file changes. It runs on the watcher's thread and must not block.
pub type Hint = Arc<dyn Fn() + Send + Sync>;

/// Watches one directory for changes.
pub(crate) struct Watch {
    directory: PathBuf,
    hint: Hint,
    /// The file watcher, and the identity of the directory that it watches. The identity is used to
    /// detect that the directory has been replaced.
    watcher: Option<(RecommendedWatcher, Identity)>,
    /// Whether the last attempt to watch failed. Only changes of this state are logged.
    failing: bool,
}

/// A directory's device and inode numbers.
type Identity = (u64, u64);

fn identity(directory: &Path) -> Option<Identity> {
    fs::metadata(directory)
        .ok()
        .map(|metadata| (metadata.dev(), metadata.ino()))
}

impl Watch {
    /// Starts watching `directory`. A failure is only logged, and [`Self::refresh`] retries.
    pub(crate) fn new(directory: PathBuf, hint: Hint) -> Self {
        let mut watch = Self {
            directory,
            hint,
            watcher: None,
            failing: false,
        };
        watch.refresh();
        watch
    }

    /// Returns whether the directory is being watched.
    pub(crate) fn is_watching(&self) -> bool {
        self.watcher.is_some()
    }

    /// Starts watching again if the directory is not being watched or has been replaced.
    pub(crate) fn refresh(&mut self) {
        let now = identity(&self.directory);
        if now.is_some() && self.watcher.as_ref().map(|(_, identity)| *identity) == now {
            return;
        }
        self.watcher = None;
        let Some(identity) = now else { return };
        let hint = Arc::clone(&self.hint);
        let heard = move |event: notify::Result<Event>| {
            // An error is a hint too: events may have been lost.
            if event.as_ref().map_or(true, is_change) {
                hint();
            }
        };
        let directory = self.directory.display();
        let watching = notify::recommended_watcher(heard).and_then(|mut watcher| {
            watcher.watch(&self.directory, RecursiveMode::NonRecursive)?;
            Ok(watcher)
        });
        match watching {
            Ok(watcher) => {
                self.watcher = Some((watcher, identity));
                if std::mem::take(&mut self.failing) {
                    info!("\"{directory}\" is watched again");
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut self.failing, true) {
                    warn!(
                        "\"{directory}\" cannot be watched ({error}); scanning it every second \
                        instead"
                    );
                }
            }
        }
    }
}

/// Returns whether an event may have changed a file. Reads are excluded, because otherwise each
/// scan would trigger another.
pub(crate) fn is_change(event: &Event) -> bool {
    match event.kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write)) => true,
        EventKind::Access(_) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Long enough for any machine; nothing waits for it when all is well.
    const WAIT_MAX: Duration = Duration::from_secs(30);

    #[test]
    fn a_change_gives_a_hint_and_a_replaced_directory_is_watched() {
        let folder = tempfile::tempdir().expect("a folder");
        let plugins = folder.path().join("plugins");
        fs::create_dir(&plugins).expect("a folder");
        let (say, heard) = mpsc::sync_channel(1);
        let hint: Hint = Arc::new(move || {
            let _ = say.try_send(());
        });
        let mut watch = Watch::new(plugins.clone(), hint);
        assert!(watch.is_watching());
        fs::write(plugins.join("a.wasm"), "one").expect("written");
        heard.recv_timeout(WAIT_MAX).expect("a hint");

        fs::rename(&plugins, folder.path().join("old")).expect("renamed");
        watch.refresh();
        assert!(!watch.is_watching());
        fs::create_dir(&plugins).expect("a folder");
        watch.refresh();
        assert!(watch.is_watching());
        while heard.try_recv().is_ok() {}
        fs::write(plugins.join("a.wasm"), "two").expect("written");
        heard.recv_timeout(WAIT_MAX).expect("a hint");
    }

    #[test]
    fn reading_is_no_change() {
        let event = |kind| Event::new(kind);
        assert!(!is_change(&event(EventKind::Access(AccessKind::Read))));
        assert!(!is_change(&event(EventKind::Access(AccessKind::Open(
            AccessMode::Read
        )))));
        assert!(is_change(&event(EventKind::Access(AccessKind::Close(
            AccessMode::Write
        )))));
        assert!(is_change(&event(EventKind::Any)));
    }
}
