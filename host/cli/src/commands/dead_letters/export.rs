//! `dlq export`: writes dead letters with their bodies as JSON lines.

use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use anyhow::Context as _;
use oncue_core::channel::envelope;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::printable::escape_json;
use oncue_terminal::exit::{Exit, Failure};
use serde_json::{Value, json};

use super::holders;
use super::selection::{each, suggest_from, warn_of_unknown_names};
use crate::args::dead_letters::{ExportArgs, SelectionArgs};
use crate::client::Request;
use crate::commands::browse::check_none_damaged;
use crate::commands::{Context, done, durable_output, message, messages};

/// Records why a dead-letter export is not a complete replacement for the selected messages.
#[derive(Default)]
struct Omissions {
    /// The number of unreadable messages.
    damaged: u64,
    /// Whether a queue was skipped because the user's access token lacks permission for it.
    skipped_queue: bool,
    /// The number of exported messages that an import would refuse, because a channel could not
    /// send them.
    unsent: u64,
}

impl Omissions {
    /// Fails if the export may have missed dead letters. This stops an "export, then discard"
    /// script from deleting messages that were not saved.
    fn check(&self) -> Result<(), Failure> {
        check_none_damaged(self.damaged)?;
        if self.unsent > 0 {
            let message = format!(
                "the export includes {count} that a channel could not send, which \"oncue dlq \
                 import\" refuses. Do not discard such messages unless they are no longer needed. \
                 Redrive them, or use \"oncue message resend\" with --to",
                count = messages(self.unsent)
            );
            return Err(Failure::new(Exit::Refused, message));
        }
        if !self.skipped_queue {
            return Ok(());
        }
        let message = "the export is incomplete: a queue was skipped because your token lacks \
            permission. Use a token with the required permission, or name one queue with --queue. \
            If you later discard the dead letters, discard by the exported ids, because a filter \
            or --all can delete others too";
        Err(Failure::new(Exit::Refused, message))
    }
}

pub(super) fn run(context: &Context, args: &ExportArgs) -> Result<(), Failure> {
    let mut omitted = Omissions::default();
    let exported = match &args.out {
        None => {
            durable_output::require_open()?;
            let exported = write_all(context, args, &mut omitted, |line| {
                context.screen.line(line)
            })?;
            durable_output::sync(context)?;
            exported
        }
        Some(path) => {
            // Never overwrite, because an earlier export may be the only copy of discarded
            // messages.
            let exists = || {
                let message = format!("file \"{}\" exists; name another", path.display());
                Failure::new(Exit::Usage, message)
            };
            if path.exists() {
                return Err(exists());
            }
            let mut file = beside(path)?;
            let failed = || format!("file \"{}\" cannot be written", path.display());
            let exported = write_all(context, args, &mut omitted, |line| {
                writeln!(file, "{line}").with_context(failed)?;
                Ok(())
            })?;
            file.as_file().sync_all().with_context(failed)?;
            match file.persist_noclobber(path) {
                Err(error) if error.error.kind() == io::ErrorKind::AlreadyExists => {
                    return Err(exists());
                }
                persisted => persisted.with_context(failed)?,
            };
            // The user may discard the dead letters next, so the name has to survive a power cut.
            let synced = File::open(path.with_file_name(".")).and_then(|folder| folder.sync_all());
            synced.with_context(failed)?;
            exported
        }
    };
    if exported == 0 {
        warn_of_unknown_names(context, &args.selection.filter);
        suggest_from(context, &args.selection.holder, &args.selection.filter);
    }
    let count = messages(exported);
    match &args.out {
        None => context.screen.say(&format!("{count} exported")),
        Some(path) => {
            let answer = json!({ "exported": exported, "file": path.display().to_string() });
            let sentence = format!("{count} exported to {}", path.display());
            done(context, &answer, &sentence)?;
        }
    }
    omitted.check()
}

/// Creates a temporary file in the directory of `path`, to be renamed to `path` when complete.
fn beside(path: &Path) -> Result<tempfile::NamedTempFile, Failure> {
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let file = tempfile::NamedTempFile::new_in(folder)
        .with_context(|| format!("file \"{}\" cannot be created", path.display()))?;
    Ok(file)
}

fn write_all(
    context: &Context,
    args: &ExportArgs,
    omitted: &mut Omissions,
    mut line: impl FnMut(&str) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let mut exported = 0;
    for (_, id, queue) in select(context, &args.selection, omitted)? {
        if let Some(whole) = whole(context, &queue, &id)? {
            line(&escape_json(&whole.to_string()))?;
            exported += 1;
            omitted.unsent += u64::from(!whole["properties"][envelope::TARGET].is_null());
        } else if !args.selection.id.is_empty() {
            return Err(not_found(&id));
        }
        context
            .screen
            .progress(|| format!("exported {exported} ..."));
    }
    Ok(exported)
}

/// The position of a dead letter in arrival order, its id, and the queue that holds it.
type Selected = (Option<Sequence>, String, String);

/// Returns the dead letters to export, oldest first. Unreadable messages and queues that might have
/// matched are recorded in `omitted`.
///
/// The order matters because a later import enqueues messages in file order. The host lists
/// messages by priority, and keeping that order could reorder the messages within a message group.
fn select(
    context: &Context,
    selection: &SelectionArgs,
    omitted: &mut Omissions,
) -> Result<Vec<Selected>, Failure> {
    let holders = holders::find(context, &selection.holder, selection.filter.from.as_ref())?;
    let most = selection.filter.max.map_or(usize::MAX, |max| max as usize);
    let wanted: Vec<String> = selection.id.iter().map(ToString::to_string).collect();
    let mut selected: Vec<Selected> = Vec::new();
    holders::each(context, &holders, |queue| {
        // `--max` takes the oldest of each queue in turn, as a discard does. Otherwise a discard
        // with the same arguments would delete messages that are not in the export.
        let left = most - selected.len();
        let mut oldest = BinaryHeap::new();
        let request = || Request::get(&["queues", queue, "messages"]);
        let listed = each(context, request, &selection.filter, |_, message| {
            if wanted.is_empty() || wanted.contains(&message.id) {
                let sequence = message.id.parse::<MessageId>().ok().map(|id| id.sequence);
                oldest.push((sequence, message.id.clone(), queue.to_owned()));
                if oldest.len() > left {
                    oldest.pop();
                }
            }
            Ok(left > 0)
        });
        // Reaching `--max` on a later queue is not enough, because a discard would start here.
        omitted.skipped_queue |= left > 0 && listed.as_ref().is_err_and(holders::is_forbidden);
        omitted.damaged += listed?;
        selected.extend(oldest);
        Ok(())
    })?;
    let is_missing = |id: &&String| !selected.iter().any(|(_, it, _)| it == *id);
    if selected.len() < most
        && let Some(id) = wanted.iter().find(is_missing)
    {
        omitted.check()?;
        return Err(not_found(id));
    }
    if !wanted.is_empty() {
        omitted.damaged = 0;
        omitted.skipped_queue &= wanted.iter().any(|id| is_missing(&id));
    }
    selected.sort_unstable();
    Ok(selected)
}

fn not_found(id: &str) -> Failure {
    let message = format!(
        "message \"{id}\" is not among the selected dead letters; \"oncue dlq list\" shows them"
    );
    Failure::new(Exit::NotFound, message)
}

/// Fetches a message with its full body. Returns `None` if it has been removed in the meantime.
fn whole(context: &Context, queue: &str, id: &str) -> Result<Option<Value>, Failure> {
    let path = ["queues", queue, "messages", id];
    let asked = Request::get(&path).header("accept", "application/json");
    let mut message = match context.client.ask(asked) {
        Err(failure) if failure.exit == Exit::NotFound => return Ok(None),
        message => message?,
    };
    message::fetch_omitted_body(context, queue, &mut message)?;
    Ok(Some(message))
}
