//! Packs several files into one fuzz input, and provides an in-memory disk for them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use oncue_store::disk::{Disk, DiskFile};
use parking_lot::Mutex;

/// The marker that starts each file in an input. The name, a line feed and the content follow.
const MARKER: &[u8] = b"==> ";
/// The maximum length of a file name, in bytes.
const NAME_MAX: usize = 32;

pub(super) type Files = BTreeMap<String, Vec<u8>>;

pub(super) fn split_once<'a>(bytes: &'a [u8], marker: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes
        .windows(marker.len())
        .position(|window| window == marker)?;
    Some((&bytes[..at], &bytes[at + marker.len()..]))
}

/// Splits an input into files, and drops any file whose name could escape the folder.
pub(super) fn unpack(mut input: &[u8]) -> Files {
    let mut files = Files::new();
    while !input.is_empty() {
        let (file, rest) = split_once(input, MARKER).unwrap_or((input, &[]));
        if let Some((name, content)) = split_once(file, b"\n")
            && name.len() <= NAME_MAX
            && name.first().is_some_and(u8::is_ascii_alphanumeric)
            && name
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(byte))
        {
            files.insert(String::from_utf8_lossy(name).into_owned(), content.to_vec());
        }
        input = rest;
    }
    files
}

/// An in-memory disk whose operations never fail.
#[derive(Debug)]
pub(super) struct MemoryDisk(Mutex<BTreeMap<String, MemoryFile>>);

#[derive(Clone, Debug, Default)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryDisk {
    pub(super) fn with(files: Files) -> Arc<Self> {
        let file = |(name, content)| (name, MemoryFile(Arc::new(Mutex::new(content))));
        Arc::new(Self(Mutex::new(files.into_iter().map(file).collect())))
    }
}

impl Disk for MemoryDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(
            self.0.lock().entry(name.to_owned()).or_default().clone(),
        ))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0
            .lock()
            .remove(name)
            .map(drop)
            .ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }
}

impl DiskFile for MemoryFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let content = self.0.lock();
        io::Read::read_exact(
            &mut content.get(offset as usize..).unwrap_or_default(),
            buffer,
        )
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut content = self.0.lock();
        let mut cursor = io::Cursor::new(&mut *content);
        cursor.set_position(offset);
        io::Write::write_all(&mut cursor, bytes)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.0.lock().resize(size as usize, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
