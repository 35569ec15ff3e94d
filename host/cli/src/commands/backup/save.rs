//! The `backup` command, which copies a backup to a file and validates it along the way as a
//! restore would.

mod in_progress;

use std::io::{self, BufReader, Cursor, IsTerminal as _, Read, Write};
use std::path::Path;

use oncue_core::code::Code;
use oncue_store::embedded::is_store_directory;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use oncue_terminal::render::time::{format_bytes, format_timestamp};

use super::partial::Partial;
use super::source::Source;
use super::{BackupInfo, Context, bad_file, is_standard_stream, unwritable};
use crate::args::backup::BackupArgs;
use crate::commands::durable_output;

const EXCLUDED_NOTE: &str =
    "not included: non-persistent messages, plugins, tokens, secrets, settings, the audit log";

pub(in crate::commands) fn run(context: &Context, args: &BackupArgs) -> Result<(), Failure> {
    let Some(file) = &args.file else {
        return match &args.cancel {
            Some(id) => in_progress::cancel(context, id),
            None => in_progress::list(context),
        };
    };
    if is_standard_stream(file) {
        to_stdout(context, args)
    } else {
        to_file(context, args, file)
    }
}

fn begin<'a>(context: &'a Context, args: &BackupArgs) -> Result<Source<'a>, Failure> {
    match &args.data_dir {
        Some(data) => Source::directory(data),
        None => Source::host(&context.client),
    }
}

fn to_stdout(context: &Context, args: &BackupArgs) -> Result<(), Failure> {
    if io::stdout().is_terminal() {
        let message =
            "a backup cannot be written to a terminal; give a file name, or pipe the output";
        return Err(Failure::new(Exit::Usage, message));
    }
    durable_output::require_open()?;
    let mut source = begin(context, args)?;
    let whole = Transfer::new(&mut source, 0, io::stdout(), Path::new("stdout"))
        .run(io::empty(), &context.screen);
    source.end();
    let whole = whole?;
    super::tokens::warn_of_damaged_list(&context.screen, &whole.summary);
    let summary = whole.sentence();
    durable_output::sync(context)?;
    context.screen.say(&format!("backed up: {summary}"));
    context.screen.say(EXCLUDED_NOTE);
    Ok(())
}

fn to_file(context: &Context, args: &BackupArgs, target: &Path) -> Result<(), Failure> {
    let shown = target.display();
    if target.exists() && !target.is_file() || shown.to_string().ends_with('/') {
        let message = format!("\"{shown}\" is not a regular file; name a file, or - for stdout");
        return Err(Failure::new(Exit::Usage, message));
    }
    refuse_inside_store(target)?;
    if oncue_daemon::home::is_host_file(target) {
        let message = format!(
            "file \"{shown}\" is a state file of the host, which a backup must \
            not overwrite; choose another name for the backup"
        );
        return Err(Failure::new(Exit::Refused, message));
    }
    if target.exists() && !args.force {
        let message =
            format!("file \"{shown}\" exists; choose another name, or replace it with --force");
        return Err(Failure::new(Exit::Refused, message));
    }
    let partial = Partial::open(target)?;
    let (mut source, resumed_at) = resume_or_begin(context, args, &partial)?;
    let offset = resumed_at.unwrap_or(0);
    partial
        .keep(offset)
        .map_err(|error| unwritable(&partial.path, error))?;
    let mut whole = Transfer::new(&mut source, offset, &partial.file, &partial.path)
        .run((&partial.file).take(offset), &context.screen)
        .map_err(|mut failure| {
            // Another attempt would stop at the same damage.
            let hint = if failure.code == Some(Code::StoreCorrupt) {
                ""
            } else {
                "; run the same command again"
            };
            let unfinished = describe_unfinished(target);
            failure.faults.push(format!("{unfinished}{hint}"));
            failure
        })?;
    source.end();
    partial
        .finish(target)
        .map_err(|error| unwritable(target, error))?;
    whole.resumed = resumed_at.is_some();
    let reported = whole.report(context, &format!("backed up to \"{shown}\""));
    context.screen.say(EXCLUDED_NOTE);
    if whole.resumed {
        context.screen.warn_incomplete(&format!(
            "this run resumed an interrupted backup, so \"{shown}\" holds the snapshot from \
             {time} and no later changes. Restoring it loses the messages put since then, and \
             redelivers the messages that were removed since then. For a current snapshot, run \
             the backup again with a new file name",
            time = format_timestamp(whole.summary.time.0)
        ));
    }
    reported
}

/// Fails if `target` is inside a store's directory, where it could replace one of the store's files
/// or keep the store from opening.
fn refuse_inside_store(target: &Path) -> Result<(), Failure> {
    // If the folder cannot be resolved, creating the file fails and reports why.
    let Ok(folder) = target.with_file_name(".").canonicalize() else {
        return Ok(());
    };
    let Some(store) = folder.ancestors().find(|it| is_store_directory(it)) else {
        return Ok(());
    };
    let message = format!(
        "file \"{file}\" is inside the store directory \"{store}\"; write the backup elsewhere",
        file = target.display(),
        store = store.display()
    );
    Err(Failure::new(Exit::Refused, message))
}

/// Returns a note on the state of the output file after a failed backup.
///
/// If `--force` was to overwrite an earlier backup, the note says that the file is unchanged. That
/// backup may be the only way to recover a damaged store.
fn describe_unfinished(target: &Path) -> String {
    let shown = target.display();
    if target.exists() {
        format!("the new backup is not complete, so the existing file \"{shown}\" is unchanged")
    } else {
        format!("\"{shown}\" is not complete")
    }
}

/// Resumes an interrupted backup or starts a new one. Returns the source and, if it was resumed,
/// the number of bytes that are already in the file.
fn resume_or_begin<'a>(
    context: &'a Context,
    args: &BackupArgs,
    partial: &Partial,
) -> Result<(Source<'a>, Option<u64>), Failure> {
    let screen = &context.screen;
    if args.data_dir.is_none()
        && let Some((id, offset)) = partial.begun(screen)
    {
        if let Some(source) = Source::resume(&context.client, id, offset)? {
            screen.say(&format!("resuming after {}", format_bytes(offset)));
            return Ok((source, Some(offset)));
        }
        screen.say("the host cannot continue the interrupted backup; starting over");
    }
    Ok((begin(context, args)?, None))
}

/// Converts an error from writing the backup to `name` into a command failure. Even a broken pipe
/// counts as a failure, because it leaves the backup incomplete.
fn write_failure(name: &Path, error: &io::Error) -> Failure {
    if error.kind() != io::ErrorKind::BrokenPipe {
        return unwritable(name, error);
    }
    let message = "the backup is not complete, because the program that reads it closed the pipe; \
        check that program's errors";
    Failure::new(Exit::Failed, message)
}

/// A reader that fetches a backup in chunks, and copies each chunk to `out` as it is read.
struct Transfer<'a, 's, W> {
    source: &'a mut Source<'s>,
    offset: u64,
    out: W,
    name: &'a Path,
    piece: Cursor<Vec<u8>>,
    /// The error that stopped the transfer, kept here because `Read` can only return `io::Error`.
    failure: Option<Failure>,
}

impl<'a, 's, W: Write> Transfer<'a, 's, W> {
    fn new(source: &'a mut Source<'s>, offset: u64, out: W, name: &'a Path) -> Self {
        Self {
            source,
            offset,
            out,
            name,
            piece: Cursor::default(),
            failure: None,
        }
    }

    /// Copies the rest of the backup to the output, and validates the whole backup. If the download
    /// was resumed, `earlier` supplies the part that had already been copied.
    fn run(mut self, earlier: impl Read, screen: &Screen) -> Result<BackupInfo, Failure> {
        let checked = BackupInfo::check(BufReader::new(earlier.chain(&mut self)), screen);
        checked.map_err(|error| self.failure.unwrap_or_else(|| bad_file(self.name, &error)))
    }

    fn advance(&mut self) -> Result<(), Failure> {
        let piece = self.source.read_at(self.offset)?;
        let written = self.out.write_all(&piece).and_then(|()| self.out.flush());
        written.map_err(|error| write_failure(self.name, &error))?;
        self.offset += piece.len() as u64;
        self.piece = Cursor::new(piece);
        Ok(())
    }
}

impl<W: Write> Read for Transfer<'_, '_, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.position() == self.piece.get_ref().len() as u64
            && let Err(failure) = self.advance()
        {
            self.failure = Some(failure);
            return Err(io::ErrorKind::Other.into());
        }
        self.piece.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_backup_does_not_call_an_existing_file_incomplete() {
        let existing = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
        assert!(describe_unfinished(&existing).ends_with("Cargo.toml\" is unchanged"));
        let missing = describe_unfinished(Path::new("missing.backup"));
        assert_eq!(missing, "\"missing.backup\" is not complete");
    }

    #[test]
    fn a_closed_pipe_fails_the_backup_and_names_the_reader() {
        let failure = write_failure(Path::new("stdout"), &io::ErrorKind::BrokenPipe.into());
        assert_eq!(failure.exit, Exit::Failed);
        assert!(failure.message.contains("closed the pipe"), "{failure}");
    }
}
