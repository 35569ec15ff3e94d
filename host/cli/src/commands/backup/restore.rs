//! The `restore` command. The store is built in a staging directory and renamed into place when it
//! is complete. No host can start on the data directory until then.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, BufRead, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use oncue_access::tokens::shared::{remove_revoked, was_shared};
use oncue_access::tokens::{self, Tokens, TokensError};
use oncue_core::code::Code;
use oncue_daemon::config::Config;
use oncue_daemon::home::{
    RESTORING, STORE, check_user, make_data, record_store, refuse_copy, refuse_store_directory,
};
use oncue_daemon::host_lock::HostLock;
use oncue_daemon::saved_file_versions;
use oncue_manager::queue_manager::trial_start;
use oncue_store::backup::{FileVersions, Reader, RestoreError, Summary};
use oncue_store::embedded::EmbeddedStore;
use oncue_terminal::exit::{Exit, Failure};

use super::tokens::listing_hint;
use super::{
    BackupInfo, Context, bad_file, is_standard_stream, rename_durably, show_progress,
    store_options, unwritable,
};
use crate::args::Cli;
use crate::args::backup::RestoreArgs;
use crate::commands::data_dir::{Effect, refuse_other_host};

/// The name of the directory in which a restore builds the new store. Hosts never open this
/// directory, so they cannot start on an incomplete store.
const PARTIAL: &str = "partial";

pub(in crate::commands) fn run(
    context: &Context,
    cli: &Cli,
    args: &RestoreArgs,
) -> Result<(), Failure> {
    let (file, screen) = (&args.file, &context.screen);
    let bad = |error| bad_file(file, &error);
    let input = open(file).map_err(|error| bad(error.into()))?;
    if args.check {
        let mut reader = Reader::open(input).map_err(bad)?;
        check(context, file, &mut reader)?;
        return BackupInfo::of(&reader)
            .report(context, &format!("\"{}\" is intact", file.display()));
    }
    let mut flags = cli.globals.flags();
    flags.extend(args.data.flags());
    flags.extend(args.store.clone().map(|url| ("store", url)));
    let config = Config::load(flags, cli.globals.config.as_deref())?;
    let data = Path::new(config.text("data-dir"));
    refuse_store_directory(data)?;
    if let Some(url) = config.optional("store") {
        return super::upload::run(context, url, data, file, input);
    }
    refuse_other_host(context, &config, "restore", Effect::Keeps)?;
    refuse_copy(
        data,
        "nothing was restored, because this local copy may hold messages that the backup lacks. \
         Save the copy first with \"oncue backup FILE --data-dir DIR\". If the shared store's \
         database is lost, the copy may be the only record of those messages. Then stop the host, \
         move the copy out of the data directory and restore again, or use --store to restore into \
         PostgreSQL instead",
    )?;
    let (directory_lock, _hosts) = claim(data)?;
    // The input is read only now, so that no host can start while a pipe is slow or empty.
    let mut reader = Reader::open(input).map_err(bad)?;
    let staging = data.join(RESTORING);
    let built = staging.join(PARTIAL);
    build(context, &built, file, &mut reader).inspect_err(|_| {
        // The staging directory stays, so that no host starts with an empty store instead.
        let _ = fs::remove_dir_all(&built);
    })?;
    // This comes first, so that no crash can leave the store open to other callers.
    let has_no_tokens = restrict_access(data, reader.summary())
        .map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    rename_durably(&built, &data.join(STORE)).map_err(|error| unwritable(data, error))?;
    record_store(data);
    // A leftover staging directory is ignored once the store exists.
    let _ = fs::remove_dir(&staging);
    // Changing the tokens file takes the same lock.
    drop(directory_lock);
    if let Some(versions) = &reader.summary().shared_files {
        check_shared_files(context, data, versions);
    }
    BackupInfo::of(&reader).report(context, &format!("restored to \"{}\"", data.display()))?;
    screen.say(
        "backups do not include plugins, tokens or settings; restore those separately, then start \
         the host. To check its definitions before any handler runs, start it with \
         \"oncue serve --paused\"",
    );
    super::note_external_state(screen, &reader);
    if has_no_tokens {
        screen.warn_incomplete(&format!(
            "the host that was backed up required tokens, so the restore created an empty \
             tokens.toml. A host rejects all requests while that file is empty; replace that file \
             with the original, or run: oncue token create NAME --role admin --data-dir \"{}\"",
            data.display()
        ));
    }
    super::tokens::warn_of_revocations(screen, reader.summary(), data);
    Ok(())
}

/// Applies a backup's revocations to the data directory `data`, and makes it require tokens if the
/// backed-up host did. Returns whether that created an empty tokens file.
fn restrict_access(data: &Path, backup: &Summary) -> Result<bool, TokensError> {
    let path = Tokens::path(data);
    tokens::revocations::add(&path, backup.clone().take_revoked())?;
    Ok(backup.requires_tokens() && tokens::require(&path)?)
}

/// Checks this host's data directory, `data`, against a restored backup of a shared store.
///
/// Removes any access tokens that the backup lists as revoked. Warns, even with `--quiet`, if the
/// host's tokens and plugins may be older than the backup.
fn check_shared_files(context: &Context, data: &Path, versions: &FileVersions) {
    let path = Tokens::path(data);
    let had_shared_tokens = was_shared(&path);
    match remove_revoked(&path, &versions.revoked) {
        Ok(names) => {
            for name in names {
                let text = format!(
                    "removed token \"{name}\" from this host's tokens file, because \
                    the backup records it as revoked"
                );
                context.screen.say(&text);
            }
        }
        Err(error) => {
            let _ = writeln!(
                io::stderr(),
                "warning: revoked tokens could not be removed from the tokens file, and would work \
                 again under an older version of oncue: {error}. {}",
                listing_hint(data)
            );
        }
    }
    if had_shared_tokens && !saved_file_versions(data).is_some_and(|it| it.covers(versions)) {
        let _ = writeln!(
            io::stderr(),
            "warning: this host's tokens and plugins may be older than the backup; check the \
             plugins directory. {}",
            listing_hint(data)
        );
    }
}

/// Checks a backup by restoring it into a temporary directory.
///
/// The check uses the same code as a real restore, so it rejects the same backups. The only
/// difference is that message bodies are truncated to save disk space.
fn check(context: &Context, file: &Path, reader: &mut Reader<impl BufRead>) -> Result<(), Failure> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("oncue-check-");
    // The keys, properties and state in this directory are as confidential as the backup.
    builder.permissions(Permissions::from_mode(0o700));
    let scratch = builder
        .tempdir()
        .or_else(|_| builder.tempdir_in(file.with_file_name(".")))
        .map_err(|error| {
            let message = format!(
                "cannot create a temporary directory for checking the backup: {error}; set \
                 TMPDIR to a writable directory"
            );
            Failure::new(Exit::Failed, message)
        })?;
    let place = scratch.path().join(PARTIAL);
    let progress = |reader: &Reader<_>| show_progress(&context.screen, reader);
    let built = EmbeddedStore::restore_without_bodies(&place, &store_options(), reader, progress);
    accept(built, &place, file).map_err(|mut failure| {
        if Code::split(&failure.message).1 == Some(Code::StoreFull) {
            let hint = "the temporary directory used to check the backup is full; set TMPDIR to a \
                directory with more space";
            failure.faults.push(hint.to_owned());
        }
        failure
    })
}

/// Verifies a restored store by starting a trial host on it.
///
/// `built` is the result of restoring the backup `file` into the directory `place`. If it is an
/// error, that error is returned instead.
fn accept(built: Result<(), RestoreError>, place: &Path, file: &Path) -> Result<(), Failure> {
    built.map_err(|error| match error {
        RestoreError::File(error) => bad_file(file, &error),
        RestoreError::Store(why) => Failure::new(Exit::Failed, why),
    })?;
    let store = EmbeddedStore::open(place, store_options());
    let store = store.map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    trial_start(Arc::new(store)).map_err(|error| {
        if error.code != Code::StoreCorrupt {
            return Failure::new(Exit::Failed, error.message);
        }
        let message = format!(
            "this version of oncue cannot start from backup file \"{file}\"; restore with the \
             version of oncue that wrote the backup, or a later version",
            file = file.display()
        );
        Failure::coded(Code::BackupVersion, message).with_faults(vec![error.message])
    })
}

/// Builds a store at `place` from the backup.
pub(super) fn build(
    context: &Context,
    place: &Path,
    file: &Path,
    reader: &mut Reader<impl BufRead>,
) -> Result<(), Failure> {
    let progress = |reader: &Reader<_>| show_progress(&context.screen, reader);
    let built = EmbeddedStore::restore(place, &store_options(), reader, progress);
    accept(built, place, file).map_err(|mut failure| {
        failure.faults.push("nothing was restored".to_owned());
        failure
    })
}

fn open(file: &Path) -> io::Result<Box<dyn BufRead>> {
    if is_standard_stream(file) {
        return Ok(Box::new(io::stdin().lock()));
    }
    Ok(Box::new(BufReader::new(File::open(file)?)))
}

/// Locks a data directory against other restores.
pub(super) fn lock(data: &Path) -> Result<File, Failure> {
    check_user(data)?;
    let disk = |error: io::Error| unwritable(data, error);
    let folder = make_data(data)
        .and_then(|()| File::open(data))
        .map_err(disk)?;
    match folder.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let message = format!(
                "another restore is writing to \"{directory}\"; wait for that restore to finish",
                directory = data.display()
            );
            return Err(Failure::coded(Code::StoreInUse, message));
        }
        locked => locked.map_err(|error| disk(error.into()))?,
    }
    Ok(folder)
}

/// Locks a data directory for a restore, and removes any partial store left by an earlier restore.
/// Fails if the directory already has a store or a running host.
fn claim(data: &Path) -> Result<(File, HostLock), Failure> {
    let folder = lock(data)?;
    let hosts = HostLock::for_restore(data)?;
    let disk = |error: io::Error| unwritable(data, error);
    let store = data.join(STORE);
    // `remove_dir` succeeds only if the store directory is empty.
    if store.symlink_metadata().is_ok() && fs::remove_dir(&store).is_err() {
        let message = format!(
            "\"{directory}\" exists, and a restore never overwrites a store; stop the host and \
             move that directory aside, or use another --data-dir. If it is a mount point or a \
             symbolic link, restore into another --data-dir, and then replace its contents with \
             those of the restored store directory",
            directory = store.display()
        );
        return Err(Failure::new(Exit::Refused, message));
    }
    let staging = data.join(RESTORING);
    fs::create_dir_all(staging.join(PARTIAL))
        .and_then(|()| folder.sync_all())
        .and_then(|()| fs::remove_dir_all(staging.join(PARTIAL)))
        .map_err(disk)?;
    Ok((folder, hosts))
}
