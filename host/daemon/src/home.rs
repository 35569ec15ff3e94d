//! Creates, checks and locks a host's data and plugins directories.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::Context as _;
use oncue_access::Owner;
use oncue_access::tokens::Tokens;
use oncue_core::code::Code;
use oncue_store::embedded::is_store_directory;
use oncue_terminal::exit::{Exit, Failure};

use super::host_lock::HostLock;
use crate::config::Config;

/// The name of the data subdirectory that holds a local store.
pub const STORE: &str = "store";

/// The name of the data subdirectory that holds the host's replica of a shared store.
pub const COPY: &str = "copy";

/// The name of the subdirectory for an old local replica of the shared store.
///
/// `--accept-loss` moves a replica here when the replica no longer matches the shared store. `oncue
/// backup --data-dir` can read the subdirectory to salvage its messages.
pub const PREVIOUS: &str = "previous";

/// The name of the data subdirectory in which a restore builds the new store.
pub const RESTORING: &str = "restoring";

/// The file in the data directory that records the messages in flight.
pub(super) const IN_FLIGHT_FILE: &str = "in-hand";

/// The name of an empty marker file, which shows that a local store was once created in the data
/// directory.
const HAD_STORE: &str = "store-created";

/// The name of the file that records the local store's latest log position. It is kept outside the
/// store's directory, so that the host can detect if the store is replaced with an older copy.
pub(crate) const WITNESS: &str = "store-high-water";

/// The directory entries that are ignored when deciding whether a store directory is empty.
const NO_DATA: [&str; 3] = ["lost+found", "lock", "ballast"];

/// Returns whether `path` names a file in a data directory in which the host keeps its own state.
/// The file need not exist yet.
#[must_use]
pub fn is_host_file(path: &Path) -> bool {
    const NAMES: [&str; 8] = [
        WITNESS,
        HAD_STORE,
        IN_FLIGHT_FILE,
        crate::host_lock::FILE,
        crate::put_back::FILE,
        crate::store_ids::FILE,
        crate::shared::VERSIONS_FILE,
        oncue_access::tokens::FILE,
    ];
    let is_store = |name: &str| is_store_directory(&path.with_file_name(name));
    NAMES.iter().any(|name| path.ends_with(name)) && (is_store(STORE) || is_store(COPY))
}

/// Returns the path of the local store in a data directory. The store need not exist yet.
///
/// # Errors
/// Fails if a restore is unfinished, or if the directory holds a replica of a shared store.
/// Creating a local store in either case would silently start the host with empty queues.
pub fn store_path(data: &Path) -> Result<PathBuf, Failure> {
    let (store, restoring) = (data.join(STORE), data.join(RESTORING));
    let is_empty = || fs::read_dir(&store).is_ok_and(|mut files| files.next().is_none());
    if restoring.exists() && (!store.exists() || is_empty()) {
        let next_step = match has_had_store(data) {
            true => " and start once with --accept-loss",
            false => "",
        };
        let message = format!(
            "a restore into \"{directory}\" has not finished. If the restore is still running, \
             wait for it. If it failed or was interrupted, run `oncue restore` again. To begin \
             with empty queues instead, remove \"{partial}\"{next_step}",
            directory = data.display(),
            partial = restoring.display()
        );
        return Err(Failure::coded(Code::RestoreUnfinished, message));
    }
    if data.join(COPY).exists() && !store.exists() {
        let message = format!(
            "no local store was found. Data directory \"{directory}\" holds only a host's \
             local copy of a shared (PostgreSQL) store. Start the host with --store and the \
             database's URL. To begin a separate store with empty queues instead, use another \
             --data-dir",
            directory = data.display()
        );
        return Err(Failure::coded(Code::InvalidConfiguration, message));
    }
    Ok(store)
}

/// Returns whether a local store was ever created in the data directory.
fn has_had_store(data: &Path) -> bool {
    // Earlier versions wrote no marker, but every durable host leaves its in-flight file.
    data.join(HAD_STORE).exists() || data.join(IN_FLIGHT_FILE).exists()
}

/// Checks that the local store exists, or that the data directory has never had a store.
///
/// # Errors
/// Fails like [`store_path`], or if the store has disappeared and `accept-loss` is off.
pub(crate) fn check_local_store(config: &Config) -> Result<(), Failure> {
    let data = Path::new(config.text("data-dir"));
    let store = store_path(data)?;
    let is_gone = match store.read_dir() {
        Ok(mut entries) => entries.all(|entry| {
            entry.is_ok_and(|entry| NO_DATA.iter().any(|name| entry.file_name() == *name))
        }),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    if !is_gone || !has_had_store(data) {
        return Ok(());
    }
    let fact = format!(
        "data directory \"{directory}\" previously had a store, but \"{store}\" is missing or \
         empty",
        directory = data.display(),
        store = store.display()
    );
    if config.is_on("accept-loss") {
        tracing::warn!("{fact}; starting with empty queues, because accept-loss is on");
        return Ok(());
    }
    let message = format!(
        "{fact}. Mount the store, move it back, or restore a backup. To begin with empty queues \
         instead, start once with --accept-loss"
    );
    Err(Failure::coded(Code::StoreCorrupt, message))
}

/// Creates a marker file that records that this data directory has a local store. If the store
/// later disappears, the host notices at startup.
pub fn record_store(data: &Path) {
    let marker = data.join(HAD_STORE);
    if marker.exists() {
        return;
    }
    // A host must be able to start on a full disk, and the next start tries again.
    if let Err(error) = File::create(&marker).and_then(|_| File::open(data)?.sync_all()) {
        tracing::warn!(%error, "\"{}\" cannot be written", marker.display());
    }
}

/// Returns the path of the host's replica of a shared store.
///
/// # Errors
/// Fails if the data directory holds a local store. Switching to a shared store would silently
/// leave the local messages behind.
pub(super) fn copy_path(data: &Path) -> Result<PathBuf, Failure> {
    if data.join(STORE).exists() {
        let message = format!(
            "cannot use --store with data directory \"{directory}\", because it already holds a \
             local store. Choose another --data-dir. To move the local messages into the shared \
             store, stop any host that uses this directory, then use `oncue backup` and `oncue \
             restore`. Do not restart that host on the local store, or messages are left behind or \
             handled twice",
            directory = data.display()
        );
        return Err(Failure::coded(Code::InvalidConfiguration, message));
    }
    Ok(data.join(COPY))
}

/// Fails if the data directory holds only a replica of a shared store. Offline commands must not
/// use a replica, because it may be out of date. `cure` is the advice added to the error.
pub fn refuse_copy(data: &Path, cure: &str) -> Result<(), Failure> {
    let copy = data.join(COPY);
    if copy.exists() && !data.join(STORE).exists() {
        let message = format!(
            "\"{directory}\" is only a copy of a shared store, and may differ from the original in \
             PostgreSQL; {cure}",
            directory = copy.display()
        );
        return Err(Failure::new(Exit::Refused, message));
    }
    Ok(())
}

/// Fails if the user passed the store's own subdirectory as the data directory by mistake.
pub fn refuse_store_directory(data: &Path) -> Result<(), Failure> {
    // Using it would create a second, empty store inside the first. If that has already happened,
    // accept the directory, because the inner store may hold messages by now.
    if !is_store_directory(data) || data.join(STORE).exists() || data.join(COPY).exists() {
        return Ok(());
    }
    let message = format!(
        "\"{directory}\" is a store directory, not a data directory; set --data-dir to the \
         directory that contains it",
        directory = data.display()
    );
    Err(Failure::coded(Code::InvalidConfiguration, message))
}

/// The host's data and plugins directories.
pub struct Home {
    pub(super) data: PathBuf,
    pub(super) plugins: PathBuf,
    /// Whether this is an `oncue dev` host, where each new build of a plugin takes effect
    /// immediately.
    pub is_dev: bool,
    lock: OnceLock<HostLock>,
}

impl Home {
    /// Creates the data and plugins directories.
    ///
    /// A data directory without a store is locked immediately. If a store already exists, the
    /// caller must open it and then call [`Self::lock`]. This leaves the directory untouched if the
    /// store cannot be opened.
    ///
    /// # Errors
    /// Fails if a directory cannot be created, or if the data directory belongs to another user or
    /// is locked by a restore.
    pub fn make(config: &Config) -> Result<Self, Failure> {
        let data = PathBuf::from(config.text("data-dir"));
        let plugins = PathBuf::from(config.text("plugins-dir"));
        check_user(&data)?;
        refuse_store_directory(&data)?;
        let made_plugins = DirBuilder::new().recursive(true).create(&plugins);
        for (what, path, made) in [
            ("data", &data, make_data(&data)),
            ("plugins", &plugins, made_plugins),
        ] {
            made.with_context(|| {
                format!("{what} directory \"{}\" cannot be created", path.display())
            })?;
        }
        if let Err(error) = undo_group_write(&data) {
            // Reading the tokens reports what is wrong with their file.
            tracing::debug!(%error, "cannot remove the group's write permission from the tokens \
                file");
        }
        let home = Self {
            data,
            plugins,
            is_dev: false,
            lock: OnceLock::new(),
        };
        // A directory whose store is refused must stay untouched, and a restore refuses it anyway.
        if !home.data.join(STORE).exists() {
            home.lock()?;
        }
        Ok(home)
    }

    /// Locks the data directory so that no backup can be restored into it.
    ///
    /// Unlike the store's own lock, this lock still protects the data directory if someone moves
    /// the store's files elsewhere.
    ///
    /// # Errors
    /// Fails if a restore holds the lock.
    pub(super) fn lock(&self) -> Result<(), Failure> {
        if self.lock.get().is_none() {
            let lock = HostLock::for_host(&self.data)?;
            self.lock.get_or_init(|| lock);
        }
        Ok(())
    }
}

/// Removes group write permission from the tokens file, if the permission was harmless.
///
/// Kubernetes' `fsGroup` makes every file on a volume group-writable. The host would reject such a
/// tokens file as possibly tampered with.
fn undo_group_write(data: &Path) -> io::Result<()> {
    // The file's permission makes no difference if the group cannot enter the directory, or if the
    // directory already lets the group replace the file. In all other cases, leave the file for the
    // host to reject.
    const GROUP_WRITE: u32 = 0o020;
    const STICKY: u32 = 0o1000;
    const OTHERS_ENTER: u32 = 0o011;
    let path = Tokens::path(data);
    let (file, directory) = (path.symlink_metadata()?, data.metadata()?);
    let can_replace =
        directory.gid() == file.gid() && directory.mode() & (GROUP_WRITE | STICKY) == GROUP_WRITE;
    let was_harmless = can_replace || directory.mode() & OTHERS_ENTER == 0;
    if file.is_file() && file.mode() & GROUP_WRITE != 0 && was_harmless {
        let mode = file.mode() & 0o777 & !GROUP_WRITE;
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
        tracing::info!("removed the group's write access to \"{}\"", path.display());
    }
    Ok(())
}

/// Fails if this process runs as root and the data directory belongs to another user. That user
/// would be unable to open the files that root creates.
///
/// Only root needs this check, because file permissions already keep other users out.
pub fn check_user(data: &Path) -> Result<(), Failure> {
    let me = rustix::process::geteuid();
    match Owner::of(data) {
        Ok(owner) if me.is_root() && owner.is_shut_out_by(me.as_raw()) => {
            let (data, user) = (data.display(), owner.user);
            let message = format!(
                "cannot run as root, because data directory \"{data}\" belongs to user {user}. \
                 That user could not open files that root creates. Run this command as that user \
                 (sudo -u '#{user}'), or make root the directory's owner (chown -R root)"
            );
            Err(Failure::coded(Code::InvalidConfiguration, message))
        }
        _ => Ok(()),
    }
}

/// Creates a data directory that only the current user can access, since it holds messages and
/// token hashes. An existing directory keeps its permissions.
///
/// # Errors
/// Fails if the directory cannot be created.
pub fn make_data(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_restore_names_accept_loss_only_if_the_host_would_need_it() {
        let folder = tempfile::tempdir().expect("a directory");
        let data = folder.path();
        fs::create_dir(data.join(RESTORING)).expect("created");
        let message = || store_path(data).expect_err("unfinished").message;
        assert!(!message().contains("--accept-loss"));
        record_store(data);
        assert!(message().contains("--accept-loss"));
    }

    #[test]
    fn a_store_directory_is_refused_unless_it_already_has_a_nested_store() {
        let folder = tempfile::tempdir().expect("a directory");
        let data = folder.path();
        fs::write(data.join("format"), "something else").expect("written");
        refuse_store_directory(data).expect("not a store");
        fs::write(data.join("format"), "oncue store format 3\n").expect("written");
        let failure = refuse_store_directory(data).expect_err("a store");
        assert_eq!(failure.code, Some(Code::InvalidConfiguration));
        fs::create_dir(data.join(STORE)).expect("created");
        refuse_store_directory(data).expect("a nested store");
    }

    #[test]
    fn a_new_data_directory_is_for_its_user_only_and_one_that_is_there_stays_as_it_is() {
        let folder = tempfile::tempdir().expect("a directory");
        let mode = |path: &Path| {
            let meta = fs::metadata(path).expect("it is there");
            meta.permissions().mode() & 0o777
        };
        let data = folder.path().join("deep/data");
        let flags = |data: &Path| {
            let text = |path: PathBuf| path.display().to_string();
            let plugins = folder.path().join("plugins");
            vec![
                ("data-dir", text(data.to_owned())),
                ("plugins-dir", text(plugins)),
            ]
        };
        let config = Config::load(flags(&data), None).expect("settings");
        Home::make(&config).expect("made");
        assert_eq!(mode(&data), 0o700);
        assert!(folder.path().join("plugins").is_dir());
        fs::set_permissions(&data, Permissions::from_mode(0o750)).expect("set");
        Home::make(&config).expect("there");
        assert_eq!(mode(&data), 0o750);
    }
}
