//! The file operations that the log needs, as a trait so that the simulator can substitute its own
//! disk.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// The number of bytes that [`Disk::fingerprint`] reads at each end.
const FINGERPRINT_BYTES: u64 = 32;

/// A directory of files. Creating or removing a file is durable only after
/// [`Disk::sync_directory`].
pub trait Disk: Send + Sync + Debug {
    /// Returns the names of the files in the directory, in any order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file, creating it if it does not exist.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    fn remove(&self, name: &str) -> io::Result<()>;

    fn sync_directory(&self) -> io::Result<()>;

    /// Returns a few bytes from each end of the first `length` bytes of a file, without creating
    /// it. The result is empty if the file is missing or shorter, and `None` if that is unknown.
    fn fingerprint(&self, _name: &str, _length: u64) -> Option<Vec<u8>> {
        None
    }
}

/// An open file. Writes are durable only after [`DiskFile::sync`].
pub trait DiskFile: Send {
    fn size(&self) -> io::Result<u64>;

    /// Reads exactly enough bytes at `offset` to fill `buffer`.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`. After an error, a prefix of them may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    fn set_size(&self, size: u64) -> io::Result<()>;

    /// Makes all earlier writes durable. If this fails, those writes may never reach the disk, even
    /// if reads still return their bytes and a later sync succeeds.
    fn sync(&self) -> io::Result<()>;

    /// Returns `true` if the file was certainly deleted, moved or replaced since it was opened.
    fn is_displaced(&self) -> bool {
        false
    }
}

/// A [`Disk`] that is backed by a directory in the file system.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// The open directory. It is kept open so that a sync cannot fail for lack of file descriptors.
    handle: File,
}

impl Directory {
    pub fn new(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            handle: File::open(path)?,
        })
    }

    /// Returns the path of a file. Fails if another directory has taken this one's place, because
    /// the files there belong to another store.
    fn file(&self, name: &str) -> io::Result<PathBuf> {
        if is_displaced(&self.handle, &self.path) {
            let why = "the store's directory was deleted, moved or replaced";
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }
        Ok(self.path.join(name))
    }
}

/// Returns `true` if the open `file` was certainly deleted, moved or replaced, so that `path` no
/// longer refers to it.
pub(crate) fn is_displaced(file: &File, path: &Path) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    match (file.metadata(), path.metadata()) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) != (named.dev(), named.ino()),
        (_, Err(error)) | (Err(error), _) => {
            matches!(
                error.kind(),
                NotFound | NotADirectory | StaleNetworkFileHandle
            )
        }
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.path)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let file = self.file(name).and_then(|path| options.open(path));
        Ok(Box::new(SystemFile {
            file: file.map_err(failed("open", name))?,
            name: name.to_owned(),
            path: self.path.join(name),
        }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let removed = self.file(name).and_then(fs::remove_file);
        removed.map_err(failed("unlink", name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        let synced = self.handle.sync_all();
        synced.map_err(|error| failed("fsync", &self.path.to_string_lossy())(error))
    }

    fn fingerprint(&self, name: &str, length: u64) -> Option<Vec<u8>> {
        use io::ErrorKind::{IsADirectory, NotFound, UnexpectedEof};
        let count = length.min(FINGERPRINT_BYTES);
        let mut bytes = vec![0; 2 * count as usize];
        let (front, back) = bytes.split_at_mut(count as usize);
        let read = self.file(name).and_then(File::open).and_then(|file| {
            file.read_exact_at(front, 0)?;
            file.read_exact_at(back, length - count)
        });
        match read.map_err(|error| error.kind()) {
            Ok(()) => Some(bytes),
            Err(IsADirectory | NotFound | UnexpectedEof) => Some(Vec::new()),
            Err(_) => None,
        }
    }
}

/// An error of the operating system, with the call and the file that it came from.
#[derive(Debug, thiserror::Error)]
#[error("\"{file}\": {call} failed: {cause}")]
struct CallError {
    call: &'static str,
    file: String,
    cause: io::Error,
}

/// Returns a function that adds the system call and the file name to an I/O error. The error keeps
/// its kind, and [`is_shortage`] still recognises it.
pub(crate) fn failed(call: &'static str, file: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |cause| {
        let (kind, file) = (cause.kind(), file.to_owned());
        io::Error::new(kind, CallError { call, file, cause })
    }
}

struct SystemFile {
    file: File,
    name: String,
    path: PathBuf,
}

impl DiskFile for SystemFile {
    fn size(&self) -> io::Result<u64> {
        let metadata = self.file.metadata();
        Ok(metadata.map_err(failed("stat", &self.name))?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let read = self.file.read_exact_at(buffer, offset);
        read.map_err(failed("read", &self.name))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let written = self.file.write_all_at(bytes, offset);
        written.map_err(failed("write", &self.name))
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        let resized = self.file.set_len(size);
        resized.map_err(failed("truncate", &self.name))
    }

    fn sync(&self) -> io::Result<()> {
        let synced = self.file.sync_data();
        synced.map_err(failed("fdatasync", &self.name))
    }

    fn is_displaced(&self) -> bool {
        is_displaced(&self.file, &self.path)
    }
}

/// Returns whether an error means that disk space or file descriptors have run out, so that the
/// operation can be retried later.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    const SHORTAGES: [Errno; 5] = [
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::FBIG,
        Errno::MFILE,
        Errno::NFILE,
    ];
    let named = error
        .get_ref()
        .and_then(|it| it.downcast_ref::<CallError>());
    let error = named.map_or(error, |named| &named.cause);
    error.kind() == io::ErrorKind::StorageFull
        || Errno::from_io_error(error).is_some_and(|errno| SHORTAGES.contains(&errno))
}

/// Returns the condition that ends the shortage which `error` reports.
pub(crate) fn shortage_fix(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull => "there is free disk space",
        io::ErrorKind::FileTooLarge => "the file size limit (ulimit -f) is raised",
        io::ErrorKind::QuotaExceeded => "the disk quota has room",
        _ => "more files can be opened (ulimit -n)",
    }
}

/// Returns whether a read error means that a file is missing or corrupt.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    matches!(
        error.kind(),
        InvalidData | InvalidInput | NotFound | UnexpectedEof
    )
}

/// Converts a "not found" error into the default value, so that a missing file or folder counts as
/// empty.
pub(crate) fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}

/// Returns the sorted paths of a folder's entries, or none if the folder does not exist.
pub(crate) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let list = || {
        fs::read_dir(folder)?
            .map(|entry| Ok(entry?.path()))
            .collect()
    };
    let mut paths: Vec<PathBuf> = unless_missing(list())?;
    paths.sort();
    Ok(paths)
}

pub(crate) fn sync_folder(folder: &Path) -> io::Result<()> {
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(failed("fsync", &folder.to_string_lossy()))
}
