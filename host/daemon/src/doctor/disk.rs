//! Checks the data and plugins directories: permissions, file system type, free space, fsync
//! latency and change notifications.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use oncue_store::histogram::{BOUNDS, Distribution};
use oncue_terminal::render::time::{format_bytes, format_duration, format_number};
use rustix::fs::inotify;

use super::line::{FindingState, Line};
use crate::config::Config;

/// The number of fsync calls timed by the latency check.
const SYNCS: usize = 16;

/// The number of bytes written before each timed fsync.
const SYNC_BYTES: usize = 4_096;

/// The fsync latency above which the check warns that unbatched puts will be slow.
const SLOW_SYNC: Duration = Duration::from_millis(20);

/// An fsync that is faster than this cannot have written to a disk, so the data is not durable.
const IMPLAUSIBLE_SYNC: Duration = Duration::from_micros(5);

/// The number of free inodes below which the store may be unable to create new files.
const FEW_INODES: u64 = 100;

const NO_INODES: &str = "The file system is out of inodes, so no file can be created (see df -i). \
    Delete unneeded files on that file system, but only outside the data directory.";

/// The magic numbers and names of in-memory file systems, which lose all data on a power failure.
const IN_MEMORY: &[(u32, &str)] = &[(0x0102_1994, "tmpfs"), (0x8584_58f6, "ramfs")];

/// The magic number of the overlay file system.
const OVERLAY: u32 = 0x794c_7630;

/// The magic numbers and names of network and FUSE file systems, whose locking, fsync and change
/// notifications are unreliable.
const OVER_NETWORK: &[(u32, &str)] = &[
    (0x6969, "NFS"),
    (0x517b, "SMB"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB2"),
    (0x0102_1997, "9p"),
    (0x00c3_6400, "Ceph"),
    (0x5346_414f, "AFS"),
    (0x6573_5546, "FUSE"),
];

/// Checks the data directory. `measured` holds the fsync latencies recorded by a running host. If
/// it is `None`, this function times a few fsync calls itself.
pub(super) fn data(path: &Path, config: &Config, measured: Option<&Distribution>) -> Vec<Line> {
    const NAME: &str = "data directory";
    if config.is_on("volatile") {
        return vec![Line::warn(
            NAME,
            "none: all data is kept in memory (volatile)",
            "A restart loses all messages. To keep future messages, first stop the producers and \
             consume the current messages. Then restart with \"volatile\" off. \"oncue export\" \
             saves only definitions, not messages.",
        )];
    }
    let there = nearest(path);
    let mut lines = vec![directory(NAME, path, &there)];
    if lines.iter().any(|line| line.state == FindingState::Fail) {
        return lines;
    }
    lines.push(kind("data file system", &there, true));
    lines.push(space(&there, config));
    let few = free_inodes(&there).filter(|free| *free < FEW_INODES);
    let hint = "The file system is nearly out of inodes (see df -i). Delete unneeded files on that \
        file system, but only outside the data directory.";
    lines.extend(few.map(|free| Line::warn("free inodes", free.to_string(), hint)));
    let measured = measured.filter(|times| times.count() > 0);
    lines.push(
        match measured.map_or_else(|| tried(&there), |it| Ok(recorded_syncs(it))) {
            Ok(syncs) => judge_syncs(&syncs),
            Err(error) => Line::fail(
                "sync",
                format!("cannot be tested in \"{}\": {error}", there.display()),
                "Use a data directory in which the host can write and fsync files.",
            ),
        },
    );
    lines
}

/// Runs the `oncue doctor` checks for the plugins directory: its permissions, its file system type,
/// and whether changes can be watched.
pub(super) fn plugins(path: &Path, config: &Config) -> Vec<Line> {
    let there = nearest(path);
    let rescan = format_duration(config.number("plugin-rescan").unwrap_or_default());
    vec![
        plugins_directory(path, &there),
        kind("plugins file system", &there, false),
        watching(&rescan),
    ]
}

/// Checks that the plugins directory at `path` is readable and has safe permissions. Write access
/// is not required, because a host only reads the directory.
///
/// `there` is `path` or its nearest existing ancestor. It is used to check whether a missing
/// directory could be created.
fn plugins_directory(path: &Path, there: &Path) -> Line {
    const NAME: &str = "plugins directory";
    match fs::read_dir(path).and_then(|_| fs::metadata(path)) {
        Ok(found) => judge_mode(NAME, &path.display().to_string(), found.mode(), found.uid()),
        Err(_) => directory(NAME, path, there),
    }
}

/// Returns `path` if it exists, or else its nearest existing ancestor.
fn nearest(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let there = absolute.ancestors().find(|path| path.exists());
    there.unwrap_or(Path::new("/")).to_owned()
}

fn directory(name: &'static str, path: &Path, there: &Path) -> Line {
    let is_there = path.exists();
    let shown = path.display();
    let metadata = match fs::metadata(there) {
        Ok(metadata) => metadata,
        Err(error) => {
            let cure = "Choose another directory, or make this one readable for the host's user.";
            return Line::fail(name, format!("\"{shown}\": {error}"), cure);
        }
    };
    if !metadata.is_dir() {
        let fact = format!("\"{}\" is not a directory", there.display());
        return Line::fail(
            name,
            fact,
            "A file exists at a path where a directory is needed. Move the file, or choose \
             another directory.",
        );
    }
    if let Err(error) = tempfile::NamedTempFile::new_in(there) {
        let fact = format!("\"{}\" cannot be written to: {error}", there.display());
        return Line::fail(name, fact, write_hint(&error, free_inodes(there)));
    }
    if !is_there {
        return Line::ok(
            name,
            format!("\"{shown}\" will be created at the first start"),
        );
    }
    judge_mode(name, &shown.to_string(), metadata.mode(), metadata.uid())
}

/// Returns the number of free inodes, or `None` if the file system has no inode limit.
fn free_inodes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    (disk.f_files > 0).then_some(disk.f_favail)
}

/// Returns advice on how to fix a failure to create a file.
fn write_hint(error: &io::Error, free_inodes: Option<u64>) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull if free_inodes == Some(0) => NO_INODES,
        io::ErrorKind::StorageFull => "The disk is full: free some space.",
        io::ErrorKind::QuotaExceeded => {
            "Raise the user's disk quota, because its space or inodes are used up."
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "Mount the file system writable, or choose another directory."
        }
        io::ErrorKind::PermissionDenied => {
            "Make the host's user the directory's owner (chown), or use another directory."
        }
        _ => "Check the disk and the kernel log, or choose another directory.",
    }
}

fn judge_mode(name: &'static str, shown: &str, mode: u32, owner: u32) -> Line {
    let bits = mode & 0o777;
    let fact = format!("\"{shown}\", mode {bits:03o}, owner {owner}");
    let is_data = name.starts_with("data");
    if bits & 0o002 != 0 {
        let cure = if is_data {
            format!("Any user can modify messages. Run: chmod o-w \"{shown}\".")
        } else {
            format!("Any user can add code that the host runs. Run: chmod o-w \"{shown}\".")
        };
        Line::fail(name, fact, cure)
    } else if is_data && bits & 0o005 != 0 {
        let cure = format!("Any user can read messages. Run: chmod o-rx \"{shown}\".");
        Line::warn(name, fact, cure)
    } else {
        Line::ok(name, fact)
    }
}

fn kind(name: &'static str, there: &Path, is_data: bool) -> Line {
    match rustix::fs::statfs(there) {
        // File system magic numbers fit in 32 bits on every platform.
        Ok(found) => judge_kind(name, u32::try_from(found.f_type).unwrap_or(0), is_data),
        Err(error) => Line::warn(name, error.to_string(), "Check that the disk is mounted."),
    }
}

fn judge_kind(name: &'static str, magic: u32, is_data: bool) -> Line {
    let named = |list: &[(u32, &'static str)]| {
        let found = list.iter().find(|(known, _)| *known == magic);
        found.map(|(_, name)| *name)
    };
    match (named(IN_MEMORY), named(OVER_NETWORK)) {
        (Some(kind), _) if is_data => Line::warn(
            name,
            format!("{kind}, in memory"),
            "A power cut or a reboot loses all messages: put the data directory on a disk.",
        ),
        (_, Some(kind)) if is_data => Line::warn(
            name,
            format!("{kind}, a network or user-space (FUSE) file system"),
            "Durability depends on this file system's locking and fsync. Use a local disk or a \
             block device.",
        ),
        (_, Some(kind)) => Line::warn(
            name,
            format!("{kind}, a network or user-space (FUSE) file system"),
            "New plugins may load late. This file system does not report changes made by other \
             machines. Only the periodic scan (\"plugin-rescan\") finds those changes.",
        ),
        (None, None) if is_data && magic == OVERLAY => Line::warn(
            name,
            "overlay, probably a container's writable layer",
            "Replacing the container loses all messages: put the data directory on a volume.",
        ),
        (Some(kind), None) => Line::ok(name, kind),
        (None, None) => Line::ok(name, "local"),
    }
}

fn space(there: &Path, config: &Config) -> Line {
    let sizes = ["store-reserve", "store-ballast"];
    let kept = sizes.iter().filter_map(|name| config.number(name)).sum();
    match rustix::fs::statvfs(there) {
        Ok(disk) => judge_space(disk.f_bavail.saturating_mul(disk.f_frsize), kept),
        Err(error) => Line::warn(
            "free space",
            format!("cannot be measured for \"{}\": {error}", there.display()),
            "Check that the disk is mounted.",
        ),
    }
}

fn judge_space(free: u64, kept: u64) -> Line {
    const NAME: &str = "free space";
    let fact = format!("{}, {} reserved", format_bytes(free), format_bytes(kept));
    if free <= kept {
        let cure = "Puts are rejected when free space is below the reserved amount. Free some \
            space, or lower the settings \"store-reserve\" and \"store-ballast\" (an emergency \
            file), whose sum is that amount.";
        Line::fail(NAME, fact, cure)
    } else if free < kept.saturating_mul(4) {
        let cure = "Free some space soon, because puts are rejected once free space falls to \
                    \"store-reserve\".";
        Line::warn(NAME, fact, cure)
    } else {
        Line::ok(NAME, fact)
    }
}

/// Times several fsync calls on a temporary file in the directory `there`.
fn time_syncs(there: &Path) -> io::Result<Vec<Duration>> {
    let mut file = tempfile::tempfile_in(there)?;
    let block = [0x5a_u8; SYNC_BYTES];
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        file.write_all(&block)?;
        let begun = Instant::now();
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    Ok(times)
}

/// A summary of fsync latencies.
struct Syncs {
    /// The typical fsync latency: the median of a benchmark run, or the mean that a running host
    /// has recorded.
    usual: Duration,
    /// A summary of the latencies, as shown in the output of `oncue doctor`.
    fact: String,
}

/// Measures fsync latency by syncing test writes in the given directory.
fn tried(there: &Path) -> io::Result<Syncs> {
    let mut times = time_syncs(there)?;
    times.sort_unstable();
    let usual = times.get(times.len() / 2).copied().unwrap_or_default();
    let most = times.last().copied().unwrap_or_default();
    Ok(Syncs {
        usual,
        fact: format!("median {}, longest {}", short(usual), short(most)),
    })
}

/// Summarizes the fsync latencies that a host has recorded since it started.
fn recorded_syncs(times: &Distribution) -> Syncs {
    let count = times.count().max(1);
    let usual = Duration::from_micros(times.micros / count);
    let slowest = times.classes.iter().rposition(|syncs| *syncs > 0);
    let bound = slowest.and_then(|class| BOUNDS.get(class));
    let longest = match bound {
        Some(bound) => format!("none longer than {}", short(Duration::from_micros(*bound))),
        None => "some longer than a minute".to_owned(),
    };
    let count = format_number(count);
    Syncs {
        usual,
        fact: format!(
            "{count} syncs since the host started, {average} on average, {longest}",
            average = short(usual)
        ),
    }
}

fn judge_syncs(syncs: &Syncs) -> Line {
    const NAME: &str = "sync";
    let (usual, fact) = (syncs.usual, syncs.fact.clone());
    if usual > SLOW_SYNC {
        let cure = "Every persistent put waits for a disk sync. Use a faster disk (an SSD with \
                    power loss protection), or put several messages in one unit of work.";
        Line::warn(NAME, fact, cure)
    } else if usual < IMPLAUSIBLE_SYNC {
        let cure = "A power cut may lose acknowledged messages. Syncs finish too quickly for a \
            real disk. Check whether the data directory is in memory or fsync is disabled.";
        Line::warn(NAME, fact, cure)
    } else {
        Line::ok(NAME, fact)
    }
}

fn short(time: Duration) -> String {
    let micros = time.as_micros();
    if micros < 1_000 {
        format!("{micros}us")
    } else {
        format!("{}.{}ms", micros / 1_000, micros % 1_000 / 100)
    }
}

/// Checks whether inotify is available to report changes in the plugins directory.
fn watching(rescan: &str) -> Line {
    let tried = inotify::init(inotify::CreateFlags::CLOEXEC).map(drop);
    let number = |name: &str| {
        let path = format!("/proc/sys/fs/inotify/{name}");
        fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()
    };
    judge_watching(
        tried.map_err(io::Error::from),
        number("max_user_instances"),
        number("max_user_watches"),
        rescan,
    )
}

fn judge_watching(
    tried: io::Result<()>,
    instances: Option<u64>,
    watches: Option<u64>,
    rescan: &str,
) -> Line {
    const NAME: &str = "watching";
    if let Err(error) = tried {
        return Line::warn(
            NAME,
            format!("cannot watch the plugins directory for changes: {error}"),
            format!(
                "New plugins are found only by the periodic scan, every {rescan}. Raise \
                 fs.inotify.max_user_instances to detect them immediately."
            ),
        );
    }
    let shown = |number: Option<u64>| number.map_or_else(|| "?".to_owned(), format_number);
    Line::ok(
        NAME,
        format!(
            "plugin files can be watched for changes (inotify limits per user: {instances} \
             instances, {watches} watches)",
            instances = shown(instances),
            watches = shown(watches)
        ),
    )
}

#[cfg(test)]
mod tests;
