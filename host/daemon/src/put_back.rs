//! Detects that a copy of the data directory was put back in place of the original.
//!
//! Each start creates a file that contains its own creation time and a description of where the
//! directory is. Copying tools cannot preserve a creation time, so a file that is younger than it
//! says is a copy. A copy in another place only causes a warning, because it cannot be told from a
//! directory that was moved to another disk. A running host replaces the file from time to time
//! (see [`Renewer`]).

mod renewer;

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

pub(crate) use self::renewer::Renewer;
use crate::home::WITNESS;

pub(crate) const FILE: &str = "store-place";

/// The name under which a marker is written before it replaces [`FILE`].
const NEW_FILE: &str = "store-place.new";

/// Whether a data directory is the original, a copy that replaced the original, or a copy at
/// another location.
#[derive(PartialEq)]
enum Origin {
    /// The data directory is treated as the original, not as a restored copy.
    ///
    /// This is always the result if the `store-high-water` file is a symbolic link to another
    /// volume. That file then detects an outdated copy by itself.
    Original,
    SamePlace,
    OtherPlace,
}

/// Returns whether the data directory `data` was restored in place from a copy, such as a snapshot.
pub(crate) fn detect(data: &Path) -> bool {
    origin(data).is_ok_and(|it| it == Origin::SamePlace)
}

/// Returns a warning if the data directory `data` was copied here from another location, and so may
/// be outdated.
pub(crate) fn copy_elsewhere_warning(data: &Path) -> Option<String> {
    (origin(data).ok()? == Origin::OtherPlace).then(|| {
        format!(
            "the data directory may be outdated. \"{directory}\" is a copy of a data directory \
             from another location. If you only moved it here, no action is needed. If it is an \
             older copy, later changes are missing, and a database could commit the same work \
             twice. In that case, stop the host and run oncue repair --accept-loss --data-dir \
             \"{directory}\"",
            directory = data.display()
        )
    })
}

/// Writes a marker file that lets a later startup detect whether the data directory `data` is a
/// copy. A failure is only logged.
///
/// The marker contains its own creation time. Copying cannot preserve creation times, so the two no
/// longer match in a copy.
pub(crate) fn record(data: &Path) {
    // If the marker of a copy survived a failed write, the next start would detect the copy again.
    match remove_if_present(&data.join(FILE)).and_then(|()| write(data)) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::Unsupported => tracing::debug!(
            "the file system does not record file creation times, so the host cannot use them to \
             detect that the data directory was rolled back to an older snapshot"
        ),
        // A host must be able to start on a full disk, and the next start tries again.
        Err(error) => tracing::warn!(%error, "\"{}\" cannot be written", data.join(FILE).display()),
    }
}

/// Returns a warning if the marker file that [`detect`] relies on is damaged or unreadable. The
/// host then cannot tell whether the data directory was restored from a copy.
pub(crate) fn warning(data: &Path) -> Option<String> {
    // A missing marker is not reported. The marker is also unnecessary if the high-water file is on
    // another volume, because that file reveals an outdated copy.
    let path = data.join(FILE);
    let error = read(&path).err()?;
    let is_expected = error.kind() == io::ErrorKind::NotFound || data.join(WITNESS).is_symlink();
    (!is_expected).then(|| {
        format!(
            "cannot check whether the data directory is an older copy of itself, because the \
             marker file \"{file}\" cannot be read ({error}). If you restored the directory from a \
             snapshot or an older copy, stop the host and run oncue repair --accept-loss \
             --data-dir \"{directory}\". Starting a host rewrites the file, so later starts do not \
             repeat this warning",
            directory = data.display(),
            file = path.display()
        )
    })
}

fn origin(data: &Path) -> io::Result<Origin> {
    // A high-water file on another volume shows exactly whether commits are missing.
    if data.join(WITNESS).is_symlink() {
        return Ok(Origin::Original);
    }
    let path = data.join(FILE);
    let (recorded, recorded_place) = read(&path)?;
    if creation_time(&fs::metadata(&path)?)? <= recorded {
        return Ok(Origin::Original);
    }
    Ok(match recorded_place == place(data)? {
        true => Origin::SamePlace,
        false => Origin::OtherPlace,
    })
}

/// Parses the marker file written by [`record`].
///
/// Returns the two values stored in the file: the time at which the marker was written, in
/// nanoseconds, and the data directory's location.
fn read(path: &Path) -> io::Result<(u128, String)> {
    let text = fs::read_to_string(path)?;
    let (time, place) = text.split_once('\n').unwrap_or_default();
    match time.parse() {
        Ok(time) if place.ends_with('\n') => Ok((time, place.to_owned())),
        _ => Err(io::Error::other("it is damaged")),
    }
}

/// Replaces the marker atomically, so that a crash or a full disk leaves the previous marker valid.
fn write(data: &Path) -> io::Result<()> {
    let (new, path) = (data.join(NEW_FILE), data.join(FILE));
    let place = place(data)?;
    // Only a new file has a new creation time, which reveals a copy that overwrites it in place.
    remove_if_present(&new)?;
    let replaced = create(&new, &place).and_then(|time| fs::rename(&new, &path).map(|()| time));
    let created = replaced.inspect_err(|_| {
        let _ = fs::remove_file(&new);
    })?;
    // On a file system that reports some other time, every start would look like a copy.
    if creation_time(&fs::metadata(&path)?)? != created {
        fs::remove_file(&path)?;
    }
    File::open(data)?.sync_all()
}

/// Creates and syncs a marker at `path`, and returns its creation time.
fn create(path: &Path, place: &str) -> io::Result<u128> {
    let mut file = File::create(path)?;
    let created = creation_time(&file.metadata()?)?;
    file.write_all(format!("{created}\n{place}").as_bytes())?;
    file.sync_all()?;
    Ok(created)
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns a string that identifies where the data directory `data` is, including its machine and
/// path. The string stays the same if the directory is replaced with a copy.
fn place(data: &Path) -> io::Result<String> {
    // Identify the parent directory, because it survives the replacement. If `data` is a mount
    // point, identify `data` itself. Device numbers are left out, because they change on reboot and
    // are reused for other disks.
    let path = fs::canonicalize(data)?;
    let own = fs::metadata(&path)?;
    let parent = fs::metadata(path.parent().unwrap_or(&path))?;
    let is_mount_point = parent.dev() != own.dev();
    let anchor = if is_mount_point { own } else { parent };
    // Machines that were made from one image have the same directories.
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    Ok(format!(
        "{inode} {created} {machine} {path}\n",
        inode = anchor.ino(),
        created = creation_time(&anchor)?,
        machine = machine.trim(),
        path = path.display()
    ))
}

/// Returns the creation time of a file, in nanoseconds.
fn creation_time(file: &Metadata) -> io::Result<u128> {
    let since_epoch = file.created()?.duration_since(UNIX_EPOCH);
    match since_epoch.unwrap_or_default().as_nanos() {
        // The root directories of two disks would look alike.
        0 => Err(io::ErrorKind::Unsupported.into()),
        nanos => Ok(nanos),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_in_another_place_causes_a_warning_until_it_is_recorded() {
        let folder = tempfile::tempdir().expect("created");
        let data = folder.path();
        // The file system has no creation times.
        let Ok(here) = place(data) else { return };
        fs::write(data.join(FILE), format!("1\n{here}")).expect("written");
        assert!(detect(data));
        assert_eq!(copy_elsewhere_warning(data), None);

        fs::write(data.join(FILE), "1\nelsewhere\n").expect("written");
        assert!(!detect(data));
        assert!(copy_elsewhere_warning(data).is_some());

        record(data);
        assert_eq!(copy_elsewhere_warning(data), None);
    }
}
