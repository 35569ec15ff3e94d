//! `verify` and `repair`, on the store of a stopped host.

use std::path::{Path, PathBuf};

use oncue_core::code::Code;
use oncue_daemon::config::Config;
use oncue_daemon::home::{check_user, refuse_copy, refuse_store_directory, store_path};
use oncue_daemon::host_lock::HostLock;
use oncue_daemon::store_ids;
use oncue_store::Store;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, OpenError, Verdict, repair_summary};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::number_of;
use serde_json::json;

use super::Context;
use super::data_dir::{Effect, refuse_other_host};
use crate::args::Cli;
use crate::args::token::DataArgs;
use crate::args::verify::{RepairArgs, VerifyArgs};

/// The advice that `oncue verify` prints if a queue's definition was lost.
///
/// It warns against recreating an AMQP client's queue by hand, because the client's next
/// `queue.declare` could then fail. The store cannot tell whether a client declared the lost queue,
/// so the advice is always printed.
const LOST_DECLARATION: &str = "if an AMQP client declares a recovered queue with arguments or \
    auto-delete, do not define that queue yourself, or the client's declaration could fail. \
    Replace the queue instead. Deletion also removes the bindings, so list them first with \
    \"oncue exchange bindings\" and restore them afterwards. To replace it, stop its publishers, \
    resume the paused queue, drain and delete it, and let the client declare it again. Before you \
    change a queue named recovered-N (its name was lost), check that no other queue has reverted \
    to an old definition, whose limits could delete messages";

const NEW_ID: &str = "a repair gives the store a new id, even if nothing was lost; channels use \
    the id to detect that the store was repaired";

const CHECK_DEFINITIONS: &str = "changes to definitions, bindings and pauses may have been lost, \
    and handlers run as soon as the host starts. Keep clients away, and start the host with \
    \"oncue serve --paused\" and its usual options. Check \"oncue export\" and \
    \"oncue exchange bindings\", and repeat any lost queue or process pause. Then run \
    \"oncue resume\"";

pub(super) fn verify(context: &Context, cli: &Cli, args: &VerifyArgs) -> Result<(), Failure> {
    let config = settings(cli, &args.data)?;
    refuse_other_host(context, &config, "verify", Effect::Keeps)?;
    let store = find_store(Path::new(config.text("data-dir")))?;
    check_and_report(context, &store)
}

pub(super) fn repair(context: &Context, cli: &Cli, args: &RepairArgs) -> Result<(), Failure> {
    let config = settings(cli, &args.data)?;
    let effect = match args.accept_loss {
        true => Effect::Removes,
        false => Effect::Keeps,
    };
    refuse_other_host(context, &config, "repair", effect)?;
    let store = find_store(Path::new(config.text("data-dir")))?;
    if !args.accept_loss {
        return check_and_report(context, &store);
    }
    context
        .screen
        .progress(|| "rebuilding indexes and counts".to_owned());
    let options = EmbeddedOptions {
        accept_loss: true,
        ballast_bytes: 0,
        ..options_for(&store)
    };
    let opened = EmbeddedStore::open(&store, options).map_err(refused)?;
    // Leave a crashed store marked as unclean, so that the next host recovers in-flight messages.
    if !opened.recovered().unclean {
        opened.close();
    }
    let losses = opened.accepted_losses();
    let may_have_lost_data = opened.may_have_lost_data();
    let folder = opened.repair_folder();
    drop(opened);
    if !context.screen.is_json() {
        // Printed at once, because the check that follows is slow and may be interrupted.
        context.screen.end_progress();
        for line in &losses {
            context.screen.line(line)?;
        }
        context.screen.flush()?;
        context.screen.say(NEW_ID);
        if may_have_lost_data {
            context.screen.say(CHECK_DEFINITIONS);
        }
    }
    report(
        context,
        &store,
        check(context, &store, folder.as_deref())?,
        &losses,
        may_have_lost_data,
        "restore a backup",
    )
}

/// Checks the store without changing it, and suggests a repair if it is damaged.
fn check_and_report(context: &Context, store: &Path) -> Result<(), Failure> {
    let fix = format!(
        "if you restored a copy over existing files, leftover files may be the cause; restore it \
         into an empty directory. Otherwise, restore a backup (which undoes all later puts and \
         gets), or salvage the readable data with: \
         oncue repair --accept-loss --data-dir \"{}\"",
        data_dir_of(store).display()
    );
    report(
        context,
        store,
        check(context, store, None)?,
        &[],
        false,
        &fix,
    )
}

fn settings(cli: &Cli, data: &DataArgs) -> Result<Config, Failure> {
    let mut flags = cli.globals.flags();
    flags.extend(data.flags());
    Config::load(flags, cli.globals.config.as_deref())
}

fn find_store(data: &Path) -> Result<PathBuf, Failure> {
    check_user(data)?;
    refuse_store_directory(data).map_err(|it| Failure {
        exit: Exit::NotFound,
        ..it
    })?;
    let fix = format!(
        "this command cannot check or repair it. Instead, run \"oncue backup\" against a running \
         host, because a backup reads and checks every message. If that succeeds, you can replace \
         a damaged copy by stopping the host, moving the copy aside and restarting. If the \
         database is lost or has lost commits, keep the copy and save it with: oncue backup \
         rescue.backup --data-dir \"{}\"",
        data.display()
    );
    refuse_copy(data, &fix)?;
    let store = store_path(data)?;
    if store.try_exists().is_ok_and(|exists| !exists) {
        let message = format!(
            "\"{directory}\" holds no store; name the host's data directory with --data-dir. If \
             the path is already correct, mount its volume or restore a backup",
            directory = data.display()
        );
        return Err(Failure::new(Exit::NotFound, message));
    }
    if HostLock::is_held(data) {
        let message = format!(
            "data directory \"{}\" is in use by a host or a restore; stop the host, or wait for \
             the restore to finish",
            data.display()
        );
        return Err(Failure::coded(Code::StoreInUse, message));
    }
    Ok(store)
}

fn data_dir_of(store: &Path) -> &Path {
    store.parent().unwrap_or(Path::new("."))
}

fn options_for(store: &Path) -> EmbeddedOptions {
    store_ids::with_loss_checks(data_dir_of(store), EmbeddedOptions::default())
}

/// Returns one line of output for each folder that a store repair left behind. Such a folder holds
/// the repair's report and the replaced files.
///
/// Skips `reported`, which the user has already been told about.
fn folder_remarks(folders: &[PathBuf], reported: Option<&Path>) -> Vec<String> {
    let others = folders.iter().filter(|it| Some(it.as_path()) != reported);
    others
        .map(|folder| {
            // An interrupted repair may have finished without printing its result.
            let result = repair_summary(folder).map(|it| format!("; it found that {it}"));
            format!(
                "a repair saved its report, and any files that it replaced, in \"{}\"{}",
                folder.display(),
                result.unwrap_or_default()
            )
        })
        .collect()
}

fn check(context: &Context, store: &Path, reported: Option<&Path>) -> Result<Verdict, Failure> {
    context
        .screen
        .progress(|| "reading the whole store".to_owned());
    let verdict = EmbeddedStore::verify(store, &options_for(store));
    context.screen.end_progress();
    let mut verdict = verdict.map_err(refused)?;
    let folders = folder_remarks(&verdict.repair_folders, reported);
    verdict.remarks.extend(folders);
    if verdict.lacks_definition {
        verdict.remarks.push(LOST_DECLARATION.to_owned());
    }
    let warnings = store_ids::loss_check_warnings(data_dir_of(store));
    verdict.remarks.extend(warnings);
    Ok(verdict)
}

fn refused(error: OpenError) -> Failure {
    let exit = match error {
        OpenError::InUse { .. } => Exit::of_code(Code::StoreInUse),
        _ => Exit::Failed,
    };
    Failure::new(exit, error.to_string())
}

fn report(
    context: &Context,
    store: &Path,
    verdict: Verdict,
    losses: &[String],
    may_have_lost_data: bool,
    cure: &str,
) -> Result<(), Failure> {
    let (screen, store) = (&context.screen, store.display());
    if screen.is_json() {
        let mut answer = json!(verdict);
        answer["accepted-losses"] = json!(losses);
        screen.json(&answer)?;
    } else {
        for line in &verdict.remarks {
            screen.line(line)?;
        }
    }
    if !verdict.faults.is_empty() {
        // The store may be intact but outdated, so only the faults say what is wrong.
        let message = format!("\"{store}\" failed verification; {cure} [store-corrupt]");
        return Err(Failure::new(Exit::Failed, message).with_faults(verdict.faults));
    }
    if screen.is_json() || verdict.rows == 0 {
        return Ok(());
    }
    let (messages, queues) = (
        number_of(verdict.messages, "message"),
        number_of(verdict.queues as u64, "queue"),
    );
    let state = match may_have_lost_data {
        true => "was repaired, but data may have been lost; it now holds",
        false => "is sound:",
    };
    screen.line(&format!("\"{store}\" {state} {messages} in {queues}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_folder_is_not_named_again() {
        let folders = ["damaged-1", "damaged-2"].map(PathBuf::from);
        assert_eq!(folder_remarks(&folders, None).len(), 2);
        let remarks = folder_remarks(&folders, Some(Path::new("damaged-2")));
        assert_eq!(remarks, folder_remarks(&folders[..1], None));
    }

    #[test]
    fn a_store_directory_is_refused_as_a_data_directory() {
        let data = tempfile::tempdir().expect("a directory");
        let store = data.path().join("store");
        std::fs::create_dir_all(store.join("tables")).expect("created");
        std::fs::write(store.join("high-water"), "").expect("written");
        let failure = find_store(&store).expect_err("refused");
        assert_eq!(failure.code, Some(Code::InvalidConfiguration));
        assert_eq!(failure.exit, Exit::NotFound);
        assert_eq!(find_store(data.path()).ok(), Some(store));
    }
}
