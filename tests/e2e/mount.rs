//! A small ext4 file system in a file, which a test can fill up or cut the power to.
//!
//! Mounting needs root and loop devices.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The ioctl `EXT4_IOC_SHUTDOWN`, after which no write reaches the disk.
const SHUTDOWN: rustix::ioctl::Opcode = rustix::ioctl::opcode::read::<u32>(b'X', 125);

/// The argument of [`SHUTDOWN`] that also discards the file system's unwritten journal.
const WITHOUT_FLUSHING: u32 = 2;

/// A mounted disk.
pub struct Disk {
    directory: tempfile::TempDir,
}

impl Disk {
    /// Creates and mounts a disk.
    pub fn mount(mebibytes: u64) -> Self {
        let disk = Self {
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        std::fs::create_dir(disk.path()).expect("the mount point");
        let image = std::fs::File::create(disk.image()).expect("the image");
        image.set_len(mebibytes << 20).expect("the image's length");
        let made = run(Command::new("mkfs.ext4")
            .args(["-q", "-m", "0"])
            .arg(disk.image()));
        made.and_then(|()| disk.attach())
            .expect("mounting a disk needs root and loop devices");
        disk
    }

    fn image(&self) -> PathBuf {
        self.directory.path().join("image")
    }

    /// Returns the mount point.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("disk")
    }

    fn attach(&self) -> Result<(), String> {
        run(Command::new("mount")
            .args(["-o", "loop"])
            .arg(self.image())
            .arg(self.path()))
    }

    fn detach(&self) -> Result<(), String> {
        run(Command::new("umount").arg(self.path()))
    }

    /// Flushes all earlier writes to the disk.
    pub fn sync(&self) {
        run(Command::new("sync").arg("-f").arg(self.path())).expect("sync");
    }

    /// Simulates a power cut. Unsynced data is lost, and every later write and sync fails.
    ///
    /// Freeze the host first. A sync in progress may falsely report success (seen on Linux 6.18),
    /// and after a real power cut no process would see that result.
    ///
    /// Data that has reached the loop device is kept even if it was not flushed, so the loss of a
    /// drive's own cache is not simulated.
    pub fn cut_power(&self) {
        let root = std::fs::File::open(self.path()).expect("the root of the disk");
        #[expect(unsafe_code, reason = "an ioctl; rustix has none that is safe for it")]
        // SAFETY: the call reads one u32, which the setter passes by its address.
        let cut = unsafe {
            let argument = rustix::ioctl::Setter::<SHUTDOWN, u32>::new(WITHOUT_FLUSHING);
            rustix::ioctl::ioctl(&root, argument)
        };
        cut.expect("the file system is shut down");
    }

    /// Remounts the disk after a power cut. No file on it may be open.
    pub fn restore_power(&self) {
        self.detach().expect("unmounted");
        self.attach().expect("mounted again");
    }

    /// Remounts the disk read-only. Panics if a file is open for writing.
    pub fn make_read_only(&self) {
        let options = ["-o", "remount,ro"];
        run(Command::new("mount").args(options).arg(self.path())).expect("read-only");
    }

    /// Remounts the disk as writable.
    pub fn make_writable(&self) {
        let options = ["-o", "remount,rw"];
        run(Command::new("mount").args(options).arg(self.path())).expect("writable");
    }

    /// Returns the free space, in bytes.
    pub fn free(&self) -> u64 {
        let found = rustix::fs::statvfs(self.path()).expect("statvfs");
        found.f_bavail.saturating_mul(found.f_frsize)
    }

    /// Creates a file that leaves only `left` bytes free, and returns its path.
    pub fn fill_but(&self, left: u64) -> PathBuf {
        let path = self.path().join("filler");
        let file = std::fs::File::create(&path).expect("the filler");
        let length = self.free().saturating_sub(left);
        let flags = rustix::fs::FallocateFlags::empty();
        rustix::fs::fallocate(&file, flags, 0, length).expect("the disk is filled");
        path
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because an exiting process may still use the disk.
        let _ = run(Command::new("umount").arg("-l").arg(self.path()));
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}

/// Returns the path and content of every file under `directory`.
pub fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    let mut folders = vec![directory.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let bytes = std::fs::read(&path).expect("a file");
                found.push((path, bytes));
            }
        }
    }
    found.sort();
    found
}
