//! Joins a host to a shared store. It waits for the database, and refuses to join if the host's
//! name, address or data would conflict with the other hosts.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_access::tokens::Tokens;
use oncue_access::tokens::shared::was_shared;
use oncue_postgres::Postgres;
use oncue_server::Front;
use oncue_store::cluster::{Database as _, Member, origin_of_copy};
use oncue_terminal::exit::Failure;

use super::files::restore::may_be_restore_of;
use super::files::versions::{VERSIONS_FILE, saved_file_versions};
use crate::home::{COPY, PREVIOUS};
use crate::notify;
use crate::store_settings::{self, invalid};

pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The interval between log messages while the host waits for the database.
const REMINDER: Duration = Duration::from_secs(30);

/// A key in a host's status report. Its value is the machine name, and it is set only if the host
/// advertises a loopback address.
///
/// A joining host compares the name with its own, because a loopback address on another machine is
/// unreachable.
const MACHINE: &str = "loopback-of";

/// Runs a database operation, retrying until it succeeds or fails with a permanent error.
pub(super) async fn with_retries<T: Send + 'static>(
    database: &Postgres,
    ask: impl FnOnce(Postgres) -> io::Result<T> + Clone + Send + 'static,
) -> Result<T, Failure> {
    use io::ErrorKind::{InvalidInput, Unsupported};
    let mut told: Option<Instant> = None;
    loop {
        let (ask, asked) = (ask.clone(), database.clone());
        let answer = tokio::task::spawn_blocking(move || ask(asked)).await;
        match answer.context("cannot query the database")? {
            Ok(answer) => return Ok(answer),
            Err(error) if matches!(error.kind(), InvalidInput | Unsupported) => {
                return Err(invalid(error));
            }
            Err(error) if told.is_none_or(|told| told.elapsed() >= REMINDER) => {
                tracing::warn!(%database, "waiting for the database: {error}");
                told = Some(Instant::now());
            }
            Err(_) => {}
        }
        notify::waiting("waiting for the database");
        tokio::time::sleep(RETRY).await;
    }
}

/// Rejects a store URL that selects the PostgreSQL schema with `search_path` instead of the
/// `schema` parameter.
pub(super) fn check_schema(database: &Postgres, copy: &Path) -> Result<(), Failure> {
    // The host ignores `search_path`, so it would silently use the default schema.
    //
    // A host that already has a replica at `copy` has joined before, so it only gets the warning
    // that `prepare` logs.
    match database.ignored_search_path() {
        Some(check) if origin_of_copy(copy).is_none() => {
            let fix = check.cure.unwrap_or_default();
            Err(invalid(format!("{}; {fix}", check.fact)))
        }
        _ => Ok(()),
    }
}

/// Creates the database schema and logs warnings about the database's settings. Returns the secret
/// key that all hosts of the store share.
pub(super) async fn prepare(database: &Postgres) -> Result<[u8; 32], Failure> {
    let (secret, checks) = with_retries(database, |it| Ok((it.prepare()?, it.checks()?))).await?;
    for check in checks {
        if let Some(cure) = check.cure {
            tracing::warn!(check = check.name, "{}; {cure}", check.fact);
        }
    }
    Ok(secret)
}

/// Returns whether the local replica is a copy of a different store than the one in the database.
async fn is_of_other_store(database: &Postgres, copy: &Path) -> Result<bool, Failure> {
    let Some(origin) = origin_of_copy(copy) else {
        return Ok(false);
    };
    let found = with_retries(database, |it| it.connect().look()).await?;
    Ok(found.origin != origin)
}

/// Fails if this host used a shared store before, but the database is now empty or holds a
/// different store. Call this if the host has no local replica.
///
/// A restore of the host's last store passes. With `accepts_loss`, the failure is only a warning.
async fn check_not_replaced(
    database: &Postgres,
    data: &Path,
    accepts_loss: bool,
) -> Result<(), Failure> {
    let Some(earlier) = saved_file_versions(data) else {
        return check_unknown_history(data, accepts_loss);
    };
    let found = with_retries(database, |it| it.connect().look()).await?;
    let is_unused = found.lease.epoch == 0 && found.base.is_none() && !found.is_base_begun;
    if found.origin == earlier.origin
        || (!is_unused && may_be_restore_of(database, earlier.origin).await?)
    {
        return Ok(());
    }
    let (what, queues) = match is_unused {
        true => ("no store", "empty queues"),
        false => ("a different store", "that store's queues"),
    };
    let fact = format!(
        "data directory \"{directory}\" has been used with a store before, but there is {what} in \
         {database}",
        directory = data.display()
    );
    if accepts_loss {
        tracing::warn!("{fact}; starting with {queues}, because accept-loss is on");
        return Ok(());
    }
    Err(invalid(format!(
        "{fact}. Check --store, or restore a backup. If the database was lost, first back up any \
         copy that another host has, and restore one. To begin with {queues} instead, start once \
         with --accept-loss"
    )))
}

/// Checks a host that has neither a replica nor a readable record of its last shared store. Fails
/// if that record is damaged, unless `accepts_loss` is set.
fn check_unknown_history(data: &Path, accepts_loss: bool) -> Result<(), Failure> {
    let record = data.join(VERSIONS_FILE);
    let is_damaged = record.symlink_metadata().is_ok();
    let problem = format!(
        "this host cannot tell whether it last used this shared store, because it has no local \
         copy and \"{record}\" is missing or damaged",
        record = record.display()
    );
    if is_damaged && !accepts_loss {
        return Err(invalid(format!(
            "{problem}. Check --store, because the host brings its tokens and plugins to that \
             store. Then delete the file, and start the host again"
        )));
    }
    // A missing record is no reason to refuse, because release 7d8ea1ea writes none.
    if is_damaged || was_shared(&Tokens::path(data)) {
        tracing::warn!("{problem}; check --store, and check the tokens and plugins once it joins");
    }
    Ok(())
}

/// Returns whether the local replica belongs to a different store than the one in the database. If
/// so, the caller must move the replica away with [`set_copy_aside`].
///
/// Call this before the host uploads its access tokens and plugins to the database.
///
/// # Errors
/// - The stores differ, and `accepts_loss` is not set.
/// - The stores differ, and the `previous` directory already holds an older replica.
/// - There is no replica, and [`check_not_replaced`] fails.
pub(super) async fn check_origin(
    database: &Postgres,
    data: &Path,
    accepts_loss: bool,
) -> Result<bool, Failure> {
    let (copy, previous) = (data.join(COPY), data.join(PREVIOUS));
    if !is_of_other_store(database, &copy).await? {
        if origin_of_copy(&copy).is_none() {
            check_not_replaced(database, data, accepts_loss).await?;
        }
        return Ok(false);
    }
    let (copy, previous) = (copy.display(), previous.display());
    let salvage = format!("oncue backup rescue.backup --data-dir \"{previous}\"");
    if !accepts_loss {
        return Err(invalid(format!(
            "\"{copy}\" holds a copy of a different store from the one in {database}. Check \
             --store and --data-dir. If the database was lost, first back up each host's copy \
             (oncue backup FILE --data-dir DIR) and restore one, because --accept-loss creates an \
             empty store in an empty database. If you mean to switch stores (for example, after a \
             restore), start the host once with --accept-loss. The host then brings its tokens and \
             plugins to the new store, and moves the copy aside. Keep the old database, because \
             the copy may be incomplete. To salvage the copy's messages afterwards, run: {salvage}"
        )));
    }
    check_no_previous_copy(data)?;
    Ok(true)
}

/// Fails if the `previous` subdirectory of `data` already holds a replica.
///
/// A replica that no longer matches the database is moved there so that its messages can be
/// salvaged. The subdirectory has room for only one.
fn check_no_previous_copy(data: &Path) -> Result<(), Failure> {
    let (copy, previous) = (data.join(COPY), data.join(PREVIOUS));
    if !previous.join(COPY).exists() {
        return Ok(());
    }
    let (copy, previous) = (copy.display(), previous.display());
    Err(invalid(format!(
        "this host's copy of the shared store (\"{copy}\") no longer matches the database, and \
         must be moved aside. The destination \"{previous}\" still holds the copy of an earlier \
         store. First save any messages that you need (oncue backup rescue.backup --data-dir \
         \"{previous}\"). Then delete \"{previous}\""
    )))
}

/// Moves this host's replica of the shared store into the `previous` subdirectory of `data`. The
/// replica is not deleted, because it may hold the only copy of messages that the database has
/// lost.
pub(super) fn set_copy_aside(data: &Path) -> Result<(), Failure> {
    check_no_previous_copy(data)?;
    let (copy, previous) = (data.join(COPY), data.join(PREVIOUS));
    let rename = || -> io::Result<()> {
        // The lock fails if another host or a backup is using the replica.
        let _directory = oncue_store::lock_file::lock_directory(&copy)?;
        let lock = File::options()
            .append(true)
            .create(true)
            .open(copy.join("lock"))?;
        lock.try_lock()?;
        std::fs::create_dir_all(&previous)?;
        // A backup of the old copy records the versions of the files that belong to it.
        if data.join(VERSIONS_FILE).exists() {
            std::fs::copy(data.join(VERSIONS_FILE), previous.join(VERSIONS_FILE))?;
        }
        std::fs::rename(&copy, previous.join(COPY))?;
        File::open(&previous)?.sync_all()?;
        File::open(data)?.sync_all()
    };
    let renamed = rename();
    let (copy, previous) = (copy.display(), previous.display());
    renamed.map_err(|error| {
        invalid(format!(
            "cannot move \"{copy}\" into \"{previous}\": {error}; stop any process that uses \
             it, or move it yourself"
        ))
    })?;
    tracing::warn!(
        "this host's copy of the store was moved aside (--accept-loss), because it does not match \
         the current database. Keep the old database server and its data, because the copy may not \
         hold everything that the current database lacks. To salvage the copy's messages, run: \
         oncue backup rescue.backup --data-dir \"{previous}\""
    );
    Ok(())
}

/// Installs a split-brain check, which keeps this host from claiming the shared store while another
/// host still serves it.
fn guard_claims(database: &Postgres, member: &Member, front: &Arc<Front>) {
    // After a database failover, two hosts may be connected to different primary servers. Look for
    // an owner on every configured server. If there is one, ask the known hosts directly whether
    // they still serve the store.
    let (database, front) = (database.clone(), Arc::downgrade(front));
    let runtime = tokio::runtime::Handle::current();
    member.check_claims_with(move |lease| {
        // If the follower is connected to a superseded server, this makes its claim fail.
        let mut leases = database.move_to_newest().leases;
        leases.push(lease.clone());
        let front = front.upgrade();
        match front.and_then(|front| runtime.block_on(front.find_rival(&leases))) {
            None => Ok(()),
            Some(rival) => Err(format!(
                "host \"{name}\" at {url} still serves the store. The two hosts probably use \
                 different primary database servers after a failover (split brain). Stop the old \
                 primary database server. Then list the same database servers in --store on all \
                 hosts",
                name = rival.name,
                url = rival.url
            )),
        }
    });
}

/// Registers this host in the store's host list, after checking for name and address conflicts.
pub(super) async fn register(
    database: &Postgres,
    member: &Arc<Member>,
    front: &Arc<Front>,
) -> Result<(), Failure> {
    guard_claims(database, member, front);
    let roster = with_retries(database, |it| it.connect().roster()).await?;
    let (me, machine) = (member.identity(), store_settings::machine());
    let is_loopback = store_settings::is_loopback(&me.url);
    member.note(MACHINE, is_loopback.then(|| machine.clone()));
    for row in roster.hosts.iter().filter(|row| roster.is_alive(row)) {
        let (name, url) = (&row.report.identity.name, &row.report.identity.url);
        if *name == me.name {
            // The entry usually belongs to this host's previous process, which was killed.
            if *url != me.url && front.reaches(&row.report).await {
                return Err(invalid(format!(
                    "another host of this shared store, at {url}, is already named \"{name}\"; \
                     give this host a different --host-name"
                )));
            }
            continue;
        }
        let may_be_apart = match row.report.notes.get(MACHINE) {
            Some(other) => *other != machine && !front.reaches(&row.report).await,
            None => is_loopback && !store_settings::is_loopback(url),
        };
        if may_be_apart {
            return Err(invalid(format!(
                "this host (at {own_url}) cannot join the host named \"{name}\" (at {url}). At \
                 least one of them uses a loopback address, which cannot be reached from another \
                 machine. Give each host a --listen or --advertise address that all hosts can \
                 reach",
                own_url = me.url
            )));
        }
    }
    let member = Arc::clone(member);
    with_retries(database, move |_| member.refresh().map(drop)).await
}
