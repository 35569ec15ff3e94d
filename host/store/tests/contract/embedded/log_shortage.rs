//! Tests of the log when its files cannot be created, opened or deleted.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oncue_store::disk::{Directory, Disk, DiskFile};
use oncue_store::log::{Appended, FileLog, Frame, Log, Position};

/// A directory that can run out of inodes.
#[derive(Debug)]
struct Crowded {
    directory: Directory,
    is_out_of_inodes: AtomicBool,
}

impl Disk for Crowded {
    fn list(&self) -> io::Result<Vec<String>> {
        self.directory.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        if self.is_out_of_inodes.load(Ordering::Relaxed) && !self.list()?.contains(&name.into()) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.directory.open(name)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.directory.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.directory.sync_directory()
    }
}

/// Opens a log that starts a new file for each batch, and returns it with the batches that it
/// holds.
fn read(disk: &Arc<Crowded>) -> (FileLog, Vec<u8>) {
    let (log, mut batches) = (FileLog::new(disk.clone(), 7, 1), Vec::new());
    let findings = log.read_after(Position::default(), &mut |_, batch| {
        batches.extend_from_slice(batch);
        Ok(())
    });
    assert_eq!(findings.unwrap().losses, [""; 0]);
    (log, batches)
}

#[test]
fn the_last_file_goes_on_while_no_new_one_can_be_made() {
    let home = tempfile::tempdir().unwrap();
    let disk = Arc::new(Crowded {
        directory: Directory::new(home.path()).unwrap(),
        is_out_of_inodes: AtomicBool::new(false),
    });
    FileLog::new(disk.clone(), 7, 1).create().unwrap();
    let (log, _) = read(&disk);
    log.claim(0).unwrap();
    for batch in 1..=5 {
        let is_out = (3..=4).contains(&batch);
        disk.is_out_of_inodes.store(is_out, Ordering::Relaxed);
        let mut frame = Frame::default();
        frame.push(&[batch]);
        assert!(matches!(log.append(&mut frame), Appended::Durable(_)));
    }
    assert_eq!(super::log_files(home.path()).len(), 3);
    assert_eq!(read(&disk).1, [1, 2, 3, 4, 5]);
}

#[test]
fn a_file_that_cannot_be_opened_is_named() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("31.wal")).unwrap();
    let opened = Directory::new(home.path()).unwrap().open("31.wal");
    let error = opened.err().unwrap().to_string();
    assert!(error.starts_with("\"31.wal\": "), "{error}");
}

#[test]
fn a_folded_file_that_cannot_be_deleted_stops_nothing_and_is_deleted_later() {
    let home = tempfile::tempdir().unwrap();
    let disk = Arc::new(Crowded {
        directory: Directory::new(home.path()).unwrap(),
        is_out_of_inodes: AtomicBool::new(false),
    });
    FileLog::new(disk.clone(), 7, 1).create().unwrap();
    let (log, _) = read(&disk);
    log.claim(0).unwrap();
    let append = || {
        let mut frame = Frame::default();
        frame.push(&[1]);
        match log.append(&mut frame) {
            Appended::Durable(position) => position,
            other => panic!("{other:?}"),
        }
    };
    let [_, folded, _] = [append(), append(), append()];
    // Not even root can unlink a directory.
    let first = home.path().join("0000000000000001.wal");
    std::fs::remove_file(&first).unwrap();
    std::fs::create_dir(&first).unwrap();
    let error = disk.remove("0000000000000001.wal").unwrap_err().to_string();
    assert!(
        error.contains("1.wal") && error.contains("unlink"),
        "{error}"
    );

    log.cut(folded).unwrap();
    assert!(!home.path().join("0000000000000002.wal").exists());
    append();
    log.checkpoint().unwrap();

    std::fs::remove_dir(&first).unwrap();
    std::fs::write(&first, b"").unwrap();
    log.checkpoint().unwrap();
    assert!(!first.exists());
}

#[test]
fn the_log_does_not_continue_after_a_file_that_was_deleted() {
    let home = tempfile::tempdir().unwrap();
    let disk = Arc::new(Crowded {
        directory: Directory::new(home.path()).unwrap(),
        is_out_of_inodes: AtomicBool::new(false),
    });
    FileLog::new(disk.clone(), 7, 1).create().unwrap();
    let (log, _) = read(&disk);
    log.claim(0).unwrap();
    let append = || {
        let mut frame = Frame::default();
        frame.push(&[1]);
        log.append(&mut frame)
    };
    assert!(matches!(append(), Appended::Durable(_)));
    assert!(!log.is_displaced());
    disk.remove("0000000000000001.wal").unwrap();
    assert!(log.is_displaced());
    assert!(matches!(append(), Appended::Unknown(_)));
}
