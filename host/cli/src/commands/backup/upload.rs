//! `restore --store`, which builds a local store and then uploads it atomically to a shared store.

use std::fs;
use std::io::{self, BufRead};
use std::path::Path;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_postgres::Postgres;
use oncue_store::Store as _;
use oncue_store::backup::Reader;
use oncue_store::cluster::Database as _;
use oncue_store::embedded::EmbeddedStore;
use oncue_terminal::exit::{Exit, Failure};

use super::restore::{build, lock};
use super::{BackupInfo, Context, bad_file, store_options, unwritable};

/// The name of the temporary directory in which a restore builds the store before uploading it to
/// the database. Hosts never open this directory.
const UPLOADING: &str = "uploading";

/// The timeout for database operations during a restore. A running host needs a shorter timeout to
/// renew its ownership lease in time, but a restore holds no lease.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn run(
    context: &Context,
    url: &str,
    data: &Path,
    file: &Path,
    input: impl BufRead,
) -> Result<(), Failure> {
    let database = unused(url)?;
    let _lock = lock(data)?;
    let built = data.join(UPLOADING);
    if built.exists() {
        fs::remove_dir_all(&built).map_err(|error| unwritable(&built, error))?;
    }
    oncue_daemon::mark_restore_begun(&database).map_err(failed)?;
    let reader = &mut Reader::open(input).map_err(|error| bad_file(file, &error))?;
    let done = build(context, &built, file, reader).and_then(|()| {
        context.screen.progress(|| format!("writing to {database}"));
        oncue_daemon::record_restore(&database, reader.summary()).map_err(failed)?;
        upload(&built, &database)
    });
    // If removal fails, the next restore removes the directory.
    let _ = fs::remove_dir_all(&built);
    done?;
    BackupInfo::of(reader).report(context, &format!("restored to {database}"))?;
    context.screen.say(
        "backups do not include plugins, tokens or settings. The first host that you start uploads \
         its own plugins and tokens to the store, for all hosts to use. Start the most recently \
         active host that still has those files first, because its files are the newest",
    );
    super::note_external_state(&context.screen, reader);
    // `data` is only a staging area here, and need not belong to the host that starts first.
    super::tokens::warn_of_revocations(&context.screen, reader.summary(), Path::new("DIR"));
    Ok(())
}

/// Connects to the database, and fails if it already contains a store. This catches the mistake
/// before the slow restore begins. The upload checks again later.
fn unused(url: &str) -> Result<Postgres, Failure> {
    let database = Postgres::new(url, DATABASE_TIMEOUT).map_err(failed)?;
    database.prepare().map_err(failed)?;
    let state = database.connect().look().map_err(failed)?;
    if state.lease.epoch > 0 || state.base.is_some() {
        let message = format!(
            "{database} already holds a store, and a restore never overwrites one; use an empty \
             database, or another schema with ?schema=NAME"
        );
        return Err(Failure::new(Exit::Refused, message));
    }
    Ok(database)
}

fn upload(built: &Path, database: &Postgres) -> Result<(), Failure> {
    let store = EmbeddedStore::open(built, store_options());
    let store = store.map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    let done = store.upload(database);
    store.close();
    done.map_err(|error| {
        let cure =
            "the upload to PostgreSQL reported this error, so it is unknown whether the restore \
             succeeded (a restore is all or nothing). It is safe to run this command again, \
             because a restore never overwrites a store";
        let is_refused = error.kind() == io::ErrorKind::AlreadyExists;
        failed(error).with_faults(Vec::from_iter((!is_refused).then(|| cure.to_owned())))
    })
}

fn failed(error: io::Error) -> Failure {
    let exit = match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported => {
            return Failure::coded(Code::InvalidConfiguration, error);
        }
        io::ErrorKind::AlreadyExists => Exit::Refused,
        _ => Exit::Failed,
    };
    Failure::new(exit, error.to_string())
}
