//! Notifies a caller that files in a project's directories may have changed. Notifications are only
//! hints: a missed one causes a delay, and a false one causes a needless scan. The plugins
//! directory has its own watcher.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use notify::{Event, RecommendedWatcher, RecursiveMode, Watcher};

use crate::plugin::{Hint, is_change};

/// Watches a set of directories, but not their subdirectories.
pub struct DirectoriesWatch {
    watcher: Option<RecommendedWatcher>,
    watched: BTreeSet<PathBuf>,
}

impl std::fmt::Debug for DirectoriesWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirectoriesWatch")
            .field("watched", &self.watched.len())
            .finish_non_exhaustive()
    }
}

impl DirectoriesWatch {
    /// Creates a watcher with no directories. `hint` is called on the watcher's thread for each
    /// possible change, and must not block.
    #[must_use]
    pub fn new(hint: Hint) -> Self {
        let heard = move |event: notify::Result<Event>| {
            // An error is a hint too: events may have been lost.
            if event.as_ref().map_or(true, is_change) {
                hint();
            }
        };
        Self {
            watcher: notify::recommended_watcher(heard).ok(),
            watched: BTreeSet::new(),
        }
    }

    /// Replaces the set of watched directories. Returns false if any of them cannot be watched, in
    /// which case the caller must poll.
    pub fn set<'a>(&mut self, directories: impl IntoIterator<Item = &'a Path>) -> bool {
        let Some(watcher) = &mut self.watcher else {
            return false;
        };
        let wanted: BTreeSet<&Path> = directories.into_iter().collect();
        let gone = |path: &PathBuf| !wanted.contains(path.as_path());
        for path in self.watched.extract_if(.., gone) {
            // This fails only for a deleted directory, which is no longer watched anyway.
            let _ = watcher.unwatch(&path);
        }
        for path in &wanted {
            if !self.watched.contains(*path)
                && watcher.watch(path, RecursiveMode::NonRecursive).is_ok()
            {
                self.watched.insert(path.to_path_buf());
            }
        }
        self.watched.len() == wanted.len()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use super::*;

    /// Long enough for any machine; nothing waits for it when all is well.
    const WAIT_MAX: Duration = Duration::from_secs(30);

    #[test]
    fn a_change_in_any_of_the_directories_gives_a_hint() {
        let folder = tempfile::tempdir().expect("a folder");
        let (one, two) = (folder.path().join("one"), folder.path().join("two"));
        fs::create_dir(&one).expect("a folder");
        fs::create_dir(&two).expect("a folder");
        let (say, heard) = mpsc::sync_channel(1);
        let mut watch = DirectoriesWatch::new(Arc::new(move || {
            let _ = say.try_send(());
        }));
        assert!(watch.set([one.as_path()]));
        fs::write(one.join("a"), "1").expect("written");
        heard.recv_timeout(WAIT_MAX).expect("a hint");
        assert!(watch.set([one.as_path(), two.as_path()]));
        while heard.try_recv().is_ok() {}
        fs::write(two.join("b"), "2").expect("written");
        heard.recv_timeout(WAIT_MAX).expect("a hint");
        assert!(!watch.set([one.as_path(), Path::new("/no/such/folder")]));
    }
}
