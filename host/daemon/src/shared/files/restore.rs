//! Decides which host may supply the tokens and plugins of a restored store.
//!
//! A backup does not contain those files, so a restored store takes them from the first host that
//! joins. The restore therefore leaves a record in the database. While it is there, a host of an
//! earlier store may join only if its files are at least as new as those that the backup records.

use std::io;
use std::path::Path;

use oncue_access::tokens::Tokens;
use oncue_access::tokens::shared::{TokenSet, is_lost, was_shared};
use oncue_core::code::Code;
use oncue_postgres::{Files, Postgres};
use oncue_store::backup::{FileVersions, Summary};
use oncue_store::cluster::{Database as _, origin_of_copy};
use oncue_terminal::exit::Failure;

use super::tokens;
use super::versions::{self, saved_file_versions};
use crate::home::COPY;
use crate::shared::joining::with_retries;
use crate::store_settings::invalid;

/// The name of the database record that marks a store as restored from a backup.
///
/// Backups contain no access tokens or plugins. The record holds the backup's metadata until a host
/// has uploaded its local tokens and plugins to the database, and is empty afterwards.
const FACT: &str = "restored-backup";

/// The name of the record with the id of the store that was backed up.
const SOURCE: &str = "restored-store";

/// The name of the record that exists once a restore has begun. It matters only while the
/// database has no store.
const BEGUN: &str = "restore-begun";

/// Records that a restore into `database` has begun, so that no host creates an empty store in
/// its place.
///
/// # Errors
/// Fails if the database cannot be written.
pub fn mark_restore_begun(database: &Postgres) -> io::Result<()> {
    Files::new(database).record_fact(BEGUN, "yes", true)
}

/// Fails if a restore into `database` has begun and has not stored its data.
async fn refuse_unfinished(database: &Postgres) -> Result<(), Failure> {
    let is_unfinished = with_retries(database, |it| {
        let has_begun = Files::new(&it).fact(BEGUN)?.is_some();
        let state = it.connect().look()?;
        Ok(has_begun && state.lease.epoch == 0 && state.base.is_none())
    });
    if !is_unfinished.await? {
        return Ok(());
    }
    let message = format!(
        "a restore into {database} has not finished. If the restore is still running, wait for it. \
         If it failed or was interrupted, run `oncue restore` again. To begin with empty queues \
         instead, drop the store's schema, or use another with ?schema=NAME"
    );
    Err(Failure::coded(Code::RestoreUnfinished, message))
}

/// Prepares an unused database for the restore of `backup`, by writing the backup's metadata and
/// access token settings to it.
///
/// # Errors
/// Fails if the database cannot be written.
pub fn record_restore(database: &Postgres, backup: &Summary) -> io::Result<()> {
    // Hosts later use the metadata to check that their local tokens and plugins are at least as new
    // as the backup.
    let (mut files, mut backup) = (Files::new(database), backup.clone());
    let revoked = backup.take_revoked();
    if backup.shared_files.is_some() || !revoked.is_empty() {
        tokens::edit(&mut files, |set| set.add_revoked(revoked))?;
    }
    let shared = backup.shared_files.as_ref().map(|it| it.origin);
    let source = shared.unwrap_or(backup.contents.next_id.origin);
    files.record_fact(SOURCE, &source.to_string(), true)?;
    if backup.requires_tokens() {
        tokens::edit(&mut files, TokenSet::require)?;
    }
    files.record_fact(FACT, &serde_json::to_string(&backup)?, true)
}

/// Marks the restore from a backup as complete, so that [`admit`] lets every host join the store.
///
/// Call this after a host has uploaded its access tokens and plugins, which backups do not contain.
pub(super) fn admit_all(files: &mut Files) -> io::Result<()> {
    files.record_fact(FACT, "", true)
}

/// Returns whether the store in `database` may be a restore of the store with the id `origin`.
pub(in crate::shared) async fn may_be_restore_of(
    database: &Postgres,
    origin: u32,
) -> Result<bool, Failure> {
    with_retries(database, move |it| {
        let mut files = Files::new(&it);
        let Some(pending) = files.fact(FACT)? else {
            return Ok(false);
        };
        // Until a host has supplied the files of a shared store, `admit` makes a stricter check.
        let backup = serde_json::from_str::<Summary>(&pending);
        let is_checked_later = backup.is_ok_and(|it| it.shared_files.is_some());
        Ok(is_checked_later || files.fact(SOURCE)? == Some(origin.to_string()))
    })
    .await
}

/// The result of a successful check that this host may join a shared store.
#[derive(Clone, Copy)]
pub(in crate::shared) struct Admission {
    /// The unique id of the shared store that the host is joining.
    pub(super) origin: u32,
    /// Whether this host must upload its access tokens and plugins, because the store was restored
    /// from a backup, which contains neither.
    pub(super) seeds_store: bool,
}

/// Checks whether this host may join the shared store.
///
/// After a restore from a backup, one host must upload its access tokens and plugins. Until then, a
/// host is refused if its own may be older than the backup. `accepts_stale_files` skips this check.
///
/// Call this before uploading tokens and plugins, and before moving an old local replica aside.
pub(in crate::shared) async fn admit(
    database: &Postgres,
    data: &Path,
    accepts_stale_files: bool,
) -> Result<Admission, Failure> {
    refuse_unfinished(database).await?;
    // Backups contain no tokens or plugins, so the first host to join supplies them for all hosts.
    let (origin, fact) = with_retries(database, |it| {
        let origin = it.connect().look()?.origin;
        Ok((origin, Files::new(&it).fact(FACT)?))
    })
    .await?;
    let seeds_store = match fact.filter(|text| !text.is_empty()) {
        None => false,
        Some(_) if accepts_stale_files => {
            tracing::warn!(
                "this host is uploading its tokens and plugins to the restored store. They may be \
                 outdated. The version check was skipped because of --accept-stale-files"
            );
            true
        }
        Some(text) => {
            let backup: Summary = serde_json::from_str(&text).map_err(|error| {
                let why = format!(
                    "This host's files cannot be checked, because the backup's \
                    metadata in the database is unreadable ({error}). Outdated files could bring \
                    back a removed plugin or a revoked token"
                );
                refusal(database, &why, CHOOSE)
            })?;
            let is_current = is_up_to_date(database, origin, &backup, data)?;
            if !is_current && saved_file_versions(data).is_none() {
                // If this start fails after merging the tokens, the next one must not mistake this
                // new host for a host of an earlier store.
                let unknown = FileVersions {
                    origin,
                    ..FileVersions::default()
                };
                versions::save(data, &unknown);
            }
            is_current
        }
    };
    Ok(Admission {
        origin,
        seeds_store,
    })
}

const CHOOSE: &str = "First start the host that ran most recently, with --accept-stale-files to \
    skip the check. Use that option only once. Then start the other hosts";

const REPLACE_TOKENS: &str = "Start another host first. Alternatively, put this host's \
    tokens.toml back, or create a token with \"oncue token create\"";

const WAIT: &str = "First start a host that was running when the backup was taken, then start this \
    host. If no such host is left, review this host's tokens and plugins, then start this host \
    once with --accept-stale-files";

/// Returns whether this host should upload its access tokens and plugins to a store that was
/// restored from `backup`.
///
/// Returns `true` if they are at least as new as the backup. If the backup records no versions to
/// compare, returns `true` with a warning. Returns `false` if they do not come from an earlier
/// shared store, as on a new host.
///
/// # Errors
/// Fails if the tokens or plugins may be older than the backup, or if the tokens file has been
/// lost.
fn is_up_to_date(
    database: &Postgres,
    origin: u32,
    backup: &Summary,
    data: &Path,
) -> Result<bool, Failure> {
    let (saved, copy) = (saved_file_versions(data), origin_of_copy(&data.join(COPY)));
    let saved_origin = saved.as_ref().map(|saved| saved.origin);
    let wanted: Option<&FileVersions> = backup.shared_files.as_deref();
    let (why, fix) = match (wanted, &saved) {
        (Some(wanted), Some(saved)) if saved.covers(wanted) => {
            if !is_lost(&Tokens::path(data)) {
                return Ok(true);
            }
            let why = "This host's tokens.toml is missing. Starting this host first would leave \
                the restored store without access tokens";
            (why, REPLACE_TOKENS)
        }
        _ if copy.or(saved_origin) == Some(origin) => return Ok(false),
        (Some(wanted), Some(saved)) if saved.origin == wanted.origin => (
            "This host missed changes to them before the backup was taken, so it could bring back \
             a removed plugin or a revoked token",
            WAIT,
        ),
        (Some(_), _) if copy.is_some() || was_shared(&Tokens::path(data)) => (
            "This host's files may be older than the backup, so they could bring back a removed \
             plugin or a revoked token. They may also belong to another store, so check --store",
            WAIT,
        ),
        // Without a copy, the host may have left a shared store for the local store in the backup.
        (None, _) if copy.is_some() || saved_origin == Some(backup.contents.next_id.origin) => {
            // A refusal would also stop up-to-date hosts, and so break existing recovery scripts.
            tracing::warn!(
                "this host is uploading its tokens and plugins to the restored store. They may be \
                 outdated, and the backup records no versions to compare them with. If this host \
                 was down when the backup was taken, it may have missed changes, so check \"oncue \
                 token list\" and \"oncue plugin list\""
            );
            return Ok(true);
        }
        _ => return Ok(false),
    };
    Err(refusal(database, why, fix))
}

fn refusal(database: &Postgres, why: &str, fix: &str) -> Failure {
    invalid(format!(
        "this host cannot start yet. The store in {database} was restored from a backup, and takes \
         its tokens and plugins from the first host that starts. {why}. {fix}"
    ))
}
